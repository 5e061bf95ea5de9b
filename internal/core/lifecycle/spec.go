// This file says whether two specs are the same.

package lifecycle

import (
	"crypto/sha256"
	"encoding/json"

	"github.com/swactor/provisioning"
)

// SpecID identifies a spec. It is never stored, so it may differ between releases.
type SpecID [sha256.Size]byte

// IDOf returns the same for two specs that differ only in their slots. It takes all other fields, so it cannot miss
// one that a rollout compares: an instance type or a zone can keep an agent from connecting, just like an image.
func IDOf[S provisioning.NodeGroupSpec | provisioning.LogicalNodeSpec](spec S) SpecID {
	switch s := any(&spec).(type) {
	case *provisioning.NodeGroupSpec:
		s.Count, s.Except = 0, nil
	case *provisioning.LogicalNodeSpec:
		s.Index, s.Node, s.SwarmJoin.ExpectedLogicalNodeID = 0, "", ""
	}
	text, err := json.Marshal(spec)
	if err != nil {
		panic("lifecycle: the controller has accepted a spec that it could not store: " + err.Error())
	}
	return sha256.Sum256(text)
}
