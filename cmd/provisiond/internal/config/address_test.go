package config

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

func TestEC2ListsAPrivateAddressIfTheSitePrefersOne(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `<DescribeInstancesResponse><reservationSet><item><instancesSet><item><instanceId>i-1</instanceId>
			<instanceState><name>running</name></instanceState><dnsName>ec2.example.com</dnsName><ipAddress>192.0.2.1</ipAddress>
			<privateIpAddress>10.0.0.7</privateIpAddress></item></instancesSet></item></reservationSet></DescribeInstancesResponse>`)
	}))
	defer server.Close()
	t.Setenv("AWS_ENDPOINT_URL", server.URL)
	t.Setenv("AWS_ACCESS_KEY_ID", "id")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "key")
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	for _, c := range []struct {
		key     string
		prefers bool
		want    string
	}{{"", false, "ec2.example.com"}, {"", true, "10.0.0.7"}, {", address: public", true, "192.0.2.1"}} {
		f := parsed(t, "run: a\nhome: {url: \"https://10.0.0.5\"}\ngroups: {}\nproviders: {p: {ec2: {region: eu-west-1"+c.key+"}}}")
		provider, err := f.Providers["p"].Open(t.Context(), Site{Script: shortScript.Script, PrefersPrivate: c.prefers})
		require.NoError(t, err)
		found, err := provider.LookupEndpoint(t.Context(), provisioning.LookupEndpointRequest{Lease: "i-1"})
		require.NoError(t, err)
		require.NotNil(t, found.Endpoint, found.Reason)
		assert.Equal(t, c.want, found.Endpoint.Host)
	}
}

func TestGroupsInSeveralNetworksHaveToNameTheirAddresses(t *testing.T) {
	const file = `run: a
home: {url: "https://10.0.0.5"}
providers:
  eu: {ec2: {region: eu-west-1}}
  us: {ec2: {region: us-east-1}}
  named: {ec2: {region: us-west-1, address: private}}
  hz: {hetzner: {tokenFile: token, networks: [7]}}
  bare: {hetzner: {tokenFile: token}}
systems: {q: {command: {survey: [echo, "0"]}}}
groups:
  a: {command: [a], count: 3, %s}
  b: {command: [b], %s}
`
	const spread = "capacity: {alternatives: [{name: x}, {name: y, provider: named}]}"
	for _, c := range []struct{ a, b, refused string }{
		{"provider: eu", "provider: eu, count: 1, needs: [a]", ""},
		{"provider: eu", "provider: us, count: 1", ""},
		{"provider: named", "provider: us, count: 1, needs: [a]", ""},
		{"provider: bare", "provider: us, count: 1, needs: [a]", ""},
		{"provider: eu, " + spread, "provider: eu, count: 1", ""},
		{"provider: eu", "provider: us, count: 1, needs: [a]", "eu.ec2"},
		{"provider: eu", "provider: us, jobs: {max: 1}, needs: [a]", "eu.ec2"},
		{"provider: eu, membership: gang, " + spread, "provider: eu, count: 1", "eu.ec2"},
		{"provider: hz, shape: {region: fsn1}", "provider: hz, shape: {region: ash}, count: 1, needs: [a]", "hz.hetzner"},
	} {
		text := fmt.Sprintf(file, c.a, c.b)
		if _, err := Parse([]byte(text), "p.yaml"); c.refused == "" {
			assert.NoError(t, err, c)
		} else {
			assert.Regexp(t, `^p.yaml:\d: providers.`+c.refused+`.address: is missing, and the group . has to reach a across [^\n]*$`, err, c)
		}
	}
}
