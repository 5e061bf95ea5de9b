// This file asks the controller for what only a keeper gets; see package internal/custody.

package members

import (
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/custody"
)

var root = custody.Root.(custody.Hooks[provisioning.ControllerConfig, provisioning.ClusterDriver, provisioning.ExternalKey,
	provisioning.ObservationKind, provisioning.NodeGroupID])

var rootWiring = custody.RootWiring.(custody.Wiring[provisioning.ControllerConfig, provisioning.Controller, provisioning.NodeGroupSpec, provisioning.ShapeFault])

func (k *Keeper) addCustody(config *provisioning.ControllerConfig) {
	var terms custody.Terms[provisioning.NodeGroupID]
	words := make(map[provisioning.NodeGroupID]custody.LastWord[provisioning.ExternalKey])
	for id, t := range k.tenants { // the controller sorts the lists
		terms.HoldsStrays = terms.HoldsStrays || t.Rules.HoldsStrayOrphans
		switch {
		case t.foreign:
		case t.quorum != nil:
			if words[id] = t.lastWord; t.Rules.HoldsEmptiedQuorum {
				terms.HeldAtZero = append(terms.HeldAtZero, id)
			}
		case t.IsHead():
			terms.Returning = append(terms.Returning, id)
		case t.runsToEnd():
			terms.NoFallback = append(terms.NoFallback, id)
		}
	}
	root.Configure(config, terms, words)
}
