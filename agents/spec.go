// This file says whether two specs are the same.

package agents

import (
	"crypto/sha256"
	"encoding/json"

	"github.com/swactor/provisioning"
)

// specID identifies a spec. It is never stored, so it may differ between releases.
type specID [sha256.Size]byte

// idOf returns the same for two specs that differ only in their slots. It takes all other fields, so it cannot miss
// one that a rollout compares: an instance type or a zone can keep an agent from connecting, just like an image.
func idOf[S provisioning.NodeGroupSpec | provisioning.LogicalNodeSpec](spec S) specID {
	switch s := any(&spec).(type) {
	case *provisioning.NodeGroupSpec:
		s.Count, s.Except = 0, nil
	case *provisioning.LogicalNodeSpec:
		s.Index, s.Node, s.SwarmJoin.ExpectedLogicalNodeID = 0, "", ""
	}
	text, err := json.Marshal(spec)
	if err != nil {
		panic("agents: the controller has accepted a spec that it could not store: " + err.Error())
	}
	return sha256.Sum256(text)
}
