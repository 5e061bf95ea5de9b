package gceprovisioning

import (
	"cmp"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/oauth2"
	"google.golang.org/api/compute/v1"
	"google.golang.org/api/option"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/gce/internal/gcetest"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

var group = provisioning.NodeGroupSpec{GroupID: "vm", Count: 3,
	Shape: provisioning.NodeShape{Image: gcetest.Image, InstanceType: gcetest.MachineType, Zone: gcetest.Zone}}

var (
	secret    = make(sshboot.Secret, 32)
	goodToken = oauth2.StaticTokenSource(&oauth2.Token{AccessToken: gcetest.Token})
)

func discovery(t *testing.T) *gcetest.Discovery {
	d, err := gcetest.ReadDiscovery()
	require.NoError(t, err)
	return d
}

// newServer returns a server whose traffic must fit the discovery document.
func newServer(t *testing.T) *gcetest.Server {
	server := gcetest.New(discovery(t))
	t.Cleanup(func() { assert.NoError(t, server.Err()) })
	return server
}

// newService returns a client of the SDK. With an HTTP client of its own, the SDK looks for no
// credentials and asks no metadata server.
func newService(t *testing.T, url string, transport http.RoundTripper, tokens oauth2.TokenSource) *compute.Service {
	client := &http.Client{Transport: &oauth2.Transport{Source: tokens, Base: transport}}
	service, err := compute.NewService(t.Context(), option.WithHTTPClient(client), option.WithEndpoint(url+"/compute/v1/"))
	require.NoError(t, err)
	return service
}

// project is a server in virtual time. It is the transport of its clients, and opens no connection.
type project struct {
	*gcetest.Server
	t          *testing.T
	wire       *providertest.Wire
	tokens     oauth2.TokenSource
	overloaded bool // a wait returns at once
}

// inProject runs a test in virtual time. The times of the server are assumed.
func inProject(t *testing.T, test func(*testing.T, *project)) {
	discovery(t) // runs a program, so not in virtual time
	synctest.Test(t, func(t *testing.T) {
		server := newServer(t)
		server.CreateTime, server.DeleteTime = 15*time.Second, 45*time.Second
		server.StopTime, server.StartTime = 45*time.Second, 10*time.Second
		test(t, &project{Server: server, t: t, wire: &providertest.Wire{Handler: server}, tokens: goodToken})
	})
}

func (p *project) RoundTrip(r *http.Request) (*http.Response, error) {
	if !p.overloaded {
		p.Hold(r)
	}
	return p.wire.RoundTrip(r)
}

func (p *project) open(config Config) *Provider {
	config.Service, config.Project = newService(p.t, "http://127.0.0.1", p, p.tokens), cmp.Or(config.Project, gcetest.Project)
	if config.Script == nil {
		config.Secret = secret
	}
	provider, err := New(config)
	require.NoError(p.t, err)
	return provider
}

// rent creates the instance of a request, and returns the request to destroy it after the settle time.
func (p *project) rent(provider *Provider, req provisioning.CreateLeaseRequest) provisioning.DestroyLeaseRequest {
	made, err := provider.CreateLease(p.t.Context(), req)
	require.NoError(p.t, err)
	return provisioning.DestroyLeaseRequest{Key: req.Key, Spec: req.Spec, Lease: made.Lease, CreatesSent: 1, Now: time.Now()}
}

// only returns the instance of a project that has one.
func (p *project) only() (found instance) {
	require.Len(p.t, p.Instances(), 1)
	p.Edit(p.Instances()[0], func(in *compute.Instance) { found = instance(*in) })
	return found
}

func (p *project) requireEmpty() {
	p.t.Helper()
	require.Empty(p.t, p.Instances())
	require.Empty(p.t, p.Disks())
}

func status(to string) func(*compute.Instance) { return func(in *compute.Instance) { in.Status = to } }

func unlabel(in *compute.Instance) { in.Labels, in.Metadata = nil, nil }

func first() provisioning.CreateLeaseRequest { return providertest.Request(group.Shape) }

// The other tests rely on the server to find what the discovery document does not allow.
func TestServerChecksAgainstDiscovery(t *testing.T) {
	const instances = "/compute/v1/projects/" + gcetest.Project + "/zones/" + gcetest.Zone + "/instances"
	send := func(server *gcetest.Server, method, path, body string) error {
		r, err := http.NewRequest(method, "http://127.0.0.1"+path, strings.NewReader(body))
		require.NoError(t, err)
		r.Header.Set("Authorization", "Bearer "+gcetest.Token)
		server.ServeHTTP(httptest.NewRecorder(), r)
		return server.Err()
	}
	for body, want := range map[string]string{
		`{}`:                                 "Instance.name: is required",
		`{"name": "Big"}`:                    "does not match",
		`{"name": "a", "label": {}}`:         "Instance.label: unknown field",
		`{"name": "a", "labels": {"a": 1}}`:  "Instance.labels.a: 1 is no string",
		`{"name": "a", "status": "RUNNING"}`: "output only",
		`{"name": "a", "scheduling": {"provisioningModel": "spot"}}`:   "is none of",
		`{"name": "a", "disks": [{"diskSizeGb": "ten"}]}`:              "disks[0].diskSizeGb",
		`{"name": "a", "metadata": {"items": [{"key": "user-data"}]}}`: "value: is required",
	} {
		require.ErrorContains(t, send(gcetest.New(discovery(t)), "POST", instances, body), want)
	}
	for path, want := range map[string]string{"/A": "instance: ", "/a?force=1": "force: unknown parameter", "/a/b": "unknown method"} {
		require.ErrorContains(t, send(gcetest.New(discovery(t)), "GET", instances+path, ""), want)
	}

	server := gcetest.New(discovery(t))
	require.NoError(t, send(server, "POST", instances, `{"name": "a", "machineType": "zones/us-central1-a/machineTypes/e2-small",
		"disks": [{"boot": true, "initializeParams": {"sourceImage": "`+gcetest.Image+`"}}], "networkInterfaces": [{}]}`))
	server.Edit(gcetest.Zone+"/a", status("OFF"))
	require.ErrorContains(t, send(server, "GET", instances+"/a", ""), "answer of instances.get: Instance.status")
}
