package sshboot

import (
	"encoding/base64"
	"io"
	"mime"
	"mime/multipart"
	"net/mail"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
)

func TestProp_UserDataKeepsEveryPart(t *testing.T) {
	secret, key := make(Secret, minSecret), provisioning.ExternalKey{Run: "r", Node: "w-0", Attempt: 1}
	rapid.Check(t, func(t *rapid.T) {
		parts := rapid.SliceOfN(rapid.StringMatching(`(#cloud-config|#!/bin/sh)\n(.|\n--)*`), 1, 3).Draw(t, "parts")
		text, err := secret.UserData(key, parts...)
		require.NoError(t, err)
		again, err := secret.UserData(key, append(parts, "\n")...)
		require.NoError(t, err)
		require.Equal(t, text, again)

		message, err := mail.ReadMessage(strings.NewReader(text))
		require.NoError(t, err)
		_, params, err := mime.ParseMediaType(message.Header.Get("Content-Type"))
		require.NoError(t, err)
		reader := multipart.NewReader(message.Body, params["boundary"])
		for _, want := range append(parts, secret.CloudConfig(key)) {
			part, err := reader.NextPart()
			require.NoError(t, err)
			var body io.Reader = part
			if part.Header.Get("Content-Transfer-Encoding") == "base64" {
				body = base64.NewDecoder(base64.StdEncoding, part)
			}
			got, err := io.ReadAll(body)
			require.NoError(t, err)
			require.Equal(t, want, string(got))
		}
	})
}

func TestUserDataThatIsNotMerged(t *testing.T) {
	secret, key := make(Secret, minSecret), provisioning.ExternalKey{Run: "r", Node: "w-0", Attempt: 1}
	own := secret.CloudConfig(key) + "runcmd: [reboot]\n"
	for part, want := range map[string]string{"": secret.CloudConfig(key), own: own, secret.Shell(key): secret.Shell(key)} {
		got, err := secret.UserData(key, part)
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
	got, err := Secret(nil).UserData(key, "#!/bin/sh\nagent")
	require.NoError(t, err)
	require.Contains(t, got, "agent")
	require.NotContains(t, got, "ssh")
	_, err = secret.UserData(key, "packages: [git]")
	require.ErrorIs(t, err, ErrConfig)
}

func TestTheListsOfABaseComeFirst(t *testing.T) {
	const own, base = "#cloud-config\nruncmd: [own]", "#cloud-config\nruncmd: [base]"
	text, err := Secret(nil).UserDataOver(provisioning.ExternalKey{}, []string{own}, base)
	require.NoError(t, err)
	require.Regexp(t, `(?s)list\(append\).*\[own\].*list\(prepend\).*\[base\]`, text)

	text, err = Secret(nil).UserDataOver(provisioning.ExternalKey{}, []string{"#!/bin/sh\nown"}, base)
	require.NoError(t, err)
	require.NotContains(t, text, "prepend", "other user data stays as it is, or a repeated create would differ")
}

func TestReadSecret(t *testing.T) {
	file, text := filepath.Join(t.TempDir(), "secret"), strings.Repeat("s", minSecret)
	_, err := ReadSecret(file)
	require.ErrorIs(t, err, os.ErrNotExist)
	for content, want := range map[string]string{text: text, text + "\n": text, text + "\r\n": text, text + "\xff\n": text + "\xff\n", text[1:] + "\n": ""} {
		require.NoError(t, os.WriteFile(file, []byte(content), 0o600))
		got, err := ReadSecret(file)
		require.Equal(t, want, string(got))
		require.Equal(t, want == "", err != nil)
	}
}

// Other user data stays the same, because a provider may compare a repeated create with the first.
func TestOnlyAnEmptyKeyOfTheSeedIsPreset(t *testing.T) {
	for part, empty := range map[string]bool{
		"ssh_authorized_keys:": true,
		"ssh_authorized_keys: # none yet\r\n\r\nruncmd: []\r\n": true,
		"ssh_authorized_keys: ~\n":                              true,
		"ssh_authorized_keys:\n  {% for key in keys %}\n":       true,
		"ssh_keys:\n#  rsa_private: x\n":                        true,
		"ssh_authorized_keys: []\n":                             false,
		"ssh_authorized_keys: # not null\n- ssh-rsa A\n":        false,
		"ssh_authorized_keys:\n  - ssh-rsa A\n":                 false,
		"users:\n- name: a\n  ssh_authorized_keys:\n":           false,
	} {
		text, err := make(Secret, minSecret).UserData(provisioning.ExternalKey{}, "#cloud-config\n"+part)
		require.NoError(t, err)
		require.Equal(t, empty, strings.Contains(text, seedKeys), part)
	}
}
