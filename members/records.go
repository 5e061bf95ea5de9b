// This file lets the kinds read a controller.

package members

import (
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/internal/core/seam"
)

// controllerRecords implements [group.Records].
type controllerRecords struct {
	*provisioning.ClusterDriver
	controller *provisioning.Controller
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
