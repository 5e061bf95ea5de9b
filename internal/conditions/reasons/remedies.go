// This file has the remedies of each reason.

package reasons

import (
	"slices"

	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/conditions/wording"
)

type remedy = condition.Remedy

// The remedies that lose nothing.
var (
	Resume          = remedy{Action: "EndPause", Text: "resume the paused cluster", Func: "Controller.Resume"}
	Correct         = remedy{Action: "Correct", Text: "correct the settings or the program", Func: "Manager.Apply"}
	Undo            = remedy{Action: "Undo", Text: "take the change back", Func: "Manager.Apply"}
	RaiseCount      = remedy{Action: "RaiseCount", Text: "give the group a count above 0", Func: "Manager.Apply"}
	RaiseCap        = remedy{Action: "RaiseCap", Text: "raise the spending cap", Func: "Manager.Apply"}
	RaiseLimit      = raiseLimit(wording.Operator)
	RaiseTimeout    = remedy{Action: "RaiseTimeout", Text: "give a boot more time", Func: "Manager.Apply"}
	AddCapacity     = remedy{Action: "AddCapacity", Text: "raise the quota, or allow other types or zones", Func: "Manager.Apply"}
	SetProgram      = remedy{Action: "SetProgram", Text: "give the group a program again", Func: "Manager.Apply"}
	UseSwitchover   = useSwitchover(wording.Operator)
	UsePhonehome    = remedy{Action: "UsePhonehome", Text: "use a backend of package phonehome, and serve its machines", Func: "Manager.Handler"}
	Retry           = remedy{Action: "Retry", Text: "retry the group", Func: "members.Retry"}
	Restart         = remedy{Action: "Restart", Text: "correct any wrong secret, and restart the commands", Func: "members.Restart"}
	RestartTogether = remedy{Action: "RestartTogether", Text: "restart all members at once, if the database is down", Func: "members.RestartTogether"}
	Confirm         = remedy{Action: "Confirm", Text: "apply your latest program, and then confirm it", Func: "members.ConfirmProgram"}
	Drain           = remedy{Action: "Drain", Text: "drain the machine, if it is at fault", Func: "Controller.Retire"}
	DrainPresumed   = remedy{Action: "DrainPresumed", Text: "drain the member, unless you know that it has the latest image and type", Func: "Controller.Retire"}
	RenewGang       = remedy{Action: "RenewGang", Text: "drain all machines of the gang", Func: "Controller.Retire"}
	ReadLogs        = remedy{Action: "ReadLogs", Text: "look for the cause in the logs of the machines", Func: "Logs.Read"}
	CheckAccount    = remedy{Action: "CheckAccount", Text: "check the credentials and the account at the provider"}
	CheckNetwork    = remedy{Action: "CheckNetwork", Text: "check the network, address and certificate of this service, and whether the zone of the machines is down"}
	SwitchOn        = remedy{Action: "SwitchOn", Text: "switch on or reboot the silent machines"}
	Reboot          = remedy{Action: "Reboot", Text: "reboot the machine, which keeps its disk"}
	Repair          = remedy{Action: "Repair", Text: "repair what fails on the machines"}
	AskProvider     = remedy{Action: "AskProvider", Text: "ask the provider for the missing machines"}
	RepairStore     = remedy{Action: "RepairStore", Text: "repair the store"}
	RestoreStore    = remedy{Action: "RestoreStore", Text: "put the latest store back"}
	AdoptRun        = remedy{Action: "AdoptRun", Text: "delete the new cluster unless you need its data, and adopt the forgotten run", Func: "Manager.Adopt"}
	RestoreHome     = remedy{Action: "RestoreHome", Text: "if this service is no copy, let the machines reach it at their address and with their secret"}
	Claim           = remedy{Action: "Claim", Text: "claim the machines, if you are sure that no other service has them", Func: "Manager.Claim"}
	RestoreIdentity = remedy{Action: "RestoreIdentity", Text: "put back the identity.pem with which the machines were rented"}
)

func raiseLimit(reader wording.Reader) remedy {
	text := "raise " + reader.Name(wording.MaxUnreplaced) + ", if the machines are really at fault"
	return remedy{Action: "RaiseLimit", Text: text, Func: "Manager.Apply"}
}

func useSwitchover(reader wording.Reader) remedy {
	text := "turn " + reader.Name(wording.Switchover) + " on, with a leave command that hands the data over to a successor"
	return remedy{Action: "UseSwitchover", Text: text, Func: "Manager.Apply"}
}

// WrittenFor returns a copy of some remedies, in which those that name a setting use the reader's name for it.
func WrittenFor(reader wording.Reader, all []condition.Remedy) []condition.Remedy {
	all = slices.Clone(all)
	for i, r := range all {
		switch r {
		case RaiseLimit:
			all[i] = raiseLimit(reader)
		case UseSwitchover:
			all[i] = useSwitchover(reader)
		}
	}
	return all
}

// The last resorts.
var (
	Reclaim = remedy{Action: "Reclaim", Text: "reclaim the forgotten run, which erases its disks", Func: "provisioning.Reclaim", Erases: true}
	GiveUp  = remedy{Action: "GiveUp", Text: "give the machine up, which erases its disk", Func: "Controller.Lost", Erases: true}
	Erase   = remedy{Action: "Erase", Text: "set the count to 0 and erase the group, with its data", Func: "members.Erase", Erases: true}
)

// remedies has a last resort only where a disk is itself in the way, and the other remedies may be impossible.
var remedies = map[condition.Reason][]remedy{
	condition.TaskFailed: {Correct, Retry},

	condition.ServiceOutage: {CheckNetwork},

	condition.ProviderRefuses: {CheckAccount},
	condition.NoCapacity:      {AddCapacity},
	condition.MachinesFail:    {ReadLogs},
	condition.CommandExits:    {ReadLogs},
	condition.StoreFails:      {RepairStore},
	condition.NoProgress:      {ReadLogs},

	condition.TooManyUnreplaced: {AddCapacity, ReadLogs, RaiseLimit},

	condition.Paused:         {Resume},
	condition.DownInPause:    {Resume},
	condition.StoreOutdated:  {RestoreStore, Resume},
	condition.ForgottenRun:   {RestoreStore, AdoptRun, Reclaim},
	condition.NotInForce:     {Correct},
	condition.InvalidSpec:    {Correct},
	condition.SpendingCap:    {RaiseCap},
	condition.RolloutHalted:  {Correct, Retry},
	condition.NeededGroupOff: {RaiseCount},
	condition.DataRetained:   {Undo, Erase},
	condition.NoPhonehome:    {UsePhonehome},

	condition.ProgramFails:        {Correct, Restart, Drain},
	condition.RestartFails:        {Restart, Correct, Drain},
	condition.CanariesLost:        {Correct, Retry},
	condition.DeployLacksMajority: {RestartTogether, Correct},
	condition.UnknownProgram:      {Confirm},
	condition.StrayProgram:        {SetProgram},
	condition.FetchFails:          {Repair},
	condition.UploadFails:         {Repair, GiveUp},
	condition.NeedsReboot:         {Reboot},
	condition.NoAddress:           {Drain},
	condition.GangFails:           {Correct, RenewGang},

	condition.MembersOff:       {SwitchOn, GiveUp, Erase},
	condition.MembersUnheard:   {RestoreIdentity, SwitchOn, GiveUp, Erase},
	condition.MembersMissing:   {AskProvider, GiveUp, Erase},
	condition.MembersFail:      {Repair, GiveUp, Erase},
	condition.NoSpareMember:    {UseSwitchover, Undo, Retry, GiveUp},
	condition.HandoverFails:    {Repair, GiveUp},
	condition.CopyTooSlow:      {RaiseTimeout},
	condition.NotFounded:       {RestoreStore, Correct, Erase},
	condition.ForgottenMachine: {RestoreStore, SwitchOn, GiveUp},
}

// Remedies returns those of a reason, in the order in which to try them. The caller owns the result.
func Remedies(r condition.Reason) []condition.Remedy { return slices.Clone(remedies[r]) }

// BlamesMachines reports whether the remedies of a reason send a person to the machines, as opposed to the spec, the provider
// or the store.
func BlamesMachines(r condition.Reason) bool {
	onMachines := []remedy{ReadLogs, SwitchOn, Reboot, Repair}
	return slices.ContainsFunc(remedies[r], func(next remedy) bool { return slices.Contains(onMachines, next) })
}
