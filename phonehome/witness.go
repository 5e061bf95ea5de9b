// This file serves a witness: a machine that a controller rents to find out whether the service can be reached at all.
//
// It boots like a machine of the group that has fallen silent, so that it takes the same way. But its loader never gets
// the rest of the script, so it runs no command and gets no secret. The requests of that loader are its reports.

package phonehome

import (
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/hearing"
	"github.com/swactor/provisioning/internal/core/seam"
	"github.com/swactor/provisioning/internal/supervise/fixedtimer"
)

// witnessIndex is the last index that a slot can have, so a provider gives a witness nothing that belongs to another.
const witnessIndex = 1<<24 - 1

// asSeenByProvider returns the spec of a witness with the name of the group that it stands for, by which a provider may
// choose its user data and its network. The spec also asks for a timer, in case the service never comes back.
func asSeenByProvider(spec provisioning.LogicalNodeSpec) provisioning.LogicalNodeSpec {
	if group, isWitness := seam.WitnessedGroup(spec.GroupID); isWitness {
		spec.GroupID = group
		spec.Index = witnessIndex
		spec.Boot.Env = fixedtimer.With(spec.Boot.Env, hearing.WitnessPeriod)
	}
	return spec
}

// tellHearing passes on that the machine has just reported.
func (n *node) tellHearing() {
	if n.hearing != nil {
		n.hearing.Hear(hearing.Report{Run: hearing.Run(n.key.Run), RentedAt: n.rentedAt, IsWitness: seam.IsWitness(n.key.Node)})
	}
}
