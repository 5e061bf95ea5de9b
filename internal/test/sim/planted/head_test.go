//go:build proof

package planted

import "testing"

// headBugs break the laws for workers that need a head: they follow its address, it goes after them, and they start
// again after an exit. The drills of the judge find them.
var headBugs = []judgedBug{
	{bug{"a worker stays with a head that has moved", "agents/needs.go",
		"isLeftBehind && !mayFollow &&", "false && isLeftBehind && !mayFollow &&"},
		"this step does not apply: end of the old workers"},
	{bug{"a worker starts again without the addresses", "agents/restart.go",
		", variables: needed.Variables()}", "}"},
		"starts and calls without the address of a head"},
	{bug{"a head waits for nobody", "members/relations.go",
		"if working != nil || isRemoving", "if false && isRemoving"},
		"jobs killed"},
	{bug{"an exit counts during an outage", "agents/restart.go",
		"order: orderExcuse, pause: c.Interval", "order: orderExit, pause: c.Interval"},
		"machines failed before MaxExits"},
	{bug{"an exit counts although the head has restarted unseen", "agents/restart.go",
		" || needed.Restarted", ""},
		"machines failed before MaxExits"},
	{bug{"the last member that a worker knows does not wait for it", "agents/needs.go",
		"return m.memo.Hosts, true", `return "", true`},
		"jobs killed"},
	{bug{"a worker gets one exit too many", "agents/exits.go",
		"exitCount < t.config.MaxExits", "exitCount <= t.config.MaxExits"},
		"agents started again after MaxExits"},
	{bug{"a deploy to an empty group waits for a job", "agents/size.go",
		"\tt.tryDeploy(&d, &r)\n", ""},
		"this step does not apply: machine with the new image"},
}

// maskedHeadBugs kill no job in the drills, because a head that works also waits in a planned change.
var maskedHeadBugs = []testedBug{
	{bug{"a count of 0 is an ordinary drain", "members/relations.go",
		"return isEmptied &&", "return false && isEmptied &&"},
		"./internal/test/blackbox/members/together", "TestABrokerThatGoesWaitsForTheJobsAndTheirRemoval"},
}

func TestHeadBugsAreFound(t *testing.T) {
	findByTests(t, maskedHeadBugs)
	findByJudge(t, "^TestProp_WorkersThatNeedAHead$/drills|^TestWorkersFollowTheirHeadSoon$", "planted bugs of workers with a head that the judge finds", headBugs)
}
