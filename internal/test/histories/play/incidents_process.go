// This file has the incidents in a process: what its operator and its tenants do, and how it fails.

package main

import (
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/swactor/provisioning"
)

func (p *process) updateShape() {
	h := p.h
	shape := p.shapeInForce()
	shape.Generation = pick(h.dice, 0, 0, shape.Generation+1)
	for range pick(h.dice, 1, 1, 1, 3) {
		h.changeShape(&shape)
	}
	p.readForecasts(shape)
	var err error
	if p.controller != nil && h.oneIn(2) {
		err = p.controller.Update(context.Background(), func(current *provisioning.ClusterShape) { *current = shape })
	} else {
		err = p.api.UpdateDesired(context.Background(), shape)
	}
	p.note("updated", err)
	if err == nil && h.oneIn(2) { // the operator also edits the configuration file
		h.shape = shape
		h.shape.Generation = 0
	}
}

// deployImage usually does not interrupt a rollout that is under way, so that some rollouts finish.
func (p *process) deployImage() {
	h := p.h
	shape := p.shapeInForce()
	if len(shape.Groups) == 0 {
		return
	}
	g := &shape.Groups[h.IntN(len(shape.Groups))]
	if isUnderWay := !p.driver.StatusOf(g.GroupID).RolloutSince.IsZero(); isUnderWay && !h.oneIn(5) {
		return
	}
	g.Shape.Image = h.drawImage()
	shape.Generation = 0
	p.note("updated", p.api.UpdateDesired(context.Background(), shape))
}

func (p *process) offerWrongShape() {
	shape := p.shapeInForce()
	p.h.changeShape(&shape) // under the same generation, which is wrong by itself
	switch p.h.IntN(4) {
	case 0:
		shape.RunID = "another"
	case 1:
		shape.Generation--
	case 2:
		shape.Generation++
		shape.Groups = append(shape.Groups, provisioning.NodeGroupSpec{GroupID: "a/b", Count: -1, Provider: "nowhere"})
	}
	p.note("updated", p.api.UpdateDesired(context.Background(), shape))
}

func (p *process) pauseForAWhile() {
	h := p.h
	pause := pick(h.dice, p.api.Pause, p.api.PauseAll)
	p.note("paused", pause(context.Background()))
	h.after(h.aWhile(), func() { h.withProcess((*process).resume) })
}

func (p *process) resume() { p.note("resumed", p.api.Resume(context.Background())) }

func (p *process) replaceNode() {
	attempt, err := p.api.Replace(p.anyNode().Node, "it is slow")
	p.note("Replace", attempt, err)
}

func (p *process) retryRollout() { p.note("Retry", p.api.Retry(pick(p.h.dice, groupIDs...))) }

// tearDown is rare, because little happens afterwards until the process ends.
func (p *process) tearDown() {
	h := p.h
	loopRuns := p.stopLoop != nil // otherwise Teardown would start a loop on a goroutine
	if !loopRuns || !h.oneIn(2) {
		return
	}
	p.note("Teardown", p.api.Teardown(doneContext))
	h.after(h.aWhile(), func() { h.withProcess((*process).endSomehow) })
}

// observationKind finds a kind by its name in a journal, because some kinds have no exported constant.
func observationKind(name string) provisioning.ObservationKind {
	var kind provisioning.ObservationKind
	check(kind.UnmarshalText([]byte(name)))
	return kind
}

// reportAboutNode delivers an observation that need not be true.
func (p *process) reportAboutNode() {
	h := p.h
	key := p.anyNode()
	name := pick(h.dice, "NodeLost", "NodeSuspected", "NodeSuspected", "NodeAlive", "AgentFailed", "RetireRequested", "EndExpected",
		"NodeProven", "NodeUnproven", "NodeHeard", "NodeRebooted", "RequestTakenBack", "NodeMissed", "NodeExcused", "AdoptRequested")
	o := provisioning.Observation{Kind: observationKind(name), Node: key.Node, Attempt: key.Attempt, Reason: "somebody says so"}
	if name == "NodeExcused" || name == "NodeSuspected" && h.oneIn(3) {
		o.In = h.between(time.Second, 10*time.Minute)
	}
	if o.Attempt > 0 && h.oneIn(10) {
		o.Attempt-- // it is late
	}
	p.api.Deliver(o)
	if name == "NodeSuspected" && h.oneIn(2) {
		h.deliverLater(h.between(0, 2*time.Minute), key, provisioning.Observation{Kind: observationKind("NodeMissed")})
	}
}

// deliverLater delivers an observation about a node to the process that is up then.
func (h *history) deliverLater(delay time.Duration, key provisioning.ExternalKey, o provisioning.Observation) {
	o.Node = key.Node
	o.Attempt = key.Attempt
	h.after(delay, func() { h.withProcess(func(p *process) { p.api.Deliver(o) }) })
}

// demandProof marks the nodes of a group that are not ready yet, as a scaler does, and proves most of them later.
func (p *process) demandProof() {
	h := p.h
	for _, node := range p.driver.NodesOf(pick(h.dice, groupIDs...)) {
		if node.Record.Ready && !h.oneIn(4) {
			continue
		}
		key := provisioning.ExternalKey{Node: node.Record.Node, Attempt: node.Attempt}
		h.deliverLater(0, key, provisioning.Observation{Kind: provisioning.NodeUnproven})
		outcome := pick(h.dice, provisioning.NodeProven, provisioning.NodeProven, provisioning.NodeProven, provisioning.AgentFailed)
		h.deliverLater(h.between(time.Second, 8*time.Minute), key, provisioning.Observation{Kind: outcome})
	}
}

func (p *process) runLastJob() {
	h := p.h
	key := p.anyNode()
	h.deliverLater(0, key, provisioning.Observation{Kind: provisioning.EndExpected})
	took := h.aWhile()
	if h.oneIn(2) { // a pool gives the machine back when the job ends
		h.deliverLater(took, key, provisioning.Observation{Kind: provisioning.RetireRequested})
	}
	exit := provisioning.Observation{Kind: provisioning.NodeLost, Exit: pick(h.dice, "0", "0", "1")}
	h.deliverLater(took+pick(h.dice, 0, time.Second, time.Minute), key, exit)
}

func (p *process) retireNode() {
	h := p.h
	key := p.anyNode()
	p.note("Retire", p.controller.Retire(doneContext, key, "it is worn out"))
	if h.oneIn(3) {
		h.deliverLater(h.aWhile(), key, provisioning.Observation{Kind: observationKind("RequestTakenBack")})
	}
}

func (p *process) giveMachineUp() {
	key := p.anyNode()
	if m := p.h.anyMachine(); m != nil && p.h.oneIn(2) { // it may be an orphan
		key = m.Key
	}
	p.note("Lost", key, p.controller.Lost(key.Token(), "its disk is broken"))
}

func (p *process) rollBack() {
	id := pick(p.h.dice, groupIDs...)
	fallback, exists := p.controller.Fallback(id)
	if !exists {
		return
	}
	p.note("updated", p.controller.Update(context.Background(), func(shape *provisioning.ClusterShape) { *shape.Group(id) = fallback }))
}

// resizeGroup does what the tenant of a sized group does.
func (p *process) resizeGroup() {
	h := p.h
	id := pick(h.dice, groupIDs...)
	if r := h.setup.Roles[id]; r.HasKeeper && r.Sized {
		p.note("resized", setCount(p.controller, id, h.IntN(p.sizes[id]+1)))
		return
	}
	grows := h.oneIn(2)
	key := p.anyNode()
	p.note("resized", p.controller.Update(context.Background(), func(shape *provisioning.ClusterShape) {
		if grows {
			p.note("grow", shape.Grow(id, 2))
		} else {
			p.note("release", shape.Release(key.Node))
		}
	}))
}

func (p *process) adoptMachines() {
	if p.controller == nil {
		return
	}
	for _, id := range groupIDs {
		for _, key := range adoptable(p.controller, id) {
			hasNoData := p.h.oneIn(5)
			p.api.Deliver(provisioning.Observation{Kind: observationKind("AdoptRequested"), Node: key.Node, Attempt: key.Attempt, Checked: hasNoData})
		}
	}
}

func (p *process) reconfigureGroups() {
	h := p.h
	if !h.setup.Managed {
		return
	}
	before := maps.Clone(h.setup.Roles)
	if h.oneIn(2) {
		h.changeRole()
	}
	config := p.config
	config.Shape = p.shapeInForce()
	config.Shape.Generation = 0
	h.changeShape(&config.Shape)
	if groups := config.Shape.Groups; len(groups) > 1 && h.oneIn(3) { // remove a group that may have memos
		p.writeMemo()
		config.Shape.Groups = groups[1:]
	}
	isUnchanged := func(id provisioning.NodeGroupID) bool { return before[id] == h.setup.Roles[id] }
	p.note("reconfigured", h.setup.Roles, reconfigure(p.controller, p.withRoles(config), isUnchanged))
}

// archivePrefix begins the keys of the memos that a controller stores in commits of their own.
const archivePrefix = "members//archives/"

func (p *process) writeMemo() {
	h := p.h
	id := pick(h.dice, groupIDs...)
	memo := provisioning.Record{Key: fmt.Sprint(id, "/", h.IntN(2))}
	if !h.oneIn(4) {
		memo.Value = fmt.Append(nil, h.Uint32())
	}
	p.note("SetMemos", p.controller.SetMemos(doneContext, memo))
	if h.oneIn(5) {
		var pieces []provisioning.Record
		for i := range 20 { // more than fit into one commit
			pieces = append(pieces, provisioning.Record{Key: fmt.Sprint(archivePrefix, i), Value: memo.Value})
		}
		p.note("SetMemos", p.controller.SetMemos(doneContext, pieces...))
	}
	p.controller.ReportTenant(id, pick(h.dice, nil, errTenantFails))
}

func (p *process) endSomehow() {
	how := pick(p.h.dice, shutsDown, shutsDown, crashes, crashes, restsOnly)
	p.note("the process", string(how))
	if how == crashes {
		p.crash()
	} else {
		p.end(how)
	}
}

// crashInCommit also changes the shape, so that the next commits have something to lose.
func (p *process) crashInCommit() {
	p.h.store.crashIn = 1 + p.h.IntN(8)
	p.updateShape()
}

// stall keeps the loop from waking up, so that its next pass has many observations and late deadlines.
func (p *process) stall() {
	p.busyUntil = p.h.now.Add(pick(p.h.dice, 10*time.Second, time.Minute, 6*time.Minute))
}

func (p *process) jumpClock() {
	p.clockError += pick(p.h.dice, -time.Hour, -20*time.Second, 90*time.Second, time.Hour)
}

func (p *process) breakJournal() { p.journalFails = p.journalFails || p.h.oneIn(4) }
