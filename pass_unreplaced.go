// This file counts the machines that a group has given up, and their successors, for
// Health.MaxUnreplaced, and says why a group is at that limit. decide_unreplaced.go explains the count.

package provisioning

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/swactor/provisioning/internal/conditions/wording"
	"github.com/swactor/provisioning/internal/core/tag"
)

// atUnreplacedLimit is why a nodeInTheWay is ignored while its group may give up no further machine.
const atUnreplacedLimit = "its group has too many machines without a successor"

// markUnreplaced counts the machine of n as given up. Call it from within change.
//
// The count of a sized group is in another record than the flag. If a crash stores only one of the
// two, the count may be off by the machines of that commit until the group is complete again.
func (c *cluster) markUnreplaced(n *node, now instant) {
	if n.group.tracker.want.limitsUnreplaced() && !n.unreplaced {
		c.spendLeeway(n.group, n.loss.since, now)
		c.brakes.markDirty(n.group)
		n.unreplaced = true
		c.addUnreplaced(n.group, +1)
	}
}

func (c *cluster) setLeeway(g *nodeGroup, l leeway) {
	if next := g.rolloutState; l != next.leeway {
		next.setLeeway(l)
		c.setRolloutState(g, next)
	}
}

// spendLeeway is called just before the count of g rises by one.
func (c *cluster) spendLeeway(g *nodeGroup, troubleSince, now instant) {
	c.setLeeway(g, g.rolloutState.leeway.afterLoss(now, g.excessUnreplaced(), troubleSince))
}

// updateLeeway brings the leeway of g up to date, and has the group woken for its next probe.
func (c *cluster) updateLeeway(g *nodeGroup, now instant) {
	var next leeway
	if tracker := &g.tracker; tracker.want.limitsUnreplaced() {
		anyWaits := tracker.brake.waiting[suspectedQueue].Len() > 0 || tracker.repairs[awaitsAnswer] > 0
		next = g.rolloutState.leeway.asOf(now, g.excessUnreplaced(), anyWaits)
	}
	c.setLeeway(g, next)
	c.groupTimers.update(g, now)
}

// silentDrainExtension is by how much a drain is extended at a time while its machine is kept.
const silentDrainExtension = time.Minute

// reviewSilentDrain gives up a silent machine whose drain has run out, which makes it count for the
// limit. It extends the drain instead if the group is at that limit, or if the machine may be
// answering again.
func (c *cluster) reviewSilentDrain(n *node, now instant) {
	c.change(n, now, func() {
		if n.leaving.goodChecks > 0 || n.group.isAtLimitFor(n.failedAt) {
			n.drainBy = now.Plus(silentDrainExtension)
			return
		}
		c.spendLeeway(n.group, n.failedAt, now)
		n.makeIrrevocable()
		n.pendingDeadline = min(n.pendingDeadline, now)
	})
}

// giveUpDrainedNodes makes the dirty nodes leave that may take no work and have waited for the budget in
// vain, as far as the limit allows.
func (c *cluster) giveUpDrainedNodes(now instant) {
	var due []*node
	for _, n := range c.work.dirty {
		if n.hasWaitedSinceDrain(now) && !c.gate.growthPaused {
			due = append(due, n)
		}
	}
	if len(due) == 0 { // This is the usual case.
		return
	}
	slices.SortFunc(due, compareNodes)
	for _, n := range due {
		if !n.group.isAtLimitFor(0) {
			c.change(n, now, func() {
				c.markUnreplaced(n, now)
				n.leaveFor(leavesDrained, n.group.tracker.policy, now)
			})
		}
	}
}

// addUnreplaced changes the stored count of g, if g is a sized group.
func (c *cluster) addUnreplaced(g *nodeGroup, delta int) {
	if g.tracker.terms.Sized {
		c.setRolloutState(g, g.rolloutState.withUnreplaced(int(g.rolloutState.unreplaced)+delta))
	}
}

// forgiveUnreplaced lowers the stored count of g to most, if it is higher.
func (c *cluster) forgiveUnreplaced(g *nodeGroup, most int) {
	if int(g.rolloutState.unreplaced) > most {
		c.setRolloutState(g, g.rolloutState.withUnreplaced(most))
	}
}

// applyUnreplacedLimit follows an update of the desired state of g, which may have changed its limit
// or the number of machines that it can miss.
func (c *cluster) applyUnreplacedLimit(g *nodeGroup) {
	want := &g.tracker.want
	if !want.limitsUnreplaced() {
		c.forgiveUnreplaced(g, 0)
		c.setLeeway(g, leeway{})
		return
	}
	c.forgiveUnreplaced(g, want.count)
	c.brakes.markDirty(g)
}

// acceptSuccessors clears node.unreplaced in the dirty nodes that are up.
//
// If a faulty check fails every machine, a successor is up only until its first check. That must not
// let the next machine go. So during an outage it has to stay up for successorStableTime, as it does
// for the brake, which forgets that rule in a restart.
func (c *cluster) acceptSuccessors(now instant) {
	c.outages.refresh(c.work.dirty, now)
	for _, n := range c.work.dirty {
		if !n.unreplaced {
			continue
		}
		g, tracker := n.group, &n.group.tracker
		hasPlace := tracker.brake.isReplacingDuringOutage(n)
		onTrial := (hasPlace || c.outages.isOutage(g, c.config.MaxLossShare)) && !n.stableSuccessorAt().Due(now)
		isUp := tracker.want.isUp(n, now)
		switch {
		case !tracker.want.limitsUnreplaced():
			c.change(n, now, func() { n.unreplaced = false })
		case isUp && !onTrial, tracker.terms.Sized && n.hasServedItsPurpose():
			c.change(n, now, func() { n.unreplaced = false })
			c.addUnreplaced(g, -1)
			if n.failuresBeforeReady <= 1 { // One failure is that of the machine that was given up.
				c.setLeeway(g, g.rolloutState.leeway.afterSuccess(now))
			}
		case isUp && tracker.terms.Sized && !hasPlace && tracker.unreplaced.hasMoreReadyThan(int(g.rolloutState.unreplaced)):
			// Each missing machine has a successor on trial already, so this is simply one more machine.
			// If it kept the flag, the limit would not protect it.
			c.change(n, now, func() { n.unreplaced = false })
		}
	}
}

// takeOverRepair is called when n has become ready. If it has had to wait for its machine, as under a
// quota, it may have won the room that a repair has freed. It is then the successor, in place of the
// slot that goes on waiting.
func (c *cluster) takeOverRepair(n *node, now instant) {
	tracker := &n.group.tracker
	hasWaited := n.readyAt == now && n.failuresBeforeReady > 1
	if tracker.repairs[failsSuccessor] == 0 || n.unreplaced || !hasWaited || !tracker.want.isRegular(int(n.index)) {
		return
	}
	var waiting *node
	for other := range tracker.unreplaced.nodes {
		if other.repairRole == failsSuccessor && other.lease == "" && (waiting == nil || other.index < waiting.index) {
			waiting = other
		}
	}
	if waiting != nil {
		c.change(waiting, now, func() { waiting.unreplaced = false })
		c.change(n, now, func() { n.unreplaced = true })
	}
}

// hasServedItsPurpose reports whether n has worked, and leaves because its tenant is done with it. A
// single-use machine may not last for successorStableTime, and is a successor all the same.
func (n *node) hasServedItsPurpose() bool {
	return n.readyAt != 0 && !n.unproven && (n.leaving.why == leavesUndesired || n.leaving.why == leavesFinished)
}

// foldUnreplaced folds a nodeInTheWay or a canaryLost. The result is "", or the reason why it was ignored.
func (c *cluster) foldUnreplaced(o *Observation, now instant) (ignored string) {
	n := c.state.find(o.Node)
	switch {
	case n == nil:
		return UnknownNode
	case o.Kind == canaryLost:
		c.change(n, now, func() { c.markUnreplaced(n, now) })
	case n.attempt != o.Attempt:
		return StaleAttempt
	case n.isLeaving():
		return AlreadyDeleting
	case n.loss.state == LossConfirmed:
		c.change(n, now, func() { n.leaveFor(leavesLost, n.group.tracker.policy, now) })
	case n.isKeptByLimit():
		return atUnreplacedLimit
	default:
		c.change(n, now, func() {
			c.markUnreplaced(n, now)
			why := leavesRetired // Its agent is online, for example, but takes no jobs.
			if n.loss.wasReported() {
				why = leavesSuspected
			}
			n.leaveFor(why, n.group.tracker.policy, now)
		})
	}
	c.stats.Folded++
	if c.outbox.enabled {
		c.emit(observationEvent(EventObserved, o, now))
	}
	return ""
}

// foldGroupSupplied folds a groupSupplied. The group can miss no more machines than its present slots lack.
func (c *cluster) foldGroupSupplied(id NodeGroupID) {
	if g := c.state.group(id); g != nil {
		c.forgiveUnreplaced(g, max(g.tracker.want.size-g.tracker.repairs[inService], 0))
		c.brakes.markDirty(g)
	}
}

// describeUnreplacedLimit returns [GroupStatus.AtLimit].
func (g *nodeGroup) describeUnreplacedLimit(reader wording.Reader) string {
	if !g.isAtLimitFor(0) {
		return ""
	}
	kept := g.tracker.repairs[awaitsAnswer]
	for n := range g.between(0, g.end()) {
		if n.loss.wasReported() && n.loss.state != LossConfirmed && !n.isLeaving() && !n.unreplaced {
			kept++
		}
	}
	text := "1 machine was given up and has no successor yet"
	if count := g.countUnreplaced(); count > 1 {
		text = fmt.Sprintf("%d machines were given up and have no successors yet", count)
	}
	switch {
	case g.keepsLastMachine() && kept > 0:
		return text + ", so the last machine is kept until one is up, although it is suspected; " + g.whyNoSuccessors()
	case g.keepsLastMachine() && g.excessUnreplaced() < 0:
		return "" // That is any repair in a group of two.
	}

	text += ", and " + reader.Name(wording.MaxUnreplaced) + " allows no more"
	switch {
	case kept == 1:
		text += ", so 1 suspected machine is kept"
	case kept > 1:
		text += fmt.Sprintf(", so %d suspected machines are kept", kept)
	}
	text += "; " + g.whyNoSuccessors()
	if probeAt := g.rolloutState.leeway.probeAt; kept > 0 && probeAt != 0 {
		text += "; one more is tried at " + probeAt.AsTime().UTC().Format(wording.Minute)
	}
	return text
}

// whyNoSuccessors describes the first slot of g whose successor is failing. If there is none, it
// describes the first whose successor is merely on its way.
func (g *nodeGroup) whyNoSuccessors() string {
	var first string
	for _, n := range slices.SortedFunc(maps.Keys(g.tracker.unreplaced.nodes), compareNodes) {
		why, isFailure := n.whyNoSuccessor()
		if isFailure {
			return why
		}
		first = cmp.Or(first, why)
	}
	if refusal := g.whyNoMachine(nil); refusal != "" {
		return refusal
	}
	return cmp.Or(first, "no new machine is on its way")
}

// whyNoSuccessor says why the slot of n has no machine that is up, and whether something has failed.
func (n *node) whyNoSuccessor() (why string, isFailure bool) {
	refusal := n.group.whyNoMachine(n)
	stillHasMachine := n.isLeaving() && n.lease != ""
	switch {
	case refusal != "":
		return fmt.Sprintf("%s gets no machine: %s", n.id, refusal), true
	case n.hasDrainHold():
		return fmt.Sprintf("the drain of %s is held: %s", n.id, n.drainHold), false
	case n.whyDrainIsPutOff() != "":
		return fmt.Sprintf("the drain of %s waits: %s", n.id, n.lastError), false
	case n.drainBy != 0 && n.cleanupFailures > 0 && n.lastErrorTag != tag.PutOff:
		return fmt.Sprintf("%s does not answer its drain: %s", n.id, n.lastError), true
	case n.drainBy != 0:
		return fmt.Sprintf("%s is still draining", n.id), false
	case n.isKeptForInspection():
		return fmt.Sprintf("the machine of %s is kept for inspection", n.id), false
	case stillHasMachine && n.cleanupFailures > 0:
		return fmt.Sprintf("the machine of %s cannot be given back: %s", n.id, n.lastError), true
	case n.ready && n.loss.state != NoLoss:
		return fmt.Sprintf("the successor in %s is suspected too: %s", n.id, n.loss.reason), true
	case n.past != nil && n.failures > 1:
		return fmt.Sprintf("the last attempt in %s has failed: %s", n.id, n.past.reason), true
	}
	return fmt.Sprintf("the successor in %s is not up yet", n.id), false
}
