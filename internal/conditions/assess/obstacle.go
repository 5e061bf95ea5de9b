// This file finds what only a person can remove. An obstacle that it lacks still shows, because the group stalls.

package assess

import (
	"cmp"
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/core/wait"
)

// NeedsPhonehome explains [Want.LacksPhonehome].
const NeedsPhonehome = "a program needs a backend of package phonehome, and the handler of the manager"

func blocked(reason condition.Reason, format string, args ...any) Verdict {
	v := verdictOf(condition.Blocked, reason, format, args...)
	v.Obstacle = reason
	return v
}

func (f *Facts) obstacleOfCluster() (v Verdict, has bool) {
	switch s := &f.Status; {
	case f.ErrLasts:
		return blocked(condition.NotInForce, "cannot go on: %v", f.Err), true
	case s.Hold != "":
		return f.pause(), true
	case s.PausedAll && (f.Deleting || f.Err != nil || f.hooks().Wait.Reason != nil):
		return f.pause(), true
	case f.Deleting:
	case f.hooks().Wait.Reason == wait.LostData:
		v = blocked(condition.StoreOutdated, "waits for %s", wait.LostData.For)
		v.cause = wait.LostData
		return v, true
	case s.PauseReason != "":
		return f.pause(), true
	case s.Unclaimed > 0:
		return blocked(condition.DataRetained, "has machines that may have data but belong to no quorum; put their group back, or destroy them with their disks"), true
	}
	return Verdict{}, false
}

// pause returns the verdict on a cluster or a group that a pause holds back. Only a hold that still listens can end without a person.
func (f *Facts) pause() Verdict {
	if f.Status.Hold == provisioning.HeldListening {
		const waits = "waits for the list and the reports of its machines, because its store may be a copy or a backup"
		if f.ListError != "" {
			return progressing(condition.Recovering, waits+"; the last list has failed: %s", f.ListError)
		}
		return progressing(condition.Recovering, waits)
	}
	if why := f.Status.PauseReason; why != "" {
		v := blocked(condition.StoreOutdated, "is paused, because %s", why)
		if f.Status.Hold == provisioning.HeldUnheard { // neither another store nor a resume would help
			v.cause = wait.Unheard
			if f.Hooks != nil && f.Status.Billed == 0 {
				v.cause = wait.Unclaimed
			}
		}
		return v
	}
	if f.Deleting {
		return blocked(condition.Paused, "is to be deleted, but is held back by the pause")
	}
	return blocked(condition.Paused, "is held back by the pause")
}

// obstacleOf is for a group that is not ready. needCalls says that it waits for a group which needs a person. That is then the
// better answer than an obstacle that may follow from it.
func (f *Facts) obstacleOf(g *Group, needCalls bool) (v Verdict, has bool) {
	switch s := &g.Status; {
	case f.Status.Paused && g.isHeldByPause() && !(f.Managed && f.Deleting):
		if g.hasBadProgram() { // its deploy would stand still without the pause too
			return g.call(), true
		}
		return f.pause(), true
	case !f.isInForce(), g.Run.Over:
	case g.LacksPhonehome:
		return blocked(condition.NoPhonehome, "cannot get its program: %s", NeedsPhonehome), true
	case s.Retained && s.Billed > 0:
		return blocked(condition.DataRetained, "was removed or has a count of 0, but its machines have data and keep running until it is erased"), true
	case g.isHalted():
		return g.halt(), true
	case g.callsPerson() && !(g.Task && needCalls):
		return g.call(), true
	case needCalls:
		return Verdict{}, false
	case !g.Task && (g.RestsForBadSpec || g.Activity.HasBadSpec):
		const refused = "gets no machine, because the provider does not accept its settings"
		return blocked(condition.InvalidSpec, "%s", withCauses(refused, wait.Cause{}, wait.Cause{Detail: g.Activity.Trouble.Detail})), true
	case s.Capped && !f.maySpendLess():
		v = blocked(condition.SpendingCap, "does not fit under the spending cap")
		if w := g.Activity.Wait; w.Reason == wait.SpendingCap {
			v.Node, v.Phrase = provisioning.LogicalNodeID(w.Node), withCauses(v.Phrase, w, wait.Cause{})
		}
		return v, true
	}
	if f.Managed && f.Status.Paused && !f.goesOnInPause(g) {
		return f.pause(), true
	}
	return Verdict{}, false
}

// isHalted reports whether a rollout has halted until a person acts. A task fails for that instead, as for a bad spec.
func (g *Group) isHalted() bool { return g.Status.Halted > 0 && g.Status.ResumesAt.IsZero() && !g.Task }

// halt returns the verdict on a group that is halted.
func (g *Group) halt() Verdict {
	return blocked(condition.RolloutHalted, "is halted: %s", g.Status.HaltReason)
}

// callsPerson is false for a task that has failed, which is a result.
func (g *Group) callsPerson() bool {
	return len(g.Concerns) > 0 && g.Concerns[0].NeedsPerson && g.Run.Failure == ""
}

// call returns the verdict on a group that calls a person.
func (g *Group) call() Verdict {
	v := blocked(cmp.Or(g.Concerns[0].Reason, condition.NoProgress), "needs a person: %s", g.Concerns[0].Text)
	v.Node, v.cause = g.Concerns[0].Node, g.Concerns[0].Wait
	v.hasWorkingMember = g.HasWorkingMember
	v.mayNamePrimary = g.SwitchesOver && v.Reason == condition.HandoverFails
	return v
}

// hasBadProgram is false for a task, whose run fails instead.
func (g *Group) hasBadProgram() bool {
	ofProgram := []condition.Reason{condition.ProgramFails, condition.RestartFails, condition.CanariesLost}
	return !g.Task && g.callsPerson() && slices.Contains(ofProgram, g.Concerns[0].Reason)
}

func (g *Group) isHeldByPause() bool {
	return g.Activity.HeldByPause || g.AwaitsTurn || slices.ContainsFunc(g.Concerns, func(c Concern) bool { return c.Reason == condition.Paused })
}

func (f *Facts) goesOnInPause(g *Group) bool {
	hasMachines := !g.Resizes && g.machinesUp() == g.Status.Desired
	return !f.Status.PausedAll && (f.Deleting || g.Task && hasMachines)
}

// maySpendLess reports whether some machines are going to be given back.
func (f *Facts) maySpendLess() bool {
	return slices.ContainsFunc(f.Status.Groups, func(s provisioning.GroupStatus) bool {
		g := f.group(s.Group)
		isTemporary := g != nil && (g.Task || g.Elastic)
		return s.Billed > s.Ready || s.Billed > 0 && isTemporary
	})
}
