// This file collects what a group waits for, so that each way in which it is not ready has a cause in its condition (M9).

package members

import (
	"fmt"
	"maps"
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/conditions/assess"
	"github.com/swactor/provisioning/internal/core/wait"
	"github.com/swactor/provisioning/members/internal/group"
)

// addConcernsAndWaits gives each machine at most one wait. That of its concern comes first, because it says more.
func (ds *describer) addConcernsAndWaits(f *assess.Findings) {
	add := func(c wait.Cause) {
		if c.Reason != nil {
			f.Waits = append(f.Waits, c)
		}
	}
	hasWait := make(map[provisioning.LogicalNodeID]bool)
	for _, found := range ds.findConcerns() {
		hasWait[found.Node] = hasWait[found.Node] || found.Wait != nil
		if textSuffices := found.Detail == "" && found.Until.IsZero(); !textSuffices && !found.NeedsPerson {
			add(found.Cause())
			found.Wait = nil
		}
		f.Concerns = append(f.Concerns, found.Concern)
	}
	if ds.Doubted || ds.Held { // The controller itself reports a doubt about the store.
		return
	}
	for _, m := range ds.Machines {
		if !hasWait[m.Key.Node] {
			add(ds.WaitOf(m))
		}
	}
	for _, key := range ds.Orphans {
		add(ds.drains.whyAwaitSuccessor(key))
	}
	add(ds.waitOfSidecar())
	add(ds.waitOfProgram())
}

// waitOfSidecar says why a sidecar has no machines although a group that needs it has work to do, or keeps them although it is
// not needed.
func (ds *describer) waitOfSidecar() wait.Cause {
	if !ds.Sidecar || ds.Count == 0 || ds.sizer.demand().Needs {
		return wait.Cause{}
	}
	for _, id := range slices.Sorted(maps.Keys(ds.peers)) {
		switch user := ds.peers[id]; {
		case !ds.IsNeededBy(user.View):
		case ds.Slots == 0 && (user.Kind.Rests() || user.Kind.Stage().Clears):
			return group.Because(wait.Users, fmt.Sprintf("it gets its machines once %s rents its own", id))
		case ds.Slots > 0 && user.sizer.hasMachines(ds.controller.Driver()):
			return group.Because(wait.Users, fmt.Sprintf("it keeps its machines until those of %s are gone", id))
		}
	}
	return wait.Cause{}
}

// waitOfProgram covers the time before a deploy begins, in which there is no concern about it yet.
func (ds *describer) waitOfProgram() wait.Cause {
	if !ds.AwaitsProgram() || len(ds.Machines) == 0 {
		return wait.Cause{}
	}
	return group.Because(wait.Fetch, "its new program has yet to be stored")
}
