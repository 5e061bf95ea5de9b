// This file says when time alone changes nothing in a group, so that the keeper need not look at it.

package group

import (
	"slices"

	programs "github.com/swactor/provisioning/internal/supervise/program"
	"github.com/swactor/provisioning/members/internal/machine"
)

// IsIdle holds while all machines work, and nothing is under way. It errs towards false, which costs only CPU time.
func (p Plain) IsIdle() bool {
	isInDoubt := p.Paused || p.Now < p.MendsUntil || p.Now.Since(max(p.ListensSince, p.resumedAt)) < ListingTime
	hasStrangers := len(p.Orphans) > 0 || len(p.Unlocated) > 0
	isStored := p.Failure == nil && p.IsStored && p.Stored.Equal(p.Memo)
	switch {
	case isInDoubt, hasStrangers, !isStored, p.IsChanging(), p.Memo.ExitTest != 0 && p.Slots > 0, len(p.Machines) != p.Slots:
		return false
	case p.Slots == 0: // it waits for nothing, like a task that is over
		return true
	case p.NeedIsDown, !p.IsFinite && p.Program.Trial != programs.NoTrial:
		return false
	}
	return !slices.ContainsFunc(p.Machines, p.hasTimeRunning)
}

// hasTimeRunning reports whether some limit may be running out for a machine. Its silence shows here too.
func (v *View) hasTimeRunning(m *machine.Machine) bool {
	works := m.State == machine.Up && m.HasPassedFor(v.SteadyAfter(), v.Now) && v.HasApplied(m)
	awaitsVerdict := m.Exits.ReachLimit() || m.Fault().Kind != machine.NoFault || m.MustBeReplaced()
	return !works || awaitsVerdict
}

// SkipLook takes the place of a look at an idle group whose records have not changed. It notes that they still hold.
func (v *View) SkipLook() {
	for _, m := range v.Machines {
		m.Tries.NoteStay(v.Now)
		if !m.Scripted {
			m.NoteHealth(true, v.Now)
		}
	}
}
