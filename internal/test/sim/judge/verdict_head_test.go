//go:build proof

// This file says what the users of workers that need a head would not accept, beyond the verdicts on a scaler and on
// a cluster. It looks only at the programs on the machines, and at the calls that they and the provider get.

package judge

import (
	"slices"
	"time"
)

const (
	wrongAddresses offence = "starts and calls without the address of a head"
	failedTooEarly offence = "machines failed before MaxExits"
	failedTooLate  offence = "agents started again after MaxExits"
	oldCode        offence = "machines that got the old image after a deploy"
)

// These are counted in verdict.seen.
const (
	jobInTeardown     incident = "job that runs when the teardown begins"
	jobInRemoval      incident = "job that runs when its head is removed"
	jobAtCountZero    incident = "job that runs when its head gets a count of 0"
	removalTakenBack  incident = "removal that is taken back in time"
	troubleInTeardown incident = "trouble in a teardown"
	heldMinute        incident = "minute in which a head stays for a job"
	heldByNewProcess  incident = "minute in which a new process keeps a head for a job"
	plannedMinute     incident = "minute in which a planned change of a head waits for a job"
	lastHeadMinute    incident = "minute in which the last head that a worker knows waits for its drain"
	lostItsHead       incident = "worker whose head has moved"
	restartedAgent    incident = "agent that starts again"
	followedHead      incident = "agent that starts again with a new head"
	forgivenExit      incident = "exit in an outage that the service has seen"
	failedAtMaxExits  incident = "machine that fails at MaxExits"
	triedDeploy       incident = "machine that tries a deploy without a job"
)

var headCases = []incident{jobInTeardown, jobInRemoval, jobAtCountZero, removalTakenBack, troubleInTeardown, heldMinute, heldByNewProcess,
	plannedMinute, lostItsHead, restartedAgent, followedHead, forgivenExit, failedAtMaxExits, triedDeploy, curedCommand}

// headLedger is what the verdict needs to know about a story with a head.
type headLedger struct {
	headServedAt time.Duration // when the job system was last seen to answer
	endOrderedAt time.Duration // when the present order to let the head go altogether first reached a process, or 0
	endToldTo    *process      // the last that has got it
	endToldAt    time.Duration
	calmAt       time.Duration // when the trouble ended, or 0

	newAtZero *image // the desired image of the workers, if TryDeploys has to try it
}

// workerStanding is what the verdict needs to know about a worker.
type workerStanding struct {
	wasStranded    bool // its head has moved or was to go, which is a reason to end it
	headWent       bool // altogether, or was to
	headStayedDown bool // for its tolerance, when it was to go
	headWasCutOff  bool // for MaxJobTime, by an outage of the service, when it was to go
}

// headStanding is what the verdict needs to know about a head.
type headStanding struct {
	orderedAway  bool          // the service has been told to let its group go altogether
	orderedAt    time.Duration // in uptime, when that order last held
	isLetGo      bool
	isReplaced   bool // it was let go for a reason of its own, which does not have to wait for jobs
	hadBlindTurn bool // it was let go seconds after another member had failed
	wasOff       bool // and has not served since
}

// exitStanding is what the verdict needs to know about an exit of an agent.
type exitStanding struct {
	lacksHead bool     // it is the reason
	hasRecord bool     // the commands of its heads had exited, which their scripts count
	heardBy   *process // the first that has answered its report
	wasSeen   bool     // the outage went on until that process could notice it, and no answer was lost
}

func (w *world) standingOfExit(m *machine, lacksHead bool) exitStanding {
	hasCommand := func(head *machine) bool { return !w.loops(head) || w.commandExists(head) }
	return exitStanding{lacksHead: lacksHead, hasRecord: !slices.ContainsFunc(m.worker.heads, hasCommand)}
}

// noteHead is called every few seconds. For the verdicts on a scaler, a head that the service cannot rely on is trouble
// of the job system.
func (w *world) noteHead() {
	if w.headServes() {
		w.headServedAt = w.now
	}
	for _, head := range w.heads {
		head.wasOff = head.health == switchedOff || head.wasOff && !w.servesJobs(head)
		if w.endOrderedAt != 0 {
			head.orderedAt = w.uptime
		} else if !head.isLetGo && !w.recent(head.orderedAt) { // it has come back
			head.orderedAway = false
		}
	}
	isReliable := func(head *machine) bool { return w.servesJobs(head) && !w.maySeemDown(head) }
	drainsWorkers := w.headGoes() || slices.ContainsFunc(w.heads, w.awaitsJobs)
	if drainsWorkers || !slices.ContainsFunc(w.heads, isReliable) {
		trouble(headUnreliable)(w, step{lasts: time.Minute})
	}
	for _, m := range w.machines {
		hasMoved := m.worker.starts > 0 && w.headServes() && !slices.ContainsFunc(m.worker.heads, func(head *machine) bool { return isReliable(head) && !head.isLetGo }) &&
			slices.ContainsFunc(w.heads, func(head *machine) bool { return !slices.Contains(m.worker.heads, head) })
		if hasMoved && !m.worker.wasStranded && !m.hasHead() {
			w.verdict.seen[lostItsHead]++
		}
		m.worker.headStayedDown = m.worker.headStayedDown || w.headGoes() && w.now-w.headServedAt >= tolerance-time.Minute
		if w.headGoes() && w.isInOutage() && w.now-w.cut.beganAt >= w.pool.MaxJobTime-time.Minute {
			m.worker.headWasCutOff = true
		}
		if m.worker.headWent = m.worker.headWent || drainsWorkers; hasMoved || m.worker.headWent || w.hasOnlyRetiringHead(m, isReliable) {
			m.worker.wasStranded, m.wasUnwanted = true, true
		}
	}
}

// awaitsJobs reports whether a head is to be replaced by plan, once its workers are drained.
func (w *world) awaitsJobs(head *machine) bool {
	return head.group.role == headRole && w.retiresByPlan(head)
}

func (w *world) retiresByPlan(head *machine) bool {
	return head.retired || head.image != head.group.image
}

// hasOnlyRetiringHead reports whether a worker has to be drained before the turn of the last member that it knows.
func (w *world) hasOnlyRetiringHead(m *machine, isReliable func(*machine) bool) bool {
	left := slices.DeleteFunc(slices.Clone(m.worker.heads), func(head *machine) bool { return !isReliable(head) || head.isLetGo })
	return len(left) == 1 && w.retiresByPlan(left[0])
}

// maySeemDown reports whether the service has cause to think that a head does not work.
func (w *world) maySeemDown(head *machine) bool {
	return head.readyAt == 0 || !w.reachable(head) || w.uptime-head.ailedAt <= withdrawalTime && head.ailedAt > head.readyAt
}

// noteOrders is called once a process has been told what the operator wants.
func (w *world) noteOrders(p *process) {
	isTold := w.headIsRemoved()
	if w.operator.tearsDown {
		isTold = p.told.teardown || isTold && w.endToldTo == p
	}
	if !isTold {
		if !w.operator.tearsDown {
			w.endOrderedAt, w.endToldTo = 0, nil
		}
		return
	}
	if w.endToldTo != p {
		w.endToldTo, w.endToldAt = p, w.now
	}
	for _, head := range w.heads {
		head.orderedAway = true
	}
	if w.endOrderedAt != 0 {
		return
	}
	w.endOrderedAt = w.now
	switch jobs := len(w.workersInNeed()); {
	case w.operator.tearsDown:
		w.verdict.seen[jobInTeardown] += jobs
	case w.head().spec.Count == 0:
		w.verdict.seen[jobAtCountZero] += jobs
	default:
		w.verdict.seen[jobInRemoval] += jobs
	}
}

// workersInNeed returns the workers that have a job, and a head to which they can give its result.
func (w *world) workersInNeed() []*machine {
	return slices.DeleteFunc(slices.Clone(w.machines), func(m *machine) bool { return !w.busy(m) || !m.hasHead() })
}

// noteHeadLeaving records why a head is let go. A turn that was decided just before the order to go altogether may reach
// the backend after it.
func (w *world) noteHeadLeaving(m *machine) {
	if m.isLetGo {
		return
	}
	hasOwnReason := m.image != m.group.image || m.retired || m.endsAt != 0 || m.exitsSeen >= 3 || m.ailingSince != 0
	knowsOfEnd := w.endToldTo == w.process && w.now-w.endToldAt > longestTurnDelay
	goesAlone := !m.orderedAway || hasOwnReason && !knowsOfEnd
	m.isLetGo, m.isReplaced = true, goesAlone && w.mayNotAwaitWork(m)
}

// endProgram carries out an order of the service that ends the program of a machine. If that takes the head away from a
// job that runs, the job's result is lost.
func (w *world) endProgram(m *machine, end func()) {
	if !w.isHead(m) {
		end()
		return
	}
	inNeed := w.workersInNeed()
	end()
	for _, worker := range inNeed {
		switch {
		case worker.hasHead():
		case m.givenUp && w.mayRetainHead(): // a person has erased it
		case w.accepts(unseenFailure, m.hadBlindTurn || w.hasJustLostMajority(m)):
		case w.accepts(replacedHead, m.isReplaced), w.accepts(headIsOff, m.wasOff), w.accepts(cutOutlastsDrain, w.outlastsDrain(worker)):
		default:
			w.charge(killedJob, "%v is ended while %v has a job", m, worker)
		}
	}
}

// hasJustLostMajority reports whether the others of a member have no majority, but had one seconds ago. A member can fail
// while the order to stop another is on its way.
func (w *world) hasJustLostMajority(leaver *machine) bool {
	votes := func(m *machine) bool { return m != leaver && w.votes(m) }
	hasJustVoted := func(m *machine) bool { return m != leaver && w.now-m.votedAt <= blindTime+home.Interval }
	db := leaver.database
	return db != nil && !isMajority(db.voters, votes) && isMajority(db.voters, hasJustVoted)
}

// mayEndOrphanedJob reports whether a job has lost its head, and nothing else can protect it. The worker of a plain
// queue never needs that excuse, because it finishes its job after SIGTERM.
func (w *world) mayEndOrphanedJob(m *machine) bool {
	if !w.needsHead() || w.isPlainQueue() {
		return false
	}
	// The SIGTERM of a single head that is replaced may still be on its way.
	lacksHead := !m.hasHead() || w.head().role == headRole && m.worker.heads[0].isReplaced
	return w.accepts(orphanedJob, lacksHead && (!w.scheduler.probes || m.worker.headWent)) || w.accepts(downHead, m.worker.headStayedDown) ||
		w.accepts(drainInOutage, m.worker.headWasCutOff)
}

// judgeAddresses demands one head that the service may take to be up.
func (w *world) judgeAddresses(user string, heads []*machine) {
	if !slices.ContainsFunc(heads, func(head *machine) bool { return head.hasDisk() && head.model.Served || w.mayNotKnowLoss(head) }) {
		w.charge(wrongAddresses, "%s gets %v", user, heads)
	}
}

// mayNotKnowLoss reports whether a head has vanished, and the service has not let it go, or has had no time to learn of its end.
func (w *world) mayNotKnowLoss(head *machine) bool {
	isNewProcess := w.process != nil && w.now-w.process.startedAt < callLag
	return head.health == gone && (!head.isLetGo || w.now-head.goneAt < callLag || isNewProcess && !head.stopped)
}

// noteRest is called with each order for an agent that rests. It is empty if no answer has come.
func (w *world) noteRest(m *machine, order string) {
	e, p := m.worker.lastExit(), w.process
	switch {
	case e.excused:
	case order == "" || e.heardBy != nil && e.heardBy != p:
		e.wasSeen, e.heardBy = false, nil
	case e.heardBy == nil:
		e.heardBy = p
		isOutage := func() bool { return e.lacksHead && e.heardBy == p && w.process == p && w.serves() && !w.headServes() }
		if isOutage() {
			w.after(outageSighting, func() {
				if e.wasSeen = isOutage(); e.wasSeen {
					w.verdict.seen[forgivenExit]++
				}
			})
		}
	}
}

// judgeRestartOfAgent is called for the order to start an agent again.
func (w *world) judgeRestartOfAgent(m *machine) {
	if w.verdict.seen[restartedAgent]++; !m.hasHead() {
		w.verdict.seen[followedHead]++
	}
	if exits := m.worker.reportedExits(); exits >= w.scheduler.head.maxExits {
		w.charge(failedTooLate, "%v has had %d exits", m, exits)
	}
}

// judgeLastExit is called for the order that ends the loop, after which the machine fails.
func (w *world) judgeLastExit(m *machine) {
	if m.leaving || m.worker.wasStranded || w.headGoes() {
		return
	}
	l, most := &m.worker.restartLoop, w.scheduler.head.maxExits
	if last := l.lastExit(); w.headServedAt < last.at && !w.headServes() { // any survey would have shown it
		last.wasSeen = true
	}
	own := l.countExits(func(e *workerExit) bool { return !e.lacksHead })
	unseen := l.countExits(func(e *workerExit) bool { return e.lacksHead && !e.hasRecord && !e.wasSeen && !e.excused })
	if own >= most {
		w.verdict.seen[failedAtMaxExits]++
	} else if !w.accepts(unseenOutage, own+unseen >= most) {
		w.charge(failedTooEarly, "%v has had %d exits of its own, and %d in all", m, own, len(l.exits))
	}
}

// noteDeploy is called for each new image of the workers.
func (w *world) noteDeploy() {
	g := w.groups[0]
	w.newAtZero = nil
	isKnownEmpty := len(w.held) == 0 && len(w.doubts) == 0 && w.waitingJobs() == 0 && w.serves()
	if w.scheduler.head.triesDeploys && !g.lacksFallback && g.image.flaw == sound && len(g.rented) > 0 && isKnownEmpty {
		w.newAtZero = g.image
	}
}

// judgeWorkerRent judges the image of a new worker. Bad luck may halt a good one.
func (w *world) judgeWorkerRent(m *machine) {
	switch image := w.newAtZero; {
	case image == nil || w.groups[0].lacksFallback:
	case m.image != image && !w.accepts(unluckyImage, image.unlucky >= haltAfter):
		w.charge(oldCode, "%v is rented after %s was set", m, image.name)
	case w.waitingJobs() == 0 && !w.wasTried(image):
		w.verdict.seen[triedDeploy]++
	}
}

func (w *world) wasTried(image *image) bool {
	return w.groups[0].count(func(m *machine) bool { return m.image == image }) > 0
}

// noteHeadMinute is called once a minute, also in a teardown.
func (w *world) noteHeadMinute() {
	ends := w.endOrderedAt != 0
	if ends && w.serves() && len(w.workersInNeed()) > 0 {
		if w.verdict.seen[heldMinute]++; w.process.startedAt > w.endOrderedAt {
			w.verdict.seen[heldByNewProcess]++
		}
	}
	if slices.ContainsFunc(w.heads, w.awaitsJobs) && len(w.workersInNeed()) > 0 {
		w.verdict.seen[plannedMinute]++
	}
	if slices.ContainsFunc(w.workersInNeed(), func(m *machine) bool { return m.leaving && w.hasOnlyRetiringHead(m, w.servesJobs) }) {
		w.verdict.seen[lastHeadMinute]++
	}
}

// workersHaveSettled reports whether a job has begun with the desired image since the trouble ended, and no worker
// lacks its head. It submits a job if that is still to be shown.
func (w *world) workersHaveSettled() bool {
	g := w.groups[0]
	if w.calmAt == 0 {
		w.calmAt = w.now
	}
	hasWorked := g.count(func(m *machine) bool { // a machine with two places may never be idle, but no job takes an hour
		return m.image == g.image && m.uses > 0 && (m.busySince >= w.calmAt || m.idleAt >= w.calmAt+time.Hour)
	}) > 0
	if !hasWorked && w.waitingJobs() == 0 {
		w.submit()
	}
	return hasWorked && !slices.ContainsFunc(w.machines, func(m *machine) bool { return m.worker.starts > 0 && !m.hasHead() })
}

// mayNotAwaitWork reports whether a head may go at once, although that ends the work of its users.
func (w *world) mayNotAwaitWork(head *machine) bool {
	isDown := head.health != running || head.stopped || head.wasOff
	hasFault := isDown || head.hasFailed || head.endsAt != 0
	return hasFault || w.isNew(head) || head.forgotten
}
