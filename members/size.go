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

// readSize takes the size from the starting shape if the program has left it open. spec may be nil.
func (t *tenant) readSize(spec *provisioning.NodeGroupSpec) {
	isOpen := t.isSized() && t.asked.FromShape && (t.asked.Size == 0 || !t.IsServed)
	if isOpen && spec != nil && spec.Count > 0 {
		t.Count = spec.Count
		t.asked.Size = spec.Count
	}
}

func (t *tenant) AskedSize() seam.AskedSize {
	t.keeper.mu.Lock()
	defer t.keeper.mu.Unlock()
	return t.asked
}

// AtStart sets a count that matters only if the stored shape lacks the group. The first gang then rents at once, and the others in
// turn (M8). A task and its sidecar wait for a look at the memo, because the task may be over (M14).
func (t *tenant) AtStart(spec provisioning.NodeGroupSpec) provisioning.NodeGroupSpec {
	t.keeper.mu.Lock()
	defer t.keeper.mu.Unlock()
	spec.Count = 0
	spec.Except = nil
	peers := t.PeersInOrder()
	first := slices.IndexFunc(peers, func(peer *group.View) bool { return peer.StartsTogether })
	if rentsAtOnce := t.StartsTogether && !t.IsFinite && peers[first] == t.View; rentsAtOnce {
		spec.Count = t.asked.Size
	}
	return spec
}

func (t *tenant) JudgeCount(count int) []provisioning.ShapeFault {
	const format = "cannot become %d in an update, because the keeper has the size %d; restart with a keeper of the new size, or remove the group"
	return []provisioning.ShapeFault{{Field: "count", Problem: fmt.Sprintf(format, count, t.Count)}}
}

func (t *tenant) SetSize(size int, changed func()) {
	t.keeper.mu.Lock()
	defer t.keeper.mu.Unlock()
	if !t.IsServed {
		t.Count = size
		t.changed = changed
	}
}

func (t *tenant) HasResized(c *provisioning.Controller) bool {
	t.keeper.mu.Lock()
	defer t.keeper.mu.Unlock()
	return t.resizedIn == c
}

// IsAtSize is false until the first step, and while a gang rests.
func (t *tenant) IsAtSize(c *provisioning.Controller) bool {
	t.keeper.mu.Lock()
	defer t.keeper.mu.Unlock()
	if !t.isSized() {
		return true
	}
	if t.resizedIn != c {
		return false
	}
	spec := c.Driver().ShapeOf(t.ID).Group(t.ID)
	return spec == nil || t.Kind.IsAtSize(spec.Count-len(spec.Except), t.demand())
}

// resize sets the count that the kind chooses. That does not ask the Guard, which has judged the size.
func (t *tenant) resize(ctx context.Context, c *provisioning.Controller) error {
	if !t.isSized() {
		return nil
	}
	defer t.noteResize(c)
	t.keeper.mu.Lock()
	next, isDue := t.Kind.ChooseCount(t.demand(), clock.Instant(c.ActiveTime()), time.Now())
	t.keeper.mu.Unlock()
	if !isDue {
		return nil
	}
	t.auditCount()
	err := core.Root.SetCount(ctx, c, t.ID, next.Count, next.Except)
	switch {
	case errors.Is(err, provisioning.ErrTeardown):
	case err != nil && t.StartsTogether:
		return fmt.Errorf("the count of the gang cannot be set to %d: %w", next.Count, err)
	case err != nil:
		return fmt.Errorf("its count cannot be set to %d: %w", next.Count-len(next.Except), err)
	case next.BeginRest != nil:
		t.beginRest(next)
		return t.storeMemo(ctx, c)
	}
	return nil
}

func (t *tenant) beginRest(r group.Resize) {
	t.keeper.mu.Lock()
	setback := r.BeginRest()
	t.keeper.noteChange()
	t.keeper.mu.Unlock()
	t.log().Warn("a gang cannot be completed, so it gives its machines back and tries again", "group", t.ID,
		"has", setback.Has, "needs", setback.Needs, "reason", setback.Reason, "rest", setback.Rest.Round(time.Second), "run", t.runID)
}

// noteResize follows each try to set the count.
func (t *tenant) noteResize(c *provisioning.Controller) {
	t.keeper.mu.Lock()
	defer t.keeper.mu.Unlock()
	t.resizedIn = c
	if t.changed != nil {
		t.changed()
	}
}

// demand says whether the group is to have machines. A task needs none once it is over, or while the machines of its last run
// go, and a sidecar needs none unless another group does.
func (t *tenant) demand() group.Demand {
	switch {
	case t.Count == 0:
		return group.Demand{IsDecided: true}
	case t.Sidecar:
		return t.demandOfUsers()
	}
	return t.Kind.WantsMachines()
}

// demandOfUsers leaves the count of a sidecar as it is while a group that needs it still has machines. So the sidecar goes last,
// as M13 has it for any needed group.
func (t *tenant) demandOfUsers() group.Demand {
	driver := t.controller.Driver()
	isDecided := true
	for _, user := range t.peers {
		if !t.IsNeededBy(user.View) {
			continue
		}
		d := user.demandAsUser(driver)
		if d.Needs && d.IsDecided {
			return d
		}
		isDecided = isDecided && d.IsDecided && !user.hasMachines(driver)
	}
	return group.Demand{IsDecided: isDecided}
}

// demandAsUser says whether a group of any kind needs its sidecars. A scaler may want a machine at any moment.
func (t *tenant) demandAsUser(driver *provisioning.ClusterDriver) group.Demand {
	if !t.isSized() {
		spec := driver.ShapeOf(t.ID).Group(t.ID)
		return group.Demand{Needs: spec != nil && (t.foreign || spec.Count > len(spec.Except)), IsDecided: true}
	}
	if t.controller == nil || t.controller.Driver() != driver { // its Serve has yet to begin
		return group.Demand{}
	}
	own := t.demand()
	stage := t.Kind.Stage()
	isBetweenRuns := stage.Clears && stage.IsWanted
	return group.Demand{Needs: own.Needs && !t.Kind.Rests(), IsDecided: own.IsDecided && !isBetweenRuns}
}

// hasMachines reports whether the group has a slot, or a machine that is billed.
func (t *tenant) hasMachines(driver *provisioning.ClusterDriver) bool {
	spec := driver.ShapeOf(t.ID).Group(t.ID)
	return spec != nil && spec.Count > len(spec.Except) || driver.StatusOf(t.ID).Billed > 0
}

// isGivenBack reports whether the group has no machine left, and its sidecars have none unless another group needs them.
func (t *tenant) isGivenBack() bool {
	if t.hasMachines(t.controller.Driver()) || len(t.Orphans) > 0 {
		return false
	}
	return !slices.ContainsFunc(t.Needs, func(id provisioning.NodeGroupID) bool {
		sidecar := t.peers[id]
		if sidecar == t || !sidecar.Sidecar {
			return false
		}
		if sidecar.controller != t.controller {
			return true
		}
		return !sidecar.demand().Needs && !sidecar.isGivenBack()
	})
}
