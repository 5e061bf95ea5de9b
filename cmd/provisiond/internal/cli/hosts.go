// This file has the command hosts.

package cli

import (
	"context"
	"fmt"
	"net/url"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/control"
	"github.com/swactor/provisioning/cmd/provisiond/internal/display"
)

// hostList is what "hosts -json" prints. Scripts read it, so fields are only added.
type hostList struct {
	Hosts []host `json:"hosts"` // never null
}

type host struct {
	Group   provisioning.NodeGroupID   `json:"group"`
	Slot    provisioning.LogicalNodeID `json:"slot"`
	Address string                     `json:"address"`
}

// showHosts prints lines like those of /etc/hosts.
func showHosts(ctx context.Context, in *invocation) error {
	var targets []control.Target
	if err := in.service().Get(ctx, "/members.json?"+url.Values{"group": {in.argument}}.Encode(), &targets); err != nil {
		return err
	}
	if in.json {
		list := hostList{Hosts: []host{}}
		for _, t := range targets {
			list.Hosts = append(list.Hosts, host{t.Labels.Group, t.Labels.Slot, t.Targets[0]})
		}
		return in.printJSON(list)
	}
	for _, t := range targets {
		if _, err := fmt.Fprintln(in.out, display.Printable(t.Targets[0]), t.Labels.Slot); err != nil {
			return err
		}
	}
	return nil
}
