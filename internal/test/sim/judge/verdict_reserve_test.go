//go:build proof

// This file says what the users of a reserve would not accept. The laws V1 to V8 are those of package
// internal/scaling/reserve.

package judge

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/scaling/reserve"
)

const (
	jobOnStopped   offence = "jobs or secrets given to a machine of the reserve"
	secretOnDisk   offence = "stopped machines with a secret or a registration"
	unarmedStop    offence = "machines stopped before they were armed"
	stopInSetup    offence = "machines stopped while cloud-init runs"
	spoiledReserve offence = "stopped machines given up without a reason"
)

const (
	// switchLimit is how long a stop or a start may take in all.
	switchLimit = 10 * time.Minute
	// After mostFailures stops or starts, a group keeps no reserve for suspendTime (V6).
	mostFailures = 3
	suspendTime  = time.Hour
)

// An errand is what the backend has last been asked to do with a machine.
type errand string

const (
	inService errand = ""
	toStop    errand = "stopping"
	inReserve errand = "stopped"
	toStart   errand = "starting"
	abandoned errand = "abandoned" // its stop or start has failed, so it has to go
)

// reserveStanding is what the verdict needs to know about a machine that may be stopped.
type reserveStanding struct {
	errand     errand
	errands    int           // that have begun
	woke       bool          // StartMachine has succeeded, and the new address is still unknown
	unstored   errand        // it had this errand until the last answer, which a crash may make the library forget
	answerAt   time.Duration // of that answer, in uptime
	mayBeLost  bool          // its stop or start is overdue, or a process may have ended in its stop (V2)
	refusedAt  time.Duration // in uptime; when its start last found no capacity
	ranUnasked bool

	isDropped bool // a process without a reserve has found it, and has to give it up once its store works
	enrolled  bool // Enroll was called for it
}

// reserveLedger is what the verdict needs to know about the reserve of a group.
type reserveLedger struct {
	failures
	crowdedAt time.Duration // in uptime; when Max or a cap last left too little room for the waiting jobs
	surplusAt time.Duration // in uptime; when the reserve was last too large
}

// failures are those of the stops and starts of one process.
type failures struct {
	total      int
	lastAt     time.Duration // in uptime
	stopsInRow int           // that have surely counted
}

// isReserved reports whether the library counts a machine for the reserve.
func (m *machine) isReserved() bool {
	return (m.errand == toStop || m.errand == inReserve) && !m.leaving
}

func (w *world) setErrand(m *machine, next errand) {
	w.logf("%v is %q", m, next)
	m.unstored, m.answerAt = m.errand, w.uptime
	m.errand, m.woke = next, false
	m.errands++
}

// noteErrand is called before each StopMachine and StartMachine.
func (w *world) noteErrand(ctx context.Context, m *machine, what errand) {
	g := m.group
	if m.errand == what || m.errand == abandoned || m.leaving {
		return
	}
	w.noteReserves()
	w.setErrand(m, what)
	m.mayBeLost = false
	this := m.errands
	deadline, _ := ctx.Deadline()
	w.after(min(time.Until(deadline), switchLimit), func() {
		if m.errands == this && !m.leaving { // unless a call that is under way still succeeds
			m.mayBeLost, g.total, g.lastAt = true, g.total+1, w.uptime
		}
	})
}

// noteAnswer takes the result of a StopMachine or a StartMachine, as pool.Stopper defines it.
func (w *world) noteAnswer(m *machine, err error) {
	is := func(targets ...error) bool {
		return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
	}
	switch {
	case err == nil && m.errand == toStart:
		m.woke = true
	case err == nil:
		w.verdict.seen[finishedStop]++
		w.setErrand(m, inReserve)
		m.group.stopsInRow = 0
	case is(reserve.ErrPostponed):
		w.verdict.seen[postponedStop]++
		w.setErrand(m, inService)
	case is(provisioning.ErrStillWorking, provisioning.ErrNotStarted, provisioning.ErrThrottled):
	case m.errand == toStart && is(provisioning.ErrCapacity, provisioning.ErrQuota):
		w.setErrand(m, inReserve)
		m.refusedAt = w.uptime
	case m.errand == toStop, is(provisioning.ErrRejected, provisioning.ErrLeaseLost):
		w.noteFailedErrand(m)
	}
}

func (w *world) noteStarted(m *machine) {
	w.verdict.seen[finishedStart]++
	w.setErrand(m, inService)
	m.idleAt, m.ranUnasked = w.now, false
}

func (w *world) noteFailedErrand(m *machine) {
	f := &m.group.failures
	f.total, f.lastAt = f.total+1, w.uptime
	if m.errand == toStop && !m.leaving && m.silentAt == 0 && w.serves() {
		if f.stopsInRow++; f.stopsInRow >= mostFailures {
			w.verdict.seen[suspension]++
		}
	}
	w.setErrand(m, abandoned)
}

// noteTakeover records what a new process has to make of the machines.
func (w *world) noteTakeover() {
	for _, g := range slices.Concat(w.groups, w.renamed) {
		g.failures = failures{}
	}
	for _, m := range w.held {
		forgets := w.uptime-m.answerAt <= time.Minute
		wasShort := m.group.count((*machine).isReserved) < w.largestReserve
		// A state is stored before its call, so the backend may not have seen that a stop or a start has begun.
		m.mayBeLost = m.mayBeLost || forgets && m.unstored == toStop || m.errand == inService && m.claims == 0 && m.agentName == "" && wasShort ||
			forgets && m.unstored == toStart && w.pool.Reserve == 0
		switch {
		case m.errand == toStop:
			w.setErrand(m, abandoned)
		case m.errand != inService && w.pool.Reserve == 0:
			w.verdict.seen[droppedStopped]++
			m.isDropped = m.isDropped || m.errand != abandoned
			w.setErrand(m, abandoned)
		case m.isDropped && !m.leaving: // that may not have been stored
			m.isDropped, m.mayBeLost = false, true
			w.setErrand(m, inReserve)
		case m.errand == toStart: // it gets its time anew
			w.setErrand(m, inReserve)
		}
	}
}

// leastReserve returns how many machines a group has to keep stopped. That is none near the end of ZeroAfter, and after
// failures that the library may have counted.
func (w *world) leastReserve(g *group) int {
	mayBeSuspended := g.total >= mostFailures && w.uptime-g.lastAt <= suspendTime+time.Minute
	if g.farewell != "" || w.during(groupRemoved) || mayBeSuspended {
		return 0
	}
	return w.untilZero(w.pool.Reserve)
}

// noteReserves records which releases the jobs justify. It is called at each commit and survey.
func (w *world) noteReserves() {
	if !w.hasReserve {
		return
	}
	w.largestReserve = max(w.largestReserve, w.pool.Reserve)
	for _, g := range slices.Concat(w.groups, w.renamed) {
		machines := (w.waitingJobs() + w.pool.places() - 1) / w.pool.places()
		if machines > 0 && (w.heldBy(g)+len(w.doubts)+machines > w.pool.Max || w.operator.shape.MaxSpendPerHour > 0) {
			g.crowdedAt = w.uptime
		}
		if g.count((*machine).isReserved) > w.leastReserve(g) {
			g.surplusAt = w.uptime
		}
	}
}

// judgeHandout judges a machine that gets a job from a pool, or a secret from a scaler (V1, V2).
func (w *world) judgeHandout(m *machine) {
	if m.errand != inService || m.health == switchedOff || m.stopsOnTheWay > 0 {
		w.charge(jobOnStopped, "%v is %q and %s, and %d stops are on their way", m, m.errand, m.health, m.stopsOnTheWay)
	}
}

// judgeShutdown judges a stop that reaches its machine.
func (w *world) judgeShutdown(m *machine) {
	if w.busy(m) || m.claims > m.ending {
		w.charge(killedJob, "a stop ends a job on %v", m)
	}
	if w.setupRuns(m) {
		w.charge(stopInSetup, "%v is stopped %v after its create", m, w.now-m.createdAt)
	}
	if m.secrets > 0 || m.enrolled {
		w.charge(secretOnDisk, "%v is stopped after its Enroll", m)
	}
}

// judgeEnroll judges the machine for whose agent Enroll is called.
func (w *world) judgeEnroll(name string) {
	for _, m := range w.machines {
		if w.hasReserve && strings.HasPrefix(name, fmt.Sprintf("%s-%d-", m.key.Node, m.key.Attempt)) {
			if m.enrolled = true; m.errand != inService {
				w.charge(secretOnDisk, "%v is enrolled while it is %q", m, m.errand)
			}
		}
	}
}

// judgeReservedLeaving judges the first call that is meant to end a machine of the reserve.
func (w *world) judgeReservedLeaving(m *machine) {
	g := m.group
	w.forgiveImage(m.image, false)
	switch {
	case m.ranUnasked:
		w.verdict.seen[noticedRunner]++
	case m.errand == abandoned, m.mayBeLost, m.health == gone, m.health == dead, m.endsAt != 0, m.retired, m.standIn, m.wasUnwanted:
	case m.resized && w.recent(w.resizedAt), m.silentAt != 0, w.recent(g.surplusAt):
	case w.wasSoldOut(m) && w.recent(g.crowdedAt): // it makes room for a machine that can be had
	case m.dear, g.ages && w.now-m.createdAt >= maxAge*9/10, g.floats():
	case m.image == g.image:
		w.charge(spoiledReserve, "%v is %q, and is as desired", m, m.errand)
	case g.surge() > 0 && g.spec.Rollout.MaxUnavailable == 0 && !w.hasSuccessor(m) && !w.hasWorkingStandIn(g): // V7
		w.charge(spoiledReserve, "%v leaves before another image has worked", m)
	default:
		w.verdict.seen[replacedStopped]++
	}
}

// wasSoldOut reports whether a start in the zone of a machine has just been refused.
func (w *world) wasSoldOut(m *machine) bool {
	return slices.ContainsFunc(m.group.rented, func(other *machine) bool {
		return other.zone == m.zone && other.refusedAt != 0 && w.uptime-other.refusedAt < 2*reactionTime
	})
}

// hasSuccessor reports whether another image has worked in the lifetime of a machine.
func (w *world) hasSuccessor(m *machine) bool {
	return slices.ContainsFunc(m.group.rented, func(other *machine) bool {
		return other.image != m.image && other.readyAt != 0 && other.image.flaw.connects() && (other.isBilled() || other.goneAt > m.createdAt)
	})
}

// noteReserveMinute is called once a minute.
func (w *world) noteReserveMinute() {
	if !w.hasReserve || w.operator.tearsDown {
		return
	}
	w.noteReserves()
	for _, m := range w.machines {
		if m.stops > 0 && m.image.flaw != sound && !m.leaving && w.accepts(briefTrial, w.now-m.bootedAt >= provingTime-time.Minute) {
			m.image.proven = true // a stopped machine ages like a running one
		}
	}
}

// reserveRests reports whether a group without jobs has its whole reserve, as far as Max leaves room beside
// the warm machines, and whether no other machine runs.
func (w *world) reserveRests(g *group) bool {
	if !w.hasReserve {
		return true
	}
	stopped := g.count(func(m *machine) bool { return m.isReserved() && m.health == switchedOff })
	running := g.count((*machine).isBilled) - stopped
	return stopped == min(w.untilZero(w.pool.Reserve), w.pool.Max-running) && running <= w.wanted()
}
