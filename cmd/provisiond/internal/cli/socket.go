// This file has the ways in which a command asks the service.

package cli

import (
	"context"
	"fmt"
	"net/http"
	"net/url"

	"github.com/swactor/provisioning/cmd/provisiond/internal/control"
)

func (in *invocation) service() control.Client { return control.Client{ConfigPath: in.path} }

// forward has the service carry out plan, reload, or the second half of teardown.
func forward(ctx context.Context, in *invocation) error {
	return in.service().Forward(ctx, in.forGroup(in.command), in.out)
}

// forGroup adds the argument to a route.
func (in *invocation) forGroup(route string) string {
	return route + "?" + url.Values{"group": {in.argument}}.Encode()
}

// get reads a route of the page.
func (in *invocation) get(ctx context.Context, route string, into any) error {
	return in.service().Get(ctx, "/page/"+route, into)
}

// press does what a button of the page does. It returns once that is stored.
func (in *invocation) press(ctx context.Context, button string, args url.Values, done string) error {
	response, err := in.service().Call(ctx, http.MethodPost, "/page/"+button+"?"+args.Encode())
	if err != nil {
		return err
	}
	fmt.Fprintln(in.out, done)
	return response.Body.Close()
}
