//go:build linux

package main

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const day = 24 * time.Hour

// issue writes a certificate for the service, and returns roots that trust only that one.
func (s *site) issue(from time.Time, life time.Duration) *x509.CertPool {
	host, _, err := net.SplitHostPort(s.home)
	require.NoError(s.t, err)
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(s.t, err)
	template := &x509.Certificate{NotBefore: from, NotAfter: from.Add(life), IPAddresses: []net.IP{net.ParseIP(host)}}
	signed, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	require.NoError(s.t, err)
	private, err := x509.MarshalPKCS8PrivateKey(key)
	require.NoError(s.t, err)
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: signed})
	s.put("cert.pem", string(text))
	s.put("key.pem", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})))
	roots := x509.NewCertPool()
	require.True(s.t, roots.AppendCertsFromPEM(text))
	return roots
}

func newSiteWithCertificate(t *testing.T) *site {
	s := newSite(t)
	s.write("groups: {}\n")
	s.edit("interval: 200ms", "certFile: cert.pem, keyFile: key.pem")
	return s
}

func TestAnExpiredCertificateIsReportedUntilItIsRenewed(t *testing.T) {
	s := newSiteWithCertificate(t)
	s.issue(time.Now().Add(-91*day), 90*day)
	assert.Contains(t, s.refuses("check"), "home.certFile: has expired")
	s.start()
	assert.Regexp(t, `needs attention(?s:.*)home.certFile: has expired`, s.run("status"))
	assert.Contains(t, s.log(), "has expired")
	s.run("reload") // it makes nothing worse

	roots := s.issue(time.Now().Add(-85*day), 90*day)
	assert.Regexp(t, "WARN .*home.certFile: expires on", s.run("check"))
	s.awaitStatus("expires on")
	conn, err := tls.Dial("tcp", s.home, &tls.Config{RootCAs: roots})
	require.NoError(t, err, "the new one is served without a reload")
	conn.Close()

	s.issue(time.Now().Add(-91*day), 90*day)
	assert.Contains(t, s.refuses("reload"), "has expired")
}

func TestTheFindingsOfACertificateFollowTheClock(t *testing.T) {
	s, issuedAt := newSiteWithCertificate(t), time.Now()
	file, err := readFile(s.path(localFile))
	require.NoError(t, err)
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
		s.issue(issuedAt, c.life)
		served, err := openCertificate(file)
		require.NoError(t, err)
		if found := served.findings(issuedAt.Add(c.age)); c.want == "" {
			assert.Empty(t, found, c)
		} else if assert.Len(t, found, 1, c) {
			assert.ErrorContains(t, found[0].err, c.want)
			assert.Equal(t, c.fails, found[0].fails, c)
		}
	}
}

func TestABadRenewalLeavesTheCertificateInUse(t *testing.T) {
	s, now := newSiteWithCertificate(t), time.Now()
	file, err := readFile(s.path(localFile))
	require.NoError(t, err)
	s.issue(now.Add(-day), 90*day)
	served, err := openCertificate(file)
	require.NoError(t, err)
	first := served.pair
	for name, spoil := range map[string]func(){
		"expired":       func() { s.issue(now.Add(-2*day), day) },
		"not yet valid": func() { s.issue(now.Add(day), day) },
		"half written":  func() { s.put("key.pem", "-----BEGIN") },
	} {
		spoil()
		served.renew(now)
		assert.Same(t, first, served.pair, name)
		assert.Len(t, served.findings(now), 1, name)
	}
	s.issue(now.Add(-time.Hour), 90*day)
	served.renew(now)
	assert.NotSame(t, first, served.pair)
	assert.Empty(t, served.findings(now))
}
