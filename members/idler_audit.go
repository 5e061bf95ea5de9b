// This file checks that the idler skips no step that would have found work. Only a build with the tag audit does that.

package members

import (
	"fmt"

	"github.com/swactor/provisioning/internal/core/audit"
)

// beginAudit asks once more just before the look, because a call or the time may have ended the idleness since planStep.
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
