// This file keeps everything that is derived from a node up to date when the node changes. That
// happens in two stages: cluster.change does at once what the rest of the pass relies on, and
// cluster.refreshNode does the remainder once for each dirty node, at the end of the pass.

package provisioning

// change calls apply, which modifies n, and then tells the components about it. The node is marked
// as dirty and will be committed.
//
// Use it to modify any stored field of a node, or the counts and indexes will be wrong. The few
// places that bypass it write a field, such as downSince, from which no count or index is derived.
func (c *cluster) change(n *node, now instant, apply func()) {
	c.mayChange(n, now, func() bool {
		apply()
		return true
	})
}

// mayChange is like change, but apply reports whether it has modified the node. If it has not, the
// node is neither marked as dirty nor committed.
func (c *cluster) mayChange(n *node, now instant, apply func() bool) {
	c.snapshot.copyOnWrite(n)
	if c.journal != nil {
		c.journal.markChanged(n)
	}
	var before nodeBefore
	before.copyFrom(n)
	priorHealth := n.priorHealth()
	wasSuspected := n.loss.state != NoLoss
	var progress attemptProgress
	if n.tracksProgress() { // A node that only gets its placement in this change starts from zero.
		progress = n.progress()
	}

	c.countPlacement(n, -1)
	changed := apply()
	c.countPlacement(n, +1)
	if !changed {
		return
	}

	// This runs twice for most observations. The tests below save the calls that would have nothing to do.
	if c.timers.hasDowntimes() {
		c.timers.recordChange(n)
	}
	if n.lease != "" {
		n.refusedByAlternative = false
	}
	if n.tracksProgress() {
		c.recordProgress(n, progress, now)
	}
	if n.ready || before.ready || n.stage == StageFailed {
		c.recordReadiness(n, &before, now)
	}
	c.inventory.recordChange(n, before.lease, now)
	if n.pending == NoOperation {
		c.gate.permits.release(n)
	}
	c.work.markDirty(n)
	c.uncommitted.addNode(n)
	if n.group.tracker.brake.inUse() {
		c.brakes.recordChange(n, now)
	}
	if n.unreplaced || before.unreplaced {
		n.group.tracker.unreplaced.update(n)
	}
	n.group.tracker.countRepairRole(n)
	if c.outbox.enabled || c.outbox.warns && n.rareState != &noRareState { // A node in trouble has a rareState.
		c.emitChanges(n, &before, now)
	}
	if before.kept != n.isKeptForInspection() {
		c.recordInspectionChange(n, now)
	}
	n.group.tracker.trackLongBackoff(n)
	if n.ready && !before.ready {
		c.shortenBackoffs(n, now)
		c.recordBoot(n, now)
		c.takeOverRepair(n, now)
		if before.revocable {
			c.restoreMostUp(n.group)
		}
	}
	if before.ready && !n.ready {
		c.lowerMostUp(n, wasSuspected)
	}
	if n.maySaySomethingAboutSpec() {
		c.recordSpecOutcome(n, priorHealth, now)
	}
}

// A nodeBefore holds some values of a node from before a change, to tell what has happened.
type nodeBefore struct {
	stage      Stage
	unreplaced bool
	ready      bool
	suspected  bool // its machine seemed lost
	revocable  bool // it was leaving, but could still return
	kept       bool // its machine was kept for inspection
	givenUp    OperationKind
	lease      ProviderLeaseID
	endpoint   *SSHEndpoint
}

// copyFrom sets the fields one by one, because a composite literal would be built on the stack and
// then copied, which is measurable in each change of a node.
func (b *nodeBefore) copyFrom(n *node) {
	b.stage = n.stage
	b.ready = n.ready
	b.unreplaced = n.unreplaced
	b.suspected = n.loss.state != NoLoss
	b.revocable = n.leaving.revocable
	b.kept = n.isKeptForInspection()
	b.givenUp = n.givenUp
	b.lease = n.lease
	b.endpoint = n.endpoint
}

// recordReadiness follows up on a change in which n may have become ready, ceased to be, or failed.
func (c *cluster) recordReadiness(n *node, before *nodeBefore, now instant) {
	if n.ready {
		n.downSince = 0
		c.outages.recordReady(n)
	} else if before.ready {
		n.downSince = now
	}
	if n.stage == StageFailed && before.stage != StageFailed {
		n.recordPastFailure()
		n.group.tracker.keepForInspection(n, now)
		if before.ready {
			c.outages.recordFailure(n, now)
		}
	}
}

// addNode puts a new node into its slot of g. The caller must then pass it to change, so that the
// other components learn of it.
func (c *cluster) addNode(g *nodeGroup, n *node) {
	c.snapshot.exclude(n)
	c.state.add(g, n)
}

// refreshDirtyNodes calls refreshNode for each dirty node at the end of a pass. The nodes that have
// another step to take stay dirty for the next pass.
func (c *cluster) refreshDirtyNodes(now instant) {
	c.work.retainDirty(func(n *node) bool { return c.refreshNode(n, now) })
}

// refreshNode updates the deadline of n, and its part in the counts and indexes that depend on more
// than the node itself. It reports whether n has a step that it could take right away.
func (c *cluster) refreshNode(n *node, now instant) (hasNextStep bool) {
	if n.isReaped() {
		return false
	}
	next := decide(n, n.want(), now)

	// n.blockedBy may be about a step that is no longer the next one. For example, a node may have
	// been blocked while it was selected for replacement, and that selection ends with the pass. So the
	// node counts as blocked only if the same reason also applies to next.
	isBlocked := n.blockedBy != notBlocked && n.blockedBy == c.blockReasonOf(n, next, now)
	c.work.setDeadline(n, n.nextWake(next, isBlocked, now))

	c.monitoring.requestFollow(n)
	c.counts.update(n, next.Number == ruleSteady)
	c.outages.update(n)
	n.group.tracker.countRepairRole(n)
	c.brakes.requeue(n, now)
	c.brakes.endIfRefused(n, now)
	c.timers.trackDrain(n)
	c.refreshHealth(n)

	if (isBlocked || next.action == NoAction) && !n.needsShorterRestartDelay(now) {
		return false
	}
	// A step that has just ended in a fault would do so again. It is tried in the next pass, but
	// must not cause that pass, or the driver would spin.
	if !n.faulty {
		c.work.requestPass()
	}
	n.faulty = false
	return true
}

// nextWake returns when n has to be decided again if nothing else happens to it, or 0 for never.
// next is its next step, and isBlocked says whether the gate holds that step back.
func (n *node) nextWake(next decision, isBlocked bool, now instant) instant {
	var at instant
	if isBlocked {
		at = n.nextWakeWhileBlocked(now)
	} else {
		at = next.wakeAt(n, now)
	}
	if !n.ready { // Only a ready node has the three deadlines below.
		return at.IfAhead(now)
	}
	return firstAhead(now, at, n.group.tracker.want.roleChangesAt(n, now), n.stableSuccessorAt(), n.nextDrainedReview(now))
}

// A snapshot lets ClusterDriver.Snapshot copy the state while passes go on.
//
// Copying a million nodes under the lock would stall the passes. So the driver copies batchSize
// nodes at a time, and releases the lock in between. If a pass is about to change a node that has
// not been copied yet, it copies the node first. The result shows the state at the time of begin.
//
// ClusterDriver.stateMu guards all fields.
type snapshot struct {
	// number identifies the latest snapshot. A node that needs no further copy has the same number
	// in nodeIndexes.snapshot, so that nothing has to be reset for the next one.
	number uint32

	taking bool    // true between begin and end
	saved  []*node // the copies that copyOnWrite has made

	batchSize int // snapshotBatchSize, except in tests
}

const snapshotBatchSize = 2048

// begin starts a snapshot. The previous one must have ended.
func (s *snapshot) begin() {
	s.number++
	s.taking = true
}

// end finishes the snapshot, and returns the copies that copyOnWrite has made.
func (s *snapshot) end() []*node {
	saved := s.saved
	s.taking = false
	s.saved = nil
	return saved
}

// exclude keeps a new node out of a snapshot that began before the node existed.
func (s *snapshot) exclude(n *node) { n.nodeIndexes.snapshot = s.number }

// copyOnWrite saves a copy of a node that is about to change, if a snapshot still needs one.
func (s *snapshot) copyOnWrite(n *node) {
	if s.taking {
		s.saved = s.appendCopy(s.saved, n)
	}
}

// appendCopy appends a copy of n to copies, unless the snapshot has one already or excludes n.
//
// The copy refers to the group of the original until it is added to the new state. It also keeps
// the bookkeeping that says whether the stage deadline is suspended, which Simulate needs.
func (s *snapshot) appendCopy(copies []*node, n *node) []*node {
	if n.nodeIndexes.snapshot == s.number {
		return copies
	}
	n.nodeIndexes.snapshot = s.number
	clone := n.clone()
	clone.group = n.group
	clone.blockedBy = n.blockedBy
	clone.blockedSince = n.blockedSince
	clone.isOwedLookup = n.isOwedLookup
	clone.resumeFlags = n.resumeFlags
	return append(copies, clone)
}
