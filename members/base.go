// This file has what all components of a tenant share.

package members

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/conditions/wording"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/tag"
	"github.com/swactor/provisioning/members/internal/clock"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

const lookInterval = time.Second

// base has the view of a group, and the way to its controller.
type base struct {
	*group.View

	keeper   *shared
	peers    map[provisioning.NodeGroupID]*tenant // the tenants of View.Peers
	given    Group                                // the view has the Count and StopTimeout that are in force
	declared bool                                 // it was given to New; otherwise it is only needed

	// These come from the configuration of the controller.
	hasOtherTenant bool                        // so this one never serves
	checker        provisioning.Checker        // the backend, or nil
	follower       provisioning.Follower       // the backend, or nil
	drainTimeout   time.Duration               // 0 unless the group sets one
	logger         atomic.Pointer[slog.Logger] // nil for the default

	controller *provisioning.Controller // the last one that it has served, or nil
	runID      provisioning.RunID       // of that controller
	deliveries int                      // to controllers; only the audit of the idler reads it

	epoch      epoch // 0 until it or a predecessor has served
	isReplaced atomic.Bool

	began      chan struct{} // closed after the first look of the first Serve
	wake       chan struct{} // asks Serve for a step now
	rousesSoon bool          // Serve is about to be woken

	// wallAt and activeAt are readings of both clocks at one moment; see readClock.
	wallAt   time.Time
	activeAt clock.Instant
}

func (b *base) log() *slog.Logger { return cmp.Or(b.logger.Load(), slog.Default()) }

// isSized reports whether the keeper sets the count of the group.
func (b *base) isSized() bool { return b.given.isSized() }

// NeedsAddressesOf reports whether a group is in the list (M1), or has to know its own addresses.
func (b *base) NeedsAddressesOf(group string) bool {
	id := provisioning.NodeGroupID(group)
	return id == b.ID && (b.ListsItself() || b.given.WaitForAddress) || slices.Contains(b.Needs, id)
}

// WriteFor implements [core.Members].
func (b *base) WriteFor(reader wording.Reader) { b.Reader = reader }

// WorkOf implements [core.Members].
func (b *base) WorkOf(spec provisioning.NodeGroupSpec) string { return b.Kind.WorkOf(&spec) }

// Began implements [core.Members].
func (b *base) Began() <-chan struct{} { return b.began }

func (b *base) awaitFirstLook(ctx context.Context) error {
	select {
	case <-b.began:
		return nil
	default:
	}
	if b.KeepsData { // The time of a drain runs until it is held, so do not wait.
		return fmt.Errorf("%w: the state of the other members is not known yet", provisioning.ErrDrainHeld)
	}
	select {
	case <-b.began:
		return nil
	case <-ctx.Done():
		return provisioning.NotStarted(context.Cause(ctx))
	}
}

func (b *base) useController(c *provisioning.Controller) {
	b.controller = c
	b.Records = controllerRecords{c.Driver(), c}
}

func (b *base) serves(c *provisioning.Controller) bool { return b.IsServed && b.controller == c }

// readClock sets Now. The controller's clock stands still while the store fails, and a report from before
// such an outage would look fresh after it. So after such a lag, readClock also makes all members show their health again.
func (b *base) readClock() {
	wall := time.Now()
	b.Now = clock.Instant(b.controller.ActiveTime())
	b.Wall = wall
	monotonicElapsed := wall.Sub(b.wallAt) // this clock stands still while the host sleeps
	wallElapsed := wall.Round(0).Sub(b.wallAt)
	lag := max(monotonicElapsed, wallElapsed) - b.Now.Since(b.activeAt)
	if lag > group.MaxLag {
		b.keeper.mu.endRests()
		b.ListenAnew()
	}
	if core.Root.AwaitsFollows(b.controller) { // a machine is not silent before the backend takes its reports
		b.ListensSince = b.Now
	}
	if lag > group.MaxLag || lag < 0 {
		b.alignClocks(wall, b.Now)
	}
}

func (b *base) alignClocks(wall time.Time, active clock.Instant) {
	b.wallAt = wall
	b.activeAt = active
}

// carryOut passes verdicts on. If failed machines are kept for inspection, it first calls the machine unproven, because the
// controller keeps no other.
func (b *base) carryOut(verdicts []group.Verdict) {
	for _, v := range verdicts {
		if v.Kind == provisioning.AgentFailed && b.KeepsFailed {
			b.deliver(v.Machine, provisioning.NodeUnproven, "")
		}
		b.deliver(v.Machine, v.Kind, v.Reason)
	}
}

func (b *base) deliver(m *machine.Machine, kind provisioning.ObservationKind, reason string) {
	o := provisioning.Observation{Kind: kind, Node: m.Key.Node, Attempt: m.Attempt(), Reason: reason}
	if kind == provisioning.NodeSuspected {
		o.Tag = tag.ByTenant // or it would count as the word of the service
	}
	b.observe(o)
}

func (b *base) observe(o provisioning.Observation) {
	b.deliveries++
	b.controller.Deliver(o)
}

// rouse asks Serve for a step.
func (b *base) rouse() {
	select {
	case b.wake <- struct{}{}:
	default:
	}
}

// rouseSoon has Serve take a step soon, which stores the founders and reviews the held reports.
func (b *base) rouseSoon() {
	if b.rousesSoon {
		return
	}
	b.rousesSoon = true
	time.AfterFunc(leastLookGap, func() {
		b.keeper.mu.Lock()
		defer b.keeper.mu.Unlock()
		b.rousesSoon = false
		b.rouse()
	})
}
