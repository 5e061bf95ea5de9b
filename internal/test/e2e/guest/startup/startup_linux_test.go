// Package startup tests the startup script of Compute Engine on a guest without cloud-init.
package startup

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/api/compute/v1"
	"google.golang.org/api/option"

	"github.com/swactor/provisioning"
	gce "github.com/swactor/provisioning/contrib/gce"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/internal/test/e2e/guest"
	"github.com/swactor/provisioning/phonehome"
)

func TestMain(m *testing.M) { guest.Main(m) }

// The certificate of httptest is for example.com, so that name leads to the test.
const install = `#!/bin/bash
echo ` + guest.Host + ` example.com >>/etc/hosts
useradd --create-home ci
cat >/usr/local/bin/agent <<'END'
#!/bin/sh
echo "$USER: $GREETING" >>~/started
trap exit TERM
touch ready
while sleep 0.2; do :; done
END
chmod +x /usr/local/bin/agent
echo installed >>/var/log/install
`

// startupScript returns the entry that the provider sends to Google.
func startupScript(t *testing.T, home phonehome.Config, req provisioning.CreateLeaseRequest) (string, error) {
	var sent compute.Instance
	service, err := compute.NewService(t.Context(), option.WithEndpoint("http://127.0.0.1:1/"), option.WithHTTPClient(&http.Client{
		Transport: &providertest.Wire{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			assert.NoError(t, json.NewDecoder(r.Body).Decode(&sent))
			w.WriteHeader(http.StatusBadRequest)
		})}}))
	if err != nil {
		return "", err
	}
	provider, err := gce.New(gce.Config{Service: service, Project: "fleet", UserData: install, Script: home.Script})
	if err != nil {
		return "", err
	}
	if _, err := provider.CreateLease(t.Context(), req); sent.Metadata == nil {
		return "", err
	}
	for _, item := range sent.Metadata.Items {
		if item.Key == "startup-script" {
			return *item.Value, nil
		}
	}
	return "", errors.New("the instance has no startup script")
}

// bootTwo returns when two machines are ready.
func bootTwo(ctx context.Context, t *testing.T) (*provisioning.Controller, *guest.Cloud) {
	mux := http.NewServeMux()
	listener, err := net.Listen("tcp", guest.Host+":0")
	require.NoError(t, err)
	web := &httptest.Server{Listener: listener, Config: &http.Server{Handler: mux}}
	web.StartTLS()
	t.Cleanup(web.Close)
	home := phonehome.Config{URL: fmt.Sprintf("https://example.com:%d/home", listener.Addr().(*net.TCPAddr).Port), Secret: make([]byte, 32),
		Interval: 2 * time.Second, CA: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: web.Certificate().Raw}))}
	cloud := &guest.Cloud{T: t, Boot: guest.BootWithoutCloudInit,
		UserData: func(req provisioning.CreateLeaseRequest) (string, error) { return startupScript(t, home, req) }}
	backend, err := phonehome.New(cloud, home)
	require.NoError(t, err)
	mux.Handle("/home", backend)
	c, err := provisioning.NewController(provisioning.ControllerConfig{Backend: backend, Store: provisioning.NoStore,
		Shape: provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{GroupID: "w", Count: 2,
			Shape: provisioning.NodeShape{Image: "projects/debian-cloud/global/images/family/debian-12", InstanceType: "e2-small", Zone: "us-central1-a"},
			Boot:  provisioning.BootSpec{StartSwactorCommand: "agent", Env: map[string]string{phonehome.UserVariable: "ci", "GREETING": "it's 5 €"}}}}}})
	require.NoError(t, err)
	go c.Run(ctx)
	require.NoError(t, c.WaitConverged(ctx, 0), c.ExplainCluster())
	return c, cloud
}

// The agent is installed and started, outlives the unit of the startup script, and is drained. A
// reboot runs nothing again.
func TestPhoneHome(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	c, cloud := bootTwo(ctx, t)
	keys := slices.Collect(maps.Keys(cloud.Machines()))
	rebooted := cloud.Machines()[keys[0]]
	shows := func(m *guest.Machine, script, want string) {
		t.Helper()
		require.EventuallyWithT(t, func(t *assert.CollectT) {
			out, err := m.Run(script)
			require.NoError(t, err)
			require.Equal(t, want, out)
		}, 2*time.Minute, 200*time.Millisecond)
	}
	const unitHasEnded = `case $(systemctl is-system-running) in running | degraded) ;; *) exit 1 ;; esac
		test "$(systemctl show --value -p ActiveState,Result startup-script | sort | xargs)" = "inactive success"
		`
	const ranOnce = "installed\nci: it's 5 €"
	for _, m := range cloud.Machines() {
		shows(m, unitHasEnded+"test ! -e /run/cloud-init; pgrep -u ci -x agent >/dev/null; cat /var/log/install /home/ci/started", ranOnce)
	}

	_, err := rebooted.Run("touch /run/first-boot; systemd-run --on-active=1 systemctl reboot")
	require.NoError(t, err)
	shows(rebooted, "test ! -e /run/first-boot\n"+unitHasEnded+"cat /var/log/install /home/ci/started", ranOnce)

	require.True(t, c.Lost(keys[0].Token(), "it has no agent that could be drained"))
	require.NoError(t, c.Teardown(ctx))
	require.Empty(t, cloud.Machines())
}
