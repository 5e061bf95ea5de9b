package config

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/swactor/provisioning/cmd/provisiond/internal/providers"
	"github.com/swactor/provisioning/contrib/sshboot"
)

// Only the build with all providers reads the keys of GCE and Azure, so their settings take the place of those of EC2.
func TestAnAddressBehindNATGetsAWarning(t *testing.T) {
	const (
		gang    = "count: 4, membership: gang"
		warning = ".address: is public by default in version 1, so the machines of g cannot listen on their addresses, " +
			"and the default firewall keeps their peers out; write private, or public if you have allowed for both"
	)
	for why, c := range map[string]struct {
		version     int
		kind        providers.Kind
		settings    providers.Settings
		group, want string
	}{
		"GCE":                {1, "gce", &providers.GCE{}, gang, "providers.p.gce" + warning},
		"Azure":              {1, "azure", &providers.Azure{}, gang, "providers.p.azure" + warning},
		"GCE in version 2":   {2, "gce", &providers.GCE{}, gang, ""},
		"Azure in version 2": {2, "azure", &providers.Azure{}, gang, ""},
		"no peers":           {1, "gce", &providers.GCE{}, "count: 4", ""},
		"no public address":  {1, "azure", &providers.Azure{NoPublicAddress: true}, gang, ""},
		"public on purpose":  {1, "gce", &providers.GCE{Address: sshboot.PublicAddress}, gang, ""},
	} {
		f := parsed(t, fmt.Sprintf("version: %d\nrun: lab\nhome: {url: \"https://10.0.0.5:8443\"}\nproviders: {p: {ec2: {region: eu-west-1}}}\n"+
			"groups: {g: {shape: {image: a, instanceType: m7i.large}, command: [train], %s}}", c.version, c.group))
		f.Providers["p"].Kind, f.Providers["p"].settings = c.kind, c.settings
		w := &warner{File: f}
		w.addresses(f.Groups[0])
		var got []string
		for _, found := range append(w.found, w.notes...) {
			got = append(got, found.Key+": "+found.Problem)
		}
		assert.Equal(t, c.want, strings.Join(got, "\n"), why)
	}
}
