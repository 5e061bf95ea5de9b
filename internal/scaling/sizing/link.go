// This file makes the calls of the controller.

package sizing

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/internal/scaling/reserve"
)

// View is what the controller says about a group as a whole.
type View struct {
	Run provisioning.RunID
	// Err says why the shape lacks the group: [provisioning.ErrTeardown], or it wraps
	// [provisioning.ErrUnknownGroup]. Make no plan then.
	Err  error
	Spec *provisioning.NodeGroupSpec // read-only; nil with Err
	Boot provisioning.BootSpec       // of the group
	// MinReady is how long a ready node takes to count as up. Returns says that nodes move to better alternatives.
	MinReady time.Duration
	Returns  bool

	layout
	generation   uint64
	tries        int  // overdue creates that may wait beside each machine that is needed
	takesTurns   bool // it has a maximum age, or a rollout that is not halted
	halts        bool // failures can halt its rollout
	halted       bool
	capped       bool // the spending cap holds a slot back
	hasCap       bool
	atLimit      bool // the group had reached Health.MaxUnreplaced at the last sweep
	isShort      bool // it had given up machines without a successor then
	awaitsCanary bool
	paused       bool

	maxSpend float64
	prices   []float64 // of its alternatives
	asked    bool      // the jobs of another group wait for the cap or a quota
	stocks   bool      // the group has a Warm or a Reserve that may yield

	// Active is [provisioning.Controller.ActiveTime] at the reading.
	Active time.Duration
}

// Paused reports whether the cluster is paused.
func (v *View) Paused() bool { return v.paused }

// Asked reports whether the jobs of another group wait for the spending cap or a quota.
func (v *View) Asked() bool { return v.asked }

// Link connects the sizing of one group to its controller. It reads no other group. It is not
// safe for concurrent use, and must not be called from OnEvent.
type Link struct {
	controller *provisioning.Controller
	group      provisioning.NodeGroupID
	reserve    *reserve.Term
	view       View
	status     provisioning.GroupStatus
	statusAt   time.Time

	slotWaits   []provisioning.Wait // of a slot without a machine
	slotWaitsAt time.Time
}

// NewLink returns the link of a group without a reserve.
func NewLink(c *provisioning.Controller, group provisioning.NodeGroupID) *Link {
	return &Link{controller: c, group: group}
}

// Reserve returns the state of the stopped machines. Unlike the link, that is safe for concurrent use.
func (l *Link) Reserve() *reserve.Term { return l.reserve }

// Read returns the view of the group. Call it after reading the nodes, so that a node that has
// left is not seen in the seat of its successor.
func (l *Link) Read(sweep bool) View {
	driver, v := l.controller.Driver(), &l.view
	if driver.Generation() != v.generation {
		*v = l.readShape()
	}
	if sweep && v.Spec != nil {
		l.status = driver.StatusOf(l.group)
	}
	v.halted, v.capped = v.halts && l.status.Halted > 0, v.hasCap && l.status.Capped
	v.atLimit = l.status.AtLimit != ""
	v.isShort = l.status.Unreplaced > 0
	isRollingOut := !l.status.RolloutSince.IsZero() && !v.halted
	v.takesTurns = v.Spec != nil && (v.Spec.Health.MaxAgeSeconds > 0 || isRollingOut)
	v.seats, v.awaitsCanary, v.paused = seatsOf(driver.Covers(l.group)), driver.AwaitsCanary(l.group), driver.Paused()
	v.Active = l.controller.ActiveTime()
	return *v
}

func (l *Link) readShape() View {
	shape := l.controller.Driver().ShapeOf(l.group)
	v := View{Run: shape.RunID, generation: shape.Generation, hasCap: shape.MaxSpendPerHour > 0, maxSpend: shape.MaxSpendPerHour}
	switch g := l.controller.Driver().EffectiveGroup(l.group); {
	case g != nil:
		v.count, v.except, v.Boot, v.Spec = g.Count, g.Except, g.Boot, g
		v.MinReady, v.Returns = time.Duration(g.Rollout.MinReadySeconds)*time.Second, g.Capacity.ReturnAfterSeconds > 0
		v.tries = max(1, len(g.Capacity.Alternatives)-1)
		v.halts = g.Rollout.HaltAfter > 0
		for _, a := range g.Capacity.Alternatives {
			v.prices = append(v.prices, a.PricePerHour)
		}
	case l.controller.Status().TearingDown:
		v.Err = provisioning.ErrTeardown
	default:
		v.Err = fmt.Errorf("%w: %s", provisioning.ErrUnknownGroup, l.group)
	}
	return v
}

// Apply carries a plan out, with at most one update of the shape. The errors are those of
// [provisioning.Controller.Retire] and [provisioning.Controller.Update].
func (l *Link) Apply(ctx context.Context, p Plan) (err error) {
	for _, key := range p.start {
		l.reserve.Start(key)
	}
	for _, key := range p.stop {
		l.reserve.Stop(key)
	}
	for _, key := range p.lost {
		const why = "it has no job, and does not answer"
		driver := l.controller.Driver()
		n := lifecycle.InSlot(driver, key.Node)
		switch {
		case driver.Paused(): // a pause keeps silent machines, but not lost ones
		case n.Phase == lifecycle.Suspected && core.Root.CutOff(l.controller)(key): // its silence may be the fault of the service, and says nothing against its spec
		case n.HasData: // from before its group was scaled; Lost would be the word of a person
			l.controller.Deliver(provisioning.Observation{Kind: provisioning.NodeLost, Node: key.Node, Attempt: key.Attempt, Reason: why})
		default:
			l.controller.Lost(key.Token(), why)
		}
	}
	for _, key := range p.failed {
		l.controller.Deliver(provisioning.Observation{Kind: provisioning.AgentFailed, Node: key.Node, Attempt: key.Attempt,
			Reason: "the machine does not report, and has had twice as long as the last boots of its image took"})
	}
	if p.isSupplied {
		l.controller.Deliver(provisioning.Observation{Kind: core.GroupSupplied, Node: provisioning.LogicalNodeID(l.group)})
	}
	for _, key := range p.inTheWay {
		l.controller.Deliver(provisioning.Observation{Kind: core.InTheWay, Node: key.Node, Attempt: key.Attempt})
	}
	for _, r := range p.retire {
		err = errors.Join(err, l.controller.Retire(ctx, r.key, r.reason))
	}
	if !p.Resizes() {
		return err
	}
	width := max(p.width, l.view.count) // somebody may have lowered Count since the view
	return errors.Join(err, l.controller.Update(ctx, func(shape *provisioning.ClusterShape) {
		g := shape.Group(l.group)
		if g == nil {
			return
		}
		widen(g, width)
		except := slices.DeleteFunc(g.Except, func(seat int) bool {
			_, added := slices.BinarySearch(p.add, seat)
			return added
		})
		except = append(except, p.release...)
		slices.Sort(except)
		g.Except = slices.Compact(except)
	}))
}

// TakeLost removes the machines from the plan that it would report as lost, and returns them. It
// is for a user that does not assign the jobs, and so has to keep new ones from them first.
func (p *Plan) TakeLost() (lost []provisioning.ExternalKey) {
	lost, p.lost = p.lost, nil
	return lost
}

// Why returns why the jobs waited when a plan was made.
func (l *Link) Why(p Plan, now time.Time) Wait {
	w := p.outlook.Wait
	if p.outlook.needsStatus() {
		if now.Sub(l.statusAt) >= time.Second { // the status looks at each node of the group
			l.status, l.statusAt = l.controller.Driver().StatusOf(l.group), now
		}
		w = p.outlook.with(l.status)
	}
	if !p.outlook.hasSample {
		return w
	}
	if now.Sub(l.slotWaitsAt) >= time.Second { // so may an explanation
		l.slotWaits, l.slotWaitsAt = nil, now
		if e, exists := l.controller.Explain(provisioning.NewLogicalNodeID(l.group, p.outlook.sample)); exists {
			l.slotWaits = e.Waits()
		}
	}
	return w.heldBy(l.slotWaits)
}
