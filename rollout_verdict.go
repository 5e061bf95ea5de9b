// This file says what a machine shows about its spec, and keeps the one count that halts a rollout. The
// count belongs to the group, because slots come and go, and change their spec.

package provisioning

import "time"

// trialTime is how long a node has to be up to have worked.
const trialTime = 30 * time.Minute

// verdict is what a machine says about its spec.
type verdict uint8

const (
	saysNothing verdict = iota
	hasWorked
	hasFailed
)

// lastedAt returns when a node that stays up has worked. The time before its first proof does not count,
// because its agent may not even have started.
func (g *desiredGroup) lastedAt(n *node) instant {
	return max(n.readyAt, n.provenAt, g.countsFrom(n)).plus(trialTime)
}

// judge is the only place that says what a machine has shown. Its node is about to leave by e and with
// f, or e is noExit.
func (g *desiredGroup) judge(n *node, e *exit, f failure, at instant) verdict {
	troubleAt := n.troubleSince(at)
	// A pool gives a used-up machine back itself. Only a check can say that its agent still ran.
	outlivedJob := e.blame == success ||
		e.why == leavesUndesired && n.leaving.expected && n.ready && n.tolerance() > 0 && n.loss.state == NoLoss
	excused := f.untested || f.cause != NoCause && (f.cause != InvalidSpec || n.othersMayAccept())
	switch {
	case outlivedJob, e == &noExit && g.isUp(n, at) && g.lastedAt(n).due(at):
		return hasWorked
	case e == &noExit, excused, n.sharesOutage(troubleAt):
		return saysNothing
	case e.blame == blamedIfYoung && (!n.wasStable(n.group.desired.policy, at) || g.lastedAt(n).ahead(troubleAt)),
		e.blame == blamedOnTrial && g.countsFrom(n).ahead(troubleAt):
		return hasFailed
	}
	return saysNothing
}

// sameOutage is how long after one failure the trouble of another machine may have the same cause.
const sameOutage = 2 * time.Minute

// sharesOutage reports whether a node had run well for StableAfter, and a failure has been counted since
// about the time that its trouble began. A network cut takes many machines at once, and counts once. A bad
// image goes on to take their successors.
func (n *node) sharesOutage(troubleAt instant) bool {
	ranWell := n.ready && (!n.unproven || n.lapsed) && n.readyAt.plus(n.group.desired.policy.StableAfter).due(troubleAt)
	return ranWell && n.group.rollout.failed > 0 && n.group.rollout.trialAt.plus(sameOutage).ahead(troubleAt)
}

// othersMayAccept reports whether the desired list has another alternative that has not called the
// spec invalid. One zone may simply lack the machine type. But the others may be sold out or too dear, so
// that excuse ends when this one has refused for a long time and no machine has come up anywhere.
func (n *node) othersMayAccept() bool {
	d := &n.group.desired
	if d.market.supplies.of(n.template).closedFor >= longestClosed && n.group.rollout.boots == 0 && d.canary == 0 {
		return false
	}
	return d.want.template.isList() && d.want.template.anySpec(func(t *template) bool {
		s := d.market.supplies.of(t)
		return !n.fits(t) && (s.closedFor == 0 || s.why.cause != InvalidSpec)
	})
}

// cameUp reports whether a node has got ready and is proven, and has not failed since.
func (n *node) cameUp() bool { return n.readyAt != 0 && !n.unproven && n.failedAt == 0 }

func (r *rollout) forgetTrial() { r.failed, r.boots, r.trialAt = 0, 0, 0 }

// isTried reports whether enough machines have come up to show that the desired spec boots.
func (r *rollout) isTried(g *desiredGroup) bool { return int64(r.boots) >= int64(g.rollout.HaltAfter) }

// suspectsOutage reports whether boots that fail are more likely an outage than the fault of the spec. It is
// not enough that the rollout is done, because a small group may be complete with one lucky machine.
func (r *rollout) suspectsOutage(g *desiredGroup) bool { return r.over && r.isTried(g) }

// mustHalt reports whether the count halts the rollout.
func (r *rollout) mustHalt(g *desiredGroup) bool {
	return r.canHalt(g) && int64(r.failed) >= int64(g.rollout.HaltAfter) && !r.suspectsOutage(g)
}

// addFailures raises the count. While it cannot halt, it stops at 1, so that an outage leaves no debt.
func (r *rollout) addFailures(g *desiredGroup, failures uint32) {
	limit := int64(g.rollout.HaltAfter)
	if r.suspectsOutage(g) {
		limit = 1
	}
	r.failed = max(r.failed, uint32(min(int64(r.failed)+int64(failures), limit)))
}

// madeUpBy returns how many failures a node takes off the count when it comes up. boots includes it.
//
// That is usually one, so an image that stops working at the 41st node costs as few machines as one
// that never worked. Until the spec is tried, only the retry of a failed slot takes one off. And the
// node that completes the group takes all, because no other boot would follow. But a pool is complete
// with every lucky machine, so there that needs a spec that is tried.
func (r *rollout) madeUpBy(g *desiredGroup, n *node) uint32 {
	tried, retries := r.isTried(g), n.lastFailure == OtherCause || n.lastFailure == InvalidSpec
	switch {
	case r.failed == 0, !tried && !retries:
		return 0
	case r.over && !g.isBase(int(n.index)): // such a stand-in may leave too soon to show anything
		return 0
	case r.failed > 1 && (tried || !r.sized) && g.allCameUp(n.group):
		return r.failed
	}
	return 1
}

// allCameUp reports whether each desired slot has a node with the desired spec that has come up.
func (g *desiredGroup) allCameUp(nodes *nodeGroup) bool {
	up := 0
	for n := range nodes.between(0, nodes.end()) {
		if n.ready && n.cameUp() && g.isBase(int(n.index)) && n.fits(g.template) {
			up++
		}
	}
	return up >= g.size
}
