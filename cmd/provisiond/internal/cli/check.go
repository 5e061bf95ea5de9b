// This file has the command check.

package cli

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/examine"
	"github.com/swactor/provisioning/cmd/provisiond/internal/findings"
	"github.com/swactor/provisioning/cmd/provisiond/internal/tryout"
)

func checkFlags(f *flag.FlagSet, in *invocation) {
	f.StringVar(&in.rent, "rent", "", "rent one machine of this `GROUP`, and give it back")
	f.BoolVar(&in.strict, "strict", false, "also fail on a warning")
	f.DurationVar(&in.timeout, "timeout", 15*time.Minute, "with -rent, give up after this `DURATION` (default 15m)")
}

func check(ctx context.Context, in *invocation) error {
	file, err := config.Load(in.path)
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
