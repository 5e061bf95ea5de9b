package ec2provisioning

import (
	"context"
	"encoding/pem"
	"errors"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/contrib/ec2/internal/ec2test"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

// hosts notes where requests would go, and sends none.
type hosts []string

func (h *hosts) RoundTrip(r *http.Request) (*http.Response, error) {
	*h = append(*h, r.URL.Host)
	return nil, errors.New("not sent")
}

func createWith(t *testing.T, config Config) error {
	config.Region, config.Secret = "eu-central-1", make(sshboot.Secret, 32)
	config.Credentials = func(context.Context) (Credentials, error) { return Credentials{"id", secretKey, "session"}, nil }
	p, err := New(config)
	require.NoError(t, err)
	_, err = p.CreateLease(t.Context(), providertest.Request(group.Shape))
	return err
}

func TestEndpointVariablesAreFollowed(t *testing.T) {
	for _, c := range []struct{ url, ec2, all, ignore, host string }{
		{all: "http://127.0.0.1:1", host: "127.0.0.1:1"},
		{all: "http://127.0.0.1:1", ec2: "http://127.0.0.1:2", host: "127.0.0.1:2"},
		{ec2: "http://127.0.0.1:2", url: "http://127.0.0.1:3", host: "127.0.0.1:3"},
		{all: "http://127.0.0.1:1", ignore: "true", host: "ec2.eu-central-1.amazonaws.com"},
	} {
		t.Setenv("AWS_ENDPOINT_URL", c.all)
		t.Setenv("AWS_ENDPOINT_URL_EC2", c.ec2)
		t.Setenv("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", c.ignore)
		var sent hosts
		require.Error(t, createWith(t, Config{URL: c.url, HTTPClient: &http.Client{Transport: &sent}}))
		require.Equal(t, hosts{c.host}, sent)
	}
}

// The client is a copy of the default one, which TestMain restricts to loopback.
func TestCABundleIsTrusted(t *testing.T) {
	server := httptest.NewTLSServer(ec2test.New())
	defer server.Close()
	var logged strings.Builder
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged)
	bundle := filepath.Join(t.TempDir(), "bundle.pem")
	t.Setenv("AWS_CA_BUNDLE", bundle)
	require.ErrorContains(t, createWith(t, Config{URL: server.URL}), "certificate")
	require.NoError(t, os.WriteFile(bundle, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600))
	require.NoError(t, createWith(t, Config{URL: server.URL}))
	server.Close() // it logs too
	require.Equal(t, 1, strings.Count(logged.String(), "AWS_CA_BUNDLE is ignored"))
}
