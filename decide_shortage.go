// This file halts a rollout whose new spec cannot be had, and resumes it later. The comment on
// Rollout states the rules for users.
//
// A lack of capacity says nothing about a spec, so it does not count for Rollout.HaltAfter. But a
// group without a surge has given its old machine back by then. If that was its only one, the group
// would be down for as long as the shortage lasts, although the old kind of machine is available.

package provisioning

import (
	"cmp"
	"time"

	"github.com/swactor/provisioning/internal/core/tag"
)

const (
	// shortageTime is how long a group waits for a machine with the new spec before it halts.
	shortageTime = 5 * time.Minute

	// firstShortageHalt is how long the first such halt lasts. Each further one lasts twice as long,
	// up to maxShortageDoublings times.
	firstShortageHalt    = time.Hour
	maxShortageDoublings = 5

	// patientShortageHalts is the number of halts that take 15 hours together.
	patientShortageHalts = 4

	// shortageText is the reason of such a halt.
	shortageText = "no machine with the new spec could be had for five minutes"
)

// A shortage is what a rollout remembers about the machines that it could not get. It is part of the
// rolloutState, and a new target resets it.
type shortage struct {
	// since is when a slot was first refused while the group had fewer machines than before, or 0.
	since instant

	// halts counts the halts for a shortage, and hasHalted is true during one.
	halts     uint32
	hasHalted bool

	// isGeneral is true if the fallback was refused too during that halt, so the spec is not to blame.
	isGeneral bool
}

// haltsAt returns when the shortage halts the rollout if it lasts, or 0.
func (s *shortage) haltsAt() instant {
	if s.since == 0 {
		return 0
	}
	return s.since.Plus(shortageTime)
}

// reviewShortage brings r.shortage up to date, and halts the rollout if the shortage has lasted.
func (r *rolloutState) reviewShortage(g *desiredGroup, counts *roleCounts, facts driverFacts, now instant) {
	r.shortage.isGeneral = r.shortage.hasHalted && (r.shortage.isGeneral || counts.fallbackSoldOut > 0)
	if !r.mayHaltForShortage(g, counts, facts) || counts.rented >= max(int(r.mostUp), 1) {
		r.shortage.since = 0
		return
	}
	// A slot that is asking again is not refused at that moment, so that does not end the shortage.
	if isRefused := counts.soldOut > 0 || facts.awaitsPlacement; !isRefused {
		return
	}
	setDefault(&r.shortage.since, now)
	if r.shortage.haltsAt().Due(now) {
		r.shortage = shortage{halts: countUp(r.shortage.halts), hasHalted: true}
		r.haltedAfter = g.rollout.HaltAfter
		r.setLastFailure(shortageText, tag.Shortage)
	}
}

func (r *rolloutState) mayHaltForShortage(g *desiredGroup, counts *roleCounts, facts driverFacts) bool {
	isUnderWay := !r.finished && g.size != 0 && !facts.awaitsGroup
	mayHalt := g.hasDefaults && !facts.servesOneRun && r.canHalt(g)
	if !isUnderWay || !mayHalt {
		return false
	}
	// A member with the new spec may have converted the data, and the old image must not join it then.
	mayBeConverted := facts.hasData && (r.targetWasReady || counts.outdated < g.size-1)
	return g.rollout.Surge == 0 && g.rollout.MaxUnavailable != Percent(100) && !mayBeConverted
}

// writeOffEmptySlots is called when a halt for a shortage ends by itself. If not even the fallback has
// filled a slot, its host or its money may be gone for good, and the rollout would never go on. So it
// stops waiting for that slot, at the risk of another machine. It does so at once if the spec has come
// up elsewhere or the cap is in the way, and otherwise after patientShortageHalts. It never risks the
// last machine.
func (r *rolloutState) writeOffEmptySlots(counts *roleCounts, facts driverFacts) {
	isLasting := r.targetWasReady || facts.isCapped || r.shortage.halts >= patientShortageHalts
	if isLasting && counts.rented > 1 {
		r.mostUp = min(r.mostUp, uint32(counts.rented))
	}
}

// resumesAt returns when a halt ends by itself, or 0 if there is no such halt.
//
// Another try would cost a group of one its only machine, and a group with data a disk. So those wait
// for a person, unless the fallback has been refused too.
func (r *rolloutState) resumesAt(g *desiredGroup, counts *roleCounts, facts driverFacts) instant {
	isCostly := facts.hasData || g.size == 1 && !r.sized
	hasFallenBack := counts.rented >= g.size && !r.shortage.isGeneral
	if !r.shortage.hasHalted || isCostly && hasFallenBack {
		return 0
	}
	return r.changedAt.Plus(firstShortageHalt << min(max(r.shortage.halts, 1)-1, maxShortageDoublings))
}

// resumesAt is rolloutState.resumesAt for a group of a live cluster.
func (g *nodeGroup) resumesAt() instant {
	return g.rolloutState.resumesAt(&g.tracker.want, &g.tracker.roles, g.tracker.facts())
}

// isSoldOut reports whether the last create for the slot of n was refused for a shortage or a quota.
func (n *node) isSoldOut() bool {
	cause := n.latestCause()
	return n.lease == "" && (cause == OutOfCapacity || cause == QuotaReached)
}

// latestCause returns the cause of the last failure or refusal in the slot of n.
func (n *node) latestCause() FailureCause {
	if n.isLive() {
		return cmp.Or(n.setback, n.lastFailure)
	}
	return n.failedCause
}
