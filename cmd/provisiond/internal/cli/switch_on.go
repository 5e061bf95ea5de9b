// This file has the command switch-on.

package cli

import (
	"context"
	"fmt"
	"net/url"
)

func switchOn(ctx context.Context, in *invocation) error {
	if err := in.service().Forward(ctx, "switch-on?"+url.Values{"slot": {in.argument}}.Encode(), in.out); err != nil {
		return err
	}
	_, err := fmt.Fprintf(in.out, "The machine of %s is on. \"provisiond status\" says whether it works.\n", in.argument)
	return err
}
