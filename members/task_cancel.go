// This file ends a task at a person's word (M14).

package members

import (
	"context"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
)

// Cancel ends the run of a task, and gives its machines back, also those of [Task.KeepFor]. The commands get SIGTERM, and
// their outputs are delivered. The result is then [Result.Canceled], unless the run was over already. The task stays
// ended until [Retry] or a new version, so a second call does no harm.
//
// A run that has succeeded keeps that result, even if its outputs have yet to arrive. It may have done so while no controller
// ran, so a new one gives the machines up to 30 seconds to report. No command starts meanwhile.
//
// Cancel waits until c runs and the request is stored. The machines are gone once [ResultOf] says Ended, which a pause of c delays.
// If you call it before c runs, nothing is rented for the task. If a manager of package clusters has accepted a Spec that is not
// in force yet, Cancel waits for that Spec, and ends its run. If ctx ends during that wait, nothing is canceled.
//
// The error wraps [provisioning.ErrInvalidConfig] if the group is no task. Otherwise it is [provisioning.ErrControllerClosed]
// or the cause of ctx, and the run may still be canceled. Repeat the call to be sure.
func Cancel(ctx context.Context, c *provisioning.Controller, group provisioning.NodeGroupID) error {
	if err := core.Root.AwaitSpec(ctx, c); err != nil {
		return err
	}
	noTask := invalid(group, "Task", "is not set, so there is nothing to cancel")
	a := action{
		admit: func(t *tenant) error {
			if !t.IsFinite {
				return noTask
			}
			t.runs.askToCancel(c) // before it serves, so that it rents nothing
			return nil
		},
		apply:    func(*tenant) error { return nil },
		isStored: func(t *tenant) bool { return !t.runs.OwesCancel() && t.runs.isRunStored() },
	}
	return a.run(ctx, c, group, noTask)
}

// CancelAhead implements [core.Members].
func (ru *runs) CancelAhead(c *provisioning.Controller) {
	ru.keeper.mu.Lock()
	defer ru.keeper.mu.Unlock()
	if ru.task != nil {
		ru.askToCancel(c)
	}
}

func (ru *runs) askToCancel(c *provisioning.Controller) { ru.cancelsIn = c }

// OwesCancel implements [task.Keeper].
func (ru *runs) OwesCancel() bool { return ru.cancelsIn != nil && ru.cancelsIn == ru.controller }

// NoteCancel implements [task.Keeper].
func (ru *runs) NoteCancel() {
	ru.cancelsIn = nil
	ru.tellWaiters() // there may be nothing new to store
}
