// This file has the command restart.

package cli

import (
	"context"
	"errors"
	"flag"
	"fmt"

	"github.com/swactor/provisioning/cmd/provisiond/internal/control"
)

func restartFlags(f *flag.FlagSet, in *invocation) {
	f.BoolVar(&in.together, "together", false, "restart all at once, even during a pause")
}

func restart(ctx context.Context, in *invocation) error {
	route, order := "restart", "in turn"
	if in.together {
		route, order = "restart-together", "all together"
	}
	if err := in.service().Forward(ctx, in.forGroup(route), in.out); control.IsUnknownRoute(err) {
		return errors.New("the service that runs is too old for this command; stop it, and start it again")
	} else if err != nil {
		return err
	}
	fmt.Fprintf(in.out, "The commands of %s restart %s, with the present secrets. \"provisiond wait %[1]s\" follows that.\n", in.argument, order)
	return nil
}
