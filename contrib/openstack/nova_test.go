//go:build nova

package openstackprovisioning

import (
	"bufio"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gophercloud/gophercloud/v2/openstack/compute/v2/flavors"
	"github.com/gophercloud/gophercloud/v2/openstack/compute/v2/servers"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/fakebackend/faulty"
)

func TestMain(m *testing.M) {
	os.Exit(func() int {
		dir, err := os.MkdirTemp("", "nova")
		if err != nil {
			fmt.Println(err)
			return 1
		}
		defer os.RemoveAll(dir)
		cmd := exec.Command("testdata/nova.sh", dir)
		cmd.Stderr = os.Stderr
		out, err := cmd.StdoutPipe()
		if err == nil {
			err = cmd.Start()
		}
		if err != nil {
			fmt.Println(err)
			return 1
		}
		defer func() { cmd.Process.Kill(); cmd.Wait() }()
		line, err := bufio.NewReader(out).ReadString('\n')
		if nova = strings.TrimSpace(line); err != nil || !strings.HasPrefix(nova, "http://") {
			fmt.Println("Nova does not start.", line)
			return 1
		}
		return m.Run()
	}())
}

// labelOf returns the label of the server that a request makes, or "".
func labelOf(r *http.Request) string {
	var order struct{ Server servers.Server }
	if r.Method != http.MethodPost || json.NewDecoder(r.Body).Decode(&order) != nil {
		return ""
	}
	return order.Server.Metadata[labelKey]
}

// settle is much longer than a create takes, also on a busy machine.
const settle = 5 * time.Second

// front returns a provider that reaches Nova through a proxy.
func front(t *testing.T) (*Provider, *faulty.Proxy) {
	proxy, url := providertest.Proxy(t, nova)
	return open(t, url, settle), proxy
}

func calls(method string) func(*http.Request) bool {
	return func(r *http.Request) bool { return r.Method == method }
}

// The provider keeps the contract, also when lists lag. Package sshboot tests the
// bootstrap.
func TestCheck(t *testing.T) {
	crowded := []string{"crowded-account", "list-whole"} // they rent 65 machines
	var skip []string
	if testing.Short() {
		skip = crowded
	}
	// The crowded cases run alone, because another case could run out of patience while Nova builds their machines.
	var builds sync.RWMutex
	providertest.Check(t, group, fakebackend.Label, settle, func(t *testing.T) providertest.Subject {
		turn := builds.RLocker()
		if slices.Contains(crowded, path.Base(t.Name())) {
			turn = &builds
		}
		turn.Lock()
		t.Cleanup(turn.Unlock)
		p, proxy := front(t)
		proxy.Hide(labelOf, settle/5)
		direct := open(t, nova, settle)
		return providertest.Subject{
			Provider: p, Proxy: proxy, Creates: calls(http.MethodPost), Destroys: calls(http.MethodDelete),
			Live: func(key provisioning.ExternalKey) (int, error) {
				// A server that is deleted while it is scheduled can show again for a moment.
				for ; ; time.Sleep(settle / 10) {
					found := listed(t, direct, "^"+key.Name(63)+"$")
					if !slices.ContainsFunc(found, func(s servers.Server) bool { return s.TaskState == "scheduling" }) {
						return len(found), nil
					}
				}
			},
			Kill: func(key provisioning.ExternalKey) error {
				found, err := direct.find(t.Context(), key)
				if err != nil {
					return err
				}
				return servers.Stop(t.Context(), client(nova, "admin"), string(found[0].Lease)).ExtractErr()
			},
		}
	}, skip...)
}

// Nova carries out a create after its call was cut off and repeated. Nevertheless the
// attempt gets one server.
func TestLateCreate(t *testing.T) {
	p, proxy := front(t)
	ctx, cut := context.WithCancel(t.Context())
	repeated := make(chan struct{})
	done := proxy.Next(calls(http.MethodPost), func(w http.ResponseWriter, r *http.Request, server http.Handler) {
		cut()
		<-repeated
		faulty.Late(w, r, server)
	})
	req := provisioning.CreateLeaseRequest{Key: key, Spec: provisioning.LogicalNodeSpec{Shape: group.Shape}, Now: time.Now()}
	_, err := p.CreateLease(ctx, req)
	providertest.Failed(t, err, provisioning.ClassAmbiguous, nil)
	req.CreatesSent, req.LastCreateAt = 1, req.Now
	for _, req.AdoptOnly = range []bool{true, false} {
		_, err = p.CreateLease(t.Context(), req)
		providertest.Failed(t, err, provisioning.ClassAmbiguous, nil)
	}
	close(repeated)
	<-done
	req.Now = req.Now.Add(settle)
	made, err := p.CreateLease(t.Context(), req)
	require.NoError(t, err)
	found, err := p.find(t.Context(), key)
	require.NoError(t, err)
	require.Len(t, found, 1)
	require.NoError(t, p.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Key: key, Lease: made.Lease}))
}

// A fleet replaces servers that have stopped, have failed or are gone. In the end, nothing
// is left.
func TestFleet(t *testing.T) {
	ctx, admin, p := t.Context(), client(nova, "admin"), open(t, nova, time.Second)
	billed := func() (ids []string) {
		for server, err := range p.list(ctx, "") {
			require.NoError(t, err)
			ids = append(ids, server.ID)
		}
		return ids
	}
	config := provisioning.ControllerConfig{Backend: providertest.Booted{Provider: p},
		Clock: providertest.Clock(10), SettleTime: 10 * time.Second, InventoryInterval: 10 * time.Second}
	providertest.Fleet(t, config, group, billed,
		func(id string) { require.NoError(t, servers.Stop(ctx, admin, id).ExtractErr()) },
		func(id string) {
			require.NoError(t, servers.ResetState(ctx, admin, id, servers.StateError).ExtractErr())
		},
		func(id string) { require.NoError(t, servers.Delete(ctx, admin, id).ExtractErr()) })
}

// Nova refuses what exceeds a quota at once, but finds out later that no host has room.
func TestRefusals(t *testing.T) {
	p, disk := open(t, nova, time.Second), 1
	for _, c := range []struct {
		flavor flavors.CreateOpts
		class  provisioning.FailureClass
		cause  error
	}{
		{flavors.CreateOpts{Name: "many-cores", VCPUs: 2000, RAM: 1, Disk: &disk}, provisioning.ClassRejected, provisioning.ErrQuota},
		{flavors.CreateOpts{Name: "much-memory", VCPUs: 1, RAM: 1e9, Disk: &disk}, provisioning.ClassLeaseLost, provisioning.ErrCapacity},
	} {
		flavor, err := flavors.Create(t.Context(), client(nova, "admin"), c.flavor).Extract()
		require.NoError(t, err)
		req := provisioning.CreateLeaseRequest{Key: key, Spec: provisioning.LogicalNodeSpec{Shape: group.Shape}}
		req.Spec.Shape.InstanceType = flavor.ID
		made, err := p.CreateLease(t.Context(), req)
		for err == nil {
			_, err = p.LookupEndpoint(t.Context(), provisioning.LookupEndpointRequest{Key: key, Lease: made.Lease})
		}
		providertest.Failed(t, err, c.class, c.cause)
		require.NoError(t, p.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Key: key, Lease: made.Lease}))
	}
}

// Nova gives the seed to the server. Nova also repeats a request that it finds invalid, but
// the seed must not get into errors, which are logged.
func TestSeed(t *testing.T) {
	p, admin := open(t, nova, settle), client(nova, "admin")
	admin.Type, admin.Microversion = "compute", "2.3" // the first that shows user data
	req := provisioning.CreateLeaseRequest{Key: key, Spec: provisioning.LogicalNodeSpec{Shape: group.Shape}}
	made, err := p.CreateLease(t.Context(), req)
	require.NoError(t, err)
	server, err := servers.Get(t.Context(), admin, string(made.Lease)).Extract()
	require.NoError(t, err)
	seed, err := base64.StdEncoding.DecodeString(*server.Userdata)
	require.NoError(t, err)
	require.Equal(t, p.config.Secret.CloudConfig(key), string(seed))
	require.NoError(t, p.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Key: key, Lease: made.Lease}))

	p.config.Server.Tags = []string{"need microversion 2.52"}
	_, err = p.CreateLease(t.Context(), req)
	require.ErrorIs(t, err, provisioning.ErrRejected)
	require.ErrorContains(t, err, "user_data")
	require.NotContains(t, err.Error(), (*server.Userdata)[:50])
}

func TestDestroysEditedServer(t *testing.T) {
	p := open(t, nova, settle)
	providertest.DestroysRecorded(t, p, group.Shape, func(id provisioning.ProviderLeaseID) {
		require.NoError(t, servers.WaitForStatus(t.Context(), p.config.Compute, string(id), "ACTIVE"))
		require.NoError(t, servers.ResetMetadata(t.Context(), p.config.Compute, string(id), servers.MetadataOpts{"team": "a"}).Err)
	}, func() int { return len(listed(t, p, "")) })
}

func listed(t *testing.T, p *Provider, name string) (all []servers.Server) {
	for server, err := range p.list(t.Context(), name) {
		require.NoError(t, err)
		all = append(all, server)
	}
	return all
}

// Nova takes a zone, a root volume and a tag, and lists by that tag.
func TestOptions(t *testing.T) {
	p, req := open(t, nova, settle), providertest.Request(group.Shape)
	p.config.Compute.Type, p.config.Compute.Microversion, p.config.Server.Networks, p.config.Tag = "compute", "2.52", "none", "fleet"
	req.Spec.Shape.Zone = "nowhere"
	_, err := p.CreateLease(t.Context(), req)
	providertest.Failed(t, err, provisioning.ClassRejected, provisioning.ErrCapacity)
	req.Spec.Shape.Zone, req.Spec.Shape.DiskGB = "nova", 5
	made, err := p.CreateLease(t.Context(), req)
	require.NoError(t, err)
	found := listed(t, p, "")
	require.Len(t, found, 1)
	require.Empty(t, found[0].Image, "it boots from a volume")
	p.config.Tag = "other"
	require.Empty(t, listed(t, p, ""))
	require.NoError(t, p.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Key: req.Key, Lease: made.Lease}))
}

func TestMistakes(t *testing.T) {
	const unknown = "00000000-0000-0000-0000-000000000001"
	for message, shape := range map[string]provisioning.NodeShape{
		"Can not find requested image":      {Image: unknown, InstanceType: "1"},
		"failed to get image":               {Image: unknown, InstanceType: "1", DiskGB: 5},
		"Flavor m1.tiny could not be found": {Image: group.Shape.Image, InstanceType: "m1.tiny"},
	} {
		t.Run(message, func(t *testing.T) {
			providertest.Mistake(t, open(t, nova, DefaultSettle), provisioning.NodeGroupSpec{GroupID: "vm", Shape: shape}, message, provisioning.InvalidSpec)
		})
	}
}
