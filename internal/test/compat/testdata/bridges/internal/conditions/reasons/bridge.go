// This file has the reasons that the tests of the release take from this package. Package condition exports them now.

package reasons

import "github.com/swactor/provisioning/condition"

type Reason = condition.Reason

const (
	DataRetained    = condition.DataRetained
	MachinesFail    = condition.MachinesFail
	MembersFail     = condition.MembersFail
	MembersOff      = condition.MembersOff
	NeededGroupOff  = condition.NeededGroupOff
	NoCapacity      = condition.NoCapacity
	NoProgress      = condition.NoProgress
	ProgramFails    = condition.ProgramFails
	ProviderRefuses = condition.ProviderRefuses
	Starting        = condition.Starting
	StoreFails      = condition.StoreFails
)
