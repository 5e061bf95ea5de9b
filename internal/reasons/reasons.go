// Package reasons has the reasons of conditions, and the table of their remedies. Alerts and programs match these words,
// so none may change.
package reasons

import "github.com/swactor/provisioning/condition"

// Reason spares most users of this package an import.
type Reason = condition.Reason

// The reasons for being ready.
const (
	Available     Reason = "Available"
	NotNeeded     Reason = "NotNeeded" // a sidecar without users
	TaskSucceeded Reason = "TaskSucceeded"
	TaskFailed    Reason = "TaskFailed"
	TaskCanceled  Reason = "TaskCanceled"
	Deleted       Reason = "Deleted"
)

// The reasons for progressing.
const (
	Applying    Reason = "Applying" // the spec is not in force yet
	Starting    Reason = "Starting"
	RollingOut  Reason = "RollingOut" // new machines
	Deploying   Reason = "Deploying"  // a new program
	Recovering  Reason = "Recovering"
	Draining    Reason = "Draining"
	TaskRunning Reason = "TaskRunning"
	Deleting    Reason = "Deleting"
)

// The reasons for being stalled.
const (
	ProviderRefuses Reason = "ProviderRefuses"
	NoCapacity      Reason = "NoCapacity"
	MachinesFail    Reason = "MachinesFail"
	StoreFails      Reason = "StoreFails"
	NoProgress      Reason = "NoProgress" // no cause is known
)

// The reasons for being blocked that follow from the controller.
const (
	Paused         Reason = "Paused"
	StoreOutdated  Reason = "StoreOutdated"
	NotInForce     Reason = "NotInForce"
	InvalidSpec    Reason = "InvalidSpec"
	SpendingCap    Reason = "SpendingCap"
	RolloutHalted  Reason = "RolloutHalted"
	NeededGroupOff Reason = "NeededGroupOff"
	DataRetained   Reason = "DataRetained"
	NoPhonehome    Reason = "NoPhonehome"
)

// The reasons for being blocked that only a keeper knows.
const (
	ProgramFails        Reason = "ProgramFails"
	RestartFails        Reason = "RestartFails" // a program that has worked, so a secret may be wrong
	CanariesLost        Reason = "CanariesLost" // the program may bring its machines down
	DeployLacksMajority Reason = "DeployLacksMajority"
	UnknownProgram      Reason = "UnknownProgram"
	StrayProgram        Reason = "StrayProgram" // a machine has a program, and its group has none
	FetchFails          Reason = "FetchFails"
	UploadFails         Reason = "UploadFails"
	NeedsReboot         Reason = "NeedsReboot"
	NoAddress           Reason = "NoAddress"
	GangFails           Reason = "GangFails"

	// The next four are about members that their quorum cannot do without, as when it has lost its majority.
	MembersOff     Reason = "MembersOff"
	MembersUnheard Reason = "MembersUnheard" // the store had forgotten them, so they may know another identity
	MembersMissing Reason = "MembersMissing" // from the list of their provider
	MembersFail    Reason = "MembersFail"

	NoSpareMember    Reason = "NoSpareMember"
	HandoverFails    Reason = "HandoverFails"
	CopyTooSlow      Reason = "CopyTooSlow"
	ForgottenMachine Reason = "ForgottenMachine"
)

// MayPass reports whether an election or a quick reboot looks the same as the reason.
func MayPass(r Reason) bool {
	return r == MembersOff || r == MembersUnheard || r == MembersMissing || r == MembersFail
}
