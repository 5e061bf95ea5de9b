//go:build proof

// This file has written stories for tasks. Package planted breaks the laws that they rely on, and expects an offence.

package judge

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

// In these drills, three machines work for six minutes, and the first step comes in the middle of that.
var taskDrills = []struct {
	name string
	task taskSetting
	// isSlow gives the machines the script of an earlier release, which takes seconds to get an order.
	isSlow bool
	steps  []step
	shows  incident // besides its steps
}{
	{
		name: "a drain of a gang that checkpoints", task: taskSetting{isGang: true, program: program{ending: succeeds, checkpoints: true}},
		isSlow: true, steps: []step{{incident: "retire"}},
		shows: checkpointExit,
	},
	{
		name: "a drain beside a leader that checkpoints", task: taskSetting{isGang: true, hasLeader: true, program: program{ending: succeeds, checkpoints: true}},
		isSlow: true, steps: []step{{incident: "retire"}},
		shows: checkpointExit,
	},
	{
		name: "a deploy after the first share", task: taskSetting{program: program{ending: succeeds},
			atExit: step{incident: "deploy", wait: 8 * time.Second, lasts: time.Minute}},
		steps: []step{{incident: "reload"}},
		shows: sharesSuccess,
	},
	{
		name: "a retry of shares that have failed in part", task: taskSetting{maxRestarts: 1, program: program{ending: failsInOneSlot}},
		steps: []step{{incident: "retry"}},
		shows: keptShare,
	},
	{
		name: "a gang with a sidecar that fails", task: taskSetting{isGang: true, hasSidecar: true, maxRestarts: 1, program: program{ending: failsInOneSlot}},
		shows: releasedHead,
	},
	{
		name: "a drain of a sidecar", task: taskSetting{isGang: true, hasSidecar: true, program: program{ending: succeeds}},
		steps: []step{{incident: "drain of a group"}},
		shows: gangSuccess,
	},
	{
		name: "a task that takes too long", task: taskSetting{maxDuration: 25 * time.Minute, program: program{ending: hangsInOneSlot}},
		steps: []step{{wait: 10 * time.Minute, incident: "deploy", lasts: time.Minute}},
		shows: timeFailure,
	},
	{
		name: "a share that lasts far longer than the others", task: taskSetting{maxDuration: 30 * time.Minute, program: program{ending: hangsInOneSlot}},
		shows: timeFailure,
	},
	{
		name: "a sidecar that ignores SIGTERM", task: taskSetting{isGang: true, hasSidecar: true, hasLeader: true, program: program{ending: succeeds},
			atExit: step{incident: "sidecar that never stops"}},
		shows: troubledExit,
	},
	{
		name: "a job that crashes its sidecar", task: taskSetting{isGang: true, hasSidecar: true, maxRestarts: 1, maxDuration: 20 * time.Minute, program: program{ending: crashesItsHead}},
		shows: programFailure,
	},
	{
		name: "a head that nobody repairs", task: taskSetting{hasSidecar: true, headImage: refused, maxDuration: 6 * time.Minute, program: program{ending: succeeds}},
		shows: timeFailure,
	},
	{
		name: "a service that ends for good", task: taskSetting{hasSidecar: true, hasTimers: true, maxDuration: 6 * time.Minute, program: program{ending: succeeds}},
		steps: []step{{incident: endOfService}},
		shows: unknownResult,
	},
	{
		name: "a restore after the end", task: taskSetting{isGang: true, keepsResults: true, program: program{ending: succeeds}},
		steps: []step{{incident: "restore after the end"}},
		shows: restoredResult,
	},
}

func playTaskDrills(t *testing.T) {
	for _, d := range taskDrills {
		t.Run(d.name, func(t *testing.T) {
			d.task.image, d.task.program.length = sound, 6*time.Minute
			s := newTaskStory(setting{seed: 4, unreachable: provisioning.ClassNotStarted, expired: provisioning.ClassRejected, dialTimeout: time.Second},
				&d.task, 3, d.task.hasSidecar)
			s.cluster.warmUp, s.cluster.reportsNews, s.steps = 4*time.Minute, !d.isSlow, d.steps
			s.incidents = boundIncidents
			v := play(t, s, nil)
			if *logs {
				play(t, s, t.Output())
			}
			require.Empty(t, v.first)
			require.Positive(t, v.seen[d.shows], d.shows)
			for _, s := range d.steps {
				require.Positive(t, v.seen[s.incident], s.incident)
			}
		})
	}
}
