// This file tells the renter whether the ranks work, and whether they make progress (M8). A gang that idles for too long
// gives its machines back, so ranks that may still be working behind a network cut must not count as idle.

package gang

import (
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members/internal/machine"
)

// Activity says what the ranks do, as far as their reports show. Those that pass their checks work even while a needed
// group is down, because some programs need their head only to start.
func (g *Gang) Activity() Activity {
	fails := func(m *machine.Machine) bool { return !m.Passes(g.Now) }
	switch {
	case g.HasDoneRanks(): // the round lives, and a slot that lacks a machine has nothing more to do
		return Works
	case g.WhyIncomplete() != "":
		if len(g.Machines) < g.Count || slices.ContainsFunc(g.Machines, isKnownToIdle) {
			return Idles
		}
		return MayWork
	case g.Missing != "" && slices.ContainsFunc(g.Machines, fails):
		return Idles
	}
	return Works
}

// isKnownToIdle reports whether it is safe to assume that the command of a rank does not run. That is not so for a silent
// rank that ran when it was last heard, because it runs on without the service (M2).
func isKnownToIdle(m *machine.Machine) bool {
	switch {
	case !m.Scripted:
		return !m.WasReady
	case m.Contact.IsHeard():
		return !m.Command.Runs()
	}
	// This process has never heard the rank, but an earlier process may have started it.
	return !m.Contact.IsInherited() || !m.WasReady || m.Unproven
}

// NewestArrival returns the newest rank that has booted, or 0 while a rank has been silent for its tolerance and stays.
// If all ranks freeze, the controller suspects an outage and replaces one an hour, and that is no progress.
func (g *Gang) NewestArrival() (newest provisioning.NodeAttemptID) {
	for _, m := range g.Machines {
		isFrozen := m.Scripted && m.WasReady && g.Now.Since(max(m.Contact.HeardAt(), g.ListensSince)) >= g.Tolerance
		if isFrozen && !m.Leaves() {
			return 0
		}
		if m.Contact.IsHeard() || !m.Scripted && m.WasReady {
			newest = max(newest, m.Attempt())
		}
	}
	return newest
}
