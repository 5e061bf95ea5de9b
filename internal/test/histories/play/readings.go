// This file writes down what a caller can read from the library.

package main

import (
	"bytes"
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/swactor/provisioning"
)

// doneContext is already canceled. It is for methods that would otherwise wait for the loop, which cannot run during the call.
var doneContext = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

// readAfterPasses is called whenever the loop goes to sleep. It rarely reads everything, because that
// costs as much as dozens of passes.
func (p *process) readAfterPasses() {
	at, isDue := p.driver.RequeueAt()
	p.note("RequeueAt", at, strconv.FormatBool(isDue))
	switch {
	case p.h.oneIn(80):
		p.readEverything()
	case p.h.oneIn(6):
		id := p.anyNode().Node
		explanation, exists := p.driver.Explain(id, p.Now())
		p.note("Explain", string(id), exists, explanation)
	}
}

func (p *process) readEverything() {
	d := p.driver
	now := p.Now()
	snapshot := d.Snapshot()
	p.note("Snapshot", snapshot, snapshot.Check())
	p.note("Plan", d.Plan(now))
	p.note("Billed", d.Billed(), d.Strangers())
	p.note("Converged", d.Converged(d.Generation()), d.Generation(), d.Paused(), d.JournalErr())
	for _, id := range groupIDs {
		p.note("StatusOf", d.StatusOf(id), d.Covers(id), d.AwaitsCanary(id), d.Untried(id), len(d.NodesOf(id)))
	}
	p.readDecisions(snapshot)
	if p.controller != nil {
		p.readController()
		return
	}
	explanation := d.ExplainCluster(now)
	p.note("ExplainCluster", explanation, []byte(explanation.String()))
	p.note("Stats", d.Stats(), p.own.executor.Stats(), p.own.executor.Running())
}

// readDecisions calls the pure functions, also with a state that has been through JSON and for a later time.
func (p *process) readDecisions(snapshot *provisioning.ClusterState) {
	h := p.h
	desired, err := provisioning.Expand(p.shapeInForce())
	if err != nil {
		p.note("Expand", err)
		return
	}
	now := p.driver.Clock(p.Now())
	p.note("Decide", provisioning.Decide(snapshot, desired, now))
	if h.oneIn(5) {
		text, err := snapshot.MarshalJSON()
		snapshot = new(provisioning.ClusterState)
		p.note("UnmarshalJSON", err, snapshot.UnmarshalJSON(text))
	}
	if h.oneIn(5) {
		rebuilt, err := provisioning.NewClusterState(slices.Collect(snapshot.Clone().All())...)
		p.note("NewClusterState", err, provisioning.Decide(rebuilt, desired, now))
	}
	p.note("Decide later", provisioning.Decide(snapshot, desired, now.Add(h.between(0, time.Hour))))
	for spec := range desired.All() {
		if node, exists := snapshot.Node(spec.Node); exists && h.oneIn(4) {
			p.note("DecideNode", string(spec.Node), provisioning.DecideNode(&node, &spec, now))
		}
	}
}

func (p *process) readController() {
	c := p.controller
	p.note("Status", c.Status(), c.ActiveTime(), p.sizes, c.Memos(""))
	explanation := c.ExplainCluster()
	p.note("ExplainCluster", []byte(explanation.String()), explanation.Until, explanation.ListError())
	for _, slot := range c.Slots() {
		key := provisioning.ExternalKey{Run: p.h.shape.RunID, Node: slot.Node, Attempt: slot.Attempt}
		p.note("Slot", slot, slot.LastFailure(), slot.Suspected(), p.driver.Standing(key))
	}
	id := pick(p.h.dice, groupIDs...)
	key := p.anyNode()
	fallback, hasFallback := c.Fallback(id)
	p.note("Fallback", string(id), hasFallback, fallback)
	slotExplanation, exists := c.Explain(key.Node)
	p.note("Explain", string(key.Node), exists, slotExplanation, c.BootLog(key))
	p.note("keeper's view", keeperView(c, id, key))
	p.note("Wait", c.WaitConverged(doneContext, 0), c.WaitReady(doneContext, key.Node), c.WaitStored(doneContext))
}

// readForecasts asks what a shape would do, before it is offered.
func (p *process) readForecasts(shape provisioning.ClusterShape) {
	now := p.Now()
	if desired, err := provisioning.Expand(shape); err == nil {
		p.note("Decide for the new shape", provisioning.Decide(p.driver.Snapshot(), desired, p.driver.Clock(now)))
	}
	var plan provisioning.UpdatePlan
	var err error
	if p.controller != nil {
		plan, err = p.controller.PlanUpdate(shape)
	} else {
		plan, err = p.driver.PlanUpdate(shape, now)
	}
	p.note("PlanUpdate", plan, []byte(plan.String()), err)
	if p.h.oneIn(8) {
		fails := func(spec provisioning.LogicalNodeSpec, operation provisioning.OperationKind) bool {
			return spec.Shape.Image == imageFailsToBoot && operation == provisioning.StartBootstrap
		}
		assumed := provisioning.Assumptions{Join: time.Minute, Fails: fails, Horizon: 30 * time.Minute}
		var forecast provisioning.Forecast
		if p.controller != nil {
			forecast, err = p.controller.Simulate(shape, assumed)
		} else {
			forecast, err = p.driver.Simulate(shape, now, assumed)
		}
		p.note("Simulate", forecast, err)
	}
}

// readWhatIsLeft reads the store and the journal of a process that has ended.
func (p *process) readWhatIsLeft() {
	h := p.h
	billed, err := provisioning.BilledInStore(context.Background(), storeClient{h.store, p})
	h.note("BilledInStore", billed, err)
	if !h.oneIn(12) { // a replay costs more than the process did
		return
	}
	journal := h.mishandle(p.journal.Bytes())
	billed, err = provisioning.BilledInJournal(bytes.NewReader(journal))
	h.note("BilledInJournal", billed, err)
	var options provisioning.ReplayOptions
	if h.oneIn(4) {
		options.Until = h.now.Add(-h.aWhile())
	}
	report, err := provisioning.Replay(bytes.NewReader(journal), options)
	h.note("Replay", report.Lines, report.Inputs, report.Passes, report.First, report.Last, report.Difference, err)
	if report.Driver != nil {
		h.note("Snapshot after the replay", report.Driver.Snapshot())
	}
}

// mishandle returns a journal as somebody may find it later: whole, cut off, damaged, or followed by that of another process.
func (h *history) mishandle(journal []byte) []byte {
	if len(journal) == 0 {
		return journal
	}
	at := h.IntN(len(journal))
	switch h.IntN(8) {
	case 0:
		return journal[:at]
	case 1:
		return slices.Concat(journal[:at], []byte("?"), journal[at+1:])
	case 2:
		return slices.Concat(journal[:at], journal)
	case 3:
		return h.throughBuffer(journal[:bytes.LastIndexByte(journal[:at], '\n')+1], len(journal)/2)
	case 4: // as if a version that decides differently had written it
		return slices.Concat(journal[:at], bytes.Replace(journal[at:], []byte(`"ready":true`), []byte(`"ready":false`), 1))
	}
	return journal
}

// throughBuffer returns what a JournalBuffer of that size passes on. It writes only once, because the fate
// of a second write would depend on the buffer's goroutine.
func (h *history) throughBuffer(lines []byte, size int) []byte {
	var out bytes.Buffer
	buffer := &provisioning.JournalBuffer{Out: &out, Size: size}
	n, err := buffer.Write(lines)
	h.note("JournalBuffer", n, err, buffer.Close(context.Background()), buffer.Dropped())
	return out.Bytes()
}

// shapeInForce returns a copy of the desired state.
func (p *process) shapeInForce() provisioning.ClusterShape {
	if p.controller != nil {
		return p.controller.Shape()
	}
	var shape provisioning.ClusterShape
	var groups []provisioning.NodeGroupSpec
	for _, id := range groupIDs {
		shape = p.driver.ShapeOf(id)
		groups = append(groups, shape.Groups...)
	}
	shape.Groups = groups
	return shape
}

// anyNode returns the key of a node, which usually exists.
func (p *process) anyNode() provisioning.ExternalKey {
	h := p.h
	key := provisioning.ExternalKey{Run: h.shape.RunID}
	for range 4 {
		key.Node = provisioning.NewLogicalNodeID(pick(h.dice, groupIDs...), h.IntN(h.setup.UsualCount+1))
		if node, exists := p.driver.Node(key.Node); exists {
			key.Attempt = node.Attempt
			break
		}
	}
	return key
}
