package vastprovisioning

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"os/user"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/contrib/vastai/internal/vasttest"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/fakebackend/faulty"
)

const apiKey = "the key of the account"

// market is a server with offers, behind a proxy that makes faults.
type market struct {
	*vasttest.Server
	proxy *faulty.Proxy
	url   string
}

// newServer returns a server with the documented rate limits.
func newServer(offers int) *vasttest.Server {
	var all []vasttest.Offer
	for i := range offers {
		all = append(all, vasttest.Offer{ID: int64(i + 1), GPUName: "RTX 4090", GPURAM: 24576, DiskSpace: 100, InetDown: 500, InetUp: 500,
			Reliability: 0.99, Price: 0.3 + float64(i)/1000, MinBid: 0.1, Verified: true})
	}
	return vasttest.New(apiKey, all...)
}

func newMarket(t *testing.T, offers int) *market {
	m := &market{Server: newServer(offers)}
	m.SetLimited(false)
	server := httptest.NewServer(m)
	t.Cleanup(server.Close)
	m.proxy, m.url = providertest.Proxy(t, server.URL)
	return m
}

func (m *market) open(t *testing.T, settle time.Duration) *Provider {
	p, err := New(Config{APIKey: apiKey, Secret: make(sshboot.Secret, 32), Settle: settle, URL: m.url, HTTPClient: providertest.Loopback()})
	require.NoError(t, err)
	return p
}

// of returns the machines of an attempt that are billed.
func (m *market) of(key provisioning.ExternalKey) []vasttest.Instance {
	return slices.DeleteFunc(m.Instances(), func(i vasttest.Instance) bool { return i.Label != key.Label() })
}

// labelOf returns the label of the machine that a request makes, or "".
func labelOf(r *http.Request) string {
	var order struct{ Label string }
	if r.Method != http.MethodPut || json.NewDecoder(r.Body).Decode(&order) != nil {
		return ""
	}
	return order.Label
}

var limit = 0.5

var group = provisioning.NodeGroupSpec{GroupID: "gpu", Count: 3, Shape: provisioning.NodeShape{
	Image: "vastai/base-image", GPUName: "RTX 4090", MaxPricePerHour: &limit, Interruptible: true}}

// The provider keeps the contract, also when lists lag. TestSeed tests the bootstrap.
func TestCheck(t *testing.T) {
	const settle = 500 * time.Millisecond
	providertest.Check(t, group, fakebackend.Label, settle, func(t *testing.T) providertest.Subject {
		m := newMarket(t, 100)
		m.BootAfter(3)
		m.proxy.Hide(labelOf, settle/4)
		return providertest.Subject{
			Provider: m.open(t, settle), Proxy: m.proxy, Creates: creates, Destroys: func(r *http.Request) bool { return r.Method == http.MethodDelete },
			Live: func(key provisioning.ExternalKey) (int, error) { return len(m.of(key)), nil },
			Kill: func(key provisioning.ExternalKey) error { m.Outbid(m.of(key)[0].ID); return nil },
		}
	})
}

// A fleet replaces machines that were outbid, have ended or are gone. In the end, nothing
// is left.
func TestFleet(t *testing.T) {
	m := newMarket(t, 40)
	m.BootAfter(2)
	billed := func() (ids []int64) {
		for _, i := range m.Instances() {
			ids = append(ids, i.ID)
		}
		return ids
	}
	config := provisioning.ControllerConfig{Backend: providertest.Booted{Provider: m.open(t, DefaultSettle)}, Clock: providertest.Clock(300)}
	providertest.Fleet(t, config, group, billed, m.Outbid, func(id int64) { m.SetStatus(id, "exited") }, m.Remove)
}

// A machine that has run its seed boots an agent over SSH.
func TestSeed(t *testing.T) {
	m, key, root := newMarket(t, 1), keyOf("w-0"), t.TempDir()
	port := 10_000 + rand.IntN(10_000) // outgoing connections have larger ones
	m.SetSSH("127.0.0.1", port)
	p := m.open(t, DefaultSettle)
	require.NoError(t, rent(t, p, key, group.Shape))

	options := fmt.Sprintf("sshd -f /dev/null -h %[1]s/ssh_host_ed25519_key -o AuthorizedKeysFile=%[1]s/.ssh/authorized_keys -o PidFile=%[1]s/pid -p %[2]d", root, port)
	seed := strings.NewReplacer("/etc/ssh", root, "~root", root, "sshd -p "+sshPort, options).Replace(p.seed(key))
	out, err := exec.Command("sh", "-c", seed).CombinedOutput()
	require.NoError(t, err, "install Debian's package openssh-server: %s", out)
	t.Cleanup(func() {
		out, err := exec.Command("sh", "-c", "while ! kill $(cat "+root+"/pid); do sleep 0.01; done").CombinedOutput()
		require.NoError(t, err, "%s", out)
	})

	backend, err := sshboot.New(p, sshboot.Config{Secret: p.config.Secret})
	require.NoError(t, err)
	t.Cleanup(backend.Close)
	lease := instance{ID: m.Instances()[0].ID}.lease()
	var found provisioning.LookupEndpointResult
	for found.Endpoint == nil {
		found, err = backend.LookupEndpoint(t.Context(), provisioning.LookupEndpointRequest{Key: key, Lease: lease})
		require.NoError(t, err)
	}
	me, err := user.Current()
	require.NoError(t, err)
	joined := make(chan provisioning.SwactorID, 10)
	_, err = backend.StartBootstrap(t.Context(), provisioning.StartBootstrapRequest{Key: key, Endpoint: *found.Endpoint,
		Spec: provisioning.LogicalNodeSpec{Boot: provisioning.BootSpec{SSHUser: me.Username, StartSwactorCommand: "echo joined agent"}},
		Sink: provisioning.BootstrapSink{Deliver: func(o provisioning.Observation) {
			if o.Kind == provisioning.SwactorJoined {
				joined <- o.Swactor
			}
		}}})
	require.NoError(t, err)
	require.EqualValues(t, "agent", <-joined)
}

func TestPrice(t *testing.T) {
	for _, c := range []struct {
		interruptible bool
		limit, bid    float64
	}{{false, 0.5, 0}, {true, 0.5, 0.11}, {true, 0.105, 0.105}} {
		m, shape := newMarket(t, 1), group.Shape
		shape.Interruptible, shape.MaxPricePerHour = c.interruptible, &c.limit
		require.NoError(t, rent(t, m.open(t, DefaultSettle), keyOf("w-0"), shape))
		require.InDelta(t, c.bid, m.Instances()[0].Bid, 1e-9)
	}
}

func TestErrors(t *testing.T) {
	key, req := keyOf("w-0"), provisioning.CreateLeaseRequest{Key: keyOf("w-0"), Spec: provisioning.LogicalNodeSpec{Shape: group.Shape}}
	const noCredit = `{"success": false, "error": "insufficient_credit", "msg": "Your account lacks credit; see the billing page."}`
	for _, c := range []struct {
		method string
		status int
		body   string
		want   error
		class  provisioning.FailureClass
	}{
		{http.MethodPut, http.StatusBadRequest, noCredit, provisioning.ErrQuota, provisioning.ClassRejected},
		{http.MethodPut, http.StatusGone, `{"error": "no_such_ask"}`, provisioning.ErrCapacity, provisioning.ClassRejected},
		{http.MethodPut, http.StatusTooManyRequests, vasttest.TooFrequent, provisioning.ErrThrottled, provisioning.ClassNotStarted},
		{http.MethodPut, http.StatusBadGateway, "", nil, provisioning.ClassAmbiguous},
		{http.MethodPut, http.StatusOK, `{"success": false}`, nil, provisioning.ClassAmbiguous},
		{http.MethodPost, http.StatusOK, `{"offers": []}`, provisioning.ErrCapacity, provisioning.ClassRejected},
		{http.MethodPost, http.StatusOK, `{"success": false}`, errNoList, provisioning.ClassNotStarted},
		{http.MethodPost, http.StatusTooManyRequests, vasttest.TooFrequent, provisioning.ErrThrottled, provisioning.ClassNotStarted},
		{http.MethodGet, http.StatusNotFound, "", nil, provisioning.ClassNotStarted},
	} {
		m := newMarket(t, 1)
		m.Fail(c.method, c.status, c.body)
		_, err := m.open(t, DefaultSettle).CreateLease(t.Context(), req)
		providertest.Failed(t, err, c.class, c.want)
		require.NotContains(t, err.Error(), apiKey)
		require.Empty(t, m.of(key))
	}
}

// A wrong API key must not look like machines that are gone.
func TestListIsWholeOrAnError(t *testing.T) {
	m := newMarket(t, 1)
	p := m.open(t, DefaultSettle)
	require.NoError(t, rent(t, p, keyOf("w-0"), group.Shape))
	fails := func() {
		t.Helper()
		for _, err := range p.ListMachines(t.Context(), "traps") {
			require.Error(t, err)
		}
		_, err := p.LookupEndpoint(t.Context(), provisioning.LookupEndpointRequest{Key: keyOf("w-0")})
		require.Error(t, err)
		require.NotErrorIs(t, err, provisioning.ErrLeaseLost)
	}
	p.config.APIKey = "wrong"
	fails()
	require.Error(t, p.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Key: keyOf("w-0")}))
	m.proxy.Each(func(*http.Request) bool { return true }, faulty.Answer(http.StatusNotFound, ""))
	fails()
	require.Error(t, p.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Key: keyOf("w-0"), Lease: "1001", CreatesSent: 1}))
}

func TestConfigIsChecked(t *testing.T) {
	secret := make(sshboot.Secret, 32)
	for _, config := range []Config{{APIKey: apiKey}, {Secret: secret}, {APIKey: "two\nlines", Secret: secret}, {APIKey: apiKey, Secret: secret, Settle: -1}} {
		_, err := New(config)
		require.ErrorIs(t, err, ErrConfig)
	}
}

func TestValidateGroup(t *testing.T) {
	providertest.Refuses(t, newMarket(t, 0).open(t, DefaultSettle), group, map[string]any{
		"groupId": strings.Repeat("g", 220), "shape.image": "", "shape.maxPricePerHour": nil, "shape.diskGB": 7, "boot.sshUser": "ubuntu",
	}, "instanceType", "region", "zone", "providerLabels")
}
