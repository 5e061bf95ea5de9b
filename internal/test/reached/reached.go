// Package reached says which test has to reach each reason of package wait. Each of those tests fails if it misses one of its
// list, and the test of this package fails if a reason is in no list.
package reached

import "github.com/swactor/provisioning/internal/core/wait"

var (
	// InTraces are reached by the random traces of the root package.
	InTraces = []*wait.Reason{
		wait.Fault, wait.Paused, wait.OldStore, wait.FirstList, wait.MaxInFlight, wait.InvalidSpec, wait.SoldOut, wait.Quota, wait.CallFails,
		wait.MachineFails, wait.Call, wait.Delay, wait.Address, wait.LastLookup, wait.Boot, wait.Unlisted, wait.Verdict, wait.Tolerance,
		wait.DrainUnanswered, wait.Working, wait.OrphanSlot,
	}

	// InStories are reached by 500 stories of every kind in the judge.
	InStories = []*wait.Reason{
		wait.Account, wait.Rationed, wait.Alternative, wait.Proof, wait.MinReady, wait.Outage, wait.LastCheck, wait.Brake,
		wait.MaxUnreplaced, wait.CutOff, wait.DrainOffline, wait.FirstChecks, wait.Turn, wait.LastJob,
	}

	// InTroubles have a case in blackbox/clusters/waits, which also follows the remedy of the condition.
	InTroubles = []*wait.Reason{
		wait.NotRunning, wait.EventHook, wait.StoreFails, wait.VolatileStore, wait.Unheard, wait.Listening, wait.Throttled, wait.RateLimited,
		wait.OverdueCall, wait.SpendingCap, wait.Inspection, wait.DrainHeld, wait.HasData, wait.NewGroups, wait.Halted, wait.Shortage,
		wait.NotInForce, wait.EarlierRollout,
	}
)
