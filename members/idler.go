// This file lets the keeper skip its steps while nothing changes and nothing is due.
//
// A step reads all records of its group, which is most of what an idle cluster would cost. It can find work for three
// reasons: the controller has changed something, a report has had news, or time has passed. A revision shows the first two.
// The third matters only to a group that is not idle, such as one with a silent machine; see [group.Kind].

package members

import (
	"fmt"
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
func (k *shared) noteChange() { k.changes++ }

func (idl *idler) readRevision() revision {
	return revision{core.Root.Revision(idl.controller), idl.keeper.changes}
}

// needsStep is asked once in each lookInterval, and when somebody asks for a step.
func (idl *idler) needsStep(isAskedFor bool) bool {
	idl.keeper.mu.Lock()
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
		return true
	}
	idl.SkipLook()
	idl.isAudited = audit.Enabled
	return audit.Enabled
}

// isIdle adds to the answer of the kind what only the keeper knows.
func (idl *idler) isIdle() bool {
	isAsked := idl.runs.OwesCancel()
	isDue := idl.complaints.areDue() || idl.deploys.isSweepDue(idl.Now)
	mayChangeList := func(id provisioning.NodeGroupID) bool {
		needed := idl.peers[id]
		return needed.foreign || !needed.Kind.IsIdle()
	}
	if isAsked || isDue {
		return false
	}
	return idl.Kind.IsIdle() && !slices.ContainsFunc(idl.Needs, mayChangeList)
}

// beginAudit asks once more just before the look, because a call or the time may have ended the idleness since needsStep.
func (idl *idler) beginAudit() {
	if idl.isAudited {
		idl.readClock()
		idl.isAudited = idl.isIdle()
		idl.auditedAt = idl.Wall
		idl.delivered = idl.deliveries
	}
}

// auditEffect panics if a step that could have been skipped has found something to do. That is a bug in the rules of this file.
func (idl *idler) auditEffect(what string) {
	if audit.Enabled && idl.isAudited && idl.readRevision() == idl.revision {
		panic(fmt.Sprintf("members: the group %q seemed idle, but a step %s", idl.ID, what))
	}
}

func (idl *idler) auditCount() {
	idl.keeper.mu.Lock()
	defer idl.keeper.mu.Unlock()
	if idl.isAudited && idl.isIdle() {
		idl.auditEffect("sets the count")
	}
}

// auditFindings compares what a look has found with the one before.
func (idl *idler) auditFindings() {
	if !audit.Enabled || idl.steps < settlingSteps { // neither this step nor the next could be skipped
		return
	}
	// A real clock may reach a limit during the look. In virtual time, only the look itself can have ended the idleness.
	if !idl.Wall.Equal(idl.auditedAt) && !idl.isIdle() {
		idl.isAudited = false
	}
	if idl.deliveries > idl.delivered {
		idl.auditEffect("delivers an observation")
	}
	findings := fmt.Sprint(idl.Neighbors, idl.List.Version, idl.NeedIsDown, idl.Slots, idl.Orphans, idl.Memo, idl.Program, idl.describer.concerns())
	findings += idl.runs.describeRun()
	for _, m := range idl.Machines {
		findings += fmt.Sprint(m.Entry, m.NewSpec, idl.Decide(m).Order)
	}
	if findings != idl.findings {
		idl.auditEffect("has found\n" + findings + "\nin place of\n" + idl.findings)
	}
	idl.findings = findings
}
