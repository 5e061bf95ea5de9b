// This file tells the status page for how long no machine of a group has worked. Nothing decides by that.

package members

import (
	"slices"
	"time"

	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/members/internal/machine"
)

var _ core.OutageWatcher = (*tenant)(nil)

// downtime belongs to the group, because the times of a machine end with its replacement. It is not stored.
type downtime struct {
	// isKnown says that this process has seen the group work, or has seen it before it had worked.
	isKnown bool
	isDown  bool
	// since is zero if the group was down before this process began.
	since time.Time
}

// reviewDowntime follows each look.
func (ai *ailments) reviewDowntime() {
	d := &ai.downtime
	switch {
	case ai.Doubted:
	case !ai.Memo.WasUp, !ai.shouldWork(), slices.ContainsFunc(ai.Machines, ai.passes):
		*d = downtime{isKnown: true}
	case d.isDown, slices.ContainsFunc(ai.Machines, ai.isUpOnRecord):
	case d.isKnown || slices.ContainsFunc(ai.Machines, hasOnlyFallenSilent):
		d.isDown = true
		d.since = ai.Wall.Add(-ai.timeSinceGoodNews())
	default:
		d.isDown = true
	}
}

// IsDownFor implements [core.OutageWatcher]. A quorum that has never worked is down once the commands of all its members have had
// that long, because it keeps such members indefinitely.
func (ai *ailments) IsDownFor(d time.Duration) bool {
	ai.keeper.mu.Lock()
	defer ai.keeper.mu.Unlock()
	if !ai.IsServed || !ai.shouldWork() {
		return false
	}
	if ai.downtime.isDown {
		return time.Since(ai.downtime.since) >= d
	}
	mayYetWork := func(m *machine.Machine) bool { return ai.passes(m) || !m.Command.HasTried(d, ai.Now) }
	return ai.KeepsData && !ai.Memo.WasUp && len(ai.Machines) > 0 && !slices.ContainsFunc(ai.Machines, mayYetWork)
}

// shouldWork also holds for a gang that rests, which has no slots.
func (ai *ailments) shouldWork() bool {
	return !ai.IsFinite && !ai.Removed && (ai.Slots > 0 || ai.Kind.Rests())
}

func (ai *ailments) passes(m *machine.Machine) bool { return m.Passes(ai.Now) }

// isUpOnRecord reports whether a machine counts as up although it may not have reported to this process yet.
func (ai *ailments) isUpOnRecord(m *machine.Machine) bool { return ai.StateOf(&m.Node) == machine.Up }

// hasOnlyFallenSilent reports whether all that is known against a machine is that this process has not heard it.
func hasOnlyFallenSilent(m *machine.Machine) bool {
	return m.Scripted && !m.Contact.IsHeard() && m.WasReady && !m.Unproven && !m.SeemsLost
}

// timeSinceGoodNews returns 0 for a group without machines.
func (ai *ailments) timeSinceGoodNews() (least time.Duration) {
	for i, m := range ai.Machines {
		if d := ai.Now.Since(m.Health.WellAt()); i == 0 || d < least {
			least = d
		}
	}
	return least
}
