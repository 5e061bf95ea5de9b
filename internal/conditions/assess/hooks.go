// This file says what the hooks of a service mean for the condition of a cluster. Those in the drain of a machine are waits of its slot.

package assess

import (
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/conditions/wording"
	"github.com/swactor/provisioning/internal/core/wait"
)

// Hooks is how far the hooks of a service are with a cluster.
type Hooks struct {
	// Wait is zero unless the cluster waits for Ensure or Finalize. It has no detail if a call is merely due.
	Wait wait.Cause
	// IsNew says that Ensure has never succeeded, so no group gets a machine.
	IsNew bool
	// Warning is a sentence for the message of the cluster, or "".
	Warning string
}

// hooks returns the zero Hooks for a service that has none.
func (i *Intent) hooks() Hooks {
	if i.Hooks == nil {
		return Hooks{}
	}
	return *i.Hooks
}

// mayAwaitHooks reports whether a hook may hold the cluster back although each group is ready. An orphan is in no group.
func (f *Facts) mayAwaitHooks() bool {
	return f.Hooks != nil && (f.Hooks.Wait.Reason != nil || f.Status.Orphans > 0)
}

func (f *Facts) isHeldByHook(e *provisioning.Explanation) bool {
	isOfDrain := func(w provisioning.Wait) bool {
		return w.Reason == wait.DrainHook.Name || w.Reason == wait.DrainJob.Name
	}
	return f.Hooks != nil && slices.ContainsFunc(e.Waits(), isOfDrain)
}

// goal returns the verdict on a cluster that lacks nothing but a hook.
func (h Hooks) goal() Verdict {
	if h.IsNew {
		return progressing(condition.Applying, "gets no machines yet")
	}
	return progressing(condition.Applying, "is not complete")
}

// isMerelyDue reports whether nothing is known to be in the way of the next Ensure. That is so after each change of the members,
// and their group then has more to say.
func (h Hooks) isMerelyDue() bool { return h.Wait.Reason == wait.Ensure && h.Wait.Detail == "" }

// describeHookDeadline returns a clause about the end of a drain that a hook holds, or "".
func describeHookDeadline(w wait.Cause) string {
	if w.Reason != wait.DrainHook && w.Reason != wait.DrainJob || w.Until.IsZero() {
		return ""
	}
	return " until " + w.Until.UTC().Format(wording.Minute) + " at the latest"
}
