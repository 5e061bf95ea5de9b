// This file runs the ladder on each slot that needs it, and carries out the step that it chooses.
// The ladder is the ordered table of rules in decide_rules.go.

package provisioning

import (
	"errors"
	"slices"
)

// failOverdueAttempts fails the attempts whose stage deadline has passed, unless
// survivesStageDeadline is true. If the pending operation is overdue as well, the attempt first gets
// the executor's answer to Expire, in the next pass.
func (c *cluster) failOverdueAttempts(now instant) {
	c.work.sortDirty()
	for _, n := range c.work.dirty {
		switch isOverdue := n.stageOverdue(now) && !n.operationOverdue(now) && !n.survivesStageDeadline(); {
		case isOverdue && n.isWitness():
			c.dismissWitness(n, now)
		case isOverdue:
			c.recordBootTimeout(n, now)
			c.change(n, now, func() { n.foldStageDeadline(n.group.tracker.policy, now) })
		}
	}
}

// decideDirty visits the missing slots and the dirty nodes, merged in slot order.
//
// It carries out each step before it decides the next slot. The ladder looks at one slot only, but
// the spending cap and the choice of an alternative depend on the attempts that earlier slots have
// just begun. So if there is not enough for all, the earlier slots win.
func (c *cluster) decideDirty(now instant, todo *calls) {
	c.work.sortDirty()
	dirty := c.work.dirty // A node that becomes dirty from here on waits for the next pass.
	if len(dirty) > maxBufferCap {
		todo.submit = slices.Grow(todo.submit, len(dirty))
	}
	var missing []slotRange
	if !c.gate.growthPaused && len(c.work.missing) > 0 {
		missing = c.work.takeMissing(func(g *nodeGroup) bool {
			return c.inventory.awaitsFirstList(g.tracker.want.template)
		})
	}

	for !c.isReplayAborted() {
		empty, hasEmpty := skipToMissing(&missing)
		emptyIsNext := hasEmpty && (len(dirty) == 0 || empty.compare(dirty[0].slot()) < 0)
		switch {
		case emptyIsNext && c.mustWaitForPlacement(empty, now):
			c.postponeMissing(&missing[0])
		case emptyIsNext:
			missing[0].from++
			c.insert(empty, missing[0].since, now)
		case len(dirty) > 0:
			c.step(dirty[0], now, todo)
			dirty = dirty[1:]
		default:
			return
		}
	}
}

// isReplayAborted reports whether the pass is part of a replay that has given up on it.
func (c *cluster) isReplayAborted() bool { return c.journal != nil && c.journal.aborted }

// insert gives the empty slot s its node, and begins the first attempt.
func (c *cluster) insert(s slot, missingSince, now instant) {
	id := NewLogicalNodeID(s.group.id, s.index)
	next := decision{rule: ruleNumbered(ruleInsert)}
	spec, placed := c.placeAttempt(s, now)
	attempt, fault := c.newAttempt()
	if fault != nil {
		c.work.addMissing(s.group, s.index, s.index+1, missingSince)
		next.fault = fault
		c.reportFault(id, 0, next, now)
		return
	}

	n := newNode(id, s.index, spec, attempt)
	n.downSince = missingSince
	c.addNode(s.group, n)
	c.change(n, now, func() {
		n.setPlacement(placed)
		c.recordAttemptStart(n, now)
		c.awaitAdoption(n, now)
	})
	if c.journal != nil {
		c.journal.addAction(n, &next)
	}
}

// step decides the next step of n, and either takes it or blocks the node.
func (c *cluster) step(n *node, now instant, todo *calls) {
	want := n.want()
	if n.operationOverdue(now) {
		todo.expire = append(todo.expire, n) // The next pass goes on with the executor's answer.
		return
	}
	if n.specChangedSinceFailure(want) {
		c.change(n, now, func() { n.shortenRestartDelay(n.group.tracker.policy, now) })
	}

	next := decide(n, want, now)
	if n.selected && c.blockReasonOf(n, next, now) != notBlocked {
		next = n.deselectForOwnCall(next, now)
	}
	reason := c.blockReasonOf(n, next, now)
	c.setBlocked(n, reason, next.operation, now)
	if reason == notBlocked {
		c.act(n, next, now, todo)
	}
}

// deselectForOwnCall returns the step for a node that a rollout has selected, but whose replacement
// is blocked. If the node would otherwise have a call to make, it gives up its selection for this
// pass, and the result is that call. Without this, a machine that seems lost would not be checked
// for as long as the replacement is blocked.
func (n *node) deselectForOwnCall(replacement decision, now instant) decision {
	n.selected = false
	if own := decide(n, n.want(), now); own.action == Dispatch {
		return own
	}
	n.selected = true
	return replacement
}

// act carries out the step next, which the gate has let through.
func (c *cluster) act(n *node, next decision, now instant, todo *calls) {
	var spec *template
	var placed placement
	var attempt NodeAttemptID
	if next.action == Restart { // This comes first, because it can end in a fault.
		spec, placed = c.placeAttempt(n.slot(), now)
		attempt, next.fault = c.newAttempt()
	}
	if next.fault != nil {
		c.handleFault(n, next, now)
		return
	}

	switch next.action {
	case NoAction:
		return
	case Dispatch:
		c.dispatch(n, &next, now)
		todo.submit = append(todo.submit, n)
	case BeginDelete:
		c.beginDelete(n, now)
	case MarkDestroyed:
		c.markDestroyed(n, now)
		todo.retire = append(todo.retire, n.attempt)
	case Restart:
		c.change(n, now, func() {
			n.restartOn(spec, placed, attempt)
			c.recordAttemptStart(n, now)
		})
	case Reap:
		c.reap(n, now)
	}
	if c.journal != nil {
		c.journal.addAction(n, &next)
	}
}

// dispatch records the operation of next as pending. The driver submits it after the commit.
func (c *cluster) dispatch(n *node, next *decision, now instant) {
	c.emitDrainExpiry(n, now)
	c.change(n, now, func() {
		if next.operation == CreateLease && !n.isBilled() {
			n.rentedAt = now // No earlier create can have made the machine.
		}
		n.recordPending(next.operation, next.resolving, n.group.tracker.policy, now)
		if c.outbox.enabled {
			c.emit(Event{
				Kind: EventDispatch, At: now.AsTime(), Node: n.id, Attempt: n.attempt,
				Rule: next.Rule, Operation: n.pending, OperationID: n.pendingID(),
			})
		}
	})
	if next.operation == StartBootstrap {
		n.getsReports = true // This process gets the reports of the bootstrap without a Follow call.
	}
	c.gate.recordDispatch(n)
	c.stats.Dispatched++
}

// beginDelete starts the cleanup of the attempt of n.
func (c *cluster) beginDelete(n *node, now instant) {
	c.change(n, now, func() {
		n.beginDelete(n.currentLeaveRule(now).why, n.group.tracker.policy, now)
		if n.failedAt == 0 {
			n.past = nil // This attempt has not failed, which ends the slot's run of failures.
		}
		e := n.event(EventDeleting, now)
		e.Leaving = n.leaving.why
		e.Cause = n.failedCause
		e.Reason, e.Tag = c.deleteReason(n), n.failedTag
		if n.isProtected() {
			e.Reason += "; it has data, so its machine stays until its group or a person lets it go"
		}
		c.emit(e)
	})
}

// markDestroyed ends the attempt of n, which has nothing left to clean up.
func (c *cluster) markDestroyed(n *node, now instant) {
	c.change(n, now, func() {
		n.markDestroyed(now)
		c.budget.Withhold(n.placed().price)

		// An orphan that was spared ends without a destroy, so its machine may still exist; see node.spare.
		mayStillExist := n.orphan != nil && !c.destroysOrphans()
		if !mayStillExist {
			c.inventory.recordDestroyed(n)
		}
		if n.orphan == nil { // An orphan has had no EventAttemptStarted either.
			e := n.event(EventDestroyed, now)
			e.Cause = n.failedCause
			c.emit(e)
		}
	})
}

// reap removes n, whose attempt has ended and whose slot is not desired, from the cluster.
func (c *cluster) reap(n *node, now instant) {
	c.change(n, now, func() {
		// A destroyed node can be in no other heap or queue than these two.
		c.work.setDeadline(n, 0)
		c.outages.forgetFailure(n)
		if n.group.tracker.want.surgeOffset > 0 { // The surge slots may be able to move down.
			c.rollouts.markDirty(n.group)
		}
		c.state.remove(n)
		c.counts.countIfUnused(n.group)

		e := n.event(EventReaped, now)
		e.Reason, e.Tag = c.deleteReason(n), n.failedTag
		c.emit(e)
	})
}

// newAttempt hands out the next attempt number. It fails if the numbers are used up.
func (c *cluster) newAttempt() (NodeAttemptID, error) {
	attempts := attemptAllocator{next: c.state.NextAttemptID}
	attempt, err := attempts.take()
	c.state.NextAttemptID = attempts.next
	return attempt, err
}

// recordAttemptStart does what the first attempt of a slot and a restart have in common. Call it
// from within change.
func (c *cluster) recordAttemptStart(n *node, now instant) {
	c.stats.Attempts++
	n.answeredAt = now
	n.setback = NoCause
	n.data = c.dataFlagOf(n, withoutData)
	if tracker := &n.group.tracker; tracker.terms.Sized && tracker.want.limitsUnreplaced() {
		n.unreplaced = true // Any new machine of such a group may be a successor.
	}
	if c.outbox.enabled {
		c.emit(n.event(EventAttemptStarted, now))
	}
}

// handleFault deals with a step of n that cannot be taken, because no rule matches or because a
// counter is used up. Usually it only reports that, and later passes try again.
func (c *cluster) handleFault(n *node, next decision, now instant) {
	c.reportFault(n.id, n.attempt, next, now)

	// An attempt that runs out of operation numbers is failed. The last few numbers are reserved
	// for its cleanup, so it can go on with that.
	canFail := errors.Is(next.fault, ErrSequenceExhausted) && n.isLive()
	if canFail {
		c.change(n, now, func() { n.fail(next.fault.Error(), n.group.tracker.policy, now) })
	}
	n.faulty = !canFail
}

// reportFault writes the fault of a decision to the journal, and emits an event.
func (c *cluster) reportFault(id LogicalNodeID, attempt NodeAttemptID, next decision, now instant) {
	if c.journal != nil {
		c.journal.add(journalLine{Fault: &journalFault{Node: id, Attempt: attempt, Rule: next.Rule.String(), Error: next.fault.Error()}})
	}
	c.emit(Event{Kind: EventFault, At: now.AsTime(), Node: id, Attempt: attempt, Rule: next.Rule, Err: next.fault})
}

// effect returns the pending operation of n in the form that the executor takes. It adds what the
// node alone does not know.
func (c *cluster) effect(n *node, now instant) (e Effect) {
	n.describeEffect(&e, now)
	if n.orphan != nil && c.state.isLiveAttempt(e.Orphan) {
		// Calls for an orphan normally carry the key that its machine was rented with. But this one
		// is a duplicate, so that key also names the machine that is to stay. Without e.Orphan, the
		// calls carry e.Key, which is the key of its node in orphanGroup.
		e.Orphan = ExternalKey{}
	}
	e.retained = e.drainHeld && c.retainsMachinesOf(n.groupOfMachine())
	e.onlyFlaggedAsData = e.drainHeld && c.isOnlyFlaggedAsData(n)
	return e
}
