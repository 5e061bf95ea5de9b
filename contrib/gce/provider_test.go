package gceprovisioning

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/api/compute/v1"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/gce/internal/gcetest"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/fakebackend"
)

// The provider keeps the contract, also when lists lag and creates take effect after their
// client has gone. Package sshboot tests the bootstrap.
func TestCheck(t *testing.T) {
	const settle = 500 * time.Millisecond
	late := providertest.Late(t, settle/4)
	inserts := func(r *http.Request) bool {
		return strings.HasSuffix(r.URL.Path, "/instances") && r.Method == http.MethodPost
	}
	id := func(key provisioning.ExternalKey) string { return gcetest.Zone + "/" + key.Name(63) }
	providertest.Check(t, group, fakebackend.Name, settle, func(t *testing.T) providertest.Subject {
		server := newServer(t)
		server.CreateTime, server.DeleteTime, server.PageSize = 40*time.Millisecond, 100*time.Millisecond, 10
		front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			server.Hold(r)
			server.ServeHTTP(w, r)
		}))
		t.Cleanup(front.Close)
		proxy, url := providertest.Proxy(t, front.URL)
		proxy.Hide(func(r *http.Request) string {
			var wanted struct{ Name string }
			if !inserts(r) || json.NewDecoder(r.Body).Decode(&wanted) != nil || slices.Contains(server.Instances(), gcetest.Zone+"/"+wanted.Name) {
				return ""
			}
			return wanted.Name
		}, settle/4)
		service := newService(t, url, providertest.Loopback().Transport, goodToken)
		provider, err := New(Config{Service: service, Project: gcetest.Project, Secret: secret, Settle: settle})
		require.NoError(t, err)
		return providertest.Subject{
			Provider: provider, Proxy: proxy, Fault: late,
			Creates: inserts, Destroys: func(r *http.Request) bool { return r.Method == http.MethodDelete },
			Live: func(key provisioning.ExternalKey) (int, error) {
				return len(slices.DeleteFunc(server.Instances(), func(other string) bool { return other != id(key) })), nil
			},
			Kill:   func(key provisioning.ExternalKey) error { server.Edit(id(key), status("TERMINATED")); return nil },
			Unlist: func(key provisioning.ExternalKey) error { server.Edit(id(key), unlabel); return nil },
		}
	})
}

// A fleet of spot instances comes up although creates are refused, throttled and fail later. It
// replaces instances that are off or preempted. In the end, no instance and no disk is left.
func TestFleet(t *testing.T) {
	inProject(t, func(t *testing.T, p *project) {
		p.Fail(gcetest.Insert, backendError)
		p.Fail(gcetest.Insert, rateLimit)
		p.FailOperation(gcetest.Insert, soldOut, "")
		p.FailOperation(gcetest.Insert, internalError, "TERMINATED")
		p.FailOperation(gcetest.Delete, internalError, "TERMINATED")
		spot := group
		spot.Shape.Interruptible = true
		config := provisioning.ControllerConfig{Backend: providertest.Booted{Provider: p.open(Config{})}}
		providertest.Fleet(t, config, spot, p.Instances, func(id string) { p.Edit(id, status("SUSPENDED")) }, p.Preempt)
		p.requireEmpty()
	})
}

func TestRecordedLeaseIsDestroyed(t *testing.T) {
	inProject(t, func(t *testing.T, p *project) {
		provider := p.open(Config{})
		for _, edit := range []func(*compute.Instance){unlabel, status("TERMINATED"), status("REPAIRING")} {
			providertest.DestroysRecorded(t, provider, group.Shape,
				func(lease provisioning.ProviderLeaseID) { p.Edit(string(lease), edit) }, func() int { return len(p.Instances()) })
		}
		p.requireEmpty()
	})
}

// A list is all that is known of an orphan, in whatever zone it is.
func TestOrphansOfAllZonesAreReclaimed(t *testing.T) {
	inProject(t, func(t *testing.T, p *project) {
		provider, here, there, other := p.open(Config{}), first(), first(), first()
		there.Key.Attempt, there.Spec.Shape.Zone, other.Key.Run = 2, gcetest.OtherZone, "other"
		p.rent(provider, here)
		p.rent(provider, there)
		kept := p.rent(provider, other)
		require.NoError(t, provisioning.Reclaim(t.Context(), providertest.Booted{Provider: provider}, here.Key.Run))
		require.Equal(t, []string{string(kept.Lease)}, p.Instances())
	})
}

func TestDestroySucceedsOnlyWhenTheInstanceIsGone(t *testing.T) {
	inProject(t, func(t *testing.T, p *project) {
		provider := p.open(Config{})
		destroy := p.rent(provider, first())
		for want, fault := range map[string]func(){
			"INTERNAL_ERROR":     func() { p.FailOperation(gcetest.Delete, internalError, "RUNNING") },
			"HTTP status 404":    func() { p.Answer(gcetest.Delete, http.StatusNotFound, "<p>No "+string(destroy.Lease)) },
			"holds no operation": func() { p.Answer(gcetest.Delete, http.StatusOK, "null") },
			"projects/p":         func() { p.Fail(gcetest.Delete, failure(404, "notFound", "The resource 'projects/p' was not found")) },
		} {
			fault()
			require.ErrorContains(t, provider.DestroyLease(t.Context(), destroy), want)
			require.Len(t, p.Instances(), 1)
		}

		// A guest may take two minutes to shut down, which is longer than a call may last.
		p.DeleteTime = 150 * time.Second
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		require.ErrorIs(t, provider.DestroyLease(ctx, destroy), context.DeadlineExceeded)
		require.NoError(t, provider.DestroyLease(t.Context(), destroy))
		p.requireEmpty()

		destroy.Lease = "../../global/networks/default"
		require.ErrorContains(t, provider.DestroyLease(t.Context(), destroy), "is not zone/name")
	})
}

func list(t *testing.T, provider *Provider) (machines []provisioning.Machine, err error) {
	for machine, err := range provider.ListMachines(t.Context(), first().Key.Run) {
		if err != nil {
			return nil, err
		}
		machines = append(machines, machine)
	}
	return machines, nil
}

// Each status of the discovery document has its meaning in a list and in a look-up.
func TestStatuses(t *testing.T) {
	inProject(t, func(t *testing.T, p *project) {
		provider, req, began := p.open(Config{}), first(), time.Now()
		req.Key.Node = "A slot whose name fits into no label, because it is long and has spaces-0"
		lease := p.rent(provider, req).Lease
		statuses := discovery(t).Schemas["Instance"].Properties["status"].Enum
		require.Len(t, statuses, 12, "decide what a new status means")
		for _, s := range statuses {
			p.Edit(string(lease), status(s))
			dead := s == "TERMINATED" || s == "STOPPED" || s == "SUSPENDED"
			listed, err := list(t, provider)
			require.NoError(t, err)
			require.Len(t, listed, 1)
			require.WithinDuration(t, began, listed[0].CreatedAt, time.Second)
			require.Equal(t, provisioning.Machine{Lease: lease, Key: req.Key, Dead: dead, Silent: s == "REPAIRING", CreatedAt: listed[0].CreatedAt}, listed[0])

			found, err := provider.LookupEndpoint(t.Context(), provisioning.LookupEndpointRequest{Lease: lease})
			require.Equal(t, s == "RUNNING", found.Endpoint != nil, s)
			if dead {
				require.ErrorIs(t, err, provisioning.ErrLeaseLost)
			} else {
				require.NoError(t, err)
			}
		}
	})
}

func TestListIsWholeOrAnError(t *testing.T) {
	inProject(t, func(t *testing.T, p *project) {
		provider, req := p.open(Config{}), first()
		for i := range 5 {
			req.Key.Attempt++
			req.Spec.Shape.Zone = []string{gcetest.Zone, gcetest.OtherZone}[i%2]
			p.rent(provider, req)
		}
		p.PageSize = 2
		p.Fail(gcetest.List, rateLimit)
		listed, err := list(t, provider)
		require.NoError(t, err)
		require.Len(t, listed, 5)
		require.Equal(t, 4, p.Calls(gcetest.List))

		const page = `{"kind": "compute#instanceAggregatedList", %s}`
		for _, body := range []string{
			"{}", "null", "<html></html>",
			fmt.Sprintf(page, `"unreachables": ["zones/us-east1-b"]`),
			fmt.Sprintf(page, `"warning": {"code": "PARTIAL_SUCCESS"}`),
			fmt.Sprintf(page, `"items": {"zones/us-east1-b": {"warning": {"code": "UNREACHABLE"}}}`),
		} {
			p.Answer(gcetest.List, http.StatusOK, fmt.Sprintf(page, `"nextPageToken": "2"`))
			p.Answer(gcetest.List, http.StatusOK, body)
			_, err := list(t, provider)
			require.Error(t, err, body)
		}

		p.Answer(gcetest.List, http.StatusOK, fmt.Sprintf(page, `"items": {"zones/us-east1-b": {"instances": [{"name": "database"}]}}`))
		listed, err = list(t, provider)
		require.NoError(t, err)
		require.Empty(t, listed, "the instance lacks the label of the run")
	})
}

func TestLookupEndpoint(t *testing.T) {
	dualStack := func(_ provisioning.CreateLeaseRequest, in *compute.Instance) {
		in.NetworkInterfaces[0].Ipv6AccessConfigs = []*compute.AccessConfig{{Type: "DIRECT_IPV6"}}
	}
	private := func(_ provisioning.CreateLeaseRequest, in *compute.Instance) {
		in.NetworkInterfaces[0].AccessConfigs = nil
	}
	inProject(t, func(t *testing.T, p *project) {
		var lookup provisioning.LookupEndpointRequest
		for _, c := range []struct {
			config Config
			want   string
		}{
			{Config{}, "127.0.0.1"},
			{Config{Instance: private}, "127.0.0.2"},
			{Config{Address: sshboot.PrivateAddress}, "127.0.0.2"},
			{Config{Address: sshboot.IPv6Address, Instance: dualStack}, "::1"},
			{Config{Address: sshboot.PublicAddress, Instance: private}, "the instance has no public address"},
		} {
			provider := p.open(c.config)
			destroy := p.rent(provider, first())
			lookup.Lease = destroy.Lease
			found, err := provider.LookupEndpoint(t.Context(), lookup)
			require.NoError(t, err)
			require.Equal(t, c.want, found.Reason+cmp.Or(found.Endpoint, new(provisioning.SSHEndpoint)).Host)
			require.NoError(t, provider.DestroyLease(t.Context(), destroy))
		}

		provider := p.open(Config{})
		for _, code := range []int{http.StatusOK, http.StatusNotFound, http.StatusBadGateway} {
			p.Answer(gcetest.Get, code, "{}")
			_, err := provider.LookupEndpoint(t.Context(), lookup)
			require.Error(t, err)
			require.NotErrorIs(t, err, provisioning.ErrLeaseLost)
		}
		_, err := provider.LookupEndpoint(t.Context(), lookup)
		require.ErrorIs(t, err, provisioning.ErrLeaseLost)
		lookup.CreatesSent, lookup.LastCreateAt, lookup.Now = 1, time.Now(), time.Now()
		_, err = provider.LookupEndpoint(t.Context(), lookup)
		require.NoError(t, err, "a new instance may not be visible yet")
	})
}

// The next process knows the end too, although it has no Lifetime.
func TestLeaseEnds(t *testing.T) {
	inProject(t, func(t *testing.T, p *project) {
		provider, second := p.open(Config{}), first()
		second.Key.Attempt++
		endless := p.rent(provider, second).Lease
		limited := p.rent(p.open(Config{Lifetime: time.Hour}), first()).Lease
		end, attempts := time.Now().Add(time.Hour), []sshboot.Attempt{{Lease: endless}, {Lease: limited}}

		p.Fail(gcetest.Get, rateLimit)
		_, err := provider.LeaseEnds(t.Context(), attempts)
		require.ErrorIs(t, err, provisioning.ErrThrottled)
		for range 2 {
			ends, err := provider.LeaseEnds(t.Context(), attempts)
			require.NoError(t, err)
			require.Len(t, ends, 1)
			require.WithinDuration(t, end, ends[limited], time.Second)
		}
		require.Equal(t, 3, p.Calls(gcetest.Get))
	})
}

func TestNodesAreReplacedBeforeTheirLifetimeEnds(t *testing.T) {
	inProject(t, func(t *testing.T, p *project) {
		cluster := providertest.Start(t, provisioning.ControllerConfig{}, p.open(Config{Lifetime: 3 * time.Hour}), group, 0)
		cluster.Up()
		old := p.Instances()
		time.Sleep(2 * time.Hour)
		require.Subset(t, p.Instances(), old)
		time.Sleep(time.Hour - time.Minute)
		for _, id := range old { // the server would never end them
			require.NotContains(t, p.Instances(), id)
		}
		cluster.Up()
		require.Len(t, p.Instances(), group.Count)
	})
}

func TestConfigIsChecked(t *testing.T) {
	for i, spoil := range []func(*Config){
		func(c *Config) { c.Service = nil },
		func(c *Config) { c.Project = "" },
		func(c *Config) { c.Project = "My Project" },
		func(c *Config) { c.Secret = nil },
		func(c *Config) { c.Settle = -1 },
		func(c *Config) { c.Lifetime = time.Second },
		func(c *Config) { c.Lifetime = 121 * 24 * time.Hour },
		func(c *Config) { c.Address = "ipv5" },
		func(c *Config) { c.Address, c.NoPublicAddress = sshboot.PublicAddress, true },
		func(c *Config) { c.Subnetwork = "global/networks/fleet" },
		func(c *Config) { c.Tags = []string{"ssh, agent"} },
		func(c *Config) { c.ServiceAccount = `{"client_email": "agent@fleet.iam.gserviceaccount.com"}` },
		func(c *Config) { c.DiskType = "SSD" },
		func(c *Config) { c.UserData = "apt-get install agent" },
	} {
		config := Config{Service: new(compute.Service), Project: "example.com:fleet", Secret: secret}
		provider, err := New(config)
		require.NoError(t, err)
		_, err = sshboot.New(provider, sshboot.Config{Secret: sshboot.Secret(strings.Repeat("s", 32))})
		require.ErrorIs(t, err, sshboot.ErrConfig, "another secret")
		spoil(&config)
		_, err = New(config)
		require.ErrorIs(t, err, ErrConfig, i)
	}
}

func TestValidateGroup(t *testing.T) {
	good := group
	good.Shape.Interruptible, good.Shape.DiskGB, good.Shape.ProviderLabels = true, 10, map[string]string{"équipe": "a_1", "empty": ""}
	providertest.Refuses(t, new(Provider), good, map[string]any{
		"shape.image": "ubuntu-2404-lts", "shape.instanceType": "", "shape.zone": "", "shape.region": "us-east1", "shape.diskGB": 9,
		"shape.providerLabels": map[string]string{"Team": "a"},
	}, "maxPricePerHour", "gpuName", "minGPURAMMB", "minDownMbps", "minUpMbps", "minReliability", "requireVerified")
	good.Shape.Region = "us-central1"
	require.Empty(t, new(Provider).ValidateGroup(good))
}
