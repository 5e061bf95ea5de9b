// This file lets the readers of a large deploy share one copy of its records.

package members

import (
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/lifecycle"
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
	if !isLargeDeploy || !t.IsServed || t.controller.Driver() != driver {
		t.copied = recordCopy{}
		return driver.NodesOf(t.ID)
	}
	if revision := core.Root.Revision(t.controller); t.copied.driver != driver || t.copied.revision != revision {
		t.copied = recordCopy{driver, revision, driver.NodesOf(t.ID)}
	}
	return t.copied.records
}

// controllerRecords implements [group.Records].
type controllerRecords struct {
	*provisioning.ClusterDriver
	controller *provisioning.Controller
}

func (t *tenant) useController(c *provisioning.Controller) {
	t.controller = c
	t.Records = controllerRecords{c.Driver(), c}
}

func (r controllerRecords) Fallback(id provisioning.NodeGroupID) (provisioning.NodeGroupSpec, bool) {
	return r.controller.Fallback(id)
}

func (r controllerRecords) Read(record *provisioning.ManagedNode) lifecycle.Node {
	return lifecycle.Read(r.ClusterDriver, record)
}

func (r controllerRecords) ReadSlot(slot provisioning.LogicalNodeID) lifecycle.Node {
	return lifecycle.ReadSlot(r.controller, slot)
}

func (r controllerRecords) InSlot(slot provisioning.LogicalNodeID) lifecycle.Node {
	return lifecycle.InSlot(r.ClusterDriver, slot)
}

func (r controllerRecords) StandingOf(key provisioning.ExternalKey) seam.Standing {
	return core.Root.StandingOf(r.controller, key)
}

func (r controllerRecords) Adoptable(id provisioning.NodeGroupID) []provisioning.ExternalKey {
	return core.Root.Adoptable(r.controller, id)
}

func (r controllerRecords) ForgottenKeys() []provisioning.ExternalKey {
	return core.Root.Forgotten(r.controller)
}

func (r controllerRecords) AwaitsList(id provisioning.NodeGroupID) bool {
	return core.Root.AwaitsList(r.controller, id)
}
