// This file sets the count of a gang, a task or a sidecar, which moves between 0 and the size that the program has asked for
// (M8, M14).

package members

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/seam"
	"github.com/swactor/provisioning/members/internal/clock"
	"github.com/swactor/provisioning/members/internal/group"
)

// EndRest lets a gang that has given its machines back try again at once, as after you have raised a quota. Its next
// rest is the shortest again. It does nothing for any other group, and unlike [Retry] it ends no halt and runs no task again.
// A new spec, size or spending cap ends a rest too, but a restart of the service does not.
//
// It is safe for concurrent use, and may be called before c runs.
func EndRest(c *provisioning.Controller, group provisioning.NodeGroupID) {
	if t, kept := tenantOf(c, group); kept {
		t.keeper.mu.Lock()
		defer t.keeper.mu.Unlock()
		t.Kind.EndRestSoon()
	}
}

// sizer knows the size of a group, and sets its count.
type sizer struct {
	*base
	memos *memos

	asked     seam.AskedSize
	changed   func()                   // wakes WaitConverged; may be nil
	resizedIn *provisioning.Controller // whose count a step has last tried to set
}

// readSize takes the size from the starting shape if the program has left it open. spec may be nil.
func (sz *sizer) readSize(spec *provisioning.NodeGroupSpec) {
	isOpen := sz.isSized() && sz.asked.FromShape && (sz.asked.Size == 0 || !sz.IsServed)
	if isOpen && spec != nil && spec.Count > 0 {
		sz.Count = spec.Count
		sz.asked.Size = spec.Count
	}
}

func (sz *sizer) AskedSize() seam.AskedSize {
	sz.keeper.mu.Lock()
	defer sz.keeper.mu.Unlock()
	return sz.asked
}

// AtStart sets a count that matters only if the stored shape lacks the group. The first gang then rents at once, and the others in
// turn (M8). A task and its sidecar wait for a look at the memo, because the task may be over (M14).
func (sz *sizer) AtStart(spec provisioning.NodeGroupSpec) provisioning.NodeGroupSpec {
	sz.keeper.mu.Lock()
	defer sz.keeper.mu.Unlock()
	spec.Count = 0
	spec.Except = nil
	peers := sz.PeersInOrder()
	first := slices.IndexFunc(peers, func(peer *group.View) bool { return peer.StartsTogether })
	if rentsAtOnce := sz.StartsTogether && !sz.IsFinite && peers[first] == sz.View; rentsAtOnce {
		spec.Count = sz.asked.Size
	}
	return spec
}

// JudgeCount refuses any count, because only a new keeper changes the size.
func (sz *sizer) JudgeCount(count int) []provisioning.ShapeFault {
	const format = "cannot become %d in an update, because the keeper has the size %d; restart with a keeper of the new size, or remove the group"
	return []provisioning.ShapeFault{{Field: "count", Problem: fmt.Sprintf(format, count, sz.Count)}}
}

// SetSize does nothing while the tenant serves, because its size is fixed for that time.
func (sz *sizer) SetSize(size int, changed func()) {
	sz.keeper.mu.Lock()
	defer sz.keeper.mu.Unlock()
	if !sz.IsServed {
		sz.Count = size
		sz.changed = changed
	}
}

func (sz *sizer) HasResized(c *provisioning.Controller) bool {
	sz.keeper.mu.Lock()
	defer sz.keeper.mu.Unlock()
	return sz.resizedIn == c
}

// IsAtSize is false until the first step, and while a gang rests.
func (sz *sizer) IsAtSize(c *provisioning.Controller) bool {
	sz.keeper.mu.Lock()
	defer sz.keeper.mu.Unlock()
	if !sz.isSized() {
		return true
	}
	if sz.resizedIn != c {
		return false
	}
	spec := c.Driver().ShapeOf(sz.ID).Group(sz.ID)
	return spec == nil || sz.Kind.IsAtSize(spec.Count-len(spec.Except), sz.demand())
}

// resize sets the count that the kind chooses. That does not ask the Guard, which has judged the size. audit is called
// just before the count changes.
func (sz *sizer) resize(ctx context.Context, c *provisioning.Controller, audit func()) error {
	if !sz.isSized() {
		return nil
	}
	defer sz.noteResize(c)
	sz.keeper.mu.Lock()
	next, isDue := sz.Kind.ChooseCount(sz.demand(), clock.Instant(c.ActiveTime()), time.Now())
	sz.keeper.mu.Unlock()
	if !isDue {
		return nil
	}
	audit()
	err := core.Root.SetCount(ctx, c, sz.ID, next.Count, next.Except)
	switch {
	case errors.Is(err, provisioning.ErrTeardown):
	case err != nil && sz.StartsTogether:
		return fmt.Errorf("the count of the gang cannot be set to %d: %w", next.Count, err)
	case err != nil:
		return fmt.Errorf("its count cannot be set to %d: %w", next.Count-len(next.Except), err)
	case next.BeginRest != nil:
		sz.beginRest(next)
		return sz.memos.storeMemo(ctx, c)
	}
	return nil
}

func (sz *sizer) beginRest(r group.Resize) {
	sz.keeper.mu.Lock()
	setback := r.BeginRest()
	sz.keeper.noteChange()
	sz.keeper.mu.Unlock()
	sz.log().Warn("a gang cannot be completed, so it gives its machines back and tries again", "group", sz.ID,
		"has", setback.Has, "needs", setback.Needs, "reason", setback.Reason, "rest", setback.Rest.Round(time.Second), "run", sz.runID)
}

// noteResize follows each try to set the count.
func (sz *sizer) noteResize(c *provisioning.Controller) {
	sz.keeper.mu.Lock()
	defer sz.keeper.mu.Unlock()
	sz.resizedIn = c
	if sz.changed != nil {
		sz.changed()
	}
}

// demand says whether the group is to have machines. A task needs none once it is over, or while the machines of its last run
// go, and a sidecar needs none unless another group does.
func (sz *sizer) demand() group.Demand {
	switch {
	case sz.Count == 0:
		return group.Demand{IsDecided: true}
	case sz.Sidecar:
		return sz.demandOfUsers()
	}
	return sz.Kind.WantsMachines()
}

// demandOfUsers leaves the count of a sidecar as it is while a group that needs it still has machines. So the sidecar goes last,
// as M13 has it for any needed group.
func (sz *sizer) demandOfUsers() group.Demand {
	driver := sz.controller.Driver()
	isDecided := true
	for _, user := range sz.peers {
		if !sz.IsNeededBy(user.View) {
			continue
		}
		d := user.sizer.demandAsUser(driver)
		if d.Needs && d.IsDecided {
			return d
		}
		isDecided = isDecided && d.IsDecided && !user.sizer.hasMachines(driver)
	}
	return group.Demand{IsDecided: isDecided}
}

// demandAsUser says whether a group of any kind needs its sidecars. A scaler may want a machine at any moment.
func (sz *sizer) demandAsUser(driver *provisioning.ClusterDriver) group.Demand {
	if !sz.isSized() {
		spec := driver.ShapeOf(sz.ID).Group(sz.ID)
		return group.Demand{Needs: spec != nil && (sz.hasOtherTenant || spec.Count > len(spec.Except)), IsDecided: true}
	}
	if sz.controller == nil || sz.controller.Driver() != driver { // its Serve has yet to begin
		return group.Demand{}
	}
	own := sz.demand()
	stage := sz.Kind.Stage()
	isBetweenRuns := stage.Clears && stage.IsWanted
	return group.Demand{Needs: own.Needs && !sz.Kind.Rests(), IsDecided: own.IsDecided && !isBetweenRuns}
}

// hasMachines reports whether the group has a slot, or a machine that is billed.
func (sz *sizer) hasMachines(driver *provisioning.ClusterDriver) bool {
	spec := driver.ShapeOf(sz.ID).Group(sz.ID)
	return spec != nil && spec.Count > len(spec.Except) || driver.StatusOf(sz.ID).Billed > 0
}

// isGivenBack reports whether the group has no machine left, and its sidecars have none unless another group needs them.
func (sz *sizer) isGivenBack() bool {
	if sz.hasMachines(sz.controller.Driver()) || len(sz.Orphans) > 0 {
		return false
	}
	return !slices.ContainsFunc(sz.Needs, func(id provisioning.NodeGroupID) bool {
		sidecar := sz.peers[id]
		if sidecar.View == sz.View || !sidecar.Sidecar {
			return false
		}
		if sidecar.controller != sz.controller {
			return true
		}
		return !sidecar.sizer.demand().Needs && !sidecar.sizer.isGivenBack()
	})
}
