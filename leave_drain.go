// This file lets a node that leaves finish its work (G16). A silent node gets as much
// time as a busy one, because a dead agent looks the same as one behind a network cut.

package provisioning

import (
	"cmp"
	"time"
)

// drainClock is the time of a drain. drainBy is the end of the time to answer until the
// node is busy, and the end of the time to finish from then on. Each is one
// drainTimeout, and the first may be doubled. [RetryState] and [Leaving] describe the
// fields.
type drainClock struct {
	drainSince   instant
	drainBy      instant       // 0 if there is no drain
	drainTimeout time.Duration // 0 in a drain of the first release, which has a single limit
	stoodSince   instant
	busy         bool
	extended     bool
}

// lingers reports whether the first call has not ended the drain.
func (d *drainClock) lingers() bool { return d.drainBy != 0 && d.drainSince != 0 }

// drainEnd returns when the drain ends, or 0 if there is none.
func (d *drainClock) drainEnd() instant {
	if d.drainBy != 0 && d.stoodSince != 0 {
		return maxInstant
	}
	return d.drainBy
}

// mayFinish reports whether the node may finish its work.
func (d *drainClock) mayFinish(now instant) bool {
	return d.drainEnd().ahead(now) || d.drainBy != 0 && d.drainSince == 0
}

// runOn lets the time of a drain run again.
func (d *drainClock) runOn(now instant) {
	d.drainBy, d.stoodSince = d.drainBy.plus(time.Duration(max(now-d.stoodSince, 0))), 0
}

func (d *drainClock) drainLimit(p *RetryPolicy) time.Duration {
	return cmp.Or(d.drainTimeout, max(p.DrainTimeout, 0))
}

// beginDrain lets the node finish its work, if the backend can drain. Its time begins
// with its first call, which may have to wait.
func (n *node) beginDrain(p *RetryPolicy, now instant) {
	t := n.ofItsOwn()
	t.leaving.hadWork = true
	if p.DrainTimeout >= 0 {
		t.drainTimeout, t.drainBy = p.DrainTimeout, now.plus(p.DrainTimeout)
	}
}

// mayStillJoin reports whether the node has left without work, but its bootstrap may
// still run.
func (n *node) mayStillJoin() bool {
	l := &n.leaving
	return l.why != stays && !n.exitTaken().over && !l.hadWork && (n.session != "" || n.startOpen())
}

// drainLateJoin begins the drain of a node whose agent has joined after the node left, or
// may have. A pending cancel expires: it may not have been sent yet, and would end the agent.
func (n *node) drainLateJoin(p *RetryPolicy, now instant) {
	if !n.mayStillJoin() || p.DrainTimeout < 0 {
		return
	}
	n.beginDrain(p, now)
	if n.pending == CancelBootstrap {
		n.pendingDeadline = min(n.pendingDeadline, now)
	}
}

// doubtRecord lets a node of an earlier process count as working although it has no join on
// record. The record may be from a backup, and nothing tells that from a restart.
func (n *node) doubtRecord(p *RetryPolicy, now instant) {
	switch {
	case p.DrainTimeout < 0:
	case !n.hasLeft():
		n.ofItsOwn().leaving.unheard = true
	case !n.leaving.hadWork:
		n.beginDrain(p, now)
	}
}

// stillWorks reports whether a node may work although its deletion has begun: its machine
// is not lost, and nobody has asked it to finish. A record of the first release has only
// its stage to say that it had work.
func (n *node) stillWorks() bool {
	return n.intent == Deleting && (n.leaving.hadWork || n.stage == StageDormant) && n.drainSince == 0
}

// isWatched reports whether the node was handed off and may still work.
func (n *node) isWatched() bool {
	return n.ready || n.drainBy != 0 && n.readyAt != 0 && n.endpoint != nil
}

// drainsBy reports whether an operation counts as asking the node. An orphan has no
// address, so it is looked up first.
func (n *node) drainsBy(kind OperationKind) bool {
	return n.drainBy != 0 && (kind == DrainNode || kind == LookupEndpoint && n.endpoint == nil)
}

// timeDrain moves the end of a drain after one of its calls.
func (n *node) timeDrain(c *Completion, p *RetryPolicy, now instant) {
	from := cmp.Or(n.stoodSince, now)
	if n.drainSince == 0 {
		n.drainSince = n.drainBy - instant(n.drainLimit(p)) // when it was sent
		from = n.drainSince
	}
	switch {
	case n.busy, n.drainTimeout == 0:
	case c.Working:
		n.busy, n.drainBy = true, from.plus(n.drainTimeout)
	case c.Class == ClassNotStarted && !c.Behind && !n.extended: // the node has not heard, and takes new work
		n.extended, n.drainBy = true, n.drainBy.plus(n.drainTimeout)
	}
}

// foldDrain folds the answer of a node that may finish its work. Its next wait ends with
// the drain at the latest, so that the destroy is not delayed.
func (n *node) foldDrain(c *Completion, p *RetryPolicy, now instant) {
	switch {
	case n.drainBy == 0: // the machine was lost meanwhile
		return
	case c.Working:
		// The next call comes after EndpointProbeInterval plus the time since the
		// first call, which doubles the interval.
		took := time.Duration(now - n.drainSince)
		wait := p.lengthened(p.EndpointProbeInterval+took, n.sample(uint32(c.Operation.Sequence)))
		wait = min(wait, max(p.EndpointProbeInterval, p.MaxDelay))
		n.nextEffectAt = now.plus(max(wait, p.asked(n, 0, c.RetryAfter)))
	case c.Class == ClassNone:
		n.endDrain(now)
	default:
		n.backOff(c, p, now)
	}
	n.nextEffectAt = min(n.nextEffectAt, n.drainEnd())
}

// foldAddress folds the look-up of a machine that is to be drained and has no address.
func (n *node) foldAddress(c *Completion, p *RetryPolicy, now instant) {
	if c.Class == ClassNone && c.Endpoint != nil {
		n.endpoint = c.Endpoint
		n.cleanedUp()
		return
	}
	if c.Class == ClassNone && n.orphan == nil { // it never had one, so no bootstrap has started
		n.endDrain(now)
		return
	}
	if c.Class == ClassNone {
		c.Message = "the machine has no address"
	}
	n.backOff(c, p, now)
	n.nextEffectAt = min(n.nextEffectAt, n.drainEnd())
}

// resumeDrain continues the drain of an earlier process. Its time has stood still since
// down. A new DrainTimeout may give it more time, but never less.
func (n *node) resumeDrain(p *RetryPolicy, down, now instant) {
	if n.drainsBy(n.pending) && n.drainSince == 0 { // it may have been asked
		n.drainSince, n.drainBy, down = now, max(n.drainBy, now.plus(n.drainLimit(p))), now
	}
	switch {
	case n.drainBy == 0:
		n.drainLateJoin(p, now) // nobody has listened
		return
	case n.drainTimeout == 0:
		n.drainBy = max(n.drainBy, n.drainSince.plus(n.drainLimit(p)))
		return
	case p.DrainTimeout > n.drainTimeout:
		n.drainBy, n.drainTimeout = n.drainBy.plus(p.DrainTimeout-n.drainTimeout), p.DrainTimeout
	}
	if n.lingers() {
		n.stoodSince = cmp.Or(n.stoodSince, down)
	}
}

// endDrain has the machine destroyed at once, even while a DrainNode is in flight.
func (n *node) endDrain(now instant) {
	if n.drainBy == 0 {
		return
	}
	n.drainClock, n.loss = drainClock{drainSince: n.drainSince}, loss{}
	n.cleanedUp()
	if n.pending == DrainNode {
		n.pendingDeadline = now
	}
}

// loseMachine has a lost machine destroyed at once, even during a PauseAll.
func (n *node) loseMachine(now instant) {
	if n.isKept() {
		n.leaving.keptUntil = 0
	}
	n.endDrain(now)
	if n.stillWorks() {
		n.ofItsOwn().drainSince = now
	}
}
