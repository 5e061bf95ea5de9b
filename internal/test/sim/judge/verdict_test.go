//go:build proof

// This file says what a user would not accept of any story. Delay and cost are no offence; see totals_test.go.

package judge

import (
	"fmt"
	"slices"
	"time"

	"github.com/swactor/provisioning"
)

type offence string

const (
	killedJob     offence = "jobs killed"
	leakedMachine offence = "machines leaked"
	rentedTwice   offence = "machines rented twice"
	needlessEnd   offence = "machines taken without a reason"
	neverHalted   offence = "bad images that never halted"
	belowBudget   offence = "minutes below the budget"
	notConverged  offence = "failures to converge"
	failedRequest offence = "requests that failed"

	repeatedJob  offence = "jobs run again without a reason"
	misplacedJob offence = "jobs given a machine that is full or closed"
	aboveLimit   offence = "rents above Max or the cap"
	overBudget   offence = "machines closed to jobs beyond the budget"
	hastyEnd     offence = "warm machines given up before their tolerance"
)

type verdict struct {
	counts map[offence]int
	first  map[offence]string
	seen   map[incident]int
	limits map[limit]int // the stories that have met each
	spent  totals
}

func newVerdict() verdict {
	return verdict{counts: map[offence]int{}, first: map[offence]string{}, seen: map[incident]int{}, limits: map[limit]int{}}
}

// add counts the limits and the cases of another story.
func (v *verdict) add(other verdict) {
	for l, n := range other.limits {
		v.limits[l] += n
	}
	for what, n := range other.seen {
		v.seen[what] += n
	}
}

func (w *world) charge(o offence, format string, args ...any) {
	if w.verdict.counts[o]++; w.verdict.counts[o] == 1 {
		w.verdict.first[o] = fmt.Sprintf("at %v %s", w.now.Truncate(time.Second), fmt.Sprintf(format, args...))
		w.logf("!! %s: %s", o, w.verdict.first[o])
	}
}

type group struct {
	spec      *provisioning.NodeGroupSpec // in the operator's shape
	image     *image                      // the desired one
	shapes    []pastShape                 // the last one is in force
	rented    []*machine                  // including those that are gone
	changedAt time.Duration               // when a machine last came or went, or an invalid image was tried
	ages      bool                        // it has had a maximum age
	emptied   int                         // the machines that the library has chosen to end, less those that have joined since
	overdrawn bool                        // the library took it below its budget, and it has not recovered

	reserveLedger
	clusterLedger
	conditionLedger
	warmLedger
	removal
	lacksFallback bool     // it has been removed or renamed
	farewell      farewell // empty unless this is the old name of a group
}

type pastShape struct {
	count  int
	except []int
	from   time.Duration // in uptime
}

// standing is what the verdict needs to know about a machine. Its times are in uptime.
type standing struct {
	standIn   bool // its slot has never been desired
	dear      bool // its group may return to a better alternative
	dismissed bool // the service has given a reason to end it
	forgotten bool // a restore has erased its record
	suspected bool // the last report about its agent was bad
	unlucky   bool
	leaving   bool // the library has begun to end it
	chosen    bool // and nothing forced it to
	mayReturn bool // it has left during a network cut, and so stays if it answers again
	isAgedOut bool // it was chosen for its age
	owesTurn  bool // a rollout has taken it while it was suspected, and it has yet to answer its drain
	readyAt   time.Duration
	missedAt  time.Duration // since when the library can know that it takes no jobs

	joinIsForgotten  bool // a restore has erased its join, and the library has not seen another since
	isBackOnRecord   bool // it is gone, and a restore has put it back into the store
	leavesForSilence bool // it began to leave in an outage of the service, without another cause
	wasOffInOutage   bool
	isPastHooks      bool // its stop has been judged by the laws of the hooks
}

func (g *group) size() int { return g.spec.Count - len(g.spec.Except) }

// budget returns how many nodes have to work in a group of this size.
func (g *group) budget(size int) int {
	return size - int(g.spec.Rollout.MaxUnavailable)
}

func (g *group) count(is func(*machine) bool) (n int) {
	for _, m := range g.rented {
		if is(m) {
			n++
		}
	}
	return n
}

// recent reports whether a call that arrives now may have been decided before an
// instant of uptime. The provider sees calls, not decisions.
func (w *world) recent(uptime time.Duration) bool {
	if w.maxInFlight > 0 {
		return w.uptime-uptime <= queuedCallLag
	}
	return w.uptime-uptime <= callLag
}

// recentShapes returns the shapes under which a call may have been decided.
func (w *world) recentShapes(g *group) []pastShape {
	i := len(g.shapes) - 1
	for i > 0 && w.recent(g.shapes[i].from) {
		i--
	}
	return g.shapes[i:]
}

// noteBadLuck records trouble that the library cannot tell from a flaw of the image.
func (w *world) noteBadLuck(m *machine) { w.noteBadLuckWithin(m, provisioning.DefaultStableAfter) }

// noteBadLuckWithin does so for trouble that counts against the image until a machine has a given age.
func (w *world) noteBadLuckWithin(m *machine, age time.Duration) {
	if !m.unlucky && (m.readyAt == 0 || w.uptime-m.readyAt <= age+time.Minute) {
		m.unlucky = true
		m.image.unlucky++
		m.image.cutOff = m.image.cutOff || m.health == running && !w.reachable(m) && !m.image.halted
	}
}

// noteReady records that the library has seen the join of a machine.
func (w *world) noteReady(m *machine) {
	m.joinIsForgotten = false
	if m.readyAt == 0 {
		m.readyAt, m.bootedAt = w.uptime, w.now
	}
}

// isReadyOnRecord reports whether the present store knows that a machine has been ready.
func (m *machine) isReadyOnRecord() bool { return m.readyAt != 0 && !m.forgotten && !m.joinIsForgotten }

// noteList records that a list has shown the library which machines have ended.
func (w *world) noteList() {
	for _, g := range w.groups {
		for _, m := range g.rented {
			if m.missedAt == 0 && (m.health == dead || m.health == gone || !m.takesJobs() && m.suspected) {
				m.missedAt = w.uptime
			}
		}
	}
}

// noteRestore records that the library has lost all that it learned since a backup.
func (w *world) noteRestore(takenAt time.Duration) {
	w.noteClusterRestore(takenAt)
	w.lastRestore, w.nextStart = lastRestore{restoredAt: w.now, restoredRevision: w.operator.revision, highestLost: w.highestAttempt()}, startSetting{}
	if w.pool != nil {
		w.notePoolRestore(takenAt)
	}
	for _, m := range w.witnesses {
		m.forgotten = m.forgotten || m.createdAt >= takenAt
	}
	for _, g := range slices.Concat(w.groups, w.renamed) {
		g.emptied = 0
		for _, m := range g.rented {
			m.retireIsStored, m.owesTurn = false, false
			m.forgotten = m.forgotten || m.createdAt >= takenAt
			m.isBackOnRecord = m.health == gone && !m.forgotten && m.goneAt >= takenAt
			m.joinIsForgotten = m.joinIsForgotten || m.readyAt != 0 && m.bootedAt >= takenAt
			if m.leaving && !m.forgotten && m.createdAt+time.Hour > takenAt { // on record it is new, and then it is lost
				m.image.unlucky++
			}
			if m.health != gone {
				m.chosen, m.missedAt, m.suspected = false, 0, false
			}
		}
	}
}

// judgeRent allows one machine in each slot, up to Count + Surge.
func (w *world) judgeRent(m *machine) {
	g := m.group
	g.changedAt, m.standIn = w.now, !m.desired()
	m.dismissed = w.isMember(m) && m.image != g.image
	if w.isNeighbor(m) {
		w.judgeSpend(m)
		return
	}
	billed := func(other *machine) bool { return other.health != gone && !other.forgotten }
	if g.count(func(other *machine) bool { return billed(other) && other.index == m.index }) > 0 {
		w.charge(rentedTwice, "%v is the second machine of its slot", m)
	}
	largest := slices.MaxFunc(g.shapes, func(a, b pastShape) int { return a.count - b.count })
	wantedAgain := g.count(func(other *machine) bool { return billed(other) && other.dismissed && other.desired() }) // each gets a stand-in
	if m.index >= largest.count+int(g.spec.Rollout.Surge)+wantedAgain {
		w.charge(rentedTwice, "%v is beyond the Surge", m)
	}
	switch {
	case w.hasTask():
		w.judgeSuccessor(m)
	case w.isMember(m):
	case w.scheduler != nil:
		w.judgeScalerRent(m)
	case w.pool != nil:
		w.judgePoolRent(m)
	}
}

// judgeLeaving judges the first call that is meant to end a machine.
func (w *world) judgeLeaving(m *machine) {
	w.noteLeavingInOutage(m)
	if w.hooks != nil && w.owesDrain(m) {
		w.judgeHookedStop(m, m.group.role == quorumRole)
	}
	if w.isHead(m) {
		w.noteHeadLeaving(m)
	}
	if w.isMember(m) {
		w.judgePlannedStop(m)
		w.judgeMemberLeaving(m)
		return
	}
	if m.leaving || w.operator.tearsDown {
		return
	}
	w.logf("%v leaves", m)
	g := m.group
	m.leaving, m.leftAt, g.changedAt = true, w.now, w.now
	m.mayReturn = m.takesJobs() && !w.reachable(m)
	if m.missedAt == 0 {
		m.missedAt = w.uptime
	}
	if w.neighbor != nil && (w.noteYield(m) || w.isNeighbor(m)) {
		return
	}
	if m.errand != inService {
		w.judgeReservedLeaving(m)
		return
	}
	if w.scheduler != nil {
		w.judgeScalerLeaving(m)
		return
	}
	if w.pool != nil {
		w.judgePoolLeaving(m)
		return
	}
	if g.successor != nil {
		w.judgeRemoval(m)
		return
	}
	w.judgeLateAddress(m)
	w.judgeForgottenLeaving(m)
	m.chosen = m.takesJobs() && m.isReadyOnRecord() && !w.recent(m.readyAt) && !m.dismissed
	if !m.chosen {
		m.owesTurn = w.isTakenInSilence(m)
		return
	}
	w.verdict.seen["turn"]++
	switch {
	case m.image != g.image, m.standIn:
	case m.dear:
		w.verdict.seen["return"]++
	case g.floats() && g.count(func(m *machine) bool { return w.hasReturned(m) || w.seemsJoined(m) }) > g.size():
	case g.ages && w.now-m.createdAt >= maxAge*9/10:
		w.verdict.seen["old age"]++
		m.isAgedOut = true
	default:
		w.charge(needlessEnd, "%v works, and is as desired", m)
	}
	size := g.size()
	for _, s := range w.recentShapes(g) {
		size = min(size, s.count-len(s.except))
	}
	left := g.count(w.countsAsUp)
	// Under the default budget, slots that have no machine for other reasons do not count. To a rollout, age is such a reason.
	emptied := g.emptied
	if m.image != g.image {
		emptied -= g.count(g.hasLeftEmptySlotForAge)
	}
	isExcused := w.hasDefaultBudget(g.spec) && emptied <= 0
	if g.emptied++; left < g.budget(size) && !isExcused {
		g.overdrawn = true
		w.charge(belowBudget, "%v leaves %d of %d nodes", m, left, size)
	}
}

// isTakenInSilence reports whether only a rollout can have let a machine go that has not been silent for its tolerance.
func (w *world) isTakenInSilence(m *machine) bool {
	isOutdated := m.image != m.group.image && m.desired() && !m.standIn && !m.retired && m.endsAt == 0
	return isOutdated && m.takesJobs() && m.isReadyOnRecord() && !w.reachable(m) && w.now-m.silentAt < tolerance
}

// noteAnsweredDrain is called when a drain reaches a machine. One that was suspected has worked after all, so it has used the budget.
func (w *world) noteAnsweredDrain(m *machine) {
	if m.owesTurn && m.takesJobs() {
		w.verdict.seen[suspectedTurn]++
		m.group.emptied++
	}
	m.owesTurn = false
}

// countsAsUp reports whether the library may take a machine for one that serves.
func (w *world) countsAsUp(m *machine) bool {
	return w.hasReturned(m) || w.seemsJoined(m) && !m.chosen
}

func (w *world) hasReturned(m *machine) bool { return m.mayReturn && m.takesJobs() && w.reachable(m) }

func (w *world) seemsJoined(m *machine) bool {
	return m.joined && (m.missedAt == 0 || w.recent(m.missedAt))
}

// hasLeftEmptySlotForAge reports whether a machine has gone for its age, and its slot has got no other.
func (g *group) hasLeftEmptySlotForAge(m *machine) bool {
	isSuccessor := func(other *machine) bool { return other.index == m.index && other.createdAt > m.createdAt }
	return m.isAgedOut && m.health == gone && !slices.ContainsFunc(g.rented, isSuccessor)
}

func (w *world) judgeMinute(g *group) {
	if g.overdrawn = g.overdrawn && !w.operator.tearsDown && g.count((*machine).takesJobs) < g.budget(g.size()); g.overdrawn {
		w.charge(belowBudget, "%s has not recovered", g.spec.GroupID)
	}
}

// unrest returns what is wrong with a group whose trouble is over, or "". A group with a bad image rests on its fallback.
func (w *world) unrest(g *group) offence {
	billed := g.count((*machine).isBilled)
	for _, old := range w.renamed {
		billed += old.count(func(m *machine) bool { return old.successor == g && m.isBilled() })
	}
	working := g.count(func(m *machine) bool { return m.takesJobs() && m.image.flaw == sound })
	exact := g.count(func(m *machine) bool { return m.takesJobs() && (m.desired() || g.floats()) && m.image == g.image })
	isQuiet := w.now-g.changedAt >= quietTime
	switch {
	case !isQuiet && g.image.flaw != sound:
		return neverHalted
	case !isQuiet, working < g.size(), g.image.flaw == sound && exact < g.size():
		return notConverged
	case billed > g.size():
		return leakedMachine
	}
	return ""
}

// lasts adds a minute to d while a condition holds, and reports whether d is above the limit.
func lasts(d *time.Duration, holds bool, limit time.Duration) bool {
	if *d += time.Minute; !holds {
		*d = 0
	}
	return *d > limit
}
