// This file has the remedies of each reason.

package reasons

import (
	"maps"
	"slices"

	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/conditions/action"
	"github.com/swactor/provisioning/internal/conditions/wording"
)

type remedy = condition.Remedy

var byAction = make(map[action.Action]remedy)

// define completes the remedy of an action.
func define(a action.Action, r remedy) remedy {
	r.Action = string(a)
	byAction[a] = r
	return r
}

// For returns the remedies of some actions.
func For(actions ...action.Action) (all []condition.Remedy) {
	for _, a := range actions {
		all = append(all, byAction[a])
	}
	return all
}

// All returns the remedy of each action, in the order of their names.
func All() []condition.Remedy { return For(slices.Sorted(maps.Keys(byAction))...) }

// The remedies that lose nothing.
var (
	Resume          = define(action.Resume, remedy{Text: "resume the paused cluster", Func: "Controller.Resume"})
	Correct         = define(action.Correct, remedy{Text: "correct the settings or the program", Func: "Manager.Apply"})
	Undo            = define(action.Undo, remedy{Text: "take the change back", Func: "Manager.Apply"})
	RaiseCount      = define(action.RaiseCount, remedy{Text: "give the group a count above 0", Func: "Manager.Apply"})
	RaiseCap        = define(action.RaiseCap, remedy{Text: "raise the spending cap", Func: "Manager.Apply"})
	RaiseLimit      = define(action.RaiseLimit, raiseLimit(wording.Operator))
	RaiseTimeout    = define(action.RaiseTimeout, remedy{Text: "give a boot more time", Func: "Manager.Apply"})
	AddCapacity     = define(action.AddCapacity, remedy{Text: "raise the quota, or allow other types or zones", Func: "Manager.Apply"})
	SetProgram      = define(action.SetProgram, remedy{Text: "give the group a program again", Func: "Manager.Apply"})
	UseSwitchover   = define(action.UseSwitchover, useSwitchover(wording.Operator))
	UsePhonehome    = define(action.UsePhonehome, remedy{Text: "use a backend of package phonehome, and serve its machines", Func: "Manager.Handler"})
	Retry           = define(action.Retry, remedy{Text: "retry the group", Func: "members.Retry"})
	Restart         = define(action.Restart, remedy{Text: "correct any wrong secret, and restart the commands", Func: "members.Restart"})
	RestartTogether = define(action.RestartTogether, remedy{Text: "restart all members at once, if the database is down", Func: "members.RestartTogether"})
	Confirm         = define(action.Confirm, remedy{Text: "apply your latest program, and then confirm it", Func: "members.ConfirmProgram"})
	Drain           = define(action.Drain, remedy{Text: "drain the machine, if it is at fault", Func: "Controller.Retire"})
	DrainPresumed   = define(action.DrainPresumed, remedy{Text: "drain the member, unless you know that it has the latest image and type", Func: "Controller.Retire"})
	RenewGang       = define(action.RenewGang, remedy{Text: "drain all machines of the gang", Func: "Controller.Retire"})
	ReadLogs        = define(action.ReadLogs, remedy{Text: "look for the cause in the logs of the machines", Func: "Logs.Read"})
	CheckAccount    = define(action.CheckAccount, remedy{Text: "check the credentials and the account at the provider"})
	CheckNetwork    = define(action.CheckNetwork, remedy{Text: "check the network, address and certificate of this service, and whether the zone of the machines is down"})
	SwitchOn        = define(action.SwitchOn, remedy{Text: "switch on or reboot the silent machines"})
	Reboot          = define(action.Reboot, remedy{Text: "reboot the machine, which keeps its disk"})
	Repair          = define(action.Repair, remedy{Text: "repair what fails on the machines"})
	AskProvider     = define(action.AskProvider, remedy{Text: "ask the provider for the missing machines"})
	RepairStore     = define(action.RepairStore, remedy{Text: "repair the store"})
	RestoreStore    = define(action.RestoreStore, remedy{Text: "put the latest store back"})
	AdoptRun        = define(action.AdoptRun, remedy{Text: "delete the new cluster unless you need its data, and adopt the forgotten run", Func: "Manager.Adopt"})
	RestoreHome     = define(action.RestoreHome, remedy{Text: "if this service is no copy, let the machines reach it at their address and with their secret"})
	SupplyData      = define(action.SupplyData, remedy{Text: "adopt the run with its latest spec and its Data", Func: "Manager.Adopt"})
	Claim           = define(action.Claim, remedy{Text: "claim the machines, if you are sure that no other service has them", Func: "Manager.Claim"})
	RestoreIdentity = define(action.RestoreIdentity, remedy{Text: "put back the identity.pem with which the machines were rented"})
	RaiseRate       = define(action.RaiseRate, remedy{Text: "let the service make more calls, in its rate limiter or its limit of operations in flight"})
	RaiseMax        = define(action.RaiseMax, remedy{Text: "raise the maximum of the group"})
	AddProbe        = define(action.AddProbe, remedy{Text: "give the group a probe, which tells a worker with a job from a stuck one"})
	EndInspection   = define(action.EndInspection, remedy{Text: "drain the kept machine once you have looked at it", Func: "Controller.Retire"})
	CheckProvider   = define(action.CheckProvider, remedy{Text: "check whether the provider is down, and whether this service can reach it"})
	CheckJobSystem  = define(action.CheckJobSystem, remedy{Text: "check whether the job system is down, and the credentials for it"})
	CallLess        = define(action.CallLess, remedy{Text: "ask the provider for a higher rate limit, or stop other programs that use up the calls of the account"})
	ClearHold       = define(action.ClearHold, remedy{Text: "remove what holds the drain, which the message names"})
	RepairService   = define(action.RepairService, remedy{Text: "repair what fails in this service, which the message or its log names, and restart it if it is stuck"})
)

func raiseLimit(reader wording.Reader) remedy {
	text := "raise " + reader.Name(wording.MaxUnreplaced) + ", if the machines are really at fault"
	return remedy{Action: string(action.RaiseLimit), Text: text, Func: "Manager.Apply"}
}

func useSwitchover(reader wording.Reader) remedy {
	text := "turn " + reader.Name(wording.Switchover) + " on, with a leave command that hands the data over to a successor"
	return remedy{Action: string(action.UseSwitchover), Text: text, Func: "Manager.Apply"}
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
	EndDrain = define(action.EndDrain, remedy{Text: "end the drain at once, which kills the work on that machine", Func: "Controller.Lost", Erases: true})
	Reclaim  = define(action.Reclaim, remedy{Text: "reclaim the forgotten run, which erases its disks", Func: "provisioning.Reclaim", Erases: true})
	Forget   = define(action.Forget, remedy{Text: "forget the cluster, which leaves behind whatever its deletion has not removed", Func: "Manager.Forget", Erases: true})
	GiveUp   = define(action.GiveUp, remedy{Text: "give the machine up, which erases its disk", Func: "Controller.Lost", Erases: true})
	Erase    = define(action.Erase, remedy{Text: "set the count to 0 and erase the group, with its data", Func: "members.Erase", Erases: true})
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
