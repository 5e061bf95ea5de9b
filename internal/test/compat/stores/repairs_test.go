// This file has the scenarios of what a controller has learned about its repairs and rollouts. They need records of version 5.

package stores

import (
	"bytes"
	"context"
	"errors"
	"net"
	"slices"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/compat/stores/internal/fixture"
)

const (
	secondIsCutOff     trouble = "w-1 cannot be reached"
	secondLosesAnswers trouble = "the answers of w-1 are lost"
	manyAreSick        trouble = "the checks of w-0 to w-4 fail, and there is no capacity"
	allAreSick         trouble = "all checks fail"
	newImageIsSoldOut  trouble = "there is no capacity for the image v2"
	bootsAreSlow       trouble = "a boot takes 40 minutes"
)

// A shakyCloud is a cloud with health checks, and with those troubles.
type shakyCloud struct{ *cloud }

func (c shakyCloud) CreateLease(ctx context.Context, req p.CreateLeaseRequest) (p.CreateLeaseResult, error) {
	_, exists := c.adopt(req.Key)
	isSoldOut := c.suffers(manyAreSick) || c.suffers(newImageIsSoldOut) && req.Spec.Shape.Image == "v2"
	if isSoldOut && !exists && !req.AdoptOnly {
		return p.CreateLeaseResult{}, p.Rejected(p.ErrCapacity)
	}
	return c.cloud.CreateLease(ctx, req)
}

func (c shakyCloud) StartBootstrap(ctx context.Context, req p.StartBootstrapRequest) (p.StartBootstrapResult, error) {
	if !c.suffers(bootsAreSlow) {
		return c.cloud.StartBootstrap(ctx, req)
	}
	session := p.BootstrapSessionID("session-" + req.Lease)
	time.AfterFunc(40*time.Minute, func() { req.Sink.Joined(session, p.SwactorID("agent-"+req.Lease)) })
	return p.StartBootstrapResult{Session: session}, nil
}

func (c shakyCloud) CheckNode(_ context.Context, req p.CheckNodeRequest) error {
	if c.suffers(allAreSick) || c.suffers(manyAreSick) && req.Key.Node <= "w-4" {
		return errors.New("no answer")
	}
	return c.callFailure(req.Key)
}

func (c shakyCloud) DrainNode(ctx context.Context, req p.DrainNodeRequest) error {
	if err := c.callFailure(req.Key); err != nil {
		return err
	}
	return c.cloud.DrainNode(ctx, req)
}

// callFailure returns the error of each call to a machine, or nil if that is reached.
func (c shakyCloud) callFailure(key p.ExternalKey) error {
	switch {
	case key.Node == "w-1" && c.suffers(secondIsCutOff):
		return &net.OpError{Op: "dial", Net: "tcp", Err: errors.New("no route to host")}
	case key.Node == "w-1" && c.suffers(secondLosesAnswers):
		return errors.New("connection reset")
	}
	return nil
}

// shakyProgram runs the group "w", and leaves all that this does not set to the defaults.
func shakyProgram(workers p.NodeGroupSpec) program {
	workers.GroupID = "w"
	workers.Shape.Image = "v1"
	return program{open: func(w *world) process {
		shape := p.ClusterShape{RunID: run, Groups: []p.NodeGroupSpec{workers}}
		return w.openController(p.ControllerConfig{Shape: shape, Backend: shakyCloud{w.cloud}})
	}}
}

var (
	oneWorker    = shakyProgram(p.NodeGroupSpec{Count: 1})
	threeWorkers = shakyProgram(p.NodeGroupSpec{Count: 3})
)

var repairScenarios = []scenario{
	{
		name: "removed-group-serves", program: threeWorkers, trouble: agentsAreSilent,
		reach: fromReady(3, func(w *world) {
			w.cloud.suffer(agentsAreSilent)
			w.update(func(shape *p.ClusterShape) { shape.Group("w").GroupID = "next" })
			w.wait(time.Minute)
		}),
		then: func(w *world) { w.expectKept(20*time.Minute, "w-0") },
	},
	{name: "revocable-drain", program: threeWorkers, reach: fromReady(3, drainInto(secondIsCutOff, `"revocableByCheck":true`)), then: keepSecond},
	{
		name: "maybe-drained", program: threeWorkers, reach: fromReady(3, drainInto(secondLosesAnswers, `"mayBeDrained":true`)),
		underWay: []string{"drain w-1 v1", "destroy w-1 v1", "rent w-1 v1"},
	},
	{
		name: "probe-beyond-the-limit", trouble: manyAreSick,
		program: shakyProgram(p.NodeGroupSpec{Count: 20, Health: p.Health{ToleranceSeconds: 300, MaxUnreplaced: 2}}),
		reach:   fromReady(20, probeOnce), then: keepProbeDelay,
	},
	{name: "check-has-passed", program: oneWorker, trouble: allAreSick, reach: fromReady(1, stay), then: func(w *world) { w.awaitChange("destroy w-0 v1") }},
	{
		name: "short-for-a-while", program: threeWorkers, trouble: newImageIsSoldOut,
		reach: fromReady(3, runShort), then: haltInTime, underWay: []string{"rent w-? v1"},
	},
	{name: "halted-for-a-shortage", program: threeWorkers, reach: fromReady(3, haltTwice), then: resumeAfter(80*time.Minute, 100*time.Minute)},
	{name: "short-of-everything", program: oneWorker, reach: fromReady(1, haltWithoutFallback), then: resumeAfter(10*time.Minute, time.Hour)},
	{name: "boot-limit-doubled", program: oneWorker, trouble: agentsAreSilent, reach: doubleBootLimit, then: doubleOnlyOnce},
	{name: "slow-image", program: oneWorker, trouble: bootsAreSlow, reach: bootSlowly, then: waitForSlowBoots},
	{name: "image-was-ready", program: oneWorker, trouble: agentsAreSilent, reach: fromReady(1, stay), then: keepBootLimit},
	{
		name: "extra-surge", program: shakyProgram(p.NodeGroupSpec{Count: 4, Rollout: p.Rollout{Surge: 1}}), trouble: agentsAreSilent,
		reach: fromReady(4, wantSlotsAgain),
	},
}

// awaitState waits until the JSON form of the only cluster has a text.
func (w *world) awaitState(limit time.Duration, text string) {
	w.t.Helper()
	w.await(limit, "the state has "+text, func() bool {
		return bytes.Contains(fixture.Encode(w.t, w.process.controllers()[0].Snapshot()), []byte(text))
	})
}

// leaseOf returns "" for a slot without a machine.
func (w *world) leaseOf(slot p.LogicalNodeID) p.ProviderLeaseID {
	machines := w.cloud.machines()
	if at := slices.IndexFunc(machines, func(m machine) bool { return m.Key.Node == slot }); at >= 0 {
		return machines[at].Lease
	}
	return ""
}

// awaitSuccessor waits until a slot has another machine than now.
func (w *world) awaitSuccessor(limit time.Duration, slot p.LogicalNodeID) {
	w.t.Helper()
	last := w.leaseOf(slot)
	w.await(limit, string(slot)+" gets a new machine", func() bool { return w.leaseOf(slot) != "" && w.leaseOf(slot) != last })
}

// expectKept expects that a slot keeps its machine for some time.
func (w *world) expectKept(d time.Duration, slot p.LogicalNodeID) {
	w.t.Helper()
	lease := w.leaseOf(slot)
	w.wait(d)
	w.assert(lease != "" && w.leaseOf(slot) == lease, string(slot)+" keeps its machine for "+d.String())
}

// lose takes the machine of a slot away, and tells the controller.
func (w *world) lose(slot p.LogicalNodeID) {
	w.t.Helper()
	key := w.keyOf(slot)
	w.cloud.vanish(slot)
	w.assert(w.controller.Lost(key.Token(), "it was deleted"), "the loss is taken")
}

// drainInto returns steps after which w-1 is suspected, and its drain has failed for a minute.
func drainInto(what trouble, state string) func(*world) {
	return func(w *world) {
		w.cloud.suffer(what)
		w.awaitState(time.Hour, state)
		w.wait(time.Minute)
	}
}

func keepSecond(w *world) {
	w.awaitReady(3)
	w.expectChanges()
}

// probeOnce ends 90 minutes after a group at its limit has given up one more machine.
func probeOnce(w *world) {
	w.cloud.suffer(manyAreSick)
	w.awaitState(6*time.Hour, `"probes":1`)
	w.wait(90 * time.Minute)
}

// keepProbeDelay expects the second probe two hours after the first, and the third no sooner than four hours after that.
func keepProbeDelay(w *world) {
	w.wait(25 * time.Minute)
	w.assert(len(w.cloud.machines()) == 17, "the second probe waits")
	w.wait(10 * time.Minute)
	w.assert(len(w.cloud.machines()) == 16, "the second probe takes one machine")
	w.wait(3 * time.Hour)
	w.assert(len(w.cloud.machines()) == 16, "the third probe waits")
}

// runShort gives a machine back for an image that cannot be had, and lets three of the five minutes until a halt pass.
func runShort(w *world) {
	w.cloud.suffer(newImageIsSoldOut)
	w.setImage("v2")
	w.awaitState(time.Hour, `"shortSince"`)
	w.wait(3 * time.Minute)
}

func haltInTime(w *world) {
	w.await(3*time.Minute, "the rollout halts", func() bool { return w.workers().Halted > 0 })
}

// haltTwice ends 30 minutes into the second halt, which lasts for two hours.
func haltTwice(w *world) {
	runShort(w)
	w.awaitState(3*time.Hour, `"shortageHalts":2`)
	w.wait(30 * time.Minute)
}

// haltWithoutFallback lets the provider refuse the old image too. Only then does a group of one resume by itself.
func haltWithoutFallback(w *world) {
	w.cloud.suffer(soldOut)
	w.setImage("v2")
	w.awaitState(time.Hour, `"shortOfAll":true`)
	w.cloud.suffer(newImageIsSoldOut)
	w.await(time.Hour, "the old image is back", func() bool { return w.workers().Up == 1 })
}

// resumeAfter expects that a halt ends by itself between two times.
func resumeAfter(earliest, latest time.Duration) func(*world) {
	return func(w *world) {
		w.wait(earliest)
		w.expectChanges()
		w.await(latest-earliest, "the rollout goes on", func() bool {
			return slices.ContainsFunc(w.cloud.machines(), func(m machine) bool { return m.Image == "v2" })
		})
	}
}

// doubleBootLimit lets the first boot of a new image time out. The boot of w-1 has begun 15 minutes later, and still runs.
func doubleBootLimit(w *world) {
	w.cloud.suffer(agentsAreSilent)
	w.update(func(shape *p.ClusterShape) {
		shape.Group("w").Shape.Image = "v2"
		shape.Group("w").Rollout = p.Rollout{MaxUnavailable: p.Percent(100), HaltAfter: -1}
	})
	w.wait(15 * time.Minute)
	w.setCount(2)
	w.awaitState(time.Hour, `"bootDoublings":1`)
	w.wait(2 * time.Minute)
}

// doubleOnlyOnce expects that the timeout of w-1 belongs to the round that has been counted, so its successor gets an hour.
func doubleOnlyOnce(w *world) {
	w.awaitSuccessor(time.Hour, "w-1")
	w.expectKept(50*time.Minute, "w-1")
	w.awaitSuccessor(25*time.Minute, "w-1")
}

func bootSlowly(w *world) {
	w.cloud.suffer(bootsAreSlow)
	w.update(func(shape *p.ClusterShape) { shape.Group("w").Shape.Image = "v2" })
	w.awaitState(3*time.Hour, `"bootDoublingsNeeded":1`)
	w.wait(30 * time.Minute)
}

// waitForSlowBoots expects that neither a repair nor the next image loses a machine to the usual limit of 30 minutes.
func waitForSlowBoots(w *world) {
	w.lose("w-0")
	w.awaitSuccessor(10*time.Minute, "w-0")
	w.expectKept(50*time.Minute, "w-0")
	w.setImage("v3")
	w.awaitChange("rent w-0 v3")
	w.expectKept(50*time.Minute, "w-0")
}

// keepBootLimit expects that an image which has been ready gets no more time after a timeout.
func keepBootLimit(w *world) {
	w.lose("w-0")
	for range 3 {
		w.awaitSuccessor(45*time.Minute, "w-0")
	}
}

// wantSlotsAgain raises a count while three machines finish their work, so stand-ins beyond the surge take their places. The
// work then ends, and the new machines of those slots are still booting.
func wantSlotsAgain(w *world) {
	w.cloud.suffer(nodesWork)
	w.setCount(1)
	w.setCount(4)
	w.awaitState(time.Hour, `"extraSurge":3`)
	w.wait(2 * time.Minute)
	w.cloud.suffer(agentsAreSilent)
	w.awaitSuccessor(time.Hour, "w-3")
	w.wait(2 * time.Minute)
}
