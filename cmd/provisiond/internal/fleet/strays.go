// This file keeps the forgotten machines of a group that the file lacks. Without the store, nothing says that they have no data.

package fleet

import (
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/custody"
)

var root = custody.Root.(custody.Hooks[provisioning.ControllerConfig, provisioning.ClusterDriver, provisioning.ExternalKey,
	provisioning.ObservationKind, provisioning.NodeGroupID])

// holdStrays does what a keeper would, because a file that has lost its only quorum may have none.
func (f *Fleet) holdStrays(settings *provisioning.ControllerConfig) {
	if f.File.Rules.HoldsStrayOrphans {
		root.Configure(settings, custody.Terms[provisioning.NodeGroupID]{HoldsStrays: true}, nil)
	}
}
