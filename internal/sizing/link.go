// This file makes the calls of the controller.

package sizing

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/swactor/provisioning"
)

// View is what the controller says about a group as a whole.
type View struct {
	Run provisioning.RunID
	// Err says why the shape lacks the group: [provisioning.ErrTeardown], or it wraps
	// [provisioning.ErrUnknownGroup]. Make no plan then.
	Err error

	layout
	generation   uint64
	tries        int  // overdue creates that may wait beside each machine that is needed
	judged       bool // the nodes are checked, and their failures can halt a rollout
	onTrial      bool // they are judged, and the spec is not the fallback yet
	awaitsCanary bool
	paused       bool
}

// Link connects the sizing of one group to its controller. It reads no other group. It is not
// safe for concurrent use, and must not be called from OnEvent.
type Link struct {
	controller *provisioning.Controller
	group      provisioning.NodeGroupID
	view       View
	status     provisioning.GroupStatus
	statusAt   time.Time
}

// NewLink returns the link of a group.
func NewLink(c *provisioning.Controller, group provisioning.NodeGroupID) *Link {
	return &Link{controller: c, group: group}
}

// Read returns the view of the group. Call it after reading the nodes, so that a node that has
// left is not seen in the seat of its successor.
func (l *Link) Read(sweep bool) View {
	driver, v := l.controller.Driver(), &l.view
	changed := driver.Generation() != v.generation
	if changed {
		*v = l.readShape()
	}
	if v.judged && (changed || sweep) {
		_, v.onTrial = l.controller.Fallback(l.group)
	}
	v.seats, v.awaitsCanary, v.paused = seatsOf(driver.Covers(l.group)), driver.AwaitsCanary(l.group), driver.Paused()
	return *v
}

func (l *Link) readShape() View {
	shape := l.controller.Driver().ShapeOf(l.group)
	v := View{Run: shape.RunID, generation: shape.Generation}
	switch g := shape.Group(l.group); {
	case g != nil:
		v.count, v.except = g.Count, g.Except
		v.tries = max(1, len(g.Capacity.Alternatives)-1)
		v.judged = g.Health.ToleranceSeconds > 0 && g.Rollout.HaltAfter > 0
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
	for _, key := range p.lost {
		if !l.controller.Driver().Paused() { // a pause keeps silent machines, but not lost ones
			l.controller.Lost(key.Token(), "it has no job, and does not answer")
		}
	}
	for _, key := range p.retire {
		err = errors.Join(err, l.controller.Retire(ctx, key, "it takes no more jobs"))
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
	if !p.outlook.needsStatus() {
		return p.outlook.Wait
	}
	if now.Sub(l.statusAt) >= time.Second { // the status looks at each node of the group
		l.status, l.statusAt = l.controller.Driver().StatusOf(l.group), now
	}
	return p.outlook.with(l.status)
}
