// This file gives the names that have moved to members/internal their old spelling.

package members

import (
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members/internal/clock"
	"github.com/swactor/provisioning/members/internal/gang"
	groups "github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
	"github.com/swactor/provisioning/members/internal/quorum"
	"github.com/swactor/provisioning/members/internal/task"
)

type (
	taskMemo = task.Memo
	instant  = clock.Instant
	report   = machine.Report
	round    = machine.Round
	result   = machine.Result
	turn     = groups.Turn
	memo     = groups.Memo
	rest     = groups.Rest
	renter   = gang.Renter
	supply   = gang.Supply
)

const (
	untried         = machine.Untried
	passed          = machine.Passed
	failed          = machine.Failed
	orderRun        = machine.OrderRun
	orderWait       = machine.OrderWait
	orderStop       = machine.OrderStop
	causeExit       = machine.CauseExit
	handoverUnknown = machine.HandoverUnknown
	handoverFailed  = machine.HandoverFailed
	handoverDone    = machine.HandoverDone
	reportInterval  = machine.ReportInterval
	reportLife      = machine.ReportLife
	stopTime        = machine.StopTime
	maxExits        = machine.MaxExits
	listingTime     = groups.ListingTime
	verdictDelay    = groups.VerdictDelay
	restTime        = gang.RestTime
	longestRest     = gang.LongestRest
	refusalTime     = gang.RefusalTime
	rejectionTime   = gang.RejectionTime
	gatherTime      = gang.GatherTime
	orGiveUp        = quorum.OrGiveUp
)

var (
	runsScript = machine.RunsScript
)

func (g *Group) versionOf(spec *provisioning.NodeGroupSpec) string {
	return newTenant(new(Keeper), *g).task.VersionOf(spec)
}
