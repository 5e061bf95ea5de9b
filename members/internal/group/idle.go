// This file says when time alone can change nothing in a group.
//
// A look reads all records of a group, which is most of what an idle cluster would cost. The keeper notices new records and
// reports by itself, but only the rules know whether a time limit is running. So it asks IsIdle, and calls SkipLook in place of
// each look that it leaves out.

package group

import (
	"slices"
	"time"

	programs "github.com/swactor/provisioning/internal/supervise/program"
	"github.com/swactor/provisioning/members/internal/clock"
	"github.com/swactor/provisioning/members/internal/machine"
)

// IsIdle reports whether all machines work, and nothing is under way. It errs towards false, which costs only CPU time.
func (p Plain) IsIdle() bool {
	// The longer waits after a start, such as ListingTime, matter only while a machine is missing, silent or unknown.
	isNew := p.Now.Since(max(p.ListensSince, p.resumedAt)) < machine.SilentAfter
	isInDoubt := isNew || p.Paused || p.Held || p.Now < p.MendsUntil
	hasStrangers := len(p.Orphans) > 0 || len(p.Unlocated) > 0
	isStored := p.Failure == nil && p.IsStored && p.Stored.Equal(p.Memo)
	switch {
	case isInDoubt, hasStrangers, !isStored:
		return false
	case p.IsChanging(), p.Memo.ExitTest != 0 && p.Slots > 0, len(p.Machines) != p.Slots:
		// The program or the set of machines is changing, or a replacement is being tested (M5).
		return false
	case p.Slots == 0:
		// An empty group, such as a task that is over, waits for nothing, not even for a needed group.
		return true
	case p.NeedIsDown, !p.IsFinite && p.Program.Trial != programs.NoTrial:
		return false
	}
	return !slices.ContainsFunc(p.Machines, p.hasTimeRunning)
}

// hasTimeRunning reports whether some time limit may be running for a machine. That includes a machine that has fallen silent,
// because its last good check expires.
func (v *View) hasTimeRunning(m *machine.Machine) bool {
	works := m.State == machine.Up && m.HasPassedFor(v.SteadyAfter(), v.Now) && v.HasApplied(m)
	awaitsVerdict := m.Exits.ReachLimit() || m.Fault().Kind != machine.NoFault || m.MustBeReplaced()
	return !works || awaitsVerdict
}

// SkipLook takes the place of a look at an idle group whose records have not changed. It notes that they still hold at its time.
func (v *View) SkipLook(at clock.Instant) {
	for _, m := range v.Machines {
		m.Tries.NoteStay(at)
		if !m.Scripted {
			m.NoteHealth(true, at)
		}
	}
}

// PutClocksTo sets Now and Wall, and returns what they were.
func (v *View) PutClocksTo(now clock.Instant, wall time.Time) (clock.Instant, time.Time) {
	v.Now, now = now, v.Now
	v.Wall, wall = wall, v.Wall
	return now, wall
}
