package hetznerprovisioning

import (
	"bytes"
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/hetzner/internal/hetznertest"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/fakebackend/faulty"
)

const token = "the token of the project"

// project is a server behind a proxy that makes faults.
type project struct {
	*hetznertest.Server
	proxy *faulty.Proxy
	url   string
}

func newProject(t *testing.T) *project {
	p := &project{Server: hetznertest.New(token)}
	p.SSHKeys, p.Rate = []string{"fleet"}, 1e9
	server := httptest.NewServer(p)
	t.Cleanup(server.Close)
	p.proxy, p.url = providertest.Proxy(t, server.URL)
	p.url += "/v1"
	return p
}

func (p *project) open(t *testing.T, config Config) *Provider {
	config.Token, config.Secret, config.SSHKey, config.URL = token, make(sshboot.Secret, 32), "fleet", p.url
	config.HTTPClient = providertest.Loopback()
	provider, err := New(config)
	require.NoError(t, err)
	provider.actions.Gap = 10 * time.Millisecond
	return provider
}

func calls(method string) func(*http.Request) bool {
	return func(r *http.Request) bool { return r.Method == method }
}

// makes returns the name of the server that a request makes, or "".
func (p *project) makes(r *http.Request) string {
	var order struct{ Name string }
	if r.Method != http.MethodPost || json.NewDecoder(r.Body).Decode(&order) != nil || len(p.Live(order.Name)) > 0 {
		return ""
	}
	return order.Name
}

var group = provisioning.NodeGroupSpec{GroupID: "vm", Count: 3, Shape: provisioning.NodeShape{Image: "debian-13", InstanceType: "cx23"}}

// The provider keeps the contract, also when lists lag and creates take effect after their
// client has gone. Package sshboot tests the bootstrap.
func TestCheck(t *testing.T) {
	const settle = 500 * time.Millisecond
	late := providertest.Late(t, settle/4)
	providertest.Check(t, group, fakebackend.Name, settle, func(t *testing.T) providertest.Subject {
		p := newProject(t)
		p.CreateTime, p.StartTime, p.DeleteTime = 20*time.Millisecond, 20*time.Millisecond, 150*time.Millisecond
		p.proxy.Hide(p.makes, settle/4)
		return providertest.Subject{
			Provider: p.open(t, Config{Settle: settle}), Proxy: p.proxy, Creates: calls(http.MethodPost), Destroys: calls(http.MethodDelete), Fault: late,
			Live: func(key provisioning.ExternalKey) (int, error) { return len(p.Live(key.Name(63))), nil },
			Kill: func(key provisioning.ExternalKey) error { p.SetStatus(p.Live(key.Name(63))[0].ID, "off"); return nil },

			Unlist: func(key provisioning.ExternalKey) error { clear(p.Live(key.Name(63))[0].Labels); return nil },
		}
	})
}

// A fleet comes up although a create is refused and another fails later. It replaces servers
// that are off or gone. In the end, nothing is left.
func TestFleet(t *testing.T) {
	p := newProject(t)
	p.Fail("POST", "resource_unavailable")
	p.Fail("POST", "rate_limit_exceeded")
	p.FailAction("start_server", "unknown_error")
	billed := func() (ids []int64) {
		for _, server := range p.Live("") {
			ids = append(ids, server.ID)
		}
		return ids
	}
	config := provisioning.ControllerConfig{Backend: providertest.Booted{Provider: p.open(t, Config{Settle: time.Millisecond})}, Clock: providertest.Clock(60),
		InventoryInterval: time.Minute, SettleTime: time.Minute}
	providertest.Fleet(t, config, group, billed, func(id int64) { p.SetStatus(id, "off") }, p.Remove)
	require.Zero(t, p.Faults())
}

func TestErrors(t *testing.T) {
	for code, want := range map[string]struct {
		class provisioning.FailureClass
		cause error
	}{
		"resource_unavailable":    {provisioning.ClassRejected, provisioning.ErrCapacity},
		"placement_error":         {provisioning.ClassRejected, provisioning.ErrCapacity},
		"resource_limit_exceeded": {provisioning.ClassRejected, provisioning.ErrQuota},
		"rate_limit_exceeded":     {provisioning.ClassNotStarted, provisioning.ErrThrottled},
		"invalid_input":           {provisioning.ClassRejected, nil},
		"unauthorized":            {provisioning.ClassRejected, nil},
		"conflict":                {provisioning.ClassAmbiguous, nil},
		"locked":                  {provisioning.ClassAmbiguous, nil},
		"timeout":                 {provisioning.ClassAmbiguous, nil},
		"server_error":            {provisioning.ClassAmbiguous, nil},
		"unavailable":             {provisioning.ClassAmbiguous, nil},
	} {
		p := newProject(t)
		p.Fail("POST", code)
		_, err := p.open(t, Config{}).CreateLease(t.Context(), providertest.Request(group.Shape))
		require.ErrorContains(t, err, code)
		providertest.Failed(t, err, want.class, want.cause)
		require.NotContains(t, err.Error(), token)
	}
}

// Hetzner may refuse a repeated create although the first one has made a server.
func TestRefusalAfterLostAnswer(t *testing.T) {
	for _, code := range []string{"uniqueness_error", "resource_limit_exceeded", "resource_unavailable"} {
		p := newProject(t)
		provider, req := p.open(t, Config{}), providertest.Request(group.Shape)
		p.FailLate("POST", "timeout")
		_, err := provider.CreateLease(t.Context(), req)
		providertest.Failed(t, err, provisioning.ClassAmbiguous, nil)

		p.Fail("POST", code)
		listed := p.proxy.Next(calls(http.MethodGet), faulty.Answer(http.StatusOK, `{"servers": [], "meta": {"pagination": {}}}`))
		_, err = provider.CreateLease(t.Context(), providertest.Again(req, time.Second))
		providertest.Failed(t, err, provisioning.ClassAmbiguous, nil) // the server may not be listed yet
		<-listed
		p.Fail("POST", code)
		created, err := provider.CreateLease(t.Context(), providertest.Again(req, time.Second))
		require.NoError(t, err, code)
		require.Equal(t, leaseOf(p.Live("")[0].ID), created.Lease)
		require.Zero(t, p.Faults())
	}
}

// A create takes effect after the server of the next one was deleted.
func TestLateCreate(t *testing.T) {
	p := newProject(t)
	provider, req := p.open(t, Config{}), providertest.Request(group.Shape)
	ctx, cut := context.WithCancel(t.Context())
	deleted := make(chan struct{})
	late := p.proxy.Next(calls(http.MethodPost), func(_ http.ResponseWriter, r *http.Request, server http.Handler) {
		cut()
		select {
		case <-deleted:
		case <-t.Context().Done():
		}
		server.ServeHTTP(httptest.NewRecorder(), r)
	})
	_, err := provider.CreateLease(ctx, req)
	providertest.Failed(t, err, provisioning.ClassAmbiguous, nil)
	adopt := providertest.Again(req, DefaultSettle-1)
	adopt.AdoptOnly = true
	_, err = provider.CreateLease(t.Context(), adopt)
	providertest.Failed(t, err, provisioning.ClassAmbiguous, nil)
	adopt.Now = adopt.Now.Add(1)
	_, err = provider.CreateLease(t.Context(), adopt)
	require.ErrorIs(t, err, provisioning.ErrNothingToAdopt)

	req = providertest.Again(req, time.Second)
	created, err := provider.CreateLease(t.Context(), req)
	require.NoError(t, err)
	destroy := provisioning.DestroyLeaseRequest{Key: req.Key, Lease: created.Lease, CreatesSent: 2, LastCreateAt: req.Now, Now: req.Now}
	require.ErrorIs(t, provider.DestroyLease(t.Context(), destroy), provisioning.ErrAmbiguous)
	require.Empty(t, p.Live(""))
	close(deleted)
	<-late
	require.Len(t, p.Live(""), 1)
	destroy.Now = destroy.Now.Add(DefaultSettle)
	require.NoError(t, provider.DestroyLease(t.Context(), destroy))
	require.Empty(t, p.Live(""))
}

// After a create was accepted, an error does not mean that it had no effect.
func TestErrorAfterCreate(t *testing.T) {
	p := newProject(t)
	p.proxy.Each(calls(http.MethodGet), func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		w.Header().Set("Retry-After", "600")
		w.WriteHeader(http.StatusTooManyRequests)
	})
	_, err := p.open(t, Config{}).CreateLease(t.Context(), providertest.Request(group.Shape))
	providertest.Failed(t, err, provisioning.ClassAmbiguous, provisioning.ErrThrottled)
	require.Len(t, p.Live(""), 1)
}

// Hetzner may accept a call and fail later. The server is billed.
func TestActionFails(t *testing.T) {
	p := newProject(t)
	provider, req := p.open(t, Config{}), providertest.Request(group.Shape)
	p.FailAction("create_server", "resource_unavailable")
	_, err := provider.CreateLease(t.Context(), req)
	require.ErrorIs(t, err, provisioning.ErrCapacity)
	lost := provisioning.Effect{Kind: provisioning.CreateLease}.Failed(err)
	require.Equal(t, provisioning.ClassLeaseLost, lost.Class)
	require.Equal(t, leaseOf(p.Live("")[0].ID), lost.Lease)

	destroy := provisioning.DestroyLeaseRequest{Key: req.Key, Lease: lost.Lease, CreatesSent: 1}
	p.FailAction("delete_server", "unknown_error")
	require.ErrorIs(t, provider.DestroyLease(t.Context(), destroy), errFailed)
	require.Len(t, p.Live(""), 1)
	require.NoError(t, provider.DestroyLease(t.Context(), destroy))
	require.Empty(t, p.Live(""))
}

// A server with the right name and other labels is left alone.
func TestForeignServer(t *testing.T) {
	p := newProject(t)
	req := providertest.Request(group.Shape)
	mine, err := json.Marshal(map[string]any{"name": req.Key.Name(63), "server_type": "cx23", "image": "debian-13"})
	require.NoError(t, err)
	order, err := http.NewRequest(http.MethodPost, p.url+"/servers", bytes.NewReader(mine))
	require.NoError(t, err)
	order.Header.Set("Authorization", "Bearer "+token)
	answer, err := http.DefaultClient.Do(order)
	require.NoError(t, err)
	require.NoError(t, answer.Body.Close())

	provider := p.open(t, Config{})
	_, err = provider.CreateLease(t.Context(), req)
	require.ErrorContains(t, err, "labels")
	require.ErrorContains(t, provider.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Key: req.Key}), "labels")
	require.Len(t, p.Live(""), 1)
	for range provider.ListMachines(t.Context(), req.Key.Run) {
		require.Fail(t, "the list has a server of others")
	}
}

// A list is whole although a server is deleted meanwhile, or it is an error.
func TestListOfManyPages(t *testing.T) {
	p := newProject(t)
	provider, req := p.open(t, Config{}), providertest.Request(group.Shape)
	var made sync.WaitGroup
	for range 101 {
		req.Key.Attempt++
		one := req
		made.Go(func() {
			_, err := provider.CreateLease(t.Context(), one)
			assert.NoError(t, err)
		})
	}
	made.Wait()
	list := func() (leases []provisioning.ProviderLeaseID, err error) {
		for m, e := range provider.ListMachines(t.Context(), req.Key.Run) {
			if err = e; err == nil {
				leases = append(leases, m.Lease)
			}
		}
		return leases, err
	}
	second := func(r *http.Request) bool { return r.FormValue("page") == "2" }
	deleted := p.proxy.Next(second, func(w http.ResponseWriter, r *http.Request, server http.Handler) {
		server.ServeHTTP(w, r)
		p.Remove(p.Live("")[0].ID)
	})
	found, err := list()
	<-deleted
	require.NoError(t, err)
	var live []provisioning.ProviderLeaseID
	for _, server := range p.Live("") {
		live = append(live, leaseOf(server.ID))
	}
	require.Equal(t, live, found)
	for _, fault := range []faulty.Fault{
		faulty.Cut, faulty.Answer(http.StatusOK, "<html></html>"), faulty.Answer(http.StatusOK, "{}"), faulty.Answer(http.StatusForbidden, "no"),
	} {
		done := p.proxy.Next(second, fault)
		_, err = list()
		require.Error(t, err)
		<-done
	}
}

func TestLookupEndpoint(t *testing.T) {
	p := newProject(t)
	p.IPv4 = "192.0.2.1"
	fields := map[string]any{}
	provider := p.open(t, Config{Server: func(provisioning.CreateLeaseRequest) map[string]any { return fields }})
	req := providertest.Request(group.Shape)
	var lookup provisioning.LookupEndpointRequest
	for _, c := range []struct {
		fields map[string]any
		host   string
	}{
		{map[string]any{"public_net": map[string]any{"enable_ipv4": false}}, "2001:db8::1"},
		{map[string]any{"public_net": map[string]any{"enable_ipv4": false}, "networks": []int{7}}, "192.0.2.1"},
		{nil, "192.0.2.1"},
	} {
		fields = c.fields
		req.Key.Attempt++
		created, err := provider.CreateLease(t.Context(), req)
		require.NoError(t, err)
		lookup = provisioning.LookupEndpointRequest{Key: req.Key, Lease: created.Lease}
		found, err := provider.LookupEndpoint(t.Context(), lookup)
		require.NoError(t, err)
		require.Equal(t, &provisioning.SSHEndpoint{Host: c.host, Port: 22}, found.Endpoint)
	}
	last := p.Live("")[2].ID
	p.Fail("GET", "server_error")
	_, err := provider.LookupEndpoint(t.Context(), lookup)
	require.Error(t, err)
	require.NotErrorIs(t, err, provisioning.ErrLeaseLost)
	p.SetStatus(last, "off")
	_, err = provider.LookupEndpoint(t.Context(), lookup)
	require.ErrorIs(t, err, errOff)
	p.Remove(last)
	_, err = provider.LookupEndpoint(t.Context(), lookup)
	require.ErrorIs(t, err, provisioning.ErrLeaseLost)
	lookup.CreatesSent, lookup.LastCreateAt, lookup.Now = 1, time.Now(), time.Now()
	found, err := provider.LookupEndpoint(t.Context(), lookup)
	require.NoError(t, err, "a new server may not be visible yet")
	require.Nil(t, found.Endpoint)
}

// A create has the keys of the machine and what the shape asks for.
func TestCreate(t *testing.T) {
	p := newProject(t)
	provider, req := p.open(t, Config{}), providertest.Request(group.Shape)
	req.Spec.Shape.Region, req.Spec.Shape.ProviderLabels = "hel1", map[string]string{"team": "a"}
	_, err := provider.CreateLease(t.Context(), req)
	require.NoError(t, err)
	made := p.Live(req.Key.Name(63))[0]
	require.Equal(t, "hel1", made.Location)
	require.Equal(t, "a", made.Labels["team"])
	require.Equal(t, provider.config.Secret.CloudConfig(req.Key), made.UserData)
}

func TestConfigIsChecked(t *testing.T) {
	secret := make(sshboot.Secret, 32)
	for _, config := range []Config{
		{Secret: secret, SSHKey: "k"}, {Token: token, SSHKey: "k"}, {Token: token, Secret: secret}, {Token: token, Secret: secret, SSHKey: "k", Settle: -1},
		{Token: "two\nlines", Secret: secret, SSHKey: "k"}, {Token: token, Secret: secret, SSHKey: "k", Address: "ipv5"},
		{Token: token, Secret: secret, SSHKey: "k", UserData: "apt-get install agent"},
	} {
		_, err := New(config)
		require.ErrorIs(t, err, ErrConfig)
	}
}

func TestValidateGroup(t *testing.T) {
	good := group
	good.Shape.ProviderLabels = map[string]string{"example.com/team": "a", "empty": ""}
	providertest.Refuses(t, newProject(t).open(t, Config{}), good,
		map[string]any{"shape.image": "", "shape.instanceType": "", "shape.providerLabels": map[string]string{"team": "a b"}},
		"zone", "interruptible", "maxPricePerHour", "diskGB", "gpuName", "minGPURAMMB", "minDownMbps", "minUpMbps", "minReliability", "requireVerified")
}

func TestRecordedLeaseIsDestroyed(t *testing.T) {
	p := newProject(t)
	provider, billed := p.open(t, Config{}), func() int { return len(p.Live("")) }
	providertest.DestroysRecorded(t, provider, group.Shape, func(provisioning.ProviderLeaseID) { clear(p.Live("")[0].Labels) }, billed)
	providertest.DestroysRecorded(t, provider, group.Shape, func(provisioning.ProviderLeaseID) {
		p.SetStatus(p.Live("")[0].ID, "moving")
		listed := maps.Collect(provider.ListMachines(t.Context(), "r"))
		require.Len(t, listed, 1)
		for m, err := range listed {
			require.NoError(t, err)
			require.False(t, m.Dead)
		}
	}, billed)
	providertest.DestroysRecorded(t, provider, group.Shape, func(provisioning.ProviderLeaseID) {
		p.proxy.Each(calls(http.MethodDelete), func(w http.ResponseWriter, r *http.Request, server http.Handler) {
			server.ServeHTTP(httptest.NewRecorder(), r)
			w.Write([]byte("{}")) // the action is optional
		})
	}, billed)
}

// A failed backup is no reason to give up a server.
func TestAdoptionIgnoresOtherActions(t *testing.T) {
	p := newProject(t)
	provider, req := p.open(t, Config{}), providertest.Request(group.Shape)
	made, err := provider.CreateLease(t.Context(), req)
	require.NoError(t, err)
	listed := p.proxy.Next(func(r *http.Request) bool { return strings.HasSuffix(r.URL.Path, "/actions") }, faulty.Answer(http.StatusOK,
		`{"actions": [{"id": 1, "command": "create_server", "status": "success"}, {"id": 2, "command": "create_image", "status": "error"}]}`))
	adopted, err := provider.CreateLease(t.Context(), providertest.Again(req, time.Second))
	require.NoError(t, err)
	require.Equal(t, made, adopted)
	<-listed
}

func TestAddressIsChosen(t *testing.T) {
	lookUp := func(kind sshboot.AddressKind, networks ...int) (provisioning.LookupEndpointResult, error) {
		p := newProject(t)
		p.PrivateIP = "10.0.0.2"
		provider := p.open(t, Config{Address: kind, Server: adds(map[string]any{"networks": networks})})
		made, err := provider.CreateLease(t.Context(), providertest.Request(group.Shape))
		require.NoError(t, err)
		return provider.LookupEndpoint(t.Context(), provisioning.LookupEndpointRequest{Lease: made.Lease})
	}
	for kind, host := range map[sshboot.AddressKind]string{sshboot.PublicAddress: "127.0.0.1", sshboot.PrivateAddress: "10.0.0.2", sshboot.IPv6Address: "2001:db8::1"} {
		found, err := lookUp(kind, 7)
		require.NoError(t, err)
		require.Equal(t, host, found.Endpoint.Host)
	}
	found, err := lookUp(sshboot.PrivateAddress)
	require.NoError(t, err)
	require.Equal(t, provisioning.LookupEndpointResult{Reason: "the server has no private address"}, found)
}

func TestSecretsFromFiles(t *testing.T) {
	p, secret := newProject(t), strings.Repeat("s", 32)
	provider, err := New(Config{Token: token + "\r\n", SSHKey: "fleet", Secret: sshboot.Secret(secret + "\n"), URL: p.url})
	require.NoError(t, err)
	require.Empty(t, maps.Collect(provider.ListMachines(t.Context(), "r")))
	_, err = sshboot.New(provider, sshboot.Config{Secret: sshboot.Secret(secret)})
	require.ErrorIs(t, err, sshboot.ErrConfig)
}
