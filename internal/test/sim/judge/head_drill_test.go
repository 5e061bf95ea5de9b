//go:build proof

// This file has written stories for workers that need a head. Package planted breaks the laws that they rely on, and
// expects an offence.

package judge

import "time"

// In each of these drills, a job of half an hour runs from the start, and a second worker is idle. Only a deploy finds
// neither.
var headDrills = []drill{
	{
		name:  "a new head",
		story: workersOf(headRole, schedulerSetting{drain: onlyLooks, queue: &queueSetting{unlisted: true}, head: &headSetting{}}),
		steps: []step{{incident: "lost head"}, {wait: 20 * time.Minute, incident: "burst"}},
		shows: []incident{lostItsHead},
	},
	{
		name:  "a planned change during a job",
		story: workersOf(headRole, schedulerSetting{drain: closes, head: &headSetting{}}),
		steps: []step{{incident: "new image of the head"}, {wait: 5 * time.Minute, incident: "cancel all"}},
		shows: []incident{plannedMinute},
	},
	{
		name:  "a rollout of a quorum during a job",
		story: workersOf(quorumRole, schedulerSetting{drain: closes, head: &headSetting{}}),
		steps: []step{{incident: "new image of the head"}, {wait: 14 * time.Minute, incident: "cancel all"}},
		shows: []incident{lastHeadMinute},
	},
	{
		name:  "a teardown during a job",
		story: workersOf(quorumRole, schedulerSetting{drain: closes, head: &headSetting{inTeardown: step{incident: "deploy", wait: 2 * time.Minute, lasts: time.Minute}}}),
		shows: []incident{heldByNewProcess},
	},
	{
		name:  "a teardown behind a network cut",
		story: workersOf(headRole, schedulerSetting{drain: closes, head: &headSetting{inTeardown: step{incident: "network cut", wait: 2 * time.Minute, lasts: 12 * time.Minute}}}),
		shows: []incident{troubleInTeardown},
	},
	{
		name:  "a count of 0 during a job",
		story: workersOf(headRole, schedulerSetting{drain: closes, probes: true, head: &headSetting{}}),
		steps: []step{{incident: "count of 0"}, {wait: 10 * time.Minute, incident: "cancel all"}},
		shows: []incident{jobAtCountZero},
	},
	{
		name:  "a count of 0 while a quorum boots",
		story: workersOf(quorumRole, schedulerSetting{drain: closes, head: &headSetting{}}).with(warmUpOf(0), func(s *story) { s.abrupt = false }),
		steps: []step{until("boot of the quorum", func(w *world) bool { return len(w.heads) == 3 }), {incident: "count of 0", lasts: 8 * time.Minute}},
		shows: []incident{foundedDatabase},
	},
	{
		name:  "a head that restarts in place",
		story: workersOf(headRole, schedulerSetting{drain: closes, head: &headSetting{maxExits: 1, exitsAlone: true}}),
		steps: []step{{incident: "head that restarts in place"}, {wait: 5 * time.Minute, incident: "cancel all"}},
		shows: []incident{forgivenExit},
	},
	{
		name:  "a head that restarts while the service is down",
		story: workersOf(headRole, schedulerSetting{drain: closes, head: &headSetting{maxExits: 1, exitsAlone: true}}),
		steps: []step{{incident: "deploy", lasts: 4 * time.Minute}, {wait: time.Minute, incident: "head that restarts in place"},
			{wait: 8 * time.Minute, incident: "cancel all"}},
		shows: []incident{restartedAgent},
	},
	{
		name:  "a worker that keeps exiting",
		story: workersOf(headRole, schedulerSetting{drain: closes, head: &headSetting{maxExits: 3}}),
		steps: []step{{incident: "worker that keeps exiting"}, {wait: 8 * time.Minute, incident: "cancel all"}},
		shows: []incident{failedAtMaxExits},
	},
	{
		name: "a deploy to an empty group",
		story: workersOf(headRole, schedulerSetting{drain: closes, head: &headSetting{triesDeploys: true}}).with(func(s *story) {
			s.pool.Warm, s.pool.IdleTime, s.cluster.warmUp = 0, time.Minute, headWarmUp
		}),
		steps: []step{{incident: "deploy to an empty group", pick: 2}, {wait: 12 * time.Minute, incident: "kill"}},
		shows: []incident{triedDeploy},
	},
}
