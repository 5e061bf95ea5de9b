// This file has the scenarios of a task whose success depends on its outputs. The share w-1 has written a file and has
// succeeded, and w-0 still works.

package stores

import (
	"fmt"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/members/memberstest"
)

const taskMemo = "memo/members/w/task"

// outputsProgram gives each process an empty directory for outputs, if the task takes any.
func outputsProgram(takesOutputs bool) program {
	return program{install: installMembers, open: func(w *world) process {
		task := &members.Task{Version: "v1", MaxDuration: 6 * time.Hour}
		if takesOutputs {
			task.Outputs = w.t.TempDir()
		}
		return keeperProgram(secondWrites, p.NodeGroupSpec{Count: 2}, members.Group{Count: 2, Task: task}).open(w)
	}}
}

var outputScenarios = []scenario{
	{name: "output-has-arrived", program: outputsProgram(true), reach: writeUntil(`"yield":"some"`, 5*time.Minute), then: finishTask(true)},
	{name: "output-is-untaken", program: outputsProgram(false), reach: writeUntil(`"untaken"`, 30*time.Minute), then: finishTask(false)},
	{name: "output-awaits-rescue", program: outputsProgram(false), reach: writeUntil(`"rescueUntil"`, 3*time.Minute), then: endRescueInTime},
}

// writeOutput is the share that writes a file.
func writeOutput(process *memberstest.Process) int {
	if process.WriteFile(process.Env["SWACTOR_OUTPUTS"]+"/result", []byte("42")) != nil {
		return 1
	}
	return 0
}

// writeUntil returns steps that end some time after the memo of the task has got a text.
func writeUntil(text string, d time.Duration) func(*world) {
	return func(w *world) {
		w.cloud.suffer(nodesWork)
		w.awaitRecord(time.Hour, taskMemo, text)
		w.wait(d)
	}
}

// finishTask lets a new machine do the other share, which writes nothing. So only the store can decide the result.
func finishTask(succeeds bool) func(*world) {
	return func(w *world) {
		w.assert(w.leaseOf("w-1") == "", "the machine with the output is gone")
		w.lose("w-0")
		w.await(time.Hour, "the task ends", func() bool { return members.ResultOf(w.controller, "w").Ended })
		result := members.ResultOf(w.controller, "w")
		w.assert((result.Failure == "") == succeeds, fmt.Sprintf("the success of the task is %t: %+v", succeeds, result))
	}
}

// endRescueInTime expects that the machine with the output stays for the rest of its 15 minutes.
func endRescueInTime(w *world) {
	w.wait(11 * time.Minute)
	w.expectChanges()
	w.wait(3 * time.Minute)
	w.expectChanges("drain w-1 v1")
}
