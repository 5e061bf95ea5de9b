//go:build proof

package planted

import "testing"

const (
	ranAgain    = "tasks that ran again"
	wrongResult = "wrong results"
	outlasted   = "machines that outlast their task"
	overBound   = "bills above their bound"
)

// taskBugs break the law for tasks: a success is final, the result says what has happened, and the machines go. The
// drills of the judge find them.
var taskBugs = []judgedBug{
	{bug{"the store lacks the shares that are done", "members/internal/task/memo.go",
		"`json:\"done,omitempty\"`", "`json:\"-\"`"}, ranAgain},
	{bug{"a retry forgets the shares that are done", "members/internal/task/cancel.go",
		"t.Run.Done = delivered", "clear(delivered)"}, ranAgain},
	{bug{"a kept result is ignored", "members/internal/task/run.go",
		"case t.MissesKnownResult():", "case false:"}, wrongResult},
	{bug{"a checkpoint counts as a success", "members/internal/task/try.go",
		"case m.Report.Round != last:", "case false:"}, wrongResult},
	{bug{"a failure loses its status", "members/internal/task/try.go",
		"max(m.Fault().Status, statusFailed)", "statusFailed"}, wrongResult},
	{bug{"a task gets one restart too few", "members/internal/task/try.go",
		"count > t.settings.MaxRestarts", "count >= t.settings.MaxRestarts"}, wrongResult},
	{bug{"a share that is done keeps its machine", "members/internal/task/size.go",
		"t.StoredRun.isOver(i)", "false"}, "this step does not apply: end of their bill"},
	{bug{"a sidecar stays", "members/sizer.go",
		"return sz.demandOfUsers()", "return group.Demand{Needs: true, IsDecided: true}"}, outlasted},
	{bug{"a timer runs for too long", "members/internal/task/deadline.go",
		"+ membership.Overtime(", "+ 2*membership.Overtime("}, overBound},
	{bug{"the deadline is noticed late", "members/internal/task/time.go",
		"t.hearing.HasRun(0, t.Now)", "t.hearing.HasRun(20*time.Minute, t.Now)"}, overBound},
}

func TestTaskBugsAreFound(t *testing.T) {
	findByJudge(t, "^TestProp_Tasks$/drills|^TestATaskGivesItsMachinesBackSoon$", "planted bugs of tasks that the judge finds", taskBugs)
}
