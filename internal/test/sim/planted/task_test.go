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
	{bug{"the store lacks the shares that are done", "members/task_run.go",
		"`json:\"done,omitempty\"`", "`json:\"-\"`"}, ranAgain},
	{bug{"a retry forgets the shares that are done", "members/task_run.go",
		"v.task.Done = last.Done", "v.task.Done = nil"}, ranAgain},
	{bug{"a kept result is ignored", "members/task_run.go",
		"case v.missesKnownResult():", "case false:"}, wrongResult},
	{bug{"a checkpoint counts as a success", "members/task_try.go",
		"case m.round != last:", "case false:"}, wrongResult},
	{bug{"a failure loses its status", "members/task_try.go",
		"max(m.fault.status, statusFailed)", "statusFailed"}, wrongResult},
	{bug{"a task gets one restart too few", "members/task_try.go",
		"count > v.Task.MaxRestarts", "count >= v.Task.MaxRestarts"}, wrongResult},
	{bug{"a share that is done keeps its machine", "members/task_size.go",
		"t.storedTask.isOver(i)", "false"}, outlasted},
	{bug{"a sidecar stays", "members/task_size.go",
		"return t.sidecarIsNeeded()", "return true, true"}, outlasted},
	{bug{"a timer runs for too long", "members/deadline.go",
		"+ membership.PowerOffDelay", "+ 2*membership.PowerOffDelay"}, overBound},
	{bug{"the deadline is noticed late", "members/task_time.go",
		"v.hearing.hasRun(0, v.now)", "v.hearing.hasRun(20*time.Minute, v.now)"}, overBound},
}

func TestTaskBugsAreFound(t *testing.T) {
	findByJudge(t, "^TestProp_Tasks$/drills", "planted bugs of tasks that the judge finds", taskBugs)
}
