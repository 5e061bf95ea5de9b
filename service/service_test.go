package service_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents/gitea"
	"github.com/swactor/provisioning/agents/slurm"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/service"
)

func TestSafeFillsInOnlyWhatIsUnset(t *testing.T) {
	chosen := p.NodeGroupSpec{GroupID: "chosen", Rollout: p.Rollout{MaxUnavailable: 2, HaltAfter: 9}, Health: p.Health{ToleranceSeconds: 900}}
	given := p.ControllerConfig{Backend: fakebackend.New(fakebackend.Config{}), Shape: p.ClusterShape{Groups: []p.NodeGroupSpec{{GroupID: "bare"}, chosen}}}
	safe := service.Safe(given)
	controller, err := p.NewController(safe)
	require.NoError(t, err)
	require.Equal(t, p.GroupSpecs{{GroupID: "bare", Rollout: p.Rollout{Surge: 1}}, chosen}, controller.Shape().Groups)
	require.NotNil(t, safe.OnEvent)
	require.Zero(t, given.Shape.Groups[0].Rollout, "the caller's groups have changed")
	require.Nil(t, service.Safe(p.ControllerConfig{}).Shape.Groups, "nil keeps the stored shape in force")

	for _, retry := range []p.RetryPolicy{{MaxRestartDelay: time.Minute}, {MaxDelay: 2 * time.Hour}, {InitialDelay: 3 * time.Hour}} {
		given.Retry = retry
		_, err := p.NewController(service.Safe(given))
		require.NoError(t, err)
	}
}

var teapot = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTeapot) })

func TestLogin(t *testing.T) {
	for _, c := range []struct {
		password, given string
		want            int
	}{{"right", "right", 418}, {"right", "wrong", 401}, {"right", "", 401}, {"", "", 401}} {
		answer, r := httptest.NewRecorder(), httptest.NewRequest("GET", "/", nil)
		r.SetBasicAuth("anybody", c.given)
		service.Login(c.password, teapot).ServeHTTP(answer, r)
		require.Equal(t, c.want, answer.Code, "%+v", c)
	}
}

func listen(t *testing.T) net.Listener {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	return listener
}

// freeAddresses holds both ports at once, so they differ.
func freeAddresses(t *testing.T) (first, second string) {
	a, b := listen(t), listen(t)
	require.NoError(t, errors.Join(a.Close(), b.Close()))
	return a.Addr().String(), b.Addr().String()
}

func fleetOfOne(t *testing.T) (*p.Controller, *fakebackend.Backend) {
	cloud := fakebackend.New(fakebackend.Config{})
	controller, err := p.NewController(p.ControllerConfig{Backend: cloud, Shape: p.ClusterShape{Groups: []p.NodeGroupSpec{{GroupID: "w", Count: 1}}}})
	require.NoError(t, err)
	return controller, cloud
}

func TestAServerThatCannotListenRentsNothing(t *testing.T) {
	taken := listen(t)
	defer taken.Close()
	free, _ := freeAddresses(t)
	run := func(server service.Server) error {
		controller, cloud := fleetOfOne(t)
		defer func() { require.Zero(t, cloud.LiveTotal()) }()
		return server.Run(t.Context(), controller, teapot, teapot)
	}
	for _, server := range []service.Server{{}, {Addr: free, PageAddr: "127.0.0.1:0"}, {Addr: free, PageAddr: ":0", Password: "in clear text"}} {
		require.ErrorIs(t, run(server), p.ErrInvalidConfig, "%+v", server)
	}
	var failure *net.OpError
	require.ErrorAs(t, run(service.Server{Addr: free, PageAddr: taken.Addr().String(), Password: "p"}), &failure)
	again, err := net.Listen("tcp", free)
	require.NoError(t, err, "the first port has stayed open")
	require.NoError(t, again.Close())
}

func TestThePageHasItsOwnPortAndAPassword(t *testing.T) {
	server := service.Server{Password: "right"}
	server.Addr, server.PageAddr = freeAddresses(t)
	home, tlsConfig, err := phonehome.OpenIdentity(t.TempDir(), "https://"+server.Addr, false)
	require.NoError(t, err)
	server.TLS = tlsConfig
	controller, cloud := fleetOfOne(t)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- server.Run(ctx, controller, service.Machines(nil), teapot) }()
	require.Eventually(t, func() bool { return cloud.LiveTotal() == 1 }, time.Minute, 10*time.Millisecond)

	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(home.CA))
	client := http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}
	for url, want := range map[string]int{
		"http://:right@" + server.PageAddr: 418, "http://" + server.PageAddr: 401, "https://:right@" + server.Addr: 401,
	} {
		answer, err := client.Get(url)
		require.NoError(t, err)
		require.NoError(t, answer.Body.Close())
		require.Equal(t, want, answer.StatusCode, url)
	}
	stop()
	require.NoError(t, <-ended)
	require.Equal(t, 1, cloud.LiveTotal(), "the machines keep running")
	require.ErrorIs(t, controller.Run(t.Context()), p.ErrControllerClosed)
}

func TestTheCALeavesRoomAtVastAI(t *testing.T) {
	home, _, err := phonehome.OpenIdentity(t.TempDir(), "https://fleet.example.com:8443/home", false)
	require.NoError(t, err)
	for _, boot := range []p.BootSpec{gitea.Boot(), slurm.Boot()} {
		require.LessOrEqual(t, len(home.Script(p.CreateLeaseRequest{Spec: p.LogicalNodeSpec{Boot: boot}})), 4048)
	}
}
