package sshboot

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v4"
	"golang.org/x/crypto/ssh"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
)

// All seeds of an attempt are equal and hold its host key. No other attempt has it.
func TestProp_SeedHoldsTheKeyOfItsAttempt(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		secret := Secret(rapid.SliceOfN(rapid.Byte(), minSecret, -1).Draw(t, "secret"))
		key := provisioning.ExternalKey{Run: "r", Node: "w-0", Attempt: provisioning.NodeAttemptID(rapid.Uint64().Draw(t, "attempt"))}
		parsed, err := ssh.ParsePrivateKey([]byte(secret.HostKeyFile(key)))
		require.NoError(t, err)
		require.Equal(t, secret.HostKey(key).PublicKey(), parsed.PublicKey())
		for _, seed := range []func(provisioning.ExternalKey) string{secret.CloudConfig, secret.Shell} {
			require.Equal(t, seed(key), seed(key))
			require.Less(t, len(seed(key)), 1100)
		}
		next := key
		next.Attempt++
		require.NotEqual(t, secret.HostKey(key).PublicKey(), secret.HostKey(next).PublicKey())
		require.NotEqual(t, secret.HostKey(key).PublicKey(), secret.LoginKey().PublicKey())
	})
}

// The keys never change: a controller has to know the machines of its last version.
func TestKeysAreStable(t *testing.T) {
	secret, key := Secret(strings.Repeat("s", minSecret)), provisioning.ExternalKey{Run: "r", Node: "w-0", Attempt: 1}
	require.Equal(t, "SHA256:03ltQ2V/ldgGjxawgC4PX6UBrrCPOAsl1bPQUu+ae+Q", ssh.FingerprintSHA256(secret.HostKey(key).PublicKey()))
	require.Equal(t, "SHA256:Sz2Ug/nD6GyWa5FWSlxQVHtSewfWxKu/F5kO48vY4Ac", ssh.FingerprintSHA256(secret.LoginKey().PublicKey()))
}

func TestCloudConfig(t *testing.T) {
	secret, key := Secret(strings.Repeat("s", minSecret)), provisioning.ExternalKey{Run: "r", Node: "w-0", Attempt: 1}
	text := secret.CloudConfig(key)
	require.True(t, strings.HasPrefix(text, "#cloud-config\n"))
	var config struct {
		Keys  map[string]string `yaml:"ssh_keys"`
		Login []string          `yaml:"ssh_authorized_keys"`
	}
	require.NoError(t, yaml.Unmarshal([]byte(text), &config))
	require.Equal(t, secret.HostKeyFile(key), config.Keys["ed25519_private"])
	require.Equal(t, authorized(secret.HostKey(key)), config.Keys["ed25519_public"])
	require.Equal(t, []string{authorized(secret.LoginKey())}, config.Login)
}

// OpenSSH reads the key that the shell seed writes.
func TestShellSeed(t *testing.T) {
	keygen, err := exec.LookPath("ssh-keygen")
	require.NoError(t, err, "install Debian's package openssh-client")
	secret, key, root := Secret(strings.Repeat("s", minSecret)), provisioning.ExternalKey{Run: "r", Node: "w-0", Attempt: 1}, t.TempDir()
	script := strings.NewReplacer("/etc/ssh", root+"/etc", "~root", root).Replace(secret.Shell(key))
	out, err := exec.Command("sh", "-c", script).CombinedOutput()
	require.NoError(t, err, "%s", out)
	out, err = exec.Command(keygen, "-l", "-f", filepath.Join(root, "etc", "ssh_host_ed25519_key")).CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Contains(t, string(out), ssh.FingerprintSHA256(secret.HostKey(key).PublicKey()))
	login, err := os.ReadFile(filepath.Join(root, ".ssh", "authorized_keys"))
	require.NoError(t, err)
	public, _, _, _, err := ssh.ParseAuthorizedKey(login)
	require.NoError(t, err)
	require.Equal(t, secret.LoginKey().PublicKey(), public)
}
