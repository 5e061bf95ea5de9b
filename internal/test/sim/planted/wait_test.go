//go:build proof

package planted

import "testing"

const needlessWait = "minutes in which jobs wait although a machine could be had"

// These bugs make jobs wait for eight minutes in each half hour. That is less than a closed alternative may cost, so the
// judge finds them only because it asks for the cause of a wait.
var (
	scalerWaitBug = judgedBug{bug{"a scaler ignores its queue for eight minutes", "agents/size.go",
		"\treturn t.brakeForExits(", "\tif now.Minute()%30 < 8 {\n\t\td.Waiting = 0\n\t}\n\treturn t.brakeForExits("}, needlessWait}
	poolWaitBug = judgedBug{bug{"a pool adds no slot for eight minutes", "internal/scaling/sizing/plan.go",
		"\tif p.rests {", "\tif p.rests || p.now.Minute()%30 < 8 {"}, needlessWait}
)

func TestWaitBugsAreFound(t *testing.T) {
	findByJudge(t, "^TestProp_JobSystem$", "planted delays of a scaler that the judge finds", []judgedBug{scalerWaitBug})
	findByJudge(t, "^TestProp_JobService$", "planted delays of a pool that the judge finds", []judgedBug{poolWaitBug})
}
