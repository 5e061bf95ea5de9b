// These tests run the service in virtual time, on a mock of Hetzner that has no servers to rent.

package main

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/util/cert"

	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/phonehome"
)

const (
	older, newer = "1.33.4", "1.34.3"
	testKey      = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f"
	testPassword = "password"
)

type office struct {
	*testing.T
	service *Service
	hetzner *mock
}

func inOffice(t *testing.T, body func(o office)) {
	synctest.Test(t, func(t *testing.T) {
		s, err := newService(settings{key: testKey, password: testPassword, versions: "1.32.9,1.33.4,1.33.5,1.34.3,1.35.0"})
		require.NoError(t, err)
		home := phonehome.Config{URL: "https://kaas.invalid/home", Secret: []byte(testKey)}
		m := newMock(t)
		cloud := m.cloud(t, home.Script)
		s.Cloud = cloud
		backend, err := phonehome.New(cloud, home)
		require.NoError(t, err)
		require.NoError(t, s.Open(t.Context(), clusters.Config{Backend: backend, Store: new(fakebackend.Store), Logger: slog.New(slog.DiscardHandler)}))
		s.Machines(backend)

		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- s.Run(ctx) }()
		defer func() {
			stop()
			require.NoError(t, <-ended)
		}()
		body(office{t, s, m})
	})
}

// expect sends a request, and returns the body of the answer.
func (o office) expect(status int, method, path, body string) string {
	o.Helper()
	w := httptest.NewRecorder()
	ctx, cancel := context.WithTimeout(o.Context(), time.Hour)
	defer cancel()
	r := httptest.NewRequestWithContext(ctx, method, path, strings.NewReader(body))
	r.SetBasicAuth("", testPassword)
	o.service.API(testPassword).ServeHTTP(w, r)
	require.Equal(o, status, w.Code, "%s %s %s: %s", method, path, body, w.Body)
	return w.Body.String()
}

func (o office) create() clusters.Cluster {
	o.Helper()
	o.expect(http.StatusOK, "PUT", "/clusters/acme", `{"version": "1.33.4", "pools": {"pool": 2}}`)
	time.Sleep(time.Minute)
	c, err := o.service.Get("acme")
	require.NoError(o, err)
	return c
}

func TestServersAreRentedInTheNetworkOfTheirCluster(t *testing.T) {
	inOffice(t, func(o office) {
		o.create()
		require.ElementsMatch(o, []string{"network", "balancer"}, o.hetzner.contents())
		require.Contains(o, o.expect(http.StatusOK, "GET", "/clusters/acme", ""), `"endpoint":"https://192.0.2.2:6443"`)

		o.expect(http.StatusNoContent, "DELETE", "/clusters/acme?wait", "")
		require.Empty(o, o.hetzner.contents())
		require.Equal(o, map[int64]bool{1: true}, o.hetzner.asked)
	})
}

func TestKeysAreSealedForTheirRunAndOutlastARepeatedRequest(t *testing.T) {
	inOffice(t, func(o office) {
		c := o.create()
		require.NotContains(o, string(c.Spec.Data), "PRIVATE KEY")
		_, err := openData(o.service.Sealer, "another run", c.Spec.Data)
		require.ErrorContains(o, err, "do not open")
		require.Equal(o, c.Spec.Data, o.create().Spec.Data)
	})
}

func TestAKubeconfigExpiresAndHasNoKeyOfTheCA(t *testing.T) {
	inOffice(t, func(o office) {
		o.create()
		config, err := clientcmd.RESTConfigFromKubeConfig([]byte(o.expect(http.StatusOK, "GET", "/clusters/acme/kubeconfig", "")))
		require.NoError(o, err)
		require.NotContains(o, string(config.CAData), "PRIVATE KEY")
		certificates, err := cert.ParseCertsPEM(config.CertData)
		require.NoError(o, err)
		require.WithinDuration(o, time.Now().Add(24*time.Hour), certificates[0].NotAfter, time.Second)
	})
}

func TestWrongRequestsChangeNothing(t *testing.T) {
	inOffice(t, func(o office) {
		o.create()
		for body, reason := range map[string]string{
			`{"version": "1.33.4"}`:                                "is missing",
			`{"version": "1.33.4", "pool": {}}`:                    "unknown field",
			`{"version": "1.33.9", "pools": {}}`:                   "must be one of",
			`{"version": "1.32.9", "pools": {}}`:                   "one minor version at a time",
			`{"version": "1.35.0", "pools": {}}`:                   "one minor version at a time",
			`{"version": "1.33.4", "pools": {"Pool": 1}}`:          "name of a pool",
			`{"version": "1.33.4", "pools": {"control-plane": 1}}`: "name of a pool",
			`{"version": "1.33.4", "pools": {"a": -1}}`:            "0 to 80",
			`{"version": "1.33.4", "pools": {"a": 41, "b": 40}}`:   "0 to 80",
		} {
			require.Contains(o, o.expect(http.StatusBadRequest, "PUT", "/clusters/acme", body), reason)
		}
		require.Contains(o, o.expect(http.StatusConflict, "PUT", "/clusters/acme", `{"version": "1.34.3", "pools": {}}`), "that is ready")
		require.Contains(o, o.expect(http.StatusConflict, "PUT", "/clusters/acme", `{"version": "1.33.4", "pools": {"new": 1}}`), "first workers")
		o.expect(http.StatusNotFound, "DELETE", "/clusters/acme/nodes/control-plane-0-1", "")
		require.Contains(o, o.expect(http.StatusOK, "GET", "/clusters/acme", ""), `"version":"1.33.4","pools":{"pool":2}`)

		o.expect(http.StatusOK, "PUT", "/clusters/acme", `{"version": "1.33.5", "pools": {"pool": 2}}`) // a patch may be the cure
	})
}

func TestTheAPINeedsItsPassword(t *testing.T) {
	w := httptest.NewRecorder()
	new(Service).API(testPassword).ServeHTTP(w, httptest.NewRequest("GET", "/clusters/acme/kubeconfig", nil))
	require.Equal(t, http.StatusUnauthorized, w.Code)
}
