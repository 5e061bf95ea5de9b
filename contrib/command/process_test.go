//go:build unix

package commandprovisioning_test

import (
	"context"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	commandprovisioning "github.com/swactor/provisioning/contrib/command"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

// slowChild is a child of the program that rents a machine after half a minute. It keeps a
// pipe open for as long as it lives.
const slowChild = `(trap '' HUP INT TERM; exec 3>"$CLOUD/.pipe"; : >"$CLOUD/.began"; sleep 30; testdata/dir.sh create) >/dev/null 2>&1`

// watch returns a function that waits until slowChild runs. That function returns another,
// which waits until the child has ended.
func (c cloud) watch(t *testing.T) (began func() (ended func())) {
	name := filepath.Join(string(c), ".pipe")
	require.NoError(t, syscall.Mkfifo(name, 0o600))
	return func() func() {
		pipe, err := os.Open(name)
		require.NoError(t, err)
		return func() {
			defer pipe.Close()
			_, err := io.ReadAll(pipe)
			require.NoError(t, err)
		}
	}
}

func TestCreateEndsWithItsContext(t *testing.T) {
	c := newCloud(t)
	began, provider := c.watch(t), c.open(t, on("create", slowChild))
	ctx, cancel := context.WithCancel(t.Context())
	result := make(chan error)
	go func() { _, err := provider.CreateLease(ctx, first); result <- err }()
	ended := began()
	cancel()
	providertest.Failed(t, <-result, provisioning.ClassAmbiguous, context.Canceled)
	ended()
	require.Empty(t, c.files())
}

// The program also sends SIGTERM to its process group, as scripts do to clean up.
func TestCreateEndsWithTheService(t *testing.T) {
	if dir := os.Getenv("CLOUD_OF_SERVICE"); dir != "" {
		_, err := cloud(dir).open(t, on("create", "trap '' TERM; kill 0; "+slowChild)).CreateLease(t.Context(), first)
		t.Fatal("the service was not killed", err)
	}
	c := newCloud(t)
	began := c.watch(t)
	service := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	service.Env = append(os.Environ(), "CLOUD_OF_SERVICE="+string(c))
	require.NoError(t, service.Start())
	ended := began()
	require.NoError(t, service.Process.Kill())
	require.ErrorContains(t, service.Wait(), "killed")
	ended()
	require.Empty(t, c.files())
}

func TestChildrenEndWithTheProgram(t *testing.T) {
	c := newCloud(t)
	began := c.watch(t)
	provider := c.open(t, on("create", slowChild+` & until [ -e "$CLOUD/.began" ]; do sleep 0.05; done; exit 1`))
	result := make(chan error)
	go func() { _, err := provider.CreateLease(t.Context(), first); result <- err }()
	began()()
	require.ErrorContains(t, <-result, "exit status 1")
	require.Empty(t, c.files())
}

// The child may have more to print.
func TestChildThatKeepsTheOutputOpen(t *testing.T) {
	_, err := listed(t, newCloud(t).open(t, "sleep 600 &"))
	require.ErrorContains(t, err, "keeps its output open")
}

func TestProgramThatIsGone(t *testing.T) {
	c := newCloud(t)
	file := filepath.Join(string(c), ".program")
	require.NoError(t, os.Symlink("/bin/sh", file))
	provider := c.open(t, on("list", `rm "$CLOUD/.program"`), func(config *commandprovisioning.Config) { config.Command[0] = file })
	_, err := provider.CreateLease(t.Context(), first)
	providertest.Failed(t, err, provisioning.ClassNotStarted, os.ErrNotExist)
}

func TestErrorsHoldNoSecrets(t *testing.T) {
	c := newCloud(t)
	const credential, token = "the-credential.of-phonehome", "hunter2hunter2"
	for _, output := range []string{"cat", "base64 -w0", `echo "Bearer $API_TOKEN"`, `cat >"$CLOUD/.in"; for _ in $(seq 200); do cat "$CLOUD/.in"; done`, "grep credential", "grep -A7 BEGIN"} {
		_, err := c.open(t, on("create", "{ "+output+`; printf '\n\033[1mthe\nend\377'; } >&2; exit 1`), func(config *commandprovisioning.Config) {
			config.Env = append(config.Env, "API_TOKEN="+token)
			config.Script = func(provisioning.CreateLeaseRequest) string { return "#!/bin/sh\ncredential='" + credential + "'\n" }
		}).CreateLease(t.Context(), first)
		require.ErrorContains(t, err, "...", output)
		require.ErrorContains(t, err, " [1mthe end (exit status 1)")
		require.Less(t, len(err.Error()), 700)
		require.NotRegexp(t, `[A-Za-z0-9+/]{30}`, err.Error())
		for _, hidden := range append(strings.Split(secret.HostKeyFile(first.Key), "\n")[1:5], credential, token) {
			require.NotContains(t, err.Error(), hidden)
		}
	}
}
