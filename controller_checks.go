// This file runs the health checks of ready nodes, if the backend is a Checker.
//
// A failed check makes a node suspected, and two good ones in a row withdraw the suspicion. The
// passes decide what follows from that; see state_health.go. Most results change nothing, and those
// are not delivered, so the checks of a healthy cluster cause no commits.

package provisioning

import (
	"cmp"
	"container/heap"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/swactor/provisioning/internal/core/seam"
)

const (
	// maxCheckCalls limits the scheduled checks that run at once. The checks for one list of
	// machines have the same limit; see verifyDead.
	maxCheckCalls = 64

	// maxCheckInterval is the highest CheckInterval. A suspicion can lapse if it is not repeated
	// for suspicionLapseTime, so the next check has to come well before that.
	maxCheckInterval = suspicionLapseTime / 2

	// minToleranceIntervals is the shortest Health.ToleranceSeconds, in check intervals. With less,
	// a node could not pass checksToRecover checks before it is replaced.
	minToleranceIntervals = checksToRecover + 1
)

// A nodeChecker is the Checker of the backend together with its interval. It is constant. The zero
// value stands for a backend that cannot check nodes.
type nodeChecker struct {
	backend  Checker
	interval time.Duration
}

func newNodeChecker(config *ControllerConfig) (_ nodeChecker, faults []error) {
	if config.CheckInterval > maxCheckInterval {
		fault := fmt.Errorf("%w: CheckInterval is %v, must be at most %v, or negative for no checks", ErrInvalidConfig, config.CheckInterval, maxCheckInterval)
		return nodeChecker{}, []error{fault}
	}
	if config.CheckInterval < 0 || !offers[Checker](config.Backend) {
		return nodeChecker{}, nil
	}
	return nodeChecker{backend: config.Backend.(Checker), interval: cmp.Or(config.CheckInterval, time.Minute)}, nil
}

func (k nodeChecker) enabled() bool { return k.backend != nil }

// timeout returns how long one check may take.
func (k nodeChecker) timeout() time.Duration { return k.interval / 2 }

// checkNow makes a check outside of the schedule, on the goroutine of its caller.
func (k nodeChecker) checkNow(ctx context.Context, req CheckNodeRequest) error {
	return callWithin(ctx, k.timeout(), func(ctx context.Context) error { return k.backend.CheckNode(ctx, req) })
}

// groupValidator returns a Config.ValidateGroup that asks backend, and also refuses a tolerance
// that is too short for the interval.
func (k nodeChecker) groupValidator(backend EffectBackend) func(NodeGroupSpec) []ShapeFault {
	return func(group NodeGroupSpec) []ShapeFault {
		faults := validateGroup(backend, group)
		if tolerance := group.Health.tolerance(); tolerance > 0 && tolerance < minToleranceIntervals*k.interval {
			return append(slices.Clip(faults), ShapeFault{
				Field:   "health.toleranceSeconds",
				Problem: fmt.Sprintf("is %d, must be at least three times the check interval of %v", group.Health.ToleranceSeconds, k.interval),
			})
		}
		return faults
	}
}

// runChecks handles the results of the checks that have ended, and starts those that are due. It
// returns when it has to be called again, or zero if nothing is due until a check ends or a pass
// asks for more. Only the loop calls it.
//
// now and the result are in the controller's clock. The schedule uses the driver's clock instead,
// which never goes back. The types keep the two apart: a time.Time is in the controller's clock,
// and an instant, such as driverNow, is in the driver's. The one exception is checkedNode.due.
func (c *Controller) runChecks(now time.Time) time.Time {
	if !c.checker.enabled() {
		return time.Time{}
	}
	driverNow := c.driver.tickAt(now)
	c.checks.add(c.driver.takeChecksToStart(), driverNow)

	for _, ended := range c.checks.takeEnded(driverNow) {
		// If a check ends while no loop is running, its result waits for the next Run. A failure
		// that has waited for long is dropped, because the node may be well again.
		isOldFailure := ended.err != nil && now.Sub(ended.endedAt) >= shortestDowntime
		if !isOldFailure {
			c.reportCheck(ended.node, ended.err, now)
		}
	}
	nextCheck := c.startDueChecks(now, driverNow)

	checkedGroups, nextRoundEnd := c.checks.takeFinishedRounds(driverNow)
	for _, group := range checkedGroups {
		c.Deliver(Observation{Kind: GroupChecked, Node: LogicalNodeID(group)})
	}

	next := earliest(nextCheck, nextRoundEnd)
	if next == 0 {
		return time.Time{}
	}
	return now.Add(time.Duration(next - driverNow))
}

// errCheckHangs stands for the result of a check that is still running when the next one is due.
var errCheckHangs = errors.New("the check does not return")

// startDueChecks starts as many of the checks that are due as maxCheckCalls allows. It returns when
// the next check is due, or zero if there is none or if maxCheckCalls are running.
func (c *Controller) startDueChecks(now time.Time, driverNow instant) instant {
	for {
		n, next := c.checks.firstDue(driverNow)
		if n == nil {
			return next
		}
		req, stillChecked := c.driver.checkRequest(n.key, c.deliver)
		if !stillChecked {
			c.checks.removeFirst()
			continue
		}
		c.checks.rescheduleFirst(driverNow)
		switch {
		case n.running:
			c.reportCheck(n, errCheckHangs, now)
		case n.notBefore.Ahead(driverNow):
			// The provider has asked for a wait, so this check is skipped.
		default:
			c.startCheck(n, req, now)
		}
	}
}

func (c *Controller) startCheck(n *checkedNode, req CheckNodeRequest, now time.Time) {
	c.checks.recordStart(n)
	c.startCall(now, &backgroundCall{
		timeout: c.checker.timeout(),
		call: func(ctx context.Context) error {
			return c.checker.backend.CheckNode(seam.WithWatch(ctx, &seam.Watch{IsRoutine: true}), req)
		},
		done: func(result backgroundResult) { c.checks.recordEnd(n, result) },
	})
}

// reportCheck delivers the result of a check if the passes have to know it.
func (c *Controller) reportCheck(n *checkedNode, err error, now time.Time) {
	if errors.Is(err, errNoChecker) {
		// The provider of this node cannot check it, so its group should not wait for that.
		n.leaveFirstRound()

		// Nor can anything refute an accusation, so that needs no further report.
		if why := c.driver.suspicion(n.key, c.checker.interval, now).unconfirmed; why != "" {
			c.Deliver(Observation{Kind: NodeSuspected, Node: n.key.Node, Attempt: n.key.Attempt, Reason: why})
		}
	}
	if neverReachedNode(err) || c.executor.ctx.Err() != nil {
		return // The result says nothing about the node.
	}
	n.leaveFirstRound()

	suspicion := c.driver.suspicion(n.key, c.checker.interval, now)
	if err == nil && suspicion.isFirstToPass {
		c.Deliver(passedCheck(n.key))
	}
	if err != nil && suspicion.ignoredFor > 0 {
		c.ignoreCheck(n.key, err, suspicion.ignoredFor, now)
		return
	}
	if err == nil && suspicion.suspected {
		n.countGoodCheck()
	} else {
		n.resetGoodChecks()
	}

	switch {
	case err != nil && suspicion.suspected && c.isCutOff(n.key):
		// Do not repeat the suspicion while the service's own network may be to blame. A suspicion
		// that began with a check then cannot become final, because that takes a failed check after
		// the tolerance; see loss.awaitsCheck. The provider is still asked about the machine.

	case err != nil && suspicion.needsReport:
		c.Deliver(failedCheck(n.key, err))

	case n.goodChecks >= checksToRecover && !suspicion.isRecentReport:
		n.resetGoodChecks()
		c.Deliver(Observation{Kind: NodeAlive, Node: n.key.Node, Attempt: n.key.Attempt})
	}
}

// ignoreCheck drops a failed check in a group in which none has passed. It warns once, when that has
// gone on for the tolerance of the group.
func (c *Controller) ignoreCheck(key ExternalKey, err error, tolerance time.Duration, now time.Time) {
	group, _, _ := key.Node.split()
	if c.checks.isDueForWarning(group, tolerance, c.driver.tickAt(now)) {
		reason := "no health check of this group has ever passed, so its failures replace no machine; mend the check, or set a tolerance to make them count"
		c.driver.reportFailure(Event{Kind: EventChecksIgnored, Group: group, Reason: reason}, err)
		c.driver.Trigger() // The pass delivers the event.
		c.loop.wake()
	}
}

// passedCheck returns the observation for the first check that has passed in the group of an attempt.
func passedCheck(key ExternalKey) Observation {
	group, _, _ := key.Node.split()
	return Observation{Kind: checkPassed, Node: LogicalNodeID(group)}
}

// neverReachedNode reports whether a check has failed without asking its node.
func neverReachedNode(err error) bool {
	return errors.Is(err, ErrNotStarted) || errors.Is(err, ErrThrottled)
}

// failedCheck returns the observation for a check that has failed with err.
func failedCheck(key ExternalKey, err error) Observation {
	return Observation{Kind: NodeSuspected, Node: key.Node, Attempt: key.Attempt, Checked: true, Reason: "its check failed: " + err.Error()}
}

// A checkSchedule knows when each node is to be checked next. Its times are in the driver's clock.
// Once the controller runs, only the loop uses it, except that the goroutine of a check calls
// recordEnd.
type checkSchedule struct {
	interval time.Duration

	// queue holds all nodes that are checked, including those whose check is running. known holds
	// their attempts. A node that needs no more checks is removed when it is due the next time.
	queue dueQueue[*checkedNode]
	known map[NodeAttemptID]struct{}

	// running counts the checks that have started, and that takeEnded has not returned yet.
	running int

	// rounds holds the first rounds that are not over yet.
	rounds []*firstRound

	// warnAt says for each group whose failed checks are ignored when that is worth a warning. It is
	// maxInstant once the warning has been given.
	warnAt map[NodeGroupID]instant

	// inherited holds the nodes of the previous controller that have not been added here yet.
	inherited map[NodeAttemptID]*checkedNode

	// endedMu guards ended, which holds the results that are waiting for the loop.
	endedMu sync.Mutex
	ended   []endedCheck
}

// A checkedNode is an entry of a checkSchedule.
type checkedNode struct {
	key       ExternalKey
	dueAt     instant
	notBefore instant // the end of a wait that the provider has asked for with RetryAfter
	running   bool

	// goodChecks counts the checks in a row that the node has passed while it was suspected.
	goodChecks int

	// round is the round that is waiting for the first check of this node, or nil.
	round *firstRound
}

// A firstRound tracks the first checks of a group after a restart. The rollout of the group waits
// for them; see cluster.awaitFirstChecks. The round is over when each node has been checked once,
// or at endsAt.
type firstRound struct {
	group     NodeGroupID
	unchecked int
	endsAt    instant
}

type endedCheck struct {
	node *checkedNode
	backgroundResult
}

// due converts dueAt only so that a dueQueue can compare it with that of another node.
func (n *checkedNode) due() (time.Time, NodeAttemptID) { return n.dueAt.AsTime(), n.key.Attempt }

func (n *checkedNode) countGoodCheck()  { n.goodChecks++ }
func (n *checkedNode) resetGoodChecks() { n.goodChecks = 0 }

// leaveFirstRound tells the round of n, if it has one, to wait for n no longer.
func (n *checkedNode) leaveFirstRound() {
	if n.round != nil {
		n.round.unchecked--
		n.round = nil
	}
}

func newCheckSchedule(interval time.Duration) checkSchedule {
	return checkSchedule{interval: interval, known: make(map[NodeAttemptID]struct{}), warnAt: make(map[NodeGroupID]instant)}
}

// isDueForWarning is called for each check that is ignored. It returns true once for each group, when
// the first of them is a tolerance ago.
func (s *checkSchedule) isDueForWarning(group NodeGroupID, tolerance time.Duration, driverNow instant) bool {
	s.warnAt[group] = cmp.Or(s.warnAt[group], driverNow.Plus(tolerance))
	isDue := s.warnAt[group].Due(driverNow)
	if isDue {
		s.warnAt[group] = maxInstant
	}
	return isDue
}

// add schedules the nodes and begins the rounds that the passes have asked for. Each new node gets
// its own offset within the interval, so that 10,000 nodes are not all checked at the same moment
// after a restart. One node of each unproven group is checked at once.
func (s *checkSchedule) add(requests checksToStart, driverNow instant) {
	newRounds := make(map[NodeGroupID]*firstRound)
	for _, request := range requests.groups {
		round := &firstRound{group: request.group, endsAt: driverNow.Plus(request.tolerance)}
		newRounds[request.group] = round
		s.rounds = append(s.rounds, round)
	}
	for _, key := range requests.nodes {
		if _, known := s.known[key.Attempt]; known {
			continue
		}
		s.known[key.Attempt] = struct{}{}

		group, _, _ := key.Node.split()
		offset := time.Duration(jitterFraction(key.Run, key.Attempt, 0) * float64(s.interval))
		if requests.unproven[group] {
			// Until a check has passed, a machine that dies would never be replaced.
			delete(requests.unproven, group)
			offset = 0
		}
		n := &checkedNode{key: key, dueAt: driverNow.Plus(offset), round: newRounds[group]}
		s.applyInherited(n)
		if n.round != nil {
			n.round.unchecked++
		}
		heap.Push(&s.queue, n)
	}
}

// inheritFrom remembers the nodes of the previous controller, whose loop must have ended.
func (s *checkSchedule) inheritFrom(last *checkSchedule) {
	s.inherited = make(map[NodeAttemptID]*checkedNode)
	for _, n := range last.queue {
		s.inherited[n.key.Attempt] = n
	}
}

// applyInherited lets a new entry continue where the previous controller has left off.
func (s *checkSchedule) applyInherited(n *checkedNode) {
	previous := s.inherited[n.key.Attempt]
	if previous == nil {
		return
	}
	delete(s.inherited, n.key.Attempt)
	n.dueAt = previous.dueAt
	n.goodChecks = previous.goodChecks
	if previous.round == nil {
		n.round = nil // The previous controller was not waiting for this node either.
	}
}

// firstDue returns the first node of the queue if its check is due and may start. The caller then
// calls removeFirst or rescheduleFirst. Otherwise next is when that node is due, or zero if the
// queue is empty or maxCheckCalls are running.
func (s *checkSchedule) firstDue(driverNow instant) (n *checkedNode, next instant) {
	if len(s.queue) == 0 || s.running >= maxCheckCalls {
		return nil, 0
	}
	first := s.queue[0]
	if first.dueAt.Ahead(driverNow) {
		return nil, first.dueAt
	}
	return first, 0
}

// removeFirst ends the checks of the first node.
func (s *checkSchedule) removeFirst() {
	n := heap.Pop(&s.queue).(*checkedNode)
	n.leaveFirstRound()
	delete(s.known, n.key.Attempt)
}

// rescheduleFirst sets the time of the next check of the first node. It moves on by whole
// intervals, so that the nodes stay spread out even if the loop was delayed. The rounding puts the
// next check at least half an interval ahead, by when a check that starts now has timed out.
//
// For example, suppose that the interval is a minute and a check was due at 10:00:00. If it starts
// at 10:00:20, the next is due at 10:01:00. If it starts at 10:00:40, the next is due at 10:02:00.
func (s *checkSchedule) rescheduleFirst(driverNow instant) {
	n := s.queue[0]
	delay := time.Duration(driverNow - n.dueAt)
	n.dueAt = n.dueAt.Plus(delay.Round(s.interval) + s.interval)
	heap.Fix(&s.queue, 0)
}

func (s *checkSchedule) recordStart(n *checkedNode) {
	s.running++
	n.running = true
}

// recordEnd leaves the result of a check for takeEnded. It may be called on any goroutine.
func (s *checkSchedule) recordEnd(n *checkedNode, result backgroundResult) {
	s.endedMu.Lock()
	defer s.endedMu.Unlock()
	s.ended = append(s.ended, endedCheck{n, result})
}

// takeEnded returns the checks that have ended since the last call, and stops counting them as
// running.
func (s *checkSchedule) takeEnded(driverNow instant) []endedCheck {
	s.endedMu.Lock()
	ended := s.ended
	s.ended = nil
	s.endedMu.Unlock()

	for _, check := range ended {
		s.running--
		check.node.running = false
		check.node.notBefore = driverNow.Plus(check.providerWait)
	}
	return ended
}

// takeFinishedRounds removes the rounds that are over, and returns their groups. next is when the
// first of the others runs out of time, or zero if there is none.
func (s *checkSchedule) takeFinishedRounds(driverNow instant) (groups []NodeGroupID, next instant) {
	unfinished := s.rounds[:0]
	for _, round := range s.rounds {
		if round.unchecked > 0 && round.endsAt.Ahead(driverNow) {
			unfinished = append(unfinished, round)
			next = earliest(next, round.endsAt)
		} else {
			groups = append(groups, round.group)
		}
	}
	s.rounds = unfinished
	return groups, next
}

// takeChecksToStart returns the checks that the passes have asked for since the last call.
func (d *ClusterDriver) takeChecksToStart() checksToStart {
	d.stateMu.Lock()
	defer d.stateMu.Unlock()
	return d.cluster.monitoring.takeChecks()
}

// nodeToCheck returns the node of an attempt, or nil if that attempt needs no more scheduled
// checks. The caller holds stateMu.
func (d *ClusterDriver) nodeToCheck(key ExternalKey) *node {
	n := d.cluster.state.find(key.Node)
	isReady := n != nil && n.attempt == key.Attempt && n.ready
	if !isReady || !d.cluster.config.checksNodesOf(&n.group.tracker.want) {
		return nil
	}
	return n
}

// checkRequest returns the request for a scheduled check, or false if the attempt needs no more.
func (d *ClusterDriver) checkRequest(key ExternalKey, deliver func(Observation)) (CheckNodeRequest, bool) {
	d.stateMu.Lock()
	defer d.stateMu.Unlock()
	n := d.nodeToCheck(key)
	if n == nil {
		return CheckNodeRequest{}, false
	}
	return CheckNodeRequest(n.followRequest(deliver)), true
}

// A suspicionState is what reportCheck has to know about the suspicion of a node.
type suspicionState struct {
	// suspected is true if a NodeSuspected is in force, whether from a check or from the service.
	suspected bool

	// needsReport is true if a check that fails now has to be delivered. The first failure does,
	// and a repetition only when it can make a difference.
	needsReport bool

	// isRecentReport is true if the suspicion rests on a report rather than on a failed check, and the
	// latest report is recent. The service, a tenant or the backend may see a fault that the checks do
	// not, so good checks withdraw such a suspicion only once it is no longer repeated.
	isRecentReport bool

	// unconfirmed is the reason of an accusation whose tolerance is over, and that has not been repeated since.
	unconfirmed string

	// isFirstToPass is true if no check has passed in the group of the node yet. If its failed checks
	// are ignored for that reason, ignoredFor is its tolerance, and otherwise 0.
	isFirstToPass bool
	ignoredFor    time.Duration
}

// suspicion returns the suspicionState of an attempt, which is zero if it needs no more checks.
// interval is the time between two checks.
func (d *ClusterDriver) suspicion(key ExternalKey, interval time.Duration, now time.Time) suspicionState {
	driverNow := d.tickAt(now)
	d.stateMu.Lock()
	defer d.stateMu.Unlock()
	n := d.nodeToCheck(key)
	if n == nil {
		return suspicionState{}
	}

	loss := &n.loss
	suspected := loss.wasReported()
	repeatMatters := d.cluster.timers.hasUndecidedDowntime(n) || loss.isWorthRepeating(suspicionLapseTime/2, driverNow)

	// A report is recent for two minutes, or for half the tolerance if that is shorter. That of the service
	// is recent for as long as good checks can still withdraw it in time, which is eight minutes by default.
	recentFor := min(2*lossWindow, max(loss.tolerance, n.tolerance())/2)
	if loss.isAccusation() {
		span := n.accusationSpan()
		recentFor = max(span/2, span-checksToRecover*max(interval, lossWindow))
	}
	isReport := loss.reportedAt != 0 && !loss.checked || loss.isAccusation()

	var ignoredFor time.Duration
	if !n.group.heedsFailedChecks() {
		ignoredFor = n.tolerance()
	}
	var unconfirmed string
	if loss.isAccusation() && loss.awaitsCheck() && loss.toleratedUntil().Due(driverNow) {
		unconfirmed = loss.reason
	}
	return suspicionState{
		unconfirmed:    unconfirmed,
		isFirstToPass:  !n.group.rolloutState.checkHasPassed && n.group.tracker.want.template != nil,
		ignoredFor:     ignoredFor,
		suspected:      suspected,
		needsReport:    !suspected || repeatMatters,
		isRecentReport: isReport && loss.reportedAt.Plus(recentFor).Ahead(driverNow),
	}
}
