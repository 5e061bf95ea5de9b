package ec2provisioning

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/ec2/internal/ec2test"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/fakebackend/faulty"
)

// region is a server behind a proxy that makes faults.
type region struct {
	*ec2test.Server
	proxy *faulty.Proxy
	url   string
}

func newRegion(t *testing.T) *region {
	r := &region{Server: ec2test.New()}
	r.Unlimited = true
	server := httptest.NewServer(r)
	t.Cleanup(server.Close)
	r.proxy, r.url = providertest.Proxy(t, server.URL)
	return r
}

const secretKey = "the secret access key"

func (r *region) open(t *testing.T, config Config) *Provider {
	config.Region, config.Secret, config.URL = "eu-central-1", make(sshboot.Secret, 32), r.url
	config.Credentials = func(context.Context) (Credentials, error) { return Credentials{"id", secretKey, "session"}, nil }
	p, err := New(config)
	require.NoError(t, err)
	return p
}

// of returns the machines of an attempt that are billed.
func (r *region) of(key provisioning.ExternalKey) []ec2test.Instance {
	return slices.DeleteFunc(r.Billed(), func(i ec2test.Instance) bool { return i.Token != key.Token() })
}

// calls matches the calls of an action.
func calls(action string) func(*http.Request) bool {
	return func(r *http.Request) bool {
		body, err := io.ReadAll(r.Body)
		return err == nil && strings.Contains(string(body), "Action="+action+"&")
	}
}

var group = provisioning.NodeGroupSpec{GroupID: "vm", Count: 3, Shape: provisioning.NodeShape{Image: "ami-1", InstanceType: "t3.micro"}}

// The provider keeps the contract, also when new machines are unknown for a time and
// creates take effect after their client has gone. Package sshboot tests the bootstrap.
func TestCheck(t *testing.T) {
	const settle = 500 * time.Millisecond
	late := providertest.Late(t, settle/4)
	providertest.Check(t, group, fakebackend.Token, settle, func(t *testing.T) providertest.Subject {
		r := newRegion(t)
		r.Lag, r.Page = settle/4, 10
		return providertest.Subject{
			Provider: r.open(t, Config{Settle: settle}), Proxy: r.proxy, Creates: calls("RunInstances"), Destroys: calls("TerminateInstances"), Fault: late,
			Live: func(key provisioning.ExternalKey) (int, error) { return len(r.of(key)), nil },
			Kill: func(key provisioning.ExternalKey) error {
				r.SetState(r.of(key)[0].ID, "stopped", "Client.UserInitiatedShutdown")
				return nil
			},
		}
	})
}

// A fleet comes up although EC2 has too few machines at first, and replaces machines
// that were interrupted or stopped. In the end, nothing is left.
func TestFleet(t *testing.T) {
	r := newRegion(t)
	r.Lag = 100 * time.Millisecond
	r.Refuse("RunInstances", "InsufficientInstanceCapacity")
	r.Refuse("RunInstances", "RequestLimitExceeded")
	billed := func() (ids []string) {
		for _, i := range r.Billed() {
			ids = append(ids, i.ID)
		}
		return ids
	}
	config := provisioning.ControllerConfig{Backend: providertest.Booted{Provider: r.open(t, Config{})}, Clock: providertest.Clock(300)}
	providertest.Fleet(t, config, group, billed,
		func(id string) { r.SetState(id, "terminated", "Server.SpotInstanceTermination") },
		func(id string) { r.SetState(id, "stopped", "Client.UserInitiatedShutdown") })
}

func TestErrors(t *testing.T) {
	for _, c := range []struct {
		code  string
		class provisioning.FailureClass
		cause error
	}{
		{"InsufficientInstanceCapacity", provisioning.ClassRejected, provisioning.ErrCapacity},
		{"Unsupported", provisioning.ClassRejected, provisioning.ErrCapacity},
		{"VcpuLimitExceeded", provisioning.ClassRejected, provisioning.ErrQuota},
		{"MaxSpotInstanceCountExceeded", provisioning.ClassRejected, provisioning.ErrCapacity},
		{"TagLimitExceeded", provisioning.ClassRejected, provisioning.ErrInvalidSpec},
		{"EC2ThrottledException", provisioning.ClassNotStarted, provisioning.ErrThrottled},
		{"RequestLimitExceeded", provisioning.ClassNotStarted, provisioning.ErrThrottled},
		{"InvalidAMIID.NotFound", provisioning.ClassRejected, provisioning.ErrInvalidSpec},
		{"InternalError", provisioning.ClassAmbiguous, nil},
	} {
		r := newRegion(t)
		r.Refuse("RunInstances", c.code)
		_, err := r.open(t, Config{}).CreateLease(t.Context(), providertest.Request(group.Shape))
		require.ErrorContains(t, err, c.code+": The test asked for it. (request req-1)")
		providertest.Failed(t, err, c.class, c.cause)
		require.NotContains(t, err.Error(), secretKey)
	}
}

// EC2 may refuse a repeated create although the first one has made a machine.
func TestRefusalAfterLostAnswer(t *testing.T) {
	for _, code := range []string{"InvalidAMIID.NotFound", "InsufficientInstanceCapacity", "IdempotentParameterMismatch"} {
		r := newRegion(t)
		p := r.open(t, Config{})
		lost := r.proxy.Next(calls("RunInstances"), faulty.Lose)
		req := providertest.Request(group.Shape)
		_, err := p.CreateLease(t.Context(), req)
		providertest.Failed(t, err, provisioning.ClassAmbiguous, nil)
		<-lost

		r.Lag = time.Hour
		r.Refuse("RunInstances", code)
		_, err = p.CreateLease(t.Context(), providertest.Again(req, time.Minute))
		providertest.Failed(t, err, provisioning.ClassAmbiguous, nil) // the machine may not be listed yet
		require.ErrorContains(t, err, code)
		r.Lag = 0
		r.Refuse("RunInstances", code)
		created, err := p.CreateLease(t.Context(), providertest.Again(req, time.Minute))
		require.NoError(t, err, code)
		require.EqualValues(t, r.of(req.Key)[0].ID, created.Lease)
	}
}

// An AdoptOnly create makes no machine. It waits until a machine would be listed.
func TestAdopt(t *testing.T) {
	r := newRegion(t)
	p, req := r.open(t, Config{}), providertest.Request(group.Shape)
	adopt := func(req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
		req.AdoptOnly = true
		return p.CreateLease(t.Context(), req)
	}
	_, err := adopt(providertest.Again(req, DefaultSettle-time.Second))
	providertest.Failed(t, err, provisioning.ClassAmbiguous, nil)
	_, err = adopt(providertest.Again(req, DefaultSettle))
	require.ErrorIs(t, err, provisioning.ErrNothingToAdopt)
	require.Empty(t, r.Billed())
	created, err := p.CreateLease(t.Context(), req)
	require.NoError(t, err)
	found, err := adopt(providertest.Again(req, time.Second))
	require.NoError(t, err)
	require.Equal(t, created, found)
}

// A service with another configuration finds the machine of the last one. If the machine
// is gone, a new attempt begins.
func TestConfigurationHasChanged(t *testing.T) {
	r := newRegion(t)
	req := providertest.Request(group.Shape)
	created, err := r.open(t, Config{}).CreateLease(t.Context(), req)
	require.NoError(t, err)
	p := r.open(t, Config{Lifetime: time.Hour})
	found, err := p.CreateLease(t.Context(), providertest.Again(req, time.Minute))
	require.NoError(t, err)
	require.Equal(t, created, found)
	require.NoError(t, p.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Key: req.Key, Lease: created.Lease}))
	_, err = p.CreateLease(t.Context(), providertest.Again(req, time.Minute))
	require.ErrorIs(t, err, provisioning.ErrLeaseLost)
	require.Empty(t, r.Billed())
}

// Some machines end right after their start, for want of capacity.
func TestCapacityErrorAfterSuccess(t *testing.T) {
	r := newRegion(t)
	p, req := r.open(t, Config{}), providertest.Request(group.Shape)
	created, err := p.CreateLease(t.Context(), req)
	require.NoError(t, err)
	r.SetState(string(created.Lease), "terminated", "Server.InsufficientInstanceCapacity")
	_, err = p.LookupEndpoint(t.Context(), provisioning.LookupEndpointRequest{Key: req.Key, Lease: created.Lease})
	require.ErrorIs(t, err, provisioning.ErrLeaseLost)
	require.ErrorIs(t, err, provisioning.ErrCapacity)
}

// An outage must not look like machines that are gone.
func TestOutage(t *testing.T) {
	r := newRegion(t)
	r.Page = 1
	p, req := r.open(t, Config{}), providertest.Request(group.Shape)
	created, err := p.CreateLease(t.Context(), req)
	require.NoError(t, err)
	req.Key.Attempt++
	_, err = p.CreateLease(t.Context(), req)
	require.NoError(t, err)
	list := func() (n int, err error) {
		for _, e := range p.ListMachines(t.Context(), "r") {
			if err = e; err == nil {
				n++
			}
		}
		return n, err
	}
	n, err := list()
	require.NoError(t, err)
	require.Equal(t, 2, n)
	for _, fault := range []faulty.Fault{
		faulty.Cut, faulty.Lose, faulty.Answer(http.StatusOK, "<html></html>"), faulty.Answer(http.StatusOK, ""), faulty.Answer(http.StatusForbidden, "no"),
	} {
		stop := r.proxy.Each(calls("DescribeInstances"), fault)
		_, err = p.LookupEndpoint(t.Context(), provisioning.LookupEndpointRequest{Key: req.Key, Lease: created.Lease})
		require.Error(t, err)
		require.NotErrorIs(t, err, provisioning.ErrLeaseLost)
		stop()
		r.proxy.Next(func(req *http.Request) bool {
			body, err := io.ReadAll(req.Body)
			return err == nil && strings.Contains(string(body), "NextToken=")
		}, fault)
		_, err = list()
		require.Error(t, err, "the second page is missing")
	}
}

// A create has the parameters of the user, and a shutdown that ends the machine.
func TestLaunch(t *testing.T) {
	r := newRegion(t)
	p := r.open(t, Config{Lifetime: 90 * time.Second, Launch: func(req provisioning.CreateLeaseRequest) url.Values {
		require.Zero(t, req.Now)
		return url.Values{"SubnetId": {[]string{"subnet-a", "subnet-b"}[req.SlotAttempt%2]}}
	}})
	price := 0.0035
	req := providertest.Request(provisioning.NodeShape{Image: "ami-1", InstanceType: "t3.micro", Interruptible: true, MaxPricePerHour: &price,
		Zone: "eu-central-1b", ProviderLabels: map[string]string{"team": "a"}})
	req.SlotAttempt = 1
	_, err := p.CreateLease(t.Context(), req)
	require.NoError(t, err)
	made := r.Billed()[0]
	require.Equal(t, []ec2test.Tag{{Key: "Name", Value: req.Key.Name(63)}, {Key: "swactor:key", Value: req.Key.Label()}, {Key: "team", Value: "a"}}, made.Tags)
	for name, value := range map[string]string{
		"SubnetId": "subnet-b", "Placement.AvailabilityZone": "eu-central-1b", "InstanceInitiatedShutdownBehavior": "terminate",
		"InstanceMarketOptions.MarketType": "spot", "InstanceMarketOptions.SpotOptions.MaxPrice": "0.0035",
	} {
		require.Equal(t, value, made.Form.Get(name), name)
	}
}

func TestOnlyAMachineWithDataStopsAtPoweroff(t *testing.T) {
	for _, c := range []struct {
		stateful, spot bool
		lifetime       time.Duration
		want           string
	}{
		{want: "terminate"},
		{stateful: true, want: "stop"},
		{stateful: true, spot: true, want: "terminate"},
		{lifetime: time.Hour, want: "terminate"},
		{stateful: true, lifetime: time.Hour, want: "stop"},
	} {
		r, req := newRegion(t), providertest.Request(group.Shape)
		req.Stateful, req.Spec.Shape.Interruptible = c.stateful, c.spot
		_, err := r.open(t, Config{Lifetime: c.lifetime}).CreateLease(t.Context(), req)
		require.NoError(t, err)
		require.Equal(t, c.want, r.Billed()[0].Form.Get("InstanceInitiatedShutdownBehavior"), "%+v", c)
	}
}

// The first create is that of a release which knew no stateful groups.
func TestACreateThatIsRepeatedAsStatefulAdopts(t *testing.T) {
	r, req := newRegion(t), providertest.Request(group.Shape)
	first, err := r.open(t, Config{}).CreateLease(t.Context(), req)
	require.NoError(t, err)
	req = providertest.Again(req, time.Minute)
	req.Stateful = true
	_, err = r.open(t, Config{}).run(t.Context(), req)
	require.ErrorContains(t, err, "IdempotentParameterMismatch")
	second, err := r.open(t, Config{}).CreateLease(t.Context(), req)
	require.NoError(t, err)
	require.Equal(t, first.Lease, second.Lease)
	require.Len(t, r.Billed(), 1)
}

func TestAddress(t *testing.T) {
	r := newRegion(t)
	made, err := r.open(t, Config{}).CreateLease(t.Context(), providertest.Request(group.Shape))
	require.NoError(t, err)
	lookUp := func(kind sshboot.AddressKind) *provisioning.SSHEndpoint {
		found, err := r.open(t, Config{Address: kind}).LookupEndpoint(t.Context(), provisioning.LookupEndpointRequest{Lease: made.Lease})
		require.NoError(t, err)
		return found.Endpoint
	}
	require.Nil(t, lookUp(""), "it is pending")
	for kind, host := range map[sshboot.AddressKind]string{"": "ec2-10-0-0-1.compute.amazonaws.com",
		sshboot.PublicAddress: "203.0.113.1", sshboot.PrivateAddress: "10.0.0.1", sshboot.IPv6Address: "2001:db8::0001"} {
		require.Equal(t, host, lookUp(kind).Host)
	}
	r.proxy.Each(calls("DescribeInstances"), faulty.Answer(http.StatusOK, `<DescribeInstancesResponse><reservationSet><item><instancesSet><item>
		<instanceState><name>running</name></instanceState><dnsName/><ipv6Address>2001:db8::1</ipv6Address>
		</item></instancesSet></item></reservationSet></DescribeInstancesResponse>`))
	require.Equal(t, "2001:db8::1", lookUp("").Host, "a subnet without IPv4")
}

func TestDestroysUnknownState(t *testing.T) {
	r := newRegion(t)
	providertest.DestroysRecorded(t, r.open(t, Config{}), group.Shape,
		func(id provisioning.ProviderLeaseID) { r.SetState(string(id), "migrating", "") }, func() int { return len(r.Billed()) })
}

func TestRegionURL(t *testing.T) {
	for _, c := range []struct{ region, fips, dualStack, host string }{
		{"eu-west-1", "", "", "ec2.eu-west-1.amazonaws.com"},
		{"cn-north-1", "", "", "ec2.cn-north-1.amazonaws.com.cn"},
		{"eusc-de-east-1", "", "", "ec2.eusc-de-east-1.amazonaws.eu"},
		{"us-gov-west-1", "true", "", "ec2.us-gov-west-1.amazonaws.com"},
		{"us-east-1", "true", "", "ec2-fips.us-east-1.amazonaws.com"},
		{"us-east-1", "false", "true", "ec2.us-east-1.api.aws"},
	} {
		t.Setenv("AWS_USE_FIPS_ENDPOINT", c.fips)
		t.Setenv("AWS_USE_DUALSTACK_ENDPOINT", c.dualStack)
		require.Equal(t, "https://"+c.host+"/", regionURL(ec2Service, c.region))
	}
}

func TestConfigIsChecked(t *testing.T) {
	secret := make(sshboot.Secret, 32)
	for _, config := range []Config{
		{Region: "us-east-1"}, {Secret: secret}, {Region: "us-east-1", Secret: secret, Settle: -1}, {Region: "us-east-1", Secret: secret, Lifetime: -1},
		{Region: "us-east-1", Secret: secret, FixedLifetime: true}, {Region: "us-east-1", Secret: secret, Address: "v6"},
		{Region: "us-east-1", Secret: secret, UserData: "packages: [git]"},
	} {
		_, err := New(config)
		require.ErrorIs(t, err, ErrConfig)
	}
}

func TestValidateGroup(t *testing.T) {
	providertest.Refuses(t, newRegion(t).open(t, Config{}), group,
		map[string]any{"groupId": strings.Repeat("g", 220), "shape.image": "debian", "shape.instanceType": "", "shape.zone": "us-east-1a"},
		"region", "maxPricePerHour", "gpuName", "minGPURAMMB", "minDownMbps", "minUpMbps", "minReliability", "requireVerified")

	p, spot, many := newRegion(t).open(t, Config{}), group, map[string]string{}
	spot.Shape.Interruptible = true
	providertest.Refuses(t, p, spot, map[string]any{"shape.maxPricePerHour": 0.0009})
	for i := range 49 { // and two of the provider
		many[strings.Repeat("t", i+1)] = ""
	}
	for _, labels := range []map[string]string{{"aws:team": "a"}, {"": "a"}, {strings.Repeat("k", 129): ""}, {"a": strings.Repeat("v", 257)}, many} {
		providertest.Refuses(t, p, group, map[string]any{"shape.providerLabels": labels})
	}
}
