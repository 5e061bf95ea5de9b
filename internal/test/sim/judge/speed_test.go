//go:build proof

// This file has the promises of speed that the manual makes. A drawn story has too much other trouble to hold the library to
// them, so each has a calm one. Those of scalers, reserves and gangs have their tests beside their packages.

package judge

import (
	"slices"
	"testing"
	"time"

	"github.com/swactor/provisioning/pool"
)

// longestBoot is how long a machine behind phonehome takes from its create until its agent takes jobs.
const longestBoot = 4 * time.Minute

func TestRepairsTakeNoLongerThanTheManualSays(t *testing.T) {
	isRepaired := func(w *world) bool { return w.groups[0].count((*machine).takesJobs) == w.groups[0].size() }
	abrupt := func(s *story) { s.abrupt = true }
	playDrills(t, []drill{
		{
			name: "a machine is deleted", story: groupOf(3).with(abrupt), // docs/start.md
			steps: []step{{incident: "silent loss"}, within(15*time.Minute+longestBoot, "repair", isRepaired)},
		},
		{
			name: "a machine hangs", story: groupOf(3).with(abrupt), // docs/change.md
			steps: []step{{incident: "hang"}, within(checkTime+tolerance+longestBoot, "repair", isRepaired)},
		},
	})
}

// docs/jobs.md has these times.
func TestMachinesComeAndGoWithTheirJobs(t *testing.T) {
	const idleTime = 10 * time.Minute
	config := pool.Config{Max: 4, IdleTime: idleTime}
	steps := []step{
		until("empty group", func(w *world) bool { return len(w.machines) == 0 }),
		{incident: "burst"},
		within(30*time.Second, "machine for each job", func(w *world) bool { return len(w.machines) == len(w.jobs.open) }),
		until("end of the jobs", func(w *world) bool { return len(w.jobs.open) == 0 }),
		within(idleTime+time.Minute, "end of the bill", func(w *world) bool { return len(w.machines) == 0 }),
	}
	playDrills(t, []drill{
		{name: "a pool", story: poolOf(config), steps: steps},
		{name: "a scaler", story: scalerOf(schedulerSetting{drain: closes}, config), steps: steps},
	})
}

// docs/tasks.md promises that a task gives its machines back when their work is done.
func TestATaskGivesItsMachinesBackSoon(t *testing.T) {
	isDone := func(w *world) bool { return w.isFinished(w.wantedRun(), anyPart) }
	areDone := func(w *world) bool {
		return w.taskGroup().count(func(m *machine) bool { return m.part != nil && m.part.isDone }) == 2
	}
	hasOnly := func(n int) func(*world) bool { return func(w *world) bool { return len(w.machines) == n } }
	playDrills(t, []drill{
		{
			name:  "a gang and its sidecar",
			story: taskOf(taskSetting{isGang: true, hasSidecar: true, program: program{ending: succeeds}}, 3),
			steps: []step{until("success", isDone), within(2*time.Minute, "end of the bill", hasOnly(0))},
		},
		{
			name:  "shares that are done before the last",
			story: taskOf(taskSetting{maxDuration: 30 * time.Minute, program: program{ending: hangsInOneSlot}}, 3),
			steps: []step{until("success of two shares", areDone), within(2*time.Minute, "end of their bill", hasOnly(1))},
		},
	})
}

// docs/queues.md promises that workers follow their head, and that a deploy is tried without a job.
func TestWorkersFollowTheirHeadSoon(t *testing.T) {
	lacksHead := func(m *machine) bool { return m.worker.starts > 0 && !m.hasHead() && !m.leaving }
	hasNewHead := func(w *world) bool { return len(w.head().rented) > 1 && w.headServes() }
	triesDeploys := func(s *story) { s.pool.Warm, s.pool.IdleTime, s.cluster.warmUp = 0, time.Minute, headWarmUp }
	playDrills(t, []drill{
		{
			name:  "the head moves",
			story: workersOf(headRole, schedulerSetting{drain: onlyLooks, queue: &queueSetting{unlisted: true}, head: &headSetting{}}),
			steps: []step{{incident: "lost head"}, until("new head", hasNewHead),
				within(reactionTime, "end of the old workers", func(w *world) bool { return !slices.ContainsFunc(w.machines, lacksHead) })},
			shows: []incident{lostItsHead},
		},
		{
			name:  "a deploy finds the group empty",
			story: workersOf(headRole, schedulerSetting{drain: closes, head: &headSetting{triesDeploys: true}}).with(triesDeploys),
			steps: []step{{incident: "deploy to an empty group", pick: 2}, until("deploy", func(w *world) bool { return w.newAtZero != nil }),
				within(time.Minute, "machine with the new image", func(w *world) bool { return w.wasTried(w.newAtZero) })},
		},
	})
}
