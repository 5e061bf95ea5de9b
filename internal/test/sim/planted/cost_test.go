//go:build proof

package planted

import "testing"

const (
	moreWaiting = "the total of waiting has risen"
	moreBilling = "the total of billing has risen"
)

// These bugs lose nothing, and each story still comes to rest. So only the totals of the judge show them.
var (
	groupCostBugs = []judgedBug{
		{bug{"the tolerance of a sick machine is doubled", "controller_defaults.go",
			"ToleranceSeconds: int(math.Ceil(", "ToleranceSeconds: 2 * int(math.Ceil("}, "the total of waiting-p90 has risen"},
	}
	poolCostBugs = []judgedBug{
		{bug{"a spare machine is billed for an hour too long", "internal/scaling/sizing/spare.go",
			"return idle < p.config.IdleTime && !p.wasSpare(s)", "return idle < p.config.IdleTime+time.Hour"}, moreBilling},
		{bug{"a pool adds no slot for eight minutes in each half hour", "internal/scaling/sizing/plan.go",
			"\tif p.rests {", "\tif p.rests || p.now.Minute()%30 < 8 {"}, moreWaiting},
	}
	scalerCostBugs = []judgedBug{
		{bug{"a scaler ignores its queue for eight minutes in each half hour", "agents/size.go",
			"\treturn t.brakeForExits(", "\tif now.Minute()%30 < 8 {\n\t\td.Waiting = 0\n\t}\n\treturn t.brakeForExits("}, moreWaiting},
	}
)

func TestCostBugsAreFound(t *testing.T) {
	findByJudge(t, "^TestProp_Defaults$/^fixed$", "planted costs of a fixed group that the judge finds", groupCostBugs)
	findByJudge(t, "^TestProp_JobService$", "planted costs of a pool that the judge finds", poolCostBugs)
	findByJudge(t, "^TestProp_JobSystem$", "planted costs of a scaler that the judge finds", scalerCostBugs)
}
