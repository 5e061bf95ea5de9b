// This file has the command check.

package cli

import (
	"context"
	"fmt"
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/examine"
	"github.com/swactor/provisioning/cmd/provisiond/internal/findings"
	"github.com/swactor/provisioning/cmd/provisiond/internal/tryout"
)

func check(ctx context.Context, in *invocation) error {
	file, err := in.service().File(ctx)
	if err != nil {
		return err
	}
	if in.rent != "" {
		return tryout.Run(ctx, file, tryout.Options{Group: provisioning.NodeGroupID(in.rent), Timeout: in.timeout, Strict: in.strict}, in.out)
	}
	_, found, err := examine.WithState(ctx, file)
	if err != nil {
		return err
	}
	if err := findings.Report(in.out, found, in.strict); err != nil {
		return err
	}
	verdict := "All is well."
	if slices.ContainsFunc(found, findings.Finding.Warns) {
		verdict = "No check has failed, but read the warnings."
	}
	fmt.Fprintln(in.out, verdict, `Nothing was rented; "provisiond check -rent GROUP" tries a machine.`)
	return nil
}
