// This file has the reasons that the driver and the controller give for a slot.

package wait

import "github.com/swactor/provisioning/internal/conditions/action"

// The reasons for which the service itself takes no step.
var (
	NotRunning = row(Reason{Name: "NotRunning", For: "the controller to run",
		EndedBy: Person, Stalls: "ServiceStuck", Remedies: do(action.RepairService)})
	EventHook = row(Reason{Name: "EventHook", For: "the return of the event hook",
		EndedBy: Person, Stalls: "ServiceStuck", Remedies: do(action.RepairService)})
	Fault = row(Reason{Name: "Fault", For: "a fix of the service",
		EndedBy: Person, Stalls: "ServiceStuck", Remedies: do(action.RepairService)})
	StoreFails = row(Reason{Name: "StoreFails", For: "the store", IsFailure: true,
		EndedBy: Outside, Stalls: "StoreFails", Remedies: do(action.RepairStore)})
	NotInForce = row(Reason{Name: "NotInForce", For: "its spec to be put in force", IsFailure: true,
		EndedBy: Outside, Stalls: "NotInForce", Remedies: do(action.RepairService, action.Correct)})
)

// The pauses and the holds of a cluster.
var (
	Paused = row(Reason{Name: "Paused", For: "the end of the pause",
		EndedBy: Person, Stalls: "Paused", Remedies: do(action.Resume)})
	VolatileStore = row(Reason{Name: "VolatileStore", For: "a start with a store that is not volatile",
		EndedBy: Person, Stalls: "StoreOutdated", Remedies: do(action.RestoreStore)})
	OldStore = row(Reason{Name: "OldStore", For: "the end of the pause, or a start with the old store",
		EndedBy: Person, Stalls: "StoreOutdated", Remedies: do(action.RestoreStore, action.Resume)})
	Listening = row(Reason{Name: "Listening", For: "the reports of the machines",
		EndedBy: Outside, Stalls: "ProviderRefuses", Remedies: do(action.CheckAccount)})
	Unheard = row(Reason{Name: "Unheard", For: "the reports of the machines",
		EndedBy: Person, Stalls: "StoreOutdated", Remedies: do(action.RestoreHome, action.SwitchOn, action.Claim)})
)

// IsPause reports whether r is one of the pauses and holds of a cluster.
func (r *Reason) IsPause() bool {
	return r == Paused || r == VolatileStore || r == OldStore || r == Listening || r == Unheard
}

// The reasons for which a call is not made yet.
var (
	FirstList = row(Reason{Name: "FirstList", For: "the first complete list of machines",
		EndedBy: Outside, Stalls: "ProviderRefuses", Remedies: do(action.CheckAccount, action.CheckProvider)})
	Account = row(Reason{Name: "Account", For: "a list of its provider that has the machines which answer",
		EndedBy: Outside, Stalls: "ProviderRefuses", Remedies: do(action.CheckAccount)})
	Throttled = row(Reason{Name: "Throttled", For: "the provider to stop throttling",
		EndedBy: Outside, Stalls: "Throttled", Remedies: do(action.CallLess)})
	Rationed = row(Reason{Name: "Rationed", For: "its turn among the look-ups of new machines",
		EndedBy: Others, Stalls: "MachinesFail", Remedies: do(action.CheckProvider)})
	MaxInFlight = row(Reason{Name: "MaxInFlight", For: "room among the operations in flight",
		EndedBy: Others, Stalls: "RateLimited", Remedies: do(action.RaiseRate)})
	RateLimited = row(Reason{Name: "RateLimited", For: "its turn at the rate limiter of this service",
		EndedBy: Outside, Stalls: "RateLimited", Remedies: do(action.RaiseRate)})
	OverdueCall = row(Reason{Name: "OverdueCall", For: "the return of a call that has outlived its deadline",
		EndedBy: Outside, Stalls: "ProviderRefuses", Remedies: do(action.CheckProvider, action.RepairService)})
	Alternative = row(Reason{Name: "Alternative", For: "an alternative",
		EndedBy: Others, Stalls: "NoCapacity", Remedies: do(action.AddCapacity)})
	SpendingCap = row(Reason{Name: "SpendingCap", For: "room under the spending cap",
		EndedBy: Person, Stalls: "SpendingCap", Remedies: do(action.RaiseCap)})
)

// The failures after which a slot tries again.
var (
	InvalidSpec = row(Reason{Name: "InvalidSpec", For: "settings that the provider accepts", IsFailure: true,
		EndedBy: Person, Stalls: "InvalidSpec", Remedies: do(action.Correct)})
	SoldOut = row(Reason{Name: "SoldOut", For: "the provider to have a machine", IsFailure: true,
		EndedBy: Outside, Stalls: "NoCapacity", Remedies: do(action.AddCapacity)})
	Quota = row(Reason{Name: "Quota", For: "room within the quota", IsFailure: true,
		EndedBy: Outside, Stalls: "NoCapacity", Remedies: do(action.AddCapacity)})
	CallFails = row(Reason{Name: "CallFails", For: "a call that succeeds", IsFailure: true,
		EndedBy: Outside, Stalls: "ProviderRefuses", Remedies: do(action.CheckAccount, action.CheckProvider)})
	MachineFails = row(Reason{Name: "MachineFails", For: "a machine that works", IsFailure: true,
		EndedBy: Outside, Stalls: "MachinesFail", Remedies: do(action.ReadLogs, action.CheckNetwork)})
)

// The steps of an attempt that goes well.
var (
	Call = row(Reason{Name: "Call", For: "the answer to a call",
		EndedBy: Time, Stalls: "ProviderRefuses", Remedies: do(action.CheckProvider)})
	Delay = row(Reason{Name: "Delay", For: "its next try",
		EndedBy: Time, Stalls: "ProviderRefuses", Remedies: do(action.CheckProvider)})
	Address = row(Reason{Name: "Address", For: "the address of its machine",
		EndedBy: Time, Stalls: "MachinesFail", Remedies: do(action.CheckProvider)})
	LastLookup = row(Reason{Name: "LastLookup", For: "one more answered look-up, before its machine is given up for lack of an address",
		EndedBy: Outside, Stalls: "ProviderRefuses", Remedies: do(action.CheckProvider)})
	Boot = row(Reason{Name: "Boot", For: "its machine to come up",
		EndedBy: Time, Stalls: "MachinesFail", Remedies: do(action.ReadLogs, action.CheckNetwork)})
	Proof = row(Reason{Name: "Proof", For: "proof that its machine can work",
		EndedBy: Others, Stalls: "MachinesFail", Remedies: do(action.ReadLogs)})
	MinReady = row(Reason{Name: "MinReady", For: "the time after which a ready machine counts as up",
		EndedBy: Time, Stalls: "MachinesFail", Remedies: do(action.ReadLogs)})
)

// The reasons for which a machine that seems lost is not replaced yet.
var (
	Unlisted = row(Reason{Name: "Unlisted", For: "the lists of the provider to settle",
		EndedBy: Time, Stalls: "SeemLost", Remedies: do(action.AskProvider)})
	Verdict = row(Reason{Name: "Verdict", For: "the provider to say whether its machine is lost",
		EndedBy: Outside, Stalls: "ProviderRefuses", Remedies: do(action.CheckAccount, action.CheckProvider)})
	Tolerance = row(Reason{Name: "Tolerance", For: "its machine to recover",
		EndedBy: Time, Stalls: "SeemLost", Remedies: do(action.Repair, action.CheckNetwork, action.Drain)})
	Outage = row(Reason{Name: "Outage", For: "the end of an outage, because most of its group seems lost",
		EndedBy: Outside, Stalls: "SeemLost", Remedies: do(action.CheckNetwork, action.Repair, action.Drain)})
	LastCheck = row(Reason{Name: "LastCheck", For: "one more failed check",
		EndedBy: Outside, Stalls: "SeemLost", Remedies: do(action.Repair, action.Drain)})
	Brake = row(Reason{Name: "Brake", For: "the replacement of another node",
		EndedBy: Others, Stalls: "SeemLost", Remedies: do(action.Repair, action.CheckNetwork, action.Drain)})
	MaxUnreplaced = row(Reason{Name: "MaxUnreplaced", For: "the arrival of a successor for another machine",
		EndedBy: Others, Stalls: "TooManyUnreplaced", Remedies: do(action.AddCapacity, action.ReadLogs, action.RaiseLimit)})
	CutOff = row(Reason{Name: "CutOff", For: "the report of another machine",
		EndedBy: Outside, Stalls: "SeemLost", Remedies: do(action.CheckNetwork)})
)

// The reasons for which a machine that has to leave stays.
var (
	HasData = row(Reason{Name: "HasData", For: "the consent of its group, because it has data",
		EndedBy: Outside, Stalls: "DrainHeld", Remedies: do(action.ClearHold)})
	DrainHeld = row(Reason{Name: "DrainHeld", For: "the end of a hold on its drain",
		EndedBy: Outside, Stalls: "DrainHeld", Remedies: do(action.ClearHold, action.GiveUp)})
	DrainOffline = row(Reason{Name: "DrainOffline", For: "its provider to answer, before it is drained",
		EndedBy: Outside, Stalls: "ProviderRefuses", Remedies: do(action.CheckAccount, action.CheckProvider)})
	DrainUnanswered = row(Reason{Name: "DrainUnanswered", For: "an answer to its drain",
		EndedBy: Time, Stalls: "DrainHeld", Remedies: do(action.Repair, action.GiveUp)})
	Working = row(Reason{Name: "Working", For: "the end of its work",
		EndedBy: Time, Stalls: "DrainHeld", Remedies: do(action.ClearHold, action.GiveUp)})
	Inspection = row(Reason{Name: "Inspection", For: "the end of an inspection",
		EndedBy: Time, Stalls: "KeptForInspection", Remedies: do(action.ReadLogs, action.EndInspection)})
	OrphanSlot = row(Reason{Name: "OrphanSlot", For: "the slot whose work the orphan may do, at most for an hour",
		EndedBy: Others, Stalls: "RolloutWaits", Remedies: do(action.GiveUp)})
	NewGroups = row(Reason{Name: "NewGroups", For: "the groups that came with the removal of its own, at most for an hour",
		EndedBy: Others, Stalls: "RolloutWaits", Remedies: do(action.Correct)})
)

// The reasons for which a rollout does not replace a machine yet.
var (
	FirstChecks = row(Reason{Name: "FirstChecks", For: "the first check of each node of its group",
		EndedBy: Outside, Stalls: "SeemLost", Remedies: do(action.CheckNetwork, action.Repair)})
	Turn = row(Reason{Name: "Turn", For: "its turn in a rollout",
		EndedBy: Others, Stalls: "RolloutWaits", Remedies: do(action.Correct)})
	EarlierRollout = row(Reason{Name: "EarlierRollout", For: "the end of a rollout that its setting \"after\" puts first",
		EndedBy: Others, Stalls: "RolloutWaits", Remedies: do(action.Correct)})
	LastJob = row(Reason{Name: "LastJob", For: "its machine to leave, because only new machines of its group get a new spec",
		EndedBy: Others, Stalls: "RolloutWaits", Remedies: do(action.Drain)})
	Halted = row(Reason{Name: "Halted", For: "the end of a halt of its rollout",
		EndedBy: Person, Stalls: "RolloutHalted", Remedies: do(action.Correct, action.Retry)})
	Shortage = row(Reason{Name: "Shortage", For: "the next try of its rollout",
		EndedBy: Time, Stalls: "NoCapacity", Remedies: do(action.AddCapacity)})
)
