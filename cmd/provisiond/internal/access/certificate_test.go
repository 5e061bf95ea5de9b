package access

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
)

const day = 24 * time.Hour

// withCertificate returns a file that names a certificate, and a function that writes one.
func withCertificate(t *testing.T) (file *config.File, issue func(from time.Time, life time.Duration)) {
	dir := t.TempDir()
	file, err := config.Parse([]byte(`run: lab
home: {url: "https://127.0.0.2:8443", certFile: cert.pem, keyFile: key.pem}
groups: {}
`), filepath.Join(dir, fleettest.File))
	require.NoError(t, err)
	return file, func(from time.Time, life time.Duration) { fleettest.Issue(t, dir, "127.0.0.2", from, life) }
}

func TestTheFindingsOfACertificateFollowTheClock(t *testing.T) {
	file, issue := withCertificate(t)
	issuedAt := time.Now()
	for _, c := range []struct {
		life, age time.Duration
		want      string
		fails     bool
	}{
		{life: 90 * day, age: -time.Hour, want: "is not valid before"},
		{life: 90 * day, age: 75 * day},
		{life: 90 * day, age: 77 * day, want: "expires on"},
		{life: 90 * day, age: 91 * day, want: "has expired", fails: true},
		{life: 6 * day, age: 4 * day},
		{life: 6 * day, age: 5 * day, want: "expires on"},
	} {
		issue(issuedAt, c.life)
		served, err := openCertificate(file)
		require.NoError(t, err)
		if found := served.findings(issuedAt.Add(c.age)); c.want == "" {
			assert.Empty(t, found, c)
		} else if assert.Len(t, found, 1, c) {
			assert.ErrorContains(t, found[0].Err, c.want)
			assert.Equal(t, c.fails, found[0].Fails, c)
		}
	}
}

func TestABadRenewalLeavesTheCertificateInUse(t *testing.T) {
	file, issue := withCertificate(t)
	now := time.Now()
	issue(now.Add(-day), 90*day)
	served, err := openCertificate(file)
	require.NoError(t, err)
	first := served.pair
	for name, spoil := range map[string]func(){
		"expired":       func() { issue(now.Add(-2*day), day) },
		"not yet valid": func() { issue(now.Add(day), day) },
		"half written":  func() { fleettest.Put(t, file.Home.Key.Path(), "-----BEGIN") },
	} {
		spoil()
		served.renew(now)
		assert.Same(t, first, served.pair, name)
		assert.Len(t, served.findings(now), 1, name)
	}
	issue(now.Add(-time.Hour), 90*day)
	served.renew(now)
	assert.NotSame(t, first, served.pair)
	assert.Empty(t, served.findings(now))
}
