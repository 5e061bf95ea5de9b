package azureprovisioning

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/cloud"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	compute "github.com/Azure/azure-sdk-for-go/sdk/resourcemanager/compute/armcompute/v9"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/fakebackend"
)

var group = provisioning.NodeGroupSpec{
	GroupID: "vm", Count: 3, Shape: provisioning.NodeShape{Image: ubuntu, InstanceType: "Standard_B2s"}, Boot: provisioning.BootSpec{SSHUser: "ops"},
}

// fixedToken is a credential that asks nobody. The empty one fails.
type fixedToken string

func (f fixedToken) GetToken(context.Context, policy.TokenRequestOptions) (azcore.AccessToken, error) {
	if f == "" {
		return azcore.AccessToken{}, errors.New("AADSTS7000215: invalid client secret")
	}
	return azcore.AccessToken{Token: string(f), ExpiresOn: time.Now().Add(time.Hour)}, nil
}

// complete fills in what a configuration for the test server lacks.
func complete(config Config, url string, client *http.Client) Config {
	config.Subscription, config.ResourceGroup = cmp.Or(config.Subscription, subscriptionID), cmp.Or(config.ResourceGroup, resourceGroup)
	config.Location, config.Subnet = location, cmp.Or(config.Subnet, subnet)
	if config.Credential == nil {
		config.Credential = fixedToken(token)
	}
	if config.Script == nil {
		config.Secret = make(sshboot.Secret, 32)
	}
	config.ClientOptions.Transport, config.ClientOptions.InsecureAllowCredentialWithHTTP = client, true
	config.ClientOptions.Cloud.Services = map[cloud.ServiceName]cloud.ServiceConfiguration{cloud.ResourceManager: {Audience: url, Endpoint: url}}
	return config
}

// wired returns a provider for virtual time.
func wired(t *testing.T, server http.Handler, config Config) (*Provider, *providertest.Wire) {
	wire := &providertest.Wire{Handler: server}
	p, err := New(complete(config, newSubscription().url, &http.Client{Transport: wire}))
	require.NoError(t, err)
	return p, wire
}

// simulate runs a test in virtual time, with a new subscription. No create may become an
// update, and all faults must have happened.
func simulate(t *testing.T, config Config, test func(*testing.T, *subscription, *Provider)) {
	synctest.Test(t, func(t *testing.T) {
		s := newSubscription()
		p, _ := wired(t, s, config)
		test(t, s, p)
		require.Zero(t, s.updates)
		require.Zero(t, s.pending())
	})
}

// rent creates the VM of the request that providertest.Request returns.
func rent(t *testing.T, p *Provider, shape provisioning.NodeShape) provisioning.ProviderLeaseID {
	made, err := p.CreateLease(t.Context(), providertest.Request(shape))
	require.NoError(t, err)
	return made.Lease
}

func list(t *testing.T, p *Provider, run provisioning.RunID) (machines []provisioning.Machine, err error) {
	for m, err := range p.ListMachines(t.Context(), run) {
		if err != nil {
			return machines, err
		}
		machines = append(machines, m)
	}
	return machines, nil
}

// cutCreate sends a create whose caller does not wait for the operation.
func cutCreate(t *testing.T, p *Provider, req provisioning.CreateLeaseRequest) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	_, err := p.CreateLease(ctx, req)
	providertest.Failed(t, err, provisioning.ClassAmbiguous, context.DeadlineExceeded)
}

// The provider keeps the contract, also when reads lag and creates take effect after their
// client has gone. Package sshboot tests the bootstrap.
func TestCheck(t *testing.T) {
	const settle = time.Second
	late := providertest.Late(t, settle/8)
	calls := func(method string) func(*http.Request) bool {
		return func(r *http.Request) bool { return r.Method == method }
	}
	providertest.Check(t, group, fakebackend.Name, settle, func(t *testing.T) providertest.Subject {
		s := newSubscription()
		s.unlimited, s.createTime, s.deleteTime, s.lag = true, 60*time.Millisecond, 100*time.Millisecond, 50*time.Millisecond
		server := httptest.NewServer(s)
		t.Cleanup(server.Close)
		proxy, url := providertest.Proxy(t, server.URL)
		s.url = url
		p, err := New(complete(Config{Settle: settle}, url, providertest.Loopback()))
		require.NoError(t, err)
		p.pollGap = 60 * time.Millisecond
		edit := func(change func(*machine)) func(provisioning.ExternalKey) error {
			return func(key provisioning.ExternalKey) error { s.edit(key.Name(63), change); return nil }
		}
		return providertest.Subject{
			Provider: p, Proxy: proxy, Creates: calls(http.MethodPut), Destroys: calls(http.MethodDelete), Fault: late,
			Live: func(key provisioning.ExternalKey) (int, error) {
				return len(slices.DeleteFunc(s.names(), func(name string) bool { return name != key.Name(63) })), nil
			},
			Kill:   edit(func(m *machine) { m.power = "stopped" }),
			Unlist: edit(func(m *machine) { m.order.Tags = nil }),
		}
	})
}

// A fleet comes up although creates are refused. It replaces VMs that are shut down,
// deallocated or evicted. In the end, no VM, disk, interface or address is left.
func TestFleet(t *testing.T) {
	simulate(t, Config{}, func(t *testing.T, s *subscription, p *Provider) {
		s.fail("BeginCreateOrUpdate", throttled, overQuota, &apiError{409, "SkuNotAvailable", "", ""}, &apiError{500, "InternalServerError", "", ""})
		s.fail("BeginDelete", throttled)
		ends := func(change func(*machine)) func(string) { return func(name string) { s.edit(name, change) } }
		providertest.Fleet(t, provisioning.ControllerConfig{Backend: providertest.Booted{Provider: p}}, group, s.names,
			ends(func(m *machine) { m.power = "stopped" }), ends(func(m *machine) { m.power = "deallocated" }), ends(func(m *machine) { s.delete(m) }))
		require.Equal(t, 6, s.made)
		require.Empty(t, s.billed())
	})
}

// The VM that Azure could not place is deleted, and the next attempt knows why.
func TestSoldOutZone(t *testing.T) {
	config := Config{VM: func(req provisioning.CreateLeaseRequest, vm *compute.VirtualMachine) {
		if req.LastFailure == provisioning.OutOfCapacity {
			vm.Zones = []*string{new("2")}
		}
	}}
	for _, createTime := range []time.Duration{time.Minute, 5 * time.Minute} { // the second outlasts the call
		simulate(t, config, func(t *testing.T, s *subscription, p *Provider) {
			group := group
			group.Shape.Zone, s.soldOut, s.createTime = "1", "1", createTime
			cluster := providertest.Start(t, provisioning.ControllerConfig{}, p, group, 0)
			cluster.Up()
			require.Len(t, s.names(), 3)
			for _, name := range s.names() {
				s.edit(name, func(m *machine) { require.Equal(t, "2", *m.order.Zones[0]) })
			}
			cluster.Down()
			require.Equal(t, 6, s.made)
			require.Empty(t, s.billed())
		})
	}
}

func TestFailedCreateReturnsItsLease(t *testing.T) {
	simulate(t, Config{}, func(t *testing.T, s *subscription, p *Provider) {
		req := providertest.Request(group.Shape)
		req.Spec.Shape.Zone, s.soldOut = "1", "1"
		for _, req := range []provisioning.CreateLeaseRequest{req, providertest.Again(req, time.Second)} {
			_, err := p.CreateLease(t.Context(), req)
			providertest.Failed(t, err, provisioning.ClassLeaseLost, provisioning.ErrCapacity)
			require.ErrorContains(t, err, "ZonalAllocationFailed: There is no capacity")
			require.Equal(t, provisioning.ProviderLeaseID("fleet/"+s.names()[0]), provisioning.Effect{Kind: provisioning.CreateLease}.Failed(err).Lease)
		}
	})
}

// Azure may refuse a repeated create although the first one has made a VM.
func TestRefusalAfterCutCreate(t *testing.T) {
	for _, refusal := range []*apiError{nil, overQuota, {409, "Conflict", "", ""}, {403, "AuthorizationFailed", "", ""}} {
		simulate(t, Config{}, func(t *testing.T, s *subscription, p *Provider) {
			req := providertest.Request(group.Shape)
			s.lag = 10 * time.Second
			cutCreate(t, p, req)
			s.fail("BeginCreateOrUpdate", refusal, refusal)
			_, err := p.CreateLease(t.Context(), providertest.Again(req, time.Second))
			providertest.Failed(t, err, provisioning.ClassAmbiguous, nil) // the VM does not show yet

			time.Sleep(s.lag)
			made, err := p.CreateLease(t.Context(), providertest.Again(req, s.lag))
			require.NoError(t, err)
			s.edit(string(made.Lease), func(m *machine) { require.Equal(t, "Succeeded", m.progress()) })
			require.Equal(t, 1, s.made)
		})
	}
}

// An error of a poll says nothing about the operation.
func TestFailedPoll(t *testing.T) {
	simulate(t, Config{}, func(t *testing.T, s *subscription, p *Provider) {
		s.fail("operation", throttled, throttled)
		rent(t, p, group.Shape)
	})
	for _, fault := range []*apiError{notFound, {403, "AuthorizationFailed", "", ""}, {500, "InternalServerError", "", ""}} {
		simulate(t, Config{}, func(t *testing.T, s *subscription, p *Provider) {
			s.fail("operation", fault)
			_, err := p.CreateLease(t.Context(), providertest.Request(group.Shape))
			providertest.Failed(t, err, provisioning.ClassAmbiguous, nil)
		})
	}
}

func TestFailedDeleteIsRepeated(t *testing.T) {
	simulate(t, Config{}, func(t *testing.T, s *subscription, p *Provider) {
		req := provisioning.DestroyLeaseRequest{Key: providertest.Request(group.Shape).Key, Lease: rent(t, p, group.Shape), CreatesSent: 1}
		time.AfterFunc(time.Second, func() {
			s.edit(string(req.Lease), func(m *machine) { m.operation.failure = &apiError{Code: "InternalOperationError"} })
		})
		require.ErrorContains(t, p.DestroyLease(t.Context(), req), "InternalOperationError")
		require.NotEmpty(t, s.billed())
		require.NoError(t, p.DestroyLease(t.Context(), req))
		require.Empty(t, s.billed())
	})
}

func TestDestroysRecorded(t *testing.T) {
	simulate(t, Config{}, func(t *testing.T, s *subscription, p *Provider) {
		providertest.DestroysRecorded(t, p, group.Shape, func(lease provisioning.ProviderLeaseID) {
			s.edit(string(lease), func(m *machine) { m.order.Tags = nil })
			p.config.ResourceGroup = "another"
		}, func() int { return len(s.names()) })
	})
}

// With the wrong subscription, a VM must not look gone: it would stay billed.
func TestNotEvery404MeansGone(t *testing.T) {
	simulate(t, Config{}, func(t *testing.T, s *subscription, p *Provider) {
		lease := rent(t, p, group.Shape)
		wrong, _ := wired(t, s, Config{Subscription: "another"})
		proxy, _ := wired(t, http.NotFoundHandler(), Config{})
		for _, p := range []*Provider{wrong, proxy} {
			require.Error(t, p.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Lease: lease}))
			_, err := p.LookupEndpoint(t.Context(), provisioning.LookupEndpointRequest{Lease: lease})
			require.Error(t, err)
			require.NotErrorIs(t, err, provisioning.ErrLeaseLost)
		}
	})
}

func TestStates(t *testing.T) {
	for _, c := range []struct {
		power, failure string
		busy, dead     bool
	}{
		{power: "running"},
		{power: ""},
		{power: "unknown"},
		{busy: true}, // a new VM that shows as stopped
		{power: "running", failure: "VMExtensionProvisioningError"},
		{power: "", failure: "VMExtensionProvisioningError"},
		{power: "running", failure: "AllocationFailed"}, // a resize
		{power: "", failure: "AllocationFailed", dead: true},
		{power: "stopped", dead: true},
		{power: "deallocated", dead: true},
		{power: "stopped", failure: "VMStoppedToWarnSubscription", dead: true},
	} {
		simulate(t, Config{}, func(t *testing.T, s *subscription, p *Provider) {
			key, lease := providertest.Request(group.Shape).Key, rent(t, p, group.Shape)
			s.edit(string(lease), func(m *machine) {
				if m.power = c.power; c.failure != "" {
					m.operation.failure = &apiError{Code: c.failure}
				}
				if c.busy {
					m.operation.endsAt = time.Now().Add(time.Hour)
				}
			})
			machines, err := list(t, p, key.Run)
			require.NoError(t, err)
			require.Len(t, machines, 1)
			require.Equal(t, provisioning.Machine{Lease: lease, Key: key, Dead: c.dead, CreatedAt: machines[0].CreatedAt}, machines[0], "%+v", c)
			require.NotZero(t, machines[0].CreatedAt)
			found, err := p.LookupEndpoint(t.Context(), provisioning.LookupEndpointRequest{Key: key, Lease: lease})
			require.Equal(t, c.dead, errors.Is(err, provisioning.ErrLeaseLost), "%+v", c)
			require.Equal(t, c.power == "running", found.Endpoint != nil, "%+v", c)
		})
	}
}

func TestAddresses(t *testing.T) {
	for _, c := range []struct {
		config Config
		host   string
		billed int
	}{
		{Config{}, "192.0.2.1", 4},
		{Config{Address: sshboot.PrivateAddress}, "10.0.0.4", 4},
		{Config{Address: sshboot.PreferPrivateAddress}, "10.0.0.4", 4},
		{Config{NoPublicAddress: true}, "10.0.0.4", 3},
	} {
		simulate(t, c.config, func(t *testing.T, s *subscription, p *Provider) {
			found, err := p.LookupEndpoint(t.Context(), provisioning.LookupEndpointRequest{Lease: rent(t, p, group.Shape)})
			require.NoError(t, err)
			require.Equal(t, &provisioning.SSHEndpoint{Host: c.host, Port: 22}, found.Endpoint)
			require.Len(t, s.billed(), c.billed)
		})
	}
}

// A list is whole, or it is an error.
func TestList(t *testing.T) {
	simulate(t, Config{}, func(t *testing.T, s *subscription, p *Provider) {
		group := group
		group.Count = pageSize + 1
		cluster := providertest.Start(t, provisioning.ControllerConfig{InventoryInterval: -1}, p, group, 0)
		cluster.Up()
		run := cluster.Status().RunID
		for _, call := range []string{"NewListPager", "NewListAllPager"} {
			s.fail(call, nil, throttled, throttled)
			machines, err := list(t, p, run)
			require.NoError(t, err)
			require.Len(t, machines, group.Count)

			s.fail(call, nil, &apiError{500, "InternalServerError", "", ""})
			machines, err = list(t, p, run)
			require.ErrorContains(t, err, "InternalServerError")
			require.Empty(t, machines)
		}
		for _, body := range []string{"", "{}", "<html>", `{"value": [null]}`} {
			p, _ := wired(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Write([]byte(body)) }), Config{})
			_, err := list(t, p, run)
			require.Error(t, err, body)
		}
	})
}
