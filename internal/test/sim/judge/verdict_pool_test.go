//go:build proof

// This file says what the users of a job service would not accept of a claim, a rent and the
// end of a machine.

package judge

import (
	"slices"
	"time"
)

// provingTime is how long an image has to be set before one finished machine makes it the fallback.
const provingTime = 30 * time.Minute

// judgeClaim judges the machine that a job has got (P3, P4).
func (w *world) judgeClaim(j *job, resumed bool) {
	m := j.on
	sharing := m.claims - m.ending                          // the answer to a Done may come after the next claim
	isClosed := m.draining && !resumed && !m.isBackOnRecord // that one is like a machine that has vanished, and runs no job
	if sharing > w.pool.JobsPerMachine || w.pool.MaxUses > 0 && m.uses > w.pool.MaxUses || isClosed {
		w.charge(misplacedJob, "%s gets %v, which has %d jobs and %d uses, and drains: %t", j.id, m, sharing, m.uses, m.draining)
	}
	if sharing > 1 {
		w.verdict.seen["shared machine"]++
	}
	if m.uses == w.pool.MaxUses {
		w.verdict.seen["used-up machine"]++
	}
}

// judgeLoss judges an ErrLost, after which the service starts the job again.
func (w *world) judgeLoss(j *job) {
	switch {
	case j.run == nil:
	case j.run.succeeded && j.on.exitStatus == "0" && j.on.endsAt == 0:
		w.charge(repeatedJob, "%s has succeeded on %v, and its result is on the way", j.id, j.on)
	case !j.run.ended && w.busy(j.on):
		w.charge(killedJob, "%s loses %v, which works", j.id, j.on)
	default:
		w.accepts(unreportedJob, j.run.succeeded)
	}
}

// judgePoolRent judges a new machine by the limits (P4, C7) and by its image.
func (w *world) judgePoolRent(m *machine) {
	g := m.group
	w.judgeSpend(m)
	if len(w.machinesThat(isOnRecord)) >= w.maxInForce()+g.surge() {
		w.charge(aboveLimit, "%v is rented beside %v", m, w.machines)
	}
	if w.mustHaveHalted(m.image, g) {
		w.charge(neverHalted, "%v is rented after %d failures", m, m.image.failures)
	}
}

// mustHaveHalted reports whether an image has failed so often that no further machine may get it. An image that ends
// no job costs only time and money.
func (w *world) mustHaveHalted(image *image, g *group) bool {
	if image.flaw == flaky || image.flaw == doesNothing {
		return false
	}
	limit := haltAfter + g.spec.Count + g.surge() // all machines that were rented before the halt fail, too
	worksAtFirst := image.flaw == diesLate || image.flaw == agentsHang
	if w.accepts(deathsInWaves, worksAtFirst && image.failures >= limit) {
		limit = max(limit, haltAfter*(g.spec.Count+g.surge()))
	}
	limit += w.largestReserve // a stopped machine takes a failure off until it is started and fails too
	return image.failures+image.forgiven >= limit && w.hasGoodFallback() && !w.accepts(briefTrial, image.failures < limit)
}

// noteSurvivors records that a machine with an image that may last seems to have been up for half an
// hour. That proves the image, and the library cannot know of a death in the last minutes.
func (w *world) noteSurvivors() {
	for _, m := range w.machines {
		mayLast := m.image.flaw == flaky || m.image.flaw == diesLate
		if mayLast && m.readyAt != 0 && !m.leaving && w.now-m.bootedAt >= provingTime-time.Minute && w.accepts(lateDeath, m.silentAt == 0 || w.now-m.silentAt < checkTime) {
			m.image.proven = true
		}
	}
}

// judgeSpend judges a new machine by the cap.
func (w *world) judgeSpend(m *machine) {
	spend := w.spend() + m.price
	if limit := w.operator.shape.MaxSpendPerHour; limit > 0 && spend > limit {
		w.charge(aboveLimit, "%v is rented beside %v, for %v in all", m, w.billed(), spend)
	}
}

// judgePoolLeaving judges the first call that is meant to end a machine of a pool.
func (w *world) judgePoolLeaving(m *machine) {
	w.noteTrial(m)
	switch silentFor := w.now - m.silentAt; {
	case !m.takesJobs(), m.readyAt == 0, m.endsAt != 0, m.retired, w.usedUp(m), m.standIn, m.mayBeLost, m.forgotten:
	case m.uses == 0 && w.recent(m.readyAt) && m.silentAt == 0: // it may have been released while it booted
	case m.resized && w.recent(w.resizedAt):
	case m.silentAt != 0 && silentFor >= tolerance:
	case w.due(m):
		if m.claims > 0 && m.silentAt == 0 {
			w.judgeTurn(m)
		}
	case m.group.floats(): // it may be a stand-in
	case m.spareAt != 0 && w.recent(m.spareAt):
		if w.pool.BilledPer > 0 {
			w.verdict.seen["end of a paid hour"]++
		}
		if w.pool.Warm > 0 && len(w.jobs.open) == 0 && len(w.machines) == 1 {
			w.verdict.seen["scale to zero"]++
		}
	case m.silentAt != 0:
		w.charge(hastyEnd, "%v has been silent for only %v", m, silentFor)
	default:
		w.charge(needlessEnd, "%v works, is as desired, and is not spare", m)
	}
}

// noteTrial records what a machine that leaves has shown about a bad image. One that is
// given back before the flaw shows makes the image look good, to the library and to its users.
func (w *world) noteTrial(m *machine) {
	switch image := m.image; {
	case image.flaw == sound:
	case m.takesJobs(), m.exitStatus == "0", m.drained && m.readyAt != 0 && w.now-m.silentAt < checkTime:
		w.forgiveImage(image, image == m.group.image && m.uses == w.pool.MaxUses && w.now-image.setAt >= provingTime)
	case m.retired, m.standIn && m.drained: // it has left for a reason that does not count
	case m.health == dead && m.price == spotPrice: // the provider seems to have taken it back
	case m.failed, w.now-m.createdAt >= w.pool.retry.BootstrapTimeout: // a longer limit hides no failure
		image.failures++
	}
}

// forgiveImage is called for a machine that goes before it could show the flaw of its image.
func (w *world) forgiveImage(image *image, provesIt bool) {
	image.failures, image.forgiven = 0, image.forgiven+image.failures
	image.proven = image.proven || w.accepts(briefTrial, provesIt)
}

// judgeTurn judges a busy machine that is closed to jobs for its spec, its age or its price.
// The budget lets Surge plus MaxUnavailable machines go, and one more for each that boots.
func (w *world) judgeTurn(m *machine) {
	g, r := m.group, m.group.spec.Rollout
	m.closedAt = w.now
	w.verdict.seen["turn"]++
	for _, first := range w.machines {
		if !first.drainsAfterTurn() {
			continue
		}
		closed := g.count(func(m *machine) bool { return m.drainsAfterTurn() && m.closedAt >= first.closedAt })
		booted := g.count(func(m *machine) bool { return m.bootedAt >= first.closedAt })
		if closed > int(r.Surge+r.MaxUnavailable)+booted {
			w.charge(overBudget, "with %v, %d machines were closed since %v, and %d have booted", m, closed, first.closedAt.Truncate(time.Second), booted)
			return
		}
	}
}

// poolRests reports whether a group that gets no more jobs has finished those that it has, and has only its warm machines left.
// They need the desired image, if that is good.
func (w *world) poolRests(g *group) bool {
	wanted := w.wanted()
	room := w.roomOn(w.fit)
	isOdd := func(m *machine) bool {
		isOutdated := m.image != m.group.image && m.group.image.flaw == sound
		isNeeded := w.fit(m) && room-w.room(m) < wanted
		return isOutdated || !isNeeded && !m.isReserved()
	}
	isWarm := room >= wanted || len(w.machines) >= w.pool.Max
	isQuiet := len(w.jobs.open) == 0 && w.now-g.changedAt >= quietTime
	return isQuiet && isWarm && !slices.ContainsFunc(w.machines, isOdd) && w.reserveRests(g) && w.namesRest()
}

// countHalts notes how often a good image was halted. That is no offence, because the library
// cannot tell bad luck from a bad image, and its condition asks for a retry.
func (w *world) countHalts() {
	seen := w.verdict.seen
	for _, image := range w.images {
		if image.flaw != sound || image.setAt == 0 {
			continue
		}
		seen["good image that can halt"]++
		if image.cutOff {
			seen["good image in a cut"]++
		}
		switch {
		case image.halted && image.cutOff:
			seen["halt by a cut"]++
		case image.halted:
			seen["halt by other bad luck"]++
		}
	}
}
