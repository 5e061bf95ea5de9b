package config

import (
	"io/fs"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSecretIsACredentialOrBesideTheFile(t *testing.T) {
	dir, credentials := t.TempDir(), t.TempDir()
	f, err := Read(write(t, dir, "p.yaml", head+"groups: {}\npage: {passwordFile: hunter2}"))
	require.NoError(t, err)
	read := func() string {
		text, err := f.Page.Password.Read()
		require.NoError(t, err)
		return text
	}

	_, err = f.Page.Password.Read()
	require.ErrorIs(t, err, fs.ErrNotExist)
	require.ErrorContains(t, err, "p.yaml:5: page.passwordFile: no such file or directory; put the file into "+dir)
	require.NotContains(t, err.Error(), "hunter2")

	t.Setenv("CREDENTIALS_DIRECTORY", credentials)
	write(t, dir, "hunter2", "\ufeff beside \r\n")
	require.Equal(t, " beside ", read())
	write(t, credentials, "hunter2", "two\nlines\n")
	require.Equal(t, "two\nlines", read())

	for content, want := range map[string]string{" \n": "is empty", "key\x00": "is not text", "key\xff": "is not text", strings.Repeat("key", maxSecret): "more than 128 KiB"} {
		write(t, credentials, "hunter2", content)
		_, err = f.Page.Password.Read()
		require.ErrorContains(t, err, want)
		require.NotContains(t, err.Error(), content)
	}

	text, err := f.Store.Postgres.Read()
	require.NoError(t, err)
	require.Empty(t, text+f.Store.Postgres.Path())
}

func TestSecretsOfAGroup(t *testing.T) {
	dir := t.TempDir()
	f, err := Read(write(t, dir, "p.yaml", head+"systems: {s: {slurm: {}}}\ngroups:\n  g:\n    jobs: {max: 1, node: CPUs=1}\n    secretFiles:\n      A: a\n      B: b"))
	require.NoError(t, err)
	_, err = f.Groups[0].ReadSecrets()
	require.Regexp(t, `p.yaml:9: groups.g.secretFiles.A: .*\n.*p.yaml:10: groups.g.secretFiles.B: `, err)
	write(t, dir, "a", "one\n")
	write(t, dir, "b", "two")
	values, err := f.Groups[0].ReadSecrets()
	require.NoError(t, err)
	require.Equal(t, map[string]string{"A": "one", "B": "two"}, values)
}

func TestOpenSystems(t *testing.T) {
	for _, system := range []string{giteaSystem, githubSystem} {
		dir := t.TempDir()
		read := func(more string) *System {
			f, err := Read(write(t, dir, "p.yaml", head+"systems: {s: {"+strings.TrimSuffix(system, "}")+more+"}}}\ngroups: {g: {jobs: {max: 1, labels: [a]}}}"))
			require.NoError(t, err)
			return f.Systems["s"]
		}
		_, err := read("").Open(nil)
		require.Regexp(t, `p.yaml:4: systems.s.\w+.tokenFile: no such file`, err)

		write(t, dir, "token", "first\n")
		server, err := read("").Open(nil)
		require.NoError(t, err)
		require.NotNil(t, server.Router)
		require.Nil(t, server.Webhook)
		server.Close()

		write(t, dir, "hook", "secret")
		server, err = read(", webhookSecretFile: hook").Open(nil)
		require.NoError(t, err)
		answer := httptest.NewRecorder()
		server.Webhook.ServeHTTP(answer, httptest.NewRequest(http.MethodPost, "/", strings.NewReader("{}")))
		require.Contains(t, []int{http.StatusUnauthorized, http.StatusForbidden}, answer.Code, "an event without a signature")
		server.Close()
	}
}

func TestASecretThatIsRefusedIsNamedByItsKey(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, "key", "no\nkey")
	f, err := Read(write(t, dir, "p.yaml", head+"systems: {s: {github: {scope: acme/app, appId: 1,\n  appKeyFile: key}}}\ngroups: {g: {jobs: {max: 1, labels: [a]}}}"))
	require.NoError(t, err)
	_, err = f.Systems["s"].Open(nil)
	require.ErrorContains(t, err, "p.yaml:5: systems.s.github.appKeyFile: its content must be a private RSA key")

	f, err = Read(write(t, dir, "p.yaml", "run: lab\nhome: {url: 'https://10.0.0.5'}\nproviders: {hz: {hetzner: {tokenFile: key}}}\ngroups: {}"))
	require.NoError(t, err)
	_, err = f.Providers["hz"].Open(t.Context(), Site{})
	require.ErrorContains(t, err, "p.yaml:3: providers.hz.hetzner.tokenFile: its content is required, and must be one line")
}
