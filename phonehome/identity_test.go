package phonehome

import (
	"bytes"
	"crypto/x509"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
)

const privateURL = "https://10.0.0.5:8443/home"

func TestProcessesThatStartTogetherGetOneIdentity(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "state")
	configs := make([]Config, 8)
	var starts sync.WaitGroup
	for i := range configs {
		starts.Go(func() {
			var err error
			configs[i], _, err = OpenIdentity(dir, privateURL, false)
			assert.NoError(t, err)
		})
	}
	starts.Wait()
	copied := t.TempDir()
	require.NoError(t, os.CopyFS(copied, os.DirFS(dir)))
	later, _, err := OpenIdentity(copied, privateURL, true)
	require.NoError(t, err)
	for _, config := range configs {
		require.Equal(t, later, config)
	}
	_, err = New(addressless{}, later)
	require.NoError(t, err)

	files, err := filepath.Glob(filepath.Join(dir, "*"))
	require.NoError(t, err)
	require.Equal(t, []string{filepath.Join(dir, "identity.pem")}, files)
	for path, mode := range map[string]os.FileMode{dir: 0o700, files[0]: 0o600} {
		info, err := os.Stat(path)
		require.NoError(t, err)
		require.True(t, info.Mode().Perm() == mode || runtime.GOOS == "windows", "%s has the mode %v", path, info.Mode())
	}
	other, _, err := OpenIdentity(t.TempDir(), privateURL, false)
	require.NoError(t, err)
	require.NotEqual(t, later.Secret, other.Secret)
}

func TestMachinesTrustTheServerAfterAMove(t *testing.T) {
	dir, roots := t.TempDir(), x509.NewCertPool()
	first, _, err := OpenIdentity(dir, privateURL, false)
	require.NoError(t, err)
	require.True(t, roots.AppendCertsFromPEM([]byte(first.CA)))
	for address, host := range map[string]string{"https://fleet.example.com/home": "fleet.example.com", "https://[fd00::5]:8443": "fd00::5"} {
		_, server, err := OpenIdentity(dir, address, true, "10.0.0.5")
		require.NoError(t, err)
		leaf, err := x509.ParseCertificate(server.Certificates[0].Certificate[0])
		require.NoError(t, err)
		for name, trusted := range map[string]bool{host: true, "10.0.0.5": true, "10.0.0.6": false} {
			_, err = leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: name})
			require.Equal(t, trusted, err == nil, "%s: %v", name, err)
		}
	}
	local, server, err := OpenIdentity(dir, "http://127.0.0.1:8080/home", true)
	require.NoError(t, err)
	require.Equal(t, Config{URL: "http://127.0.0.1:8080/home", Secret: first.Secret}, local)
	require.Nil(t, server)
}

func TestAnIdentityIsNeverReplaced(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "state")
	_, _, err := OpenIdentity(dir, privateURL, true)
	require.ErrorIs(t, err, ErrIdentityLost)
	_, _, err = OpenIdentity(dir, "http://10.0.0.5/home", false)
	require.ErrorIs(t, err, p.ErrInvalidConfig)
	require.NoDirExists(t, dir)

	whole, err := NewIdentity()
	require.NoError(t, err)
	another, err := NewIdentity()
	require.NoError(t, err)
	key, ca := bytes.Index(whole, []byte("-----BEGIN PRIVATE")), bytes.Index(whole, []byte("-----BEGIN CERT"))
	file := filepath.Join(t.TempDir(), identityFile)
	for name, text := range map[string]string{
		"empty": "", "cut off": string(whole[:len(whole)-40]), "no secret": string(whole[key:]), "another key": string(another[:ca]) + string(whole[ca:]),
	} {
		require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
		_, _, err = OpenIdentity(filepath.Dir(file), privateURL, false)
		require.ErrorIs(t, err, ErrIdentityDamaged, name)
		left, err := os.ReadFile(file)
		require.NoError(t, err)
		require.Equal(t, text, string(left), name)
	}
}

func TestAnIdentityMovesBetweenATextAndADirectory(t *testing.T) {
	text, err := NewIdentity()
	require.NoError(t, err)
	parsed, server, err := ParseIdentity(text, privateURL, "old.example.com")
	require.NoError(t, err)

	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "identity.pem"), text, 0o600))
	opened, _, err := OpenIdentity(dir, privateURL, true)
	require.NoError(t, err)
	require.Equal(t, opened, parsed)

	roots := x509.NewCertPool()
	require.True(t, roots.AppendCertsFromPEM([]byte(parsed.CA)))
	leaf, err := x509.ParseCertificate(server.Certificates[0].Certificate[0])
	require.NoError(t, err)
	for _, host := range []string{"10.0.0.5", "old.example.com"} {
		_, err = leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: host})
		require.NoError(t, err)
	}
}

func TestParseIdentityRefusesBadInput(t *testing.T) {
	text, err := NewIdentity()
	require.NoError(t, err)
	for _, damaged := range [][]byte{nil, text[:len(text)/2], bytes.ReplaceAll(text, []byte(secretBlock), []byte("OTHER"))} {
		_, _, err = ParseIdentity(damaged, privateURL)
		require.ErrorIs(t, err, ErrIdentityDamaged)
	}
	_, _, err = ParseIdentity(text, "http://10.0.0.5/home")
	require.ErrorIs(t, err, p.ErrInvalidConfig)
}
