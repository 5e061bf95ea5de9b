//go:build proof

// This file has written stories for tasks. Package planted breaks the laws that they rely on, and expects an offence.

package judge

import "time"

// In these drills, three machines work for six minutes, and the first step comes in the middle of that.
var taskDrills = []drill{
	{
		name:  "a drain of a gang that checkpoints",
		story: taskOf(taskSetting{isGang: true, program: program{ending: succeeds, checkpoints: true}}, 3).with(earlierScript),
		steps: []step{{incident: "retire"}},
		shows: []incident{checkpointExit},
	},
	{
		name:  "a drain beside a leader that checkpoints",
		story: taskOf(taskSetting{isGang: true, hasLeader: true, program: program{ending: succeeds, checkpoints: true}}, 3).with(earlierScript),
		steps: []step{{incident: "retire"}},
		shows: []incident{checkpointExit},
	},
	{
		name: "a deploy after the first share",
		story: taskOf(taskSetting{program: program{ending: succeeds},
			atExit: step{incident: "deploy", wait: 8 * time.Second, lasts: time.Minute}}, 3),
		steps: []step{{incident: "reload"}},
		shows: []incident{sharesSuccess},
	},
	{
		name:  "a retry of shares that have failed in part",
		story: taskOf(taskSetting{maxRestarts: 1, program: program{ending: failsInOneSlot}}, 3),
		steps: []step{{incident: "retry"}},
		shows: []incident{keptShare},
	},
	{
		name:  "a gang with a sidecar that fails",
		story: taskOf(taskSetting{isGang: true, hasSidecar: true, maxRestarts: 1, program: program{ending: failsInOneSlot}}, 3),
		shows: []incident{releasedHead},
	},
	{
		name:  "a drain of a sidecar",
		story: taskOf(taskSetting{isGang: true, hasSidecar: true, program: program{ending: succeeds}}, 3),
		steps: []step{{incident: "drain of a group"}},
		shows: []incident{gangSuccess},
	},
	{
		name:  "a task that takes too long",
		story: taskOf(taskSetting{maxDuration: 25 * time.Minute, program: program{ending: hangsInOneSlot}}, 3),
		steps: []step{{wait: 10 * time.Minute, incident: "deploy", lasts: time.Minute}},
		shows: []incident{timeFailure},
	},
	{
		name:  "a share that lasts far longer than the others",
		story: taskOf(taskSetting{maxDuration: 30 * time.Minute, program: program{ending: hangsInOneSlot}}, 3),
		shows: []incident{timeFailure},
	},
	{
		name: "a sidecar that ignores SIGTERM",
		story: taskOf(taskSetting{isGang: true, hasSidecar: true, hasLeader: true, program: program{ending: succeeds},
			atExit: step{incident: "sidecar that never stops"}}, 3),
		shows: []incident{troubledExit},
	},
	{
		name:  "a job that crashes its sidecar",
		story: taskOf(taskSetting{isGang: true, hasSidecar: true, maxRestarts: 1, maxDuration: 20 * time.Minute, program: program{ending: crashesItsHead}}, 3),
		shows: []incident{programFailure},
	},
	{
		name:  "a head that nobody repairs",
		story: taskOf(taskSetting{hasSidecar: true, headImage: refused, maxDuration: 6 * time.Minute, program: program{ending: succeeds}}, 3),
		shows: []incident{timeFailure},
	},
	{
		name:  "a service that ends for good",
		story: taskOf(taskSetting{hasSidecar: true, hasTimers: true, maxDuration: 6 * time.Minute, program: program{ending: succeeds}}, 3),
		steps: []step{{incident: endOfService}},
		shows: []incident{unknownResult},
	},
	{
		name:  "a restore after the end",
		story: taskOf(taskSetting{isGang: true, keepsResults: true, program: program{ending: succeeds}}, 3),
		steps: []step{{incident: "restore after the end"}},
		shows: []incident{restoredResult},
	},
}
