// This file chooses among the addresses of a server.

package openstackprovisioning

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/gophercloud/gophercloud/v2/openstack/compute/v2/servers"

	"github.com/swactor/provisioning"
)

// address is an address as Nova describes it.
type address struct {
	IP   netip.Addr `json:"addr"`
	Type string     `json:"OS-EXT-IPS:type"` // fixed or floating
}

// endpoint returns the address that the configuration chooses, or why there is none.
func (p *Provider) endpoint(server *servers.Server) (result provisioning.LookupEndpointResult, err error) {
	var networks map[string][]address
	text, err := json.Marshal(server.Addresses)
	if err == nil {
		err = json.Unmarshal(text, &networks)
	}
	if err != nil {
		return result, err
	}
	all := slices.Concat(slices.Collect(maps.Values(networks))...)
	if p.config.Network != "" {
		all = networks[p.config.Network]
	}
	slices.SortFunc(all, func(a, b address) int { return strings.Compare(a.IP.String(), b.IP.String()) })
	var floating, public, private, ipv6 string
	for _, a := range slices.Backward(all) { // the first of each kind wins
		switch {
		case a.IP.Is6():
			ipv6 = a.IP.String()
		case a.Type == "floating":
			floating = a.IP.String()
		case a.IP.IsPrivate():
			private = a.IP.String()
		default:
			public = a.IP.String()
		}
	}
	host := p.config.Address.Choose(cmp.Or(floating, public), private, ipv6)
	if p.config.Address == "" && public != "" && private != "" { // existing security groups rely on this order
		host = cmp.Or(floating, min(public, private))
	}
	if host != "" {
		result.Endpoint = &provisioning.SSHEndpoint{Host: host, Port: 22}
	} else {
		result.Reason = fmt.Sprintf("no address is of the configured kind and network: the server has %v", networks)
	}
	return result, nil
}
