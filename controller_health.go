// This file checks ready nodes, and delivers only what has changed.

package provisioning

import (
	"cmp"
	"container/heap"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

const (
	maxCheckCalls = 64
	// maxCheckInterval lets a check repeat the suspicion of a service before it lapses.
	maxCheckInterval = lapseTime / 2
	// goodChecks is how many checks in a row withdraw a suspicion.
	goodChecks = 2
	// toleratedChecks is the shortest tolerance in intervals. It leaves time for goodChecks.
	toleratedChecks = goodChecks + 1
)

// checks is the state of all calls of CheckNode. Only the loop uses it, except for ended.
// Its times are in the driver's clock, which never goes back.
type checks struct {
	checker  Checker // nil if the backend is none
	interval time.Duration
	queue    dueQueue[*checking] // all nodes, also while their call runs
	known    map[NodeAttemptID]struct{}
	running  int
	rounds   []*firstRound
	ended    []endedCheck // guarded by Controller.mu
}

// checking is a node that is checked.
type checking struct {
	key       ExternalKey
	at        time.Time // of the next check
	notBefore time.Time // by a RetryAfter
	running   bool
	good      int         // checks in a row since it is suspected
	round     *firstRound // that waits for its first check, or nil
}

func (n *checking) due() (time.Time, NodeAttemptID) { return n.at, n.key.Attempt }

// firstRound counts the nodes of a group that were not checked since the start.
type firstRound struct {
	group  NodeGroupID
	left   int
	endsAt time.Time
}

func (n *checking) leaveRound() {
	if n.round != nil {
		n.round.left--
		n.round = nil
	}
}

type endedCheck struct {
	node *checking
	sideResult
}

func newChecks(config *ControllerConfig) (s checks, faults []error) {
	if config.CheckInterval < 0 || config.CheckInterval > maxCheckInterval {
		return s, []error{fmt.Errorf("%w: CheckInterval is %v, must be 0 to %v", ErrInvalidConfig, config.CheckInterval, maxCheckInterval)}
	}
	if offers[Checker](config.Backend) {
		s = checks{checker: config.Backend.(Checker), interval: cmp.Or(config.CheckInterval, time.Minute), known: make(map[NodeAttemptID]struct{})}
	}
	return s, nil
}

// checkedGroups returns the validator for a backend whose nodes are checked.
func checkedGroups(backend EffectBackend, interval time.Duration) func(NodeGroupSpec) []ShapeFault {
	return func(g NodeGroupSpec) []ShapeFault {
		faults := validateGroup(backend, g)
		if tolerance := g.Health.tolerance(); tolerance > 0 && tolerance < toleratedChecks*interval {
			return append(slices.Clip(faults), ShapeFault{Field: "health.toleranceSeconds",
				Problem: fmt.Sprintf("is %d, must be at least three times the CheckInterval of %v", g.Health.ToleranceSeconds, interval)})
		}
		return faults
	}
}

// check takes the results of checks and starts those that are due. It returns when it has
// to be called again, or zero. Only the loop calls it.
func (c *Controller) check(now time.Time) time.Time {
	s := &c.checks
	if s.checker == nil {
		return time.Time{}
	}
	at := c.driver.Clock(now)
	s.add(c.driver.takeCheckOrders(), at)
	c.mu.Lock()
	ended := s.ended
	s.ended = nil
	c.mu.Unlock()
	for _, e := range ended {
		s.running--
		e.node.running, e.node.notBefore = false, at.Add(e.asked)
		c.reportCheck(e.node, e.err, now)
	}
	next := sooner(c.startChecks(now, at), c.endRounds(at))
	if next.IsZero() {
		return next
	}
	return now.Add(next.Sub(at))
}

// add spreads the first checks of new nodes over an interval.
func (s *checks) add(orders checkOrders, at time.Time) {
	rounds := make(map[NodeGroupID]*firstRound)
	for _, g := range orders.groups {
		rounds[g.group] = &firstRound{group: g.group, endsAt: at.Add(g.tolerance)}
		s.rounds = append(s.rounds, rounds[g.group])
	}
	for _, key := range orders.nodes {
		if _, known := s.known[key.Attempt]; known {
			continue
		}
		s.known[key.Attempt] = struct{}{}
		group, _, _ := key.Node.split()
		n := &checking{key: key, round: rounds[group], at: at.Add(time.Duration(sample(key.Run, key.Attempt, 0) * float64(s.interval)))}
		if n.round != nil {
			n.round.left++
		}
		heap.Push(&s.queue, n)
	}
}

var errCheckHangs = errors.New("CheckNode does not return")

// startChecks returns when the next check is due, or zero if none waits for a time.
func (c *Controller) startChecks(now, at time.Time) time.Time {
	s := &c.checks
	for len(s.queue) > 0 && s.running < maxCheckCalls {
		n := s.queue[0]
		if n.at.After(at) {
			return n.at
		}
		req, ok := c.driver.checkRequest(n.key, c.Deliver)
		if !ok {
			n.leaveRound()
			delete(s.known, n.key.Attempt)
			heap.Pop(&s.queue)
			continue
		}
		n.at = n.at.Add(at.Sub(n.at).Round(s.interval) + s.interval) // stays spread after a delay, and comes after the timeout
		heap.Fix(&s.queue, 0)
		switch {
		case n.running:
			c.reportCheck(n, errCheckHangs, now)
		case !n.notBefore.After(at):
			c.startCheck(n, req, now)
		}
	}
	return time.Time{}
}

func (c *Controller) startCheck(n *checking, req CheckNodeRequest, now time.Time) {
	s := &c.checks
	s.running++
	n.running = true
	c.startCall(now, &sideCall{timeout: s.interval / 2,
		call: func(ctx context.Context) error { return s.checker.CheckNode(ctx, req) },
		done: func(r sideResult) {
			c.mu.Lock()
			defer c.mu.Unlock()
			s.ended = append(s.ended, endedCheck{n, r})
		}})
}

// reportCheck delivers the result of a check if it is news.
func (c *Controller) reportCheck(n *checking, err error, now time.Time) {
	if errors.Is(err, errNoChecker) {
		n.leaveRound()
	}
	if errors.Is(err, ErrNotStarted) || errors.Is(err, ErrThrottled) || c.executor.ctx.Err() != nil {
		return
	}
	n.leaveRound()
	s := c.driver.suspicion(n.key, now)
	if n.good++; err != nil || !s.suspected {
		n.good = 0
	}
	switch {
	case err != nil && s.needsReport:
		c.Deliver(Observation{Kind: NodeSuspected, Node: n.key.Node, Attempt: n.key.Attempt, Checked: true, Reason: "its check failed: " + err.Error()})
	case n.good >= goodChecks && !s.insisted:
		n.good = 0
		c.Deliver(Observation{Kind: NodeAlive, Node: n.key.Node, Attempt: n.key.Attempt})
	}
}

// endRounds reports the groups that wait no longer. It returns when the next one has
// waited for its tolerance, or zero.
func (c *Controller) endRounds(at time.Time) (next time.Time) {
	c.checks.rounds = slices.DeleteFunc(c.checks.rounds, func(r *firstRound) bool {
		if r.left > 0 && r.endsAt.After(at) {
			next = sooner(next, r.endsAt)
			return false
		}
		c.Deliver(Observation{Kind: GroupChecked, Node: LogicalNodeID(r.group)})
		return true
	})
	return next
}
