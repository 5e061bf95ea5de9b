// This file has the reasons for which the hooks of a service hold a cluster or a machine back. The detail has the hook's own words.

package wait

import "github.com/swactor/provisioning/internal/conditions/action"

// The reasons for which a cluster waits as a whole.
var (
	Ensure = row(Reason{Name: "Ensure", For: "the hook Ensure",
		EndedBy: Outside, Stalls: "HookWaits", Remedies: do(action.RepairService)})
	Finalize = row(Reason{Name: "Finalize", For: "the hook Finalize",
		EndedBy: Outside, Stalls: "HookWaits", Remedies: do(action.RepairService, action.Forget)})
	LateEnsure = row(Reason{Name: "LateEnsure", For: "the time after which no earlier Ensure can take effect",
		EndedBy: Time, Stalls: "HookWaits", Remedies: do(action.Forget)})
	LostData = row(Reason{Name: "LostData", For: "its Data, because it has machines that are newer than the store",
		EndedBy: Person, Stalls: "StoreOutdated", Remedies: do(action.RestoreStore, action.SupplyData)})
	Unclaimed = row(Reason{Name: "Unclaimed", For: "a claim, because it has no machine that could report",
		EndedBy: Person, Stalls: "StoreOutdated", Remedies: do(action.Claim, action.RestoreHome)})
)

// The reasons for which a machine that has to leave stays.
var (
	DrainHook = row(Reason{Name: "DrainHook", For: "the hook Drain",
		EndedBy: Outside, Stalls: "DrainHeld", Remedies: do(action.ClearHold, action.GiveUp)})
	DrainJob = row(Reason{Name: "DrainJob", For: "the work of the hook Drain",
		EndedBy: Outside, Stalls: "DrainHeld", Remedies: do(action.ClearHold, action.GiveUp)})
	Deregistration = row(Reason{Name: "Deregistration", For: "an Ensure that has seen it leave",
		EndedBy: Time, Stalls: "HookWaits", Remedies: do(action.RepairService)})
)
