// This file has the command resume, which ends a pause, and the hold of a store that may be a copy or a backup.

package cli

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/control"
	"github.com/swactor/provisioning/cmd/provisiond/internal/daemon"
	"github.com/swactor/provisioning/cmd/provisiond/internal/remedies"
)

// listeningPatience outlasts the time for which a service listens for its machines once a provider has listed them.
const listeningPatience = 3 * time.Minute

func resume(ctx context.Context, in *invocation) error {
	if in.force {
		if err := in.service().Forward(ctx, "claim", in.out); errors.Is(err, control.ErrNotRunning) {
			return in.claimAlone(ctx)
		} else if err != nil {
			return err
		}
	}
	response, err := in.service().Call(ctx, http.MethodPost, "/page/resume")
	if err != nil {
		return err
	}
	if err := errors.Join(response.Body.Close(), in.awaitRelease(ctx)); err != nil {
		return err
	}
	fmt.Fprintln(in.out, "Resumed.")
	return nil
}

// awaitRelease returns an error if the service stays held. It waits for a hold that may end by itself.
func (in *invocation) awaitRelease(ctx context.Context) error {
	deadline := time.Now().Add(listeningPatience)
	for hasWaited := false; ; hasWaited = true {
		var view statusView
		if err := in.get(ctx, "status.json?fresh", &view); err != nil {
			return err
		}
		switch s := &view.Status; {
		case s.Hold == "":
			return nil
		case s.Hold != provisioning.HeldListening || time.Now().After(deadline):
			return fmt.Errorf("the service stays held, because %s; %s", s.PauseReason, remedies.Claim)
		case !hasWaited:
			fmt.Fprintln(in.out, "The store may be a copy or a backup, so the service first waits for the list and the reports of its machines.")
		}
		select {
		case <-ctx.Done():
			return errors.New("interrupted; the service stays held until a machine reports")
		case <-time.After(waitPause):
		}
	}
}

func (in *invocation) claimAlone(ctx context.Context) error {
	file, err := in.service().File(ctx)
	if err != nil {
		return err
	}
	if all, err := control.ReadStore(ctx, file); err != nil {
		return err
	} else if len(all) == 0 {
		return errors.New("the service does not run, and its store is empty, so there is nothing to resume")
	}
	if err := daemon.ClaimAlone(ctx, file); err != nil {
		return err
	}
	fmt.Fprintln(in.out, "The service does not run. Its next start, or a teardown, takes the machines for its own.")
	return nil
}
