package config

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func parseWithHome(home, provider string) (*File, error) {
	return Parse(fmt.Appendf(nil, `version: 3
run: lab
home: {%s}
providers: {p: {%s}}
groups: {g: {count: 1, command: [work], shape: {image: a, instanceType: b.c}}}
`, home, provider), "/etc/p.yaml")
}

func TestViaSSHNeedsNoAddress(t *testing.T) {
	const ec2 = "ec2: {region: eu-west-1}"
	f, err := parseWithHome("via: ssh", ec2)
	require.NoError(t, err)
	assert.Equal(t, "https://127.0.0.1:8481", f.Home.URL)
	assert.Equal(t, "127.0.0.1:8481", f.Home.Listen)
	for home, want := range map[string]string{
		"via: vpn":                               "home.via: is not a way",
		`via: ssh, url: "https://10.0.0.5:8443"`: "home.url: is on each machine",
		`via: ssh, url: "http://127.0.0.1:8443"`: "home.url: is on each machine",
		`via: ssh, url: "https://127.0.0.1:443"`: "home.url: is on each machine",
		"via: ssh, tls: proxy":                   "home.tls: does not go with",
		`url: "https://127.0.0.1:8443"`:          "via: ssh",
	} {
		_, err := parseWithHome(home, ec2)
		assert.ErrorContains(t, err, want, home)
	}
}

func TestAPrivateHomeThatMachinesCannotReachIsNamed(t *testing.T) {
	for _, c := range []struct {
		host, provider string
		found          int
	}{
		{"192.168.1.23", "hetzner: {tokenFile: t}", 1},
		{"192.168.1.23", "hetzner: {tokenFile: t, networks: [1]}", 0},
		{"10.0.0.5", "vastai: {tokenFile: t}", 1},
		{"100.64.0.5", "vastai: {tokenFile: t}", 0}, // a VPN
		{"fleet.invalid", "vastai: {tokenFile: t}", 0},
		{"192.168.1.23", "ec2: {region: eu-west-1}", 1},
		{"192.168.1.23", "ec2: {region: eu-west-1, subnet: subnet-0a1b2c3d}", 0},
		{"172.31.0.5", "ec2: {region: eu-west-1}", 0},
	} {
		home := fmt.Sprintf(`url: "https://%s:8443"`, c.host)
		f, err := parseWithHome(home, c.provider)
		require.NoError(t, err)
		require.Len(t, f.Warnings(), c.found, "%v", c)
		for _, warning := range f.Warnings() {
			assert.Regexp(t, "home.url: .*via: ssh", warning.String())
		}
	}
}
