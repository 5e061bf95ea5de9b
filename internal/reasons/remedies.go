// This file has the remedies of each reason.

package reasons

import (
	"slices"

	"github.com/swactor/provisioning/condition"
)

type remedy = condition.Remedy

// The remedies that lose nothing.
var (
	Resume          = remedy{Action: "EndPause", Text: "resume the paused cluster", Func: "Controller.Resume"}
	Correct         = remedy{Action: "Correct", Text: "correct the settings or the program", Func: "Manager.Apply"}
	Undo            = remedy{Action: "Undo", Text: "take the change back", Func: "Manager.Apply"}
	RaiseCount      = remedy{Action: "RaiseCount", Text: "give the group a count above 0", Func: "Manager.Apply"}
	RaiseCap        = remedy{Action: "RaiseCap", Text: "raise the spending cap", Func: "Manager.Apply"}
	RaiseTimeout    = remedy{Action: "RaiseTimeout", Text: "give a boot more time", Func: "Manager.Apply"}
	AddCapacity     = remedy{Action: "AddCapacity", Text: "raise the quota, or allow other types or zones", Func: "Manager.Apply"}
	SetProgram      = remedy{Action: "SetProgram", Text: "give the group a program again", Func: "Manager.Apply"}
	UsePhonehome    = remedy{Action: "UsePhonehome", Text: "use a backend of package phonehome, and serve its machines", Func: "Manager.Handler"}
	Retry           = remedy{Action: "Retry", Text: "retry the group", Func: "members.Retry"}
	Restart         = remedy{Action: "Restart", Text: "correct any wrong secret, and restart the commands", Func: "members.Restart"}
	RestartTogether = remedy{Action: "RestartTogether", Text: "restart all members at once, if the database is down", Func: "members.RestartTogether"}
	Confirm         = remedy{Action: "Confirm", Text: "apply your latest program, and then confirm it", Func: "members.ConfirmProgram"}
	Drain           = remedy{Action: "Drain", Text: "drain the machine, if it is at fault", Func: "Controller.Retire"}
	RenewGang       = remedy{Action: "RenewGang", Text: "drain all machines of the gang", Func: "Controller.Retire"}
	ReadLogs        = remedy{Action: "ReadLogs", Text: "look for the cause in the logs of the machines", Func: "Logs.Read"}
	CheckAccount    = remedy{Action: "CheckAccount", Text: "check the credentials and the account at the provider"}
	SwitchOn        = remedy{Action: "SwitchOn", Text: "switch on or reboot the silent machines"}
	Reboot          = remedy{Action: "Reboot", Text: "reboot the machine, which keeps its disk"}
	Repair          = remedy{Action: "Repair", Text: "repair what fails on the machines"}
	AskProvider     = remedy{Action: "AskProvider", Text: "ask the provider for the missing machines"}
	RepairStore     = remedy{Action: "RepairStore", Text: "repair the store"}
	RestoreStore    = remedy{Action: "RestoreStore", Text: "put the latest store back"}
	RestoreIdentity = remedy{Action: "RestoreIdentity", Text: "put back the identity.pem with which the machines were rented"}
)

// The last resorts.
var (
	GiveUp = remedy{Action: "GiveUp", Text: "give the machine up, which erases its disk", Func: "Controller.Lost", Erases: true}
	Erase  = remedy{Action: "Erase", Text: "set the count to 0 and erase the group, with its data", Func: "members.Erase", Erases: true}
)

// remedies has a last resort only where a disk is itself in the way, and the other remedies may be impossible.
var remedies = map[Reason][]remedy{
	TaskFailed: {Correct, Retry},

	ProviderRefuses: {CheckAccount},
	NoCapacity:      {AddCapacity},
	MachinesFail:    {ReadLogs},
	StoreFails:      {RepairStore},
	NoProgress:      {ReadLogs},

	Paused:         {Resume},
	StoreOutdated:  {RestoreStore, Resume},
	NotInForce:     {Correct},
	InvalidSpec:    {Correct},
	SpendingCap:    {RaiseCap},
	RolloutHalted:  {Correct, Retry},
	NeededGroupOff: {RaiseCount},
	DataRetained:   {Undo, Erase},
	NoPhonehome:    {UsePhonehome},

	ProgramFails:        {Correct, Restart, Drain},
	RestartFails:        {Restart, Correct, Drain},
	CanariesLost:        {Correct, Retry},
	DeployLacksMajority: {RestartTogether, Correct},
	UnknownProgram:      {Confirm},
	StrayProgram:        {SetProgram},
	FetchFails:          {Repair},
	UploadFails:         {Repair, GiveUp},
	NeedsReboot:         {Reboot},
	NoAddress:           {Drain},
	GangFails:           {Correct, RenewGang},

	MembersOff:       {SwitchOn, GiveUp, Erase},
	MembersUnheard:   {RestoreIdentity, SwitchOn, GiveUp, Erase},
	MembersMissing:   {AskProvider, GiveUp, Erase},
	MembersFail:      {Repair, GiveUp, Erase},
	NoSpareMember:    {Undo, Retry, GiveUp},
	HandoverFails:    {Repair, GiveUp},
	CopyTooSlow:      {RaiseTimeout},
	ForgottenMachine: {RestoreStore, GiveUp},
}

// Remedies returns those of a reason, in the order in which to try them. The caller owns the result.
func Remedies(r Reason) []condition.Remedy { return slices.Clone(remedies[r]) }
