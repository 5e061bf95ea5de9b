// This file has the command hosts.

package cli

import (
	"context"
	"fmt"
	"net/url"

	"github.com/swactor/provisioning/cmd/provisiond/internal/control"
	"github.com/swactor/provisioning/cmd/provisiond/internal/display"
)

// showHosts prints lines like those of /etc/hosts.
func showHosts(ctx context.Context, in *invocation) error {
	var targets []control.Target
	if err := in.service().Get(ctx, "/members.json?"+url.Values{"group": {in.argument}}.Encode(), &targets); err != nil {
		return err
	}
	for _, t := range targets {
		if _, err := fmt.Fprintln(in.out, display.Printable(t.Targets[0]), t.Labels.Slot); err != nil {
			return err
		}
	}
	return nil
}
