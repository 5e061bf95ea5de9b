// This file lets the readers of a large deploy share one copy of its records.

package members

import (
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/seam"
	"github.com/swactor/provisioning/internal/supervise/membership"
)

// recordCopy has the records of a group as they were at a revision of a driver. Nobody changes them.
type recordCopy struct {
	driver   *provisioning.ClusterDriver
	revision seam.Revision
	records  []provisioning.ManagedNode
}

// copyRecords returns the present records of the group. In a deploy, the group, its users and a caller that waits each read them
// every second, although they seldom change. At other times the copy is not worth its memory.
func (t *tenant) copyRecords(driver *provisioning.ClusterDriver) []provisioning.ManagedNode {
	isLargeDeploy := t.Program.Rolling && len(t.Machines) > membership.MaxNamed
	if !isLargeDeploy || !t.serving || t.controller.Driver() != driver {
		t.copied = recordCopy{}
		return driver.NodesOf(t.ID)
	}
	if revision := core.Root.Revision(t.controller); t.copied.driver != driver || t.copied.revision != revision {
		t.copied = recordCopy{driver, revision, driver.NodesOf(t.ID)}
	}
	return t.copied.records
}
