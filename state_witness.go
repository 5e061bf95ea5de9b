// This file has what the state knows about a witness. pass_witness.go explains what that is.

package provisioning

import "github.com/swactor/provisioning/internal/core/hearing"

// witnessLeaves is the reason for the deletion of a witness.
const witnessLeaves = "it was rented only to test whether machines can reach this service"

func (n *node) isWitness() bool { return n.group != nil && n.group.isWitness }

// witnessSpec is what the slot of the witness n is to have.
func (n *node) witnessSpec() *template {
	if n.isLeaving() {
		return nil
	}
	return n.template
}

// findWitness returns the node of the witness, or nil.
func (s *ClusterState) findWitness() *node {
	for _, g := range s.groups {
		if g.isWitness && g.at(0) != nil {
			return g.at(0)
		}
	}
	return nil
}

// hearingID returns the name under which package hearing knows an attempt.
func hearingID(key ExternalKey) hearing.ID {
	return hearing.ID{Slot: hearing.Slot(key.Node), Attempt: hearing.Attempt(key.Attempt)}
}
