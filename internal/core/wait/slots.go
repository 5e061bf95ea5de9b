// This file has the reasons that the driver and the controller give for a slot.

package wait

import "github.com/swactor/provisioning/internal/conditions/action"

// The reasons for which no slot advances.
var (
	NotRunning = row(Reason{Name: "NotRunning", For: "the controller to run", EndedBy: Person, Stalls: "ServiceStuck", Remedies: do(action.RepairService)})
)
