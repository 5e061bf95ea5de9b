//go:build proof

// This file stops machines and starts them again: at the provider, on the machine, and in a backend.

package judge

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/scaling/reserve"
	"github.com/swactor/provisioning/pool"
)

// switchTimeout is how long a backend waits for the provider's answer to a stop or a start.
const switchTimeout = 30 * time.Second

var errSwitch = errors.New("the machine is protected")

// switchboard is the provider's present trouble with stops and starts, besides the spells.
type switchboard struct {
	fullZone string // during zoneWithoutStarts
	ambush   ambush
}

// switches are what stops and starts have done to a machine.
type switches struct {
	zone          string
	stops, starts int
	haltsAt       time.Duration // when its last stop is complete
	stopsOnTheWay int

	// The fields of its reports; see phonehome/switch.go.
	reboots      int
	arm, confirm string
}

func (m *machine) isArmed() bool { return m.arm == "done" }

func (w *world) setupRuns(m *machine) bool { return w.now < m.createdAt+w.setupTime }

// inThisBoot schedules an event that a stop of the machine cancels.
func (w *world) inThisBoot(m *machine, d time.Duration, do func()) {
	stops := m.stops
	w.after(d, func() {
		if m.stops == stops {
			do()
		}
	})
}

// powerOff stops a machine, whatever it does.
func (w *world) powerOff(m *machine) {
	if m.health != running && m.health != hung {
		return
	}
	w.logf("%v is switched off", m)
	w.judgeShutdown(m)
	m.health, m.haltsAt = switchedOff, w.now+m.between(5*time.Second, 40*time.Second)
	m.agent, m.script = agent{}, script{}
	m.stops++
	m.reports++ // which ends its shim
}

// powerOn starts a stopped machine. Behind phonehome, only an armed one runs its script again.
func (w *world) powerOn(m *machine) {
	if m.health != switchedOff {
		return
	}
	w.logf("%v is switched on", m)
	wakes := m.isArmed() || !w.phonesHome
	m.health, m.arm, m.confirm = running, "", ""
	m.starts++
	m.ranUnasked = m.ranUnasked || m.errand != toStart
	switch delay := m.between(5*time.Second, 25*time.Second); {
	case !wakes:
		if m.health = hung; !m.ranUnasked { // or that boot has used up its script
			w.charge(unarmedStop, "%v has no script for this boot", m)
		}
	case w.during(failingWakes):
		w.verdict.seen[failedWaking]++
		m.health = hung
	case w.phonesHome:
		m.reboots++
		w.inThisBoot(m, delay, func() { w.runScript(m) })
	default:
		m.started = true
		w.inThisBoot(m, delay, func() { w.join(m) })
	}
}

// switchFields returns the part of a report that concerns stops and starts.
func (m *machine) switchFields() string {
	return fmt.Sprintf("&boot=%d&arm=%s&confirm=%s", 1+m.reboots, m.arm, m.confirm)
}

// obeySwitch follows the orders arm and confirm, and disarms a machine that is to end.
func (w *world) obeySwitch(m *machine, order string) {
	word, confirms := strings.CutPrefix(order, "confirm ")
	switch {
	case order == "drain", order == "stop":
		m.arm = ""
	case w.state(m) != "ready":
	case confirms:
		m.confirm = word
	case !strings.HasPrefix(order, "arm\n"), m.arm != "":
	case w.during(failingArms):
		w.verdict.seen[failedArming]++
		m.arm = "cannot-write"
	default:
		m.arm = "done"
	}
}

// lacksRoomFor reports whether the provider would refuse to start a machine, for lack of capacity or quota.
func (w *world) lacksRoomFor(m *machine) error {
	switch {
	case w.during(soldOut), w.isSoldOut(m.group.spec.GroupID), w.lacks(m.zone), w.during(zoneWithoutStarts) && m.zone == w.fullZone:
		return provisioning.ErrCapacity
	case w.during(atQuota) && len(w.machines)-len(w.stoppedMachines()) >= w.quota:
		return provisioning.ErrQuota
	}
	return nil
}

func (backend) ValidateSwitch(provisioning.NodeGroupSpec) []provisioning.ShapeFault { return nil }

func (b backend) SwitchOff(_ context.Context, req provisioning.FollowRequest) error {
	m := b.leases[req.Lease]
	return b.callSwitch(m, toStop, func() error {
		switch {
		case m.health == dead, m.health == gone:
			return provisioning.ErrLeaseLost
		case m.health != switchedOff && b.during(refusingStops):
			b.verdict.seen[refusedStop]++
			return provisioning.Rejected(errSwitch)
		}
		if b.powerOff(m); b.now < m.haltsAt {
			return provisioning.ErrStillWorking
		}
		return nil
	})
}

func (b backend) SwitchOn(_ context.Context, req provisioning.FollowRequest) error {
	m := b.leases[req.Lease]
	return b.callSwitch(m, toStart, func() error {
		switch lack := b.lacksRoomFor(m); {
		case m.health == dead, m.health == gone:
			return provisioning.ErrLeaseLost
		case m.health != switchedOff:
		case b.now < m.haltsAt:
			return provisioning.ErrStillWorking
		case lack != nil:
			b.verdict.seen[soldOutStart]++
			return provisioning.Rejected(lack)
		case b.during(refusingStarts):
			b.verdict.seen[refusedStart]++
			return provisioning.Rejected(errSwitch)
		}
		b.powerOn(m)
		return nil
	})
}

// callSwitch makes a call that may lose its answer, or arrive long after its caller has given up.
func (b backend) callSwitch(m *machine, what errand, effect func() error) error {
	ambushed := b.ambush.waitsFor == what && b.process == b.caller
	if !ambushed && (!b.during(lateSwitches) || b.random.IntN(3) > 0) {
		arrived := false
		err := b.callProvider(func() error {
			arrived = true
			return effect()
		})
		if arrived && (errors.Is(err, provisioning.ErrAmbiguous) || b.during(losingSwitchAnswers) && b.random.IntN(2) == 0) {
			b.verdict.seen[lostSwitch]++
			return provisioning.ErrAmbiguous
		}
		return err
	}
	if !b.caller.reaches() {
		return errDown
	}
	b.delay(m, what, effect)
	if strike := b.ambush.strike; ambushed {
		b.ambush = ambush{}
		strike()
	}
	b.sleep(switchTimeout)
	return provisioning.ErrAmbiguous
}

// delay lets a call arrive within a quarter of an hour.
func (b backend) delay(m *machine, what errand, effect func() error) {
	late, stops := lateStart, 0
	if what == toStop {
		late, stops = lateStop, 1
	}
	m.stopsOnTheWay += stops
	b.after(between(b.random, 10*time.Second, 15*time.Minute), func() {
		m.stopsOnTheWay -= stops
		result := effect()
		b.logf("%v: a %s, with the result %v", m, late, result)
		b.verdict.seen[late]++
		if !b.caller.leads() {
			b.verdict.seen[orphanedSwitch]++
		}
		if b.during(storeFailing) {
			b.verdict.seen[unstoredSwitch]++
		}
	})
}

// The next three methods make the backend without phonehome a pool.Stopper.

func (backend) ValidateStop(provisioning.NodeGroupSpec) []provisioning.ShapeFault { return nil }

func (b backend) StopMachine(ctx context.Context, req provisioning.FollowRequest) error {
	if b.setupRuns(b.leases[req.Lease]) {
		return reserve.ErrPostponed
	}
	return b.SwitchOff(ctx, req)
}

func (b backend) StartMachine(ctx context.Context, req provisioning.FollowRequest) error {
	if err := b.SwitchOn(ctx, req); err != nil {
		return err
	}
	if m := b.leases[req.Lease]; !b.reachable(m) || !m.takesJobs() {
		return provisioning.RetryAfter(provisioning.ErrStillWorking, 5*time.Second) // which is faster to simulate
	}
	return nil
}

type followingStopper interface {
	pool.Stopper
	provisioning.Follower
}

// watchedStopper is either backend, with notes of what the verdict has to know. The reserve makes its
// calls when a commit or a timer wakes it, so each has to take its turn.
type watchedStopper struct {
	followingStopper
	caller *process
}

func (b watchedStopper) StopMachine(ctx context.Context, req provisioning.FollowRequest) error {
	return b.watch(ctx, req.Lease, toStop, func() error { return b.followingStopper.StopMachine(ctx, req) })
}

func (b watchedStopper) StartMachine(ctx context.Context, req provisioning.FollowRequest) error {
	return b.watch(ctx, req.Lease, toStart, func() error { return b.followingStopper.StartMachine(ctx, req) })
}

func (b watchedStopper) watch(ctx context.Context, lease provisioning.ProviderLeaseID, what errand, call func() error) error {
	w := b.caller.world
	w.takeTurn(string(lease))
	m := w.leases[lease]
	if w.process == b.caller {
		w.noteErrand(ctx, m, what)
	}
	err := call()
	if w.takeTurn(string(lease)); w.process == b.caller && m.errand == what {
		w.noteAnswer(m, err)
	}
	return err
}

// LookupEndpoint is the last call of a start.
func (b watchedStopper) LookupEndpoint(ctx context.Context, req provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	w := b.caller.world
	w.takeTurn(string(req.Lease))
	found, err := b.followingStopper.LookupEndpoint(ctx, req)
	if m := w.leases[req.Lease]; err == nil && m.errand == toStart && m.woke && w.process == b.caller {
		w.noteStarted(m)
	}
	return found, err
}

func (b watchedStopper) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	b.caller.world.takeTurn("list")
	return b.followingStopper.ListMachines(ctx, run)
}

// Follow, like a list, has waited until the tenant has read its memos.
func (b watchedStopper) Follow(ctx context.Context, req provisioning.FollowRequest) error {
	b.caller.world.takeTurn("follow " + string(req.Lease))
	return b.followingStopper.Follow(ctx, req)
}
