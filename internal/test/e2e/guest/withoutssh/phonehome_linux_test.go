package withoutssh

import (
	"context"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/internal/test/e2e/guest"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/pool"
)

func TestMain(m *testing.M) { guest.Main(m) }

// The certificate of httptest is for example.com, so that name leads to the test.
const setup = `#cloud-config
bootcmd:
  - rm /usr/sbin/sshd
  - echo ` + guest.Host + ` example.com >>/etc/hosts
`

const agent = `say() { curl -fsS --cacert ca -H @header -d "$1" "$PHONEHOME_URL/say"; }
trap 'say bye; exit' TERM
say "$GREETING"
touch ready
while sleep 0.2; do :; done`

// serve returns a cloud whose machines have this user data beside the script, and the backend
// that they report to.
func serve(t *testing.T, mux *http.ServeMux, userData ...string) (*guest.Cloud, *phonehome.Backend) {
	return serveThrough(t, mux, mux, userData...)
}

// serveThrough is like serve, with a handler in front of mux.
func serveThrough(t *testing.T, mux *http.ServeMux, front http.Handler, userData ...string) (*guest.Cloud, *phonehome.Backend) {
	listener, err := net.Listen("tcp", guest.Host+":0")
	require.NoError(t, err)
	web := &httptest.Server{Listener: listener, Config: &http.Server{Handler: front}}
	web.StartTLS()
	t.Cleanup(web.Close)
	home := phonehome.Config{URL: fmt.Sprintf("https://example.com:%d/home", listener.Addr().(*net.TCPAddr).Port), Secret: make([]byte, 32),
		Interval: 2 * time.Second, CA: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: web.Certificate().Raw}))}
	cloud := &guest.Cloud{T: t}
	cloud.UserData = func(req provisioning.CreateLeaseRequest) (string, error) {
		if cloud.Boot != nil { // a startup script runs at each boot
			const once = "#!/bin/sh\nmkdir /var/lib/booted || exit 0\necho " + guest.Host + " example.com >>/etc/hosts\n"
			return once + strings.Join(userData, "") + home.Script(req), nil
		}
		return sshboot.Secret(nil).UserData(req.Key, slices.Concat([]string{setup}, userData, []string{home.Script(req)})...) // as all providers do
	}
	backend, err := phonehome.New(cloud, home)
	require.NoError(t, err)
	mux.Handle("/home", backend)
	return cloud, backend
}

// cloud-init runs the script as the providers send it, and the agent outlives cloud-init.
func TestPhoneHome(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	mux := http.NewServeMux()
	cloud, backend := serve(t, mux)
	said := make(chan string, 10)
	mux.HandleFunc("/home/say", func(_ http.ResponseWriter, r *http.Request) {
		key, _ := backend.Authenticate(r)
		text, _ := io.ReadAll(r.Body)
		said <- fmt.Sprintf("%s: %s", key.Node, text)
	})
	jobs, err := pool.New(pool.Config{Group: "w", Max: 1, MaxJobTime: time.Hour})
	require.NoError(t, err)
	c, err := provisioning.NewController(jobs.Configure(provisioning.ControllerConfig{Backend: backend, Store: provisioning.NoStore,
		Shape: provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{GroupID: "w",
			Boot: provisioning.BootSpec{StartSwactorCommand: "sh -c", Args: []string{agent}, Env: map[string]string{"GREETING": "it's 5 €"}}}}}}))
	require.NoError(t, err)
	go c.Run(ctx)

	claim, err := jobs.Acquire(ctx, "job")
	require.NoError(t, err, c.ExplainCluster())
	listeners, err := cloud.Machines()[claim.Key].Run("ss -Hltn")
	require.NoError(t, err)
	require.Empty(t, listeners)
	require.NoError(t, claim.Done(ctx))
	require.NoError(t, c.Teardown(ctx))
	require.Empty(t, cloud.Machines())
	require.Len(t, said, 2)
	require.Equal(t, []string{"w-0: it's 5 €", "w-0: bye"}, []string{<-said, <-said})
}
