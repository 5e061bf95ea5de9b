package githubprovisioning

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

func asApp(c *Config) {
	c.Token, c.AppID = "", fmt.Sprint(testAppID)
	c.AppKey = pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(appKey())})
}

func TestAnAppRenewsItsTokenOnceAnHour(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newGitHub(t)
		s.latency = time.Second
		system, expired := s.connect(asApp).Router().System("big"), 0
		s.intercept = func(_ http.ResponseWriter, r *http.Request) bool {
			if end, ok := s.tokens[strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")]; ok && !time.Now().Before(end) {
				expired++
			}
			return false
		}
		for range 150 {
			var callers sync.WaitGroup
			for range 3 {
				callers.Go(func() { assert.NoError(t, system.Drain(t.Context(), "a")) })
			}
			callers.Wait()
			time.Sleep(time.Minute)
		}
		assert.Equal(t, 3, s.calls[tokenRoute])
		assert.Zero(t, expired)
	})
}

func TestAnAppReplacesARevokedToken(t *testing.T) {
	s := newGitHub(t)
	system := s.connect(asApp, func(c *Config) {
		c.AppID, c.AppKey = " Iv23client\n", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(appKey()))})
	}).Router().System("big")
	must(system.Enroll(t.Context(), "a"))
	clear(s.tokens)
	must(system.Enroll(t.Context(), "b"))
	assert.Equal(t, 2, s.calls[tokenRoute])
	assert.Len(t, s.runners, 2)
}

func TestAWrongAppIsRejected(t *testing.T) {
	for name, change := range map[string]func(*Config){
		"another ID":    func(c *Config) { c.AppID = "43" },
		"not installed": func(c *Config) { c.Organization = "other" },
	} {
		_, err := newGitHub(t).connect(asApp, change).Router().System("big").Enroll(t.Context(), "a")
		assert.ErrorIs(t, err, provisioning.ErrRejected, name)
		assert.ErrorContains(t, err, "cannot find the installation of App", name)
	}
}

// Both the look-up of an installation and the deletion of a runner may answer 404.
func TestAnUninstalledAppDoesNotPassForADeletedRunner(t *testing.T) {
	s := newGitHub(t)
	system := s.connect(asApp).Router().System("big")
	s.addRunner("a")
	s.afterList = func() {
		clear(s.tokens)
		s.intercept = func(w http.ResponseWriter, r *http.Request) bool {
			if !strings.HasSuffix(r.URL.Path, "/installation") {
				return false
			}
			w.WriteHeader(http.StatusNotFound)
			return true
		}
	}
	require.ErrorContains(t, system.Drain(t.Context(), "a"), "cannot find the installation")
	assert.Len(t, s.runners, 1)
}
