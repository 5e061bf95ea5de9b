package openstackprovisioning

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gophercloud/gophercloud/v2"
	"github.com/gophercloud/gophercloud/v2/openstack/compute/v2/servers"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

// nova is the URL of OpenStack's own server, with the build tag nova. Its machines run nothing.
var nova string

// client returns a client that has logged in. It cannot do so again.
func client(url, token string) *gophercloud.ServiceClient {
	return &gophercloud.ServiceClient{Endpoint: url + "/v2.1/", ProviderClient: &gophercloud.ProviderClient{
		TokenID: token, ReauthFunc: func(context.Context) error { return errors.New("there is no Keystone") }}}
}

func open(t *testing.T, url string, settle time.Duration) *Provider {
	p, err := New(Config{Compute: client(url, "member"), Secret: make(sshboot.Secret, 32), Settle: settle})
	require.NoError(t, err)
	return p
}

var group = provisioning.NodeGroupSpec{GroupID: "vm", Count: 3, Shape: provisioning.NodeShape{
	Image: "155d900f-4e14-4e4c-a73d-069cbf4541e6", InstanceType: "1"}}

var key = provisioning.ExternalKey{Run: "r", Node: "vm-0", Attempt: 1}

// responds serves one answer per method. By default a list is empty, and a delete is
// accepted.
func responds(t *testing.T, status int, byMethod map[string]string) *Provider {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, given := byMethod[r.Method]
		switch {
		case given:
			w.WriteHeader(cmp.Or(status, http.StatusOK))
		case r.Method == http.MethodDelete:
			w.WriteHeader(http.StatusNoContent)
		default:
			body = `{"servers": []}`
		}
		io.WriteString(w, body) // an error means that the client has gone
	}))
	t.Cleanup(server.Close)
	return open(t, server.URL, time.Minute)
}

func TestCreateErrors(t *testing.T) {
	for _, c := range []struct {
		method string
		status int
		body   string
		want   error
		class  provisioning.FailureClass
	}{
		{http.MethodPost, http.StatusBadRequest, `{"badRequest": {"message": "Invalid imageRef provided."}}`, provisioning.ErrInvalidSpec, provisioning.ClassRejected},
		{http.MethodPost, http.StatusForbidden, `{"forbidden": {"message": "Quota exceeded for instances"}}`, provisioning.ErrQuota, provisioning.ClassRejected},
		{http.MethodPost, http.StatusTooManyRequests, "", provisioning.ErrThrottled, provisioning.ClassNotStarted},
		{http.MethodPost, http.StatusUnauthorized, "", nil, provisioning.ClassRejected},
		{http.MethodPost, http.StatusBadGateway, "", nil, provisioning.ClassAmbiguous},
		{http.MethodPost, http.StatusAccepted, `{}`, nil, provisioning.ClassAmbiguous},
		{http.MethodGet, http.StatusTooManyRequests, "", provisioning.ErrThrottled, provisioning.ClassNotStarted},
		{http.MethodGet, http.StatusNotFound, "", nil, provisioning.ClassNotStarted},
		{http.MethodGet, http.StatusOK, `{}`, errNoList, provisioning.ClassNotStarted},
		{http.MethodGet, http.StatusOK, `{"servers": null}`, errNoList, provisioning.ClassNotStarted},
	} {
		_, err := responds(t, c.status, map[string]string{c.method: c.body}).CreateLease(t.Context(), provisioning.CreateLeaseRequest{Key: key})
		providertest.Failed(t, err, c.class, c.want)
	}
}

func TestAccountMistakes(t *testing.T) {
	p := responds(t, http.StatusUnauthorized, map[string]string{http.MethodGet: ""})
	providertest.Mistake(t, p, group, "there is no Keystone", provisioning.NoCause)
	p = responds(t, http.StatusForbidden, map[string]string{http.MethodPost: `{"forbidden": {"message": "Quota exceeded for cores"}}`})
	providertest.Mistake(t, p, group, "Quota exceeded for cores", provisioning.QuotaReached)
}

// Only Nova knows that a server is gone. A proxy in front of it may answer 404, too.
func TestLookupEndpoint(t *testing.T) {
	const private = `{"addr": "10.0.0.7", "version": 4, "OS-EXT-IPS:type": "fixed"}`
	for _, c := range []struct {
		status int
		body   string
		host   string
		want   error
	}{
		{0, `{"server": {"status": "BUILD"}}`, "", nil},
		{0, `{"server": {"status": "ACTIVE"}}`, "", nil},
		{0, `{"server": {"status": "ACTIVE", "addresses": {"b": [{"addr": "fd00::7", "version": 6}], "a": [` + private + `]}}}`, "10.0.0.7", nil},
		{0, `{"server": {"status": "ACTIVE", "addresses": {"a": [` + private + `, {"addr": "192.0.2.7", "version": 4, "OS-EXT-IPS:type": "floating"}]}}}`, "192.0.2.7", nil},
		{0, `{"server": {"status": "SHELVED"}}`, "", provisioning.ErrLeaseLost},
		{0, `{"server": {"status": "SHELVED_OFFLOADED"}}`, "", provisioning.ErrLeaseLost},
		{0, `{"server": {"status": "SUSPENDED"}}`, "", provisioning.ErrLeaseLost},
		{0, `{"server": {"status": "UNKNOWN"}}`, "", nil},
		{0, `{"server": {"status": "SHUTOFF"}}`, "", provisioning.ErrLeaseLost},
		{0, `{"server": {"status": "SOFT_DELETED"}}`, "", provisioning.ErrLeaseLost},
		{0, `{"server": {"status": "ERROR", "fault": {"message": "No valid host was found."}}}`, "", provisioning.ErrCapacity},
		{0, `{"server": {"status": "ERROR", "fault": {"message": "Quota exceeded for cores"}}}`, "", provisioning.ErrQuota},
		{http.StatusNotFound, `{"itemNotFound": {"code": 404}}`, "", provisioning.ErrLeaseLost},
	} {
		found, err := responds(t, c.status, map[string]string{http.MethodGet: c.body}).LookupEndpoint(t.Context(), provisioning.LookupEndpointRequest{Lease: "1"})
		require.ErrorIs(t, err, c.want, c.body)
		if c.host == "" {
			require.Nil(t, found.Endpoint, c.body)
		} else {
			require.Equal(t, &provisioning.SSHEndpoint{Host: c.host, Port: 22}, found.Endpoint)
		}
	}
	p := responds(t, http.StatusNotFound, map[string]string{http.MethodGet: "<html>", http.MethodDelete: "<html>"})
	_, err := p.LookupEndpoint(t.Context(), provisioning.LookupEndpointRequest{Lease: "1"})
	require.Error(t, err)
	require.NotErrorIs(t, err, provisioning.ErrLeaseLost)
	_, err = p.destroy(t.Context(), "1")
	require.Error(t, err)
}

func TestAddress(t *testing.T) {
	p := responds(t, 0, map[string]string{http.MethodGet: `{"server": {"status": "ACTIVE", "addresses": {
		"storage": [{"addr": "10.0.0.7"}], "tenant": [{"addr": "192.168.0.7"}], "world": [{"addr": "2001:db8::7"}, {"addr": "203.0.113.7"}]}}}`})
	for _, c := range []struct {
		kind          sshboot.AddressKind
		network, host string
	}{
		{"", "", "10.0.0.7"}, {sshboot.PublicAddress, "", "203.0.113.7"}, {sshboot.PrivateAddress, "", "10.0.0.7"}, {sshboot.IPv6Address, "", "2001:db8::7"},
		{"", "tenant", "192.168.0.7"}, {"", "mistyped", ""}, {sshboot.PublicAddress, "tenant", ""},
	} {
		p.config.Address, p.config.Network = c.kind, c.network
		found, err := p.LookupEndpoint(t.Context(), provisioning.LookupEndpointRequest{Lease: "1"})
		if c.host == "" {
			require.Contains(t, found.Reason, "storage", "it names what there is")
			continue
		}
		require.NoError(t, err)
		require.Equal(t, c.host, found.Endpoint.Host)
	}
}

// wired returns a provider that calls a handler without a connection, for virtual time.
func wired(t *testing.T, handler http.HandlerFunc) *Provider {
	p := open(t, "http://127.0.0.1:1", time.Minute)
	p.config.Compute.HTTPClient.Transport = &providertest.Wire{Handler: handler}
	return p
}

// A list goes on after a throttled page and after its token has expired.
func TestListGoesOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var markers []string
		p := wired(t, func(w http.ResponseWriter, r *http.Request) {
			markers = append(markers, r.FormValue("marker"))
			switch {
			case len(markers) == 1:
				fmt.Fprintf(w, `{"servers": [{"id": "1", "metadata": {"swactor": %q}}], "servers_links": [{}]}`, key.Label())
			case len(markers) == 2:
				w.WriteHeader(http.StatusTooManyRequests)
			case r.Header.Get("X-Auth-Token") != "renewed":
				w.WriteHeader(http.StatusUnauthorized)
			default:
				io.WriteString(w, `{"servers": []}`)
			}
		})
		p.config.Compute.ReauthFunc = func(context.Context) error { p.config.Compute.SetToken("renewed"); return nil }
		for _, err := range p.ListMachines(t.Context(), key.Run) {
			require.NoError(t, err)
		}
		require.Equal(t, []string{"", "1", "1", "1"}, markers)
	})
}

// Slow deletes do not wait for each other, and their end is seen soon.
func TestSlowDeletes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const deleting = 55 * time.Second
		made, goneAt := 0, map[string]time.Time{}
		p := wired(t, func(w http.ResponseWriter, r *http.Request) {
			switch at, deleted := goneAt[r.URL.Path]; {
			case r.Method == http.MethodPost:
				made++
				fmt.Fprintf(w, `{"server": {"id": "%d"}}`, made)
			case r.Method == http.MethodDelete:
				goneAt[r.URL.Path] = time.Now().Add(deleting)
				w.WriteHeader(http.StatusNoContent)
			case deleted && time.Now().After(at):
				http.Error(w, `{"itemNotFound": {}}`, http.StatusNotFound)
			default:
				io.WriteString(w, `{"servers": [], "server": {"status": "ACTIVE", "addresses": {"a": [{"addr": "192.0.2.7"}]}}}`)
			}
		})
		g := group
		g.Count = 100
		c := providertest.Start(t, provisioning.ControllerConfig{}, p, g, 0)
		c.Up()
		providertest.Within(t, "down", c.Down(), deleting, 1.25)
		require.Len(t, goneAt, made)
	})
}

// Nova says UNKNOWN if it has lost contact with the host.
func TestListedStatus(t *testing.T) {
	for status, want := range map[string]provisioning.Machine{"MIGRATING": {Key: key}, "UNKNOWN": {Key: key, Silent: true}, "SHELVED": {Key: key, Dead: true}} {
		p := responds(t, 0, map[string]string{http.MethodGet: fmt.Sprintf(`{"servers": [{"status": %q, "metadata": {"swactor": %q}}]}`, status, key.Label())})
		require.Equal(t, map[provisioning.Machine]error{want: nil}, maps.Collect(p.ListMachines(t.Context(), key.Run)))
	}
}

// A cloud may keep a deleted server for a while, in case somebody wants it back.
func TestDestroySoftDeleted(t *testing.T) {
	existed, err := responds(t, 0, map[string]string{http.MethodGet: `{"server": {"status": "SOFT_DELETED"}}`}).destroy(t.Context(), "1")
	require.NoError(t, err)
	require.True(t, existed)
}

func TestConfigIsChecked(t *testing.T) {
	secret, compute := make(sshboot.Secret, 32), client("", "")
	forgetful, eager := client("", ""), client("", "")
	forgetful.ReauthFunc = nil
	eager.RetryFunc = func(context.Context, string, string, *gophercloud.RequestOpts, error, uint) error { return nil }
	for _, config := range []Config{
		{Secret: secret}, {Compute: compute}, {Compute: compute, Secret: secret, Settle: -1},
		{Compute: forgetful, Secret: secret}, {Compute: eager, Secret: secret},
		{Compute: compute, Secret: secret, Server: servers.CreateOpts{Max: 2}},
		{Compute: compute, Secret: secret, Address: "v6"}, {Compute: compute, Secret: secret, UserData: "packages: [git]"},
		{Compute: compute, Secret: secret, UserData: "#!" + strings.Repeat("a", 50000)},
		{Compute: compute, Secret: secret, Server: servers.CreateOpts{Networks: "private"}},
	} {
		_, err := New(config)
		require.ErrorIs(t, err, ErrConfig)
	}
}

func TestValidateGroup(t *testing.T) {
	providertest.Refuses(t, open(t, "", 0), group,
		map[string]any{"groupId": strings.Repeat("g", 220), "shape.image": "Debian 12", "shape.instanceType": ""},
		"region", "interruptible", "maxPricePerHour", "gpuName", "minGPURAMMB", "minDownMbps", "minUpMbps", "minReliability", "requireVerified",
		"providerLabels")
}
