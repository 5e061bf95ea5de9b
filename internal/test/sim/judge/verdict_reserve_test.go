//go:build proof

// This file says what the users of a reserve would not accept. The laws V1 to V8 are those of package
// internal/scaling/reserve. The limits on waiting and on idle machines are the same as without a reserve.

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
	jobOnStopped    offence = "jobs or secrets given to a machine of the reserve"
	secretOnDisk    offence = "stopped machines with a secret or a registration"
	unarmedStop     offence = "machines stopped before they were armed"
	stopInSetup     offence = "machines stopped while cloud-init runs"
	unnoticedRunner offence = "stopped machines that run unnoticed"
	unusedReserve   offence = "minutes in which jobs wait beside a stopped machine"
	shortReserve    offence = "minutes in which the reserve is not refilled"
	needlessStart   offence = "machines started without a need"
	spoiledReserve  offence = "stopped machines given up without a reason"
	stopChurn       offence = "stops within an hour after three have failed"
)

var reserveOffences = []offence{jobOnStopped, secretOnDisk, unarmedStop, unnoticedRunner, unusedReserve, shortReserve,
	needlessStart, spoiledReserve, stopChurn}

const (
	// switchLimit is how long a stop or a start may take in all.
	switchLimit = 10 * time.Minute
	// settleTime is how long a list may still show a stopped machine as running (V4).
	settleTime = 5 * time.Minute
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
	ranFor     time.Duration // although it is in the reserve
	ranUnasked bool

	postponedAt time.Duration // in uptime; when its stop was last postponed

	resumesStart bool // the last process has begun its start
	enrolled     bool // Enroll was called for it
}

// reserveLedger is what the verdict needs to know about the reserve of a group.
type reserveLedger struct {
	failures
	lackedAt  time.Duration // in uptime; when the running machines last lacked a place
	crowdedAt time.Duration // in uptime; when Max or a cap last left too little room for the waiting jobs
	surplusAt time.Duration // in uptime; when the reserve was last too large
	passedFor time.Duration // jobs have waited beside a stopped machine
	shortFor  shortfall     // the reserve has lacked a machine that could be had
}

// failures are those of the stops and starts of one process.
type failures struct {
	total      int
	lastAt     time.Duration // in uptime
	stopsInRow int           // that have surely counted
	suspendsAt time.Duration // when the third of those failed, or 0
}

// isReserved reports whether the library counts a machine for the reserve.
func (m *machine) isReserved() bool {
	return (m.errand == toStop || m.errand == inReserve) && !m.leaving
}

// awaitsStop reports whether a running machine holds a place in the reserve, because its stop is postponed.
func (w *world) awaitsStop(m *machine) bool {
	return m.errand == inService && m.postponedAt != 0 && w.recent(m.postponedAt) && m.claims == 0 && !m.leaving
}

func (m *machine) isWaking() bool { return m.errand == toStart && !m.leaving }

func (w *world) setErrand(m *machine, next errand) {
	w.logf("%v is %q", m, next)
	m.unstored, m.answerAt = m.errand, w.uptime
	m.errand, m.woke, m.uselessFor = next, false, min(m.uselessFor, 0)
	m.errands++
}

// noteErrand is called before each StopMachine and StartMachine.
func (w *world) noteErrand(ctx context.Context, m *machine, what errand) {
	g := m.group
	if m.errand == what || m.errand == abandoned || m.leaving {
		return
	}
	w.noteReserves()
	switch since := w.now - g.suspendsAt; {
	case what == toStop && g.suspendsAt != 0 && since > time.Minute && since < suspendTime:
		w.charge(stopChurn, "%v is stopped %v after the third", m, since)
	case what == toStart && !m.resumesStart && !w.recent(g.lackedAt):
		w.charge(needlessStart, "%v is started beside %v", m, w.machines)
	}
	w.setErrand(m, what)
	m.resumesStart, m.mayBeLost = false, false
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
		m.postponedAt = w.uptime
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
			f.suspendsAt = w.now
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
		m.resumesStart = m.resumesStart || m.errand == toStart || forgets && m.unstored == toStart
		switch {
		case m.errand == toStop:
			w.setErrand(m, abandoned)
		case m.errand != inService && w.pool.Reserve == 0:
			w.verdict.seen[droppedStopped]++
			w.setErrand(m, abandoned)
		case m.errand == toStart: // it gets its time anew
			w.setErrand(m, inReserve)
		}
	}
}

// wantedReserve returns how many machines of a group should be stopped. Near the end of ZeroAfter, and after
// failures that the library may have counted, that is a range.
func (w *world) wantedReserve(g *group) (least, most int) {
	if g.farewell != "" || w.during(groupRemoved) {
		return 0, w.pool.Reserve
	}
	least, most = w.untilZero(w.pool.Reserve)
	if g.total >= mostFailures && w.uptime-g.lastAt <= suspendTime+time.Minute {
		least = 0
	}
	if since := w.now - g.suspendsAt; g.suspendsAt != 0 && since > time.Minute && since < suspendTime-time.Minute {
		most = 0
	}
	return least, most
}

// noteReserves records which starts and releases the jobs justify. It is called at each commit and survey.
func (w *world) noteReserves() {
	if !w.hasReserve {
		return
	}
	w.largestReserve = max(w.largestReserve, w.pool.Reserve)
	if w.router != nil {
		w.noteAllowance() // a gap in a reserve needs no survey
	}
	_, wanted := w.wanted()
	for _, g := range slices.Concat(w.groups, w.renamed) {
		works := func(m *machine) bool { // a scaler knows the places of an agent only if its survey and its probe agree
			return m.group == g && w.fit(m) && (w.scheduler == nil || w.freePlaces(m) > 0 && m.claims == 0 && w.now-m.idleAt > time.Minute)
		}
		if w.waitingJobs() > 0 || w.roomOn(works) < wanted || w.system.doubted || !w.systemWorks() {
			g.lackedAt = w.uptime
		}
		machines := (w.waitingJobs() + w.pool.places() - 1) / w.pool.places()
		if machines > 0 && (w.heldBy(g)+len(w.doubts)+machines > w.pool.Max || w.operator.shape.MaxSpendPerHour > 0) {
			g.crowdedAt = w.uptime
		}
		if least, _ := w.wantedReserve(g); g.count((*machine).isReserved) > least {
			g.surplusAt = w.uptime
		}
	}
}

// rentsForReserve returns how many machines a group may rent for its reserve, and for the jobs whose start may fail (V5).
func (w *world) rentsForReserve(g *group) int {
	_, most := w.wantedReserve(g)
	stays := func(m *machine) bool {
		return m.isReserved() && m.isBilled() && !w.due(m) && !m.standIn && !m.mayBeLost && !m.ranUnasked
	}
	return max(most-g.count(stays), min(g.count((*machine).isWaking), w.waitingJobs()))
}

// placesForReserve returns by how much the reserve raises the places that a pool may rent. Running machines
// do not stand in for stopped ones, so their spare places are added too.
func (w *world) placesForReserve(wanted int, counts func(*machine) bool) int {
	if !w.hasReserve {
		return 0
	}
	g := w.groups[0]
	running := w.roomOn(func(m *machine) bool { return counts(m) && m.readyAt != 0 })
	waking := w.pool.places() * g.count(func(m *machine) bool { return m.isWaking() && !w.due(m) && !m.standIn })
	if rents := w.rentsForReserve(g); rents > 0 {
		return rents*w.pool.places() + max(running-wanted, -waking)
	}
	return -waking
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
	m.uselessFor = 0
	w.forgiveImage(m.image, false)
	switch {
	case m.ranUnasked:
		w.verdict.seen[noticedRunner]++
	case m.errand == abandoned, m.mayBeLost, m.health == gone, m.health == dead, m.endsAt != 0, m.retired, m.standIn, m.wasUnwanted:
	case m.resized && w.recent(w.resizedAt), m.silentAt != 0, w.recent(g.surplusAt):
	case w.wasSoldOut(m) && w.recent(g.crowdedAt): // it makes room for a machine that can be had
	case m.dear, g.ages && w.now-m.createdAt >= maxAge*9/10, g.floats() && w.moves(g):
	case m.image == g.image:
		w.charge(spoiledReserve, "%v is %q, and is as desired", m, m.errand)
	case g.surge() > 0 && g.spec.Rollout.MaxUnavailable == 0 && !w.hasSuccessor(m): // V7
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

// purposeInReserve is purpose for a machine that is not in service.
func (w *world) purposeInReserve(m *machine) (needed bool, stay time.Duration) {
	switch _, most := w.wantedReserve(m.group); {
	case m.leaving, m.errand == abandoned:
		return false, m.group.keepTime()
	case m.errand != inReserve:
		return false, switchLimit
	default:
		return m.group.count((*machine).isReserved) <= most, w.pool.IdleTime
	}
}

// triesImageAlone reports whether a machine has the only agent of a full group, and its image may still be on trial.
// A successor for the reserve would get the fallback, and the rollout would begin anew.
func (w *world) triesImageAlone(m *machine) bool {
	onTrial := m.image.setAt != 0 && w.now-m.connectedAt < provingTime+reactionTime
	return onTrial && w.isConnected(m) && m.group.count(w.isConnected) == 1 && w.heldBy(m.group) >= w.pool.Max
}

// judgeReserveMinute is called once a minute.
func (w *world) judgeReserveMinute() {
	if !w.hasReserve || w.operator.tearsDown {
		return
	}
	w.noteReserves()
	acts := w.serves() && w.systemWorks() && w.mayCallProvider()
	for _, m := range w.machines {
		runs := m.errand == inReserve && m.health != switchedOff && m.health != dead && !m.group.hasLostScaler() // nobody knows its memo then
		if lasts(&m.ranFor, acts && runs && !m.leaving, settleTime+reactionTime) {
			w.charge(unnoticedRunner, "%v has run for %v", m, m.ranFor)
		}
		if m.stops > 0 && m.image.flaw != sound && !m.leaving && w.accepts(briefTrial, w.now-m.bootedAt >= provingTime-time.Minute) {
			m.image.proven = true // a stopped machine ages like a running one
		}
	}
	for _, g := range w.groups {
		w.judgeStarts(g, acts)
		w.judgeRefill(g, acts)
	}
}

// judgeStarts looks for jobs that wait for more than the machines that are being started, although another could be.
func (w *world) judgeStarts(g *group, acts bool) {
	startable := func(m *machine) bool {
		return m.isReserved() && m.errand == inReserve && m.health == switchedOff && !m.mayBeLost && m.silentAt == 0 && w.lacksRoomFor(m) == nil
	}
	unserved := w.waitingJobs()
	if w.router != nil { // plain jobs may go to another group
		unserved = w.waitingOfKind(jobKind(g.spec.GroupID))
	}
	unserved -= w.pool.places()*g.count((*machine).isWaking) + w.roomOn(func(m *machine) bool { return m.group == g && w.fit(m) })
	if lasts(&g.passedFor, acts && !w.system.doubted && !w.during(groupRemoved) && unserved > 0 && g.count(startable) > 0, reactionTime) {
		w.charge(unusedReserve, "%d jobs wait beside %v", unserved, w.machines)
	}
}

func (w *world) waitingOfKind(kind jobKind) int {
	return len(slices.DeleteFunc(slices.Clone(w.jobs.open), func(j *job) bool { return j.on != nil || j.over || j.kind != kind }))
}

// judgeRefill looks for a gap in the reserve for which no machine boots, although there is room for one.
func (w *world) judgeRefill(g *group, acts bool) {
	least, _ := w.wantedReserve(g)
	if zeroAfter := w.pool.ZeroAfter; zeroAfter > 0 && w.now-w.workedAt >= zeroAfter-time.Minute {
		least = 0
	}
	stuck := w.sleepingSlots() + w.refusedSlots()
	short := acts && g.count((*machine).isReserved)+g.count(w.awaitsStop)+g.count(w.boots)+stuck < least && w.waitingJobs() == 0 && !w.system.doubted &&
		w.machinesAreToBeHad() && !w.isSoldOut(g.spec.GroupID) && g.image.flaw == sound && w.heldBy(g)+stuck+len(w.doubts) < w.pool.Max && w.capAllowsAll()
	if w.lacksTooLong(g, &g.shortFor, short) {
		w.charge(shortReserve, "%s has %d of %d: %v", g.spec.GroupID, g.count((*machine).isReserved), least, w.machines)
	}
}

// capAllowsAll reports whether the cap has room for a machine of any alternative. A stopped one counts in full (V8).
func (w *world) capAllowsAll() bool {
	spend := float64(onDemandPrice * (1 + len(w.doubts)))
	for _, m := range w.held {
		spend += m.price
	}
	limit := w.operator.shape.MaxSpendPerHour
	return limit == 0 || spend <= limit
}

// reserveRests reports whether a group without jobs has its whole reserve, as far as Max leaves room beside
// the warm machines, and whether no other machine runs.
func (w *world) reserveRests(g *group) bool {
	if !w.hasReserve {
		return true
	}
	wanted, _ := w.wanted()
	reserve, _ := w.untilZero(w.pool.Reserve)
	stopped := g.count(func(m *machine) bool { return m.isReserved() && m.health == switchedOff })
	running := g.count((*machine).isBilled) - stopped
	return stopped == min(reserve, w.pool.Max-running) && running <= wanted
}
