// This file runs a gang in rounds (M8). The ranks connect to each other at their start, so they have to start and stop
// together.
//
// Each rank reports the last round that it has started, and LastRound works out from those reports whether that round still
// lives. Suppose that one rank exits in round 4. OrderRank then stops the others. Once none of them runs and the gang is
// complete, it starts all of them in round 5.

package gang

import (
	"fmt"
	"slices"

	"github.com/swactor/provisioning/members/internal/machine"
)

// layout returns a digest of the machines of the gang. A round lives only while its layout is the present one. The digest
// changes with the count, and with each machine that comes, begins to leave or is gone; see holders for the exception. Every
// report of a rank needs it, so it mixes whole numbers and formats nothing.
func (g *Gang) layout() uint64 {
	h := mix(0, uint64(g.Count))
	p := g.job.Progress()
	if p.Run != 0 { // the exits of the last run belong to no round of this one
		h = mix(h, uint64(p.Run))
	}
	if len(p.Done) > 0 {
		// This has to give the same digest as the loop below for a complete gang, or the first rank to be done would end the round.
		for index, attempt := range g.holders() {
			h = mix(mix(h, uint64(index)<<1), attempt)
		}
		return h
	}
	for _, m := range g.Machines {
		place := uint64(m.Index) << 1 // The lowest bit says whether the machine leaves.
		if m.Leaves() {
			place++
		}
		h = mix(mix(h, place), uint64(m.Attempt()))
	}
	return h
}

// mix adds x to the hash h.
func mix(h, x uint64) uint64 {
	h = (h ^ x) * 0x9e3779b97f4a7c15 // 2^64 divided by the golden ratio
	return h ^ h>>32
}

// holders returns the attempt of each slot, or 0. A rank that is done keeps its place even if its machine is gone,
// because the round of a task goes on without it (M14).
func (g *Gang) holders() []uint64 {
	attempts := make([]uint64, g.Count)
	for _, m := range g.Machines {
		if m.Index < g.Count && !m.Leaves() {
			attempts[m.Index] = uint64(m.Attempt())
		}
	}
	for index, attempt := range g.job.Progress().Done {
		if index < g.Count {
			attempts[index] = uint64(attempt)
		}
	}
	return attempts
}

// LastRound returns the highest round number that a rank has started, with the present layout. That round lives while its
// machines are the same, and each rank that has started it still works, or is done with its task.
func (g *Gang) LastRound() (last machine.Round, lives bool) {
	p := g.job.Progress()
	last = machine.Round{Number: p.Round.Number, Layout: g.layout()}
	for _, m := range g.Machines {
		last.Number = max(last.Number, m.Report.Round.Number)
	}
	if len(p.Done) > 0 && last != p.Round {
		return last, false
	}
	endsIt := func(m *machine.Machine) bool {
		return m.Report.Round.Number == last.Number && !m.WorksIn(last) && !g.isDoneIn(m, last)
	}
	return last, last.Number > 0 && !slices.ContainsFunc(g.Machines, endsIt)
}

// isDoneIn reports whether a rank of a task has succeeded, even if the memo has yet to say so.
func (g *Gang) isDoneIn(m *machine.Machine, r machine.Round) bool {
	hasSucceeded := m.Report.Round == r && m.Report.ShowsExit() && m.Report.Status == 0
	return g.IsFinite && (hasSucceeded || g.job.IsOver(m.Index))
}

// WhyIncomplete says which rank the gang lacks, or returns "".
func (g *Gang) WhyIncomplete() string {
	if len(g.Machines) != g.Count {
		return fmt.Sprintf("the gang needs exactly %d machines, and has %d", g.Count, len(g.Machines))
	}
	for _, m := range g.Machines {
		switch {
		case m.Leaves(), m.LacksAddress, m.MustBeReplaced():
			return fmt.Sprintf("the gang waits for the successor of %s", m.Key.Node)
		case m.Scripted && !m.Reports(g.Now), !m.Scripted && !m.WasReady:
			return fmt.Sprintf("the gang waits to hear from %s", m.Key.Node)
		}
	}
	return ""
}

// OrderRank returns the order for a rank, the round in which to start, and what the rank waits for.
func (g *Gang) OrderRank(m *machine.Machine) (machine.Order, machine.Round, string) {
	next, lives := g.LastRound()
	if !lives {
		next.Number++
	}
	// A rank is late if it runs, or may just have started, in any other round than the one that the gang is to run.
	isLate := func(rank *machine.Machine) bool {
		runsOldRound := rank.Command.Runs() && (!lives || rank.Report.Round != next)
		mayStartOldRound := rank.Command.HasOffer() && rank.Command.Offered() != next
		return runsOldRound || mayStartOldRound
	}
	if isLate(m) && !m.Leaves() { // a rank that leaves has the time of its drain
		return machine.OrderStop, next, "the round has ended"
	}
	if g.HasDoneRanks() && m.Command.Runs() { // the gang may lack the machine of a rank that is done
		return machine.OrderRun, next, ""
	}
	if why := g.WhyIncomplete(); why != "" {
		return machine.OrderWait, next, why
	}
	if late := slices.IndexFunc(g.Machines, isLate); late >= 0 {
		return machine.OrderWait, next, fmt.Sprintf("%s still runs the last round", g.Machines[late].Key.Node)
	}
	// The last round gets its verdict only once all outputs have arrived, so the next one has to wait for them.
	delivers := func(rank *machine.Machine) bool { return rank.Report.Delivers() }
	if i := slices.IndexFunc(g.Machines, delivers); i >= 0 && !lives {
		return machine.OrderWait, next, fmt.Sprintf("%s still delivers its outputs", g.Machines[i].Key.Node)
	}
	if g.startsLater(m, next) {
		return machine.OrderWait, next, "it was the first to fail, so it starts last"
	}
	return machine.OrderRun, next, ""
}

// RoundLives reports whether the last round is still under way; see LastRound.
func (g *Gang) RoundLives() bool {
	_, lives := g.LastRound()
	return lives
}

// HasDoneRanks reports whether any rank of a task is on record as having succeeded.
func (g *Gang) HasDoneRanks() bool { return len(g.job.Progress().Done) > 0 }
