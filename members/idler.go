// This file lets the keeper skip its steps while nothing changes and nothing is due.
//
// A step reads all records of its group, which is most of what an idle cluster would cost. It can find work for three
// reasons: the controller has changed something, a report has had news, or time has passed. A revision shows the first two.
// The third matters only to a group that is not idle, such as one with a silent machine; see [group.Kind].

package members

import (
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/audit"
	"github.com/swactor/provisioning/internal/core/seam"
)

// settlingSteps is how many steps follow a change. A group finds it in the first and stores it, a second step acts on what is
// stored, and a group that needs it may see that only in its third.
const settlingSteps = 3

// revision changes with all that a step reads, apart from the time.
type revision struct {
	controller seam.Revision
	keeper     uint64
}

// idler decides whether a tenant can skip a step.
type idler struct {
	*base
	roster     *roster
	complaints *complaints
	deploys    *deploys
	runs       *runs
	describer  *describer

	revision revision // before the last step
	steps    int      // since that has changed, including the skipped ones

	// Only a build with the tag audit uses these.
	isAudited bool      // the present step could have been skipped
	auditedAt time.Time // just before its look
	findings  string    // of the last step
	delivered int       // base.deliveries at that time
}

// noteChange has all tenants take their next steps, because they may need each other. Call it also after a write to the
// store, during which the others may have gone idle. For example, a sidecar goes only once the store has the result of its task.
func (k *shared) noteChange() {
	k.changes++
	k.mu.endRests()
}

func (idl *idler) readRevision() revision {
	return revision{core.Root.Revision(idl.controller), idl.keeper.changes}
}

// planStep reports whether a step is due. Otherwise it may begin a rest. It is called at each tick, and when somebody asks for a
// step. A tenant that is not idle counts as a change, so it keeps all tenants of its keeper stepping.
func (idl *idler) planStep(isAskedFor bool) (isDue bool, _ *rest) {
	idl.keeper.mu.lockQuietly()
	defer idl.keeper.mu.Unlock()
	idl.readClock()
	if isAskedFor || !idl.isIdle() {
		idl.keeper.noteChange()
	}
	if present := idl.readRevision(); present != idl.revision {
		idl.revision = present
		idl.steps = 0
	}
	idl.steps++
	idl.isAudited = false
	if idl.steps <= settlingSteps {
		return true, nil
	}
	idl.SkipLook(idl.Now)
	idl.roster.dropRecords()
	if audit.Enabled {
		idl.isAudited = true
		return true, nil
	}
	return false, idl.beginRest()
}

// isIdle adds to the answer of the kind what only the keeper knows.
func (idl *idler) isIdle() bool {
	isAsked := idl.runs.OwesCancel()
	isDue := idl.complaints.areDue() || idl.deploys.isSweepDue(idl.Now)
	mayChangeList := func(id provisioning.NodeGroupID) bool {
		needed := idl.peers[id]
		return needed.hasOtherTenant || !needed.Kind.IsIdle()
	}
	if isAsked || isDue {
		return false
	}
	return idl.Kind.IsIdle() && !slices.ContainsFunc(idl.Needs, mayChangeList)
}
