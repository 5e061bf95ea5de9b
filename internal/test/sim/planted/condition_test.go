//go:build proof

package planted

import (
	"maps"
	"slices"
	"testing"
)

// conditionBugs make a condition untrue or its remedies useless, or mislead a task whose machines were not heard. Each names the
// drill of the judge that finds it.
var conditionBugs = map[string]judgedBug{
	"TestALaterRemedyEndsWhatTheFirstCannot/a_restart_works_once": {
		bug{"a restart that fails offers no drain", "internal/conditions/reasons/remedies.go",
			"{Restart, Correct, Drain}", "{Restart, Correct}"},
		"groups that their remedies do not make ready"},
	"TestTheRemediesOfABlockedQuorumCostNoDisk/a_deploy_comes_just_as": {
		bug{"a retry takes no drain back", "members/drains.go",
			"if dr.mayStay(m) {", "if false && dr.mayStay(m) {"},
		"groups that their remedies do not make ready"},
	"TestAGroupThatCannotAdvanceStalls/a_head_is_lost": {
		bug{"a drain that waits for its provider is progress", "driver_wait.go",
			`l.add(wait.DrainOffline, e.LastError, noLimit)`, `l.add(wait.Working, e.LastError, e.Now.Add(time.Hour))`},
		"groups that are called progressing while they do not advance"},
	"TestAHoldLosesNoNews/the_leader_of_a_task": {
		bug{"a success that was heard in a hold comes second", "members/internal/task/task.go",
			"\t\tt.rehearLeader(m)\n", ""},
		"this step does not apply: no rank starts again"},
	"TestSilentMachinesAreNotKeptForEver/all_machines_of_a_task": {
		bug{"a task waits for successors in the slots that it has released", "decide_unreplaced.go",
			"if tracker.terms.KeepOutdated { // Unlike", "if false { // Unlike"},
		"failures to converge"},
}

func TestConditionBugsAreFound(t *testing.T) {
	for _, drill := range slices.Sorted(maps.Keys(conditionBugs)) {
		b := conditionBugs[drill]
		findByJudge(t, drill, "cases in which the judge finds that "+b.name, []judgedBug{b})
	}
}
