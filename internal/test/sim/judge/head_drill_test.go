//go:build proof

// This file has written stories for workers that need a head. Package planted breaks the laws that they rely on, and
// expects an offence.

package judge

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

// In each of these drills, a job of half an hour runs from the start, and a second worker is idle. Only a deploy finds
// neither.
var headDrills = []struct {
	name   string
	head   role
	system schedulerSetting
	steps  []step
	shows  incident // besides its steps
}{
	{
		name: "a new head", head: headRole,
		system: schedulerSetting{drain: onlyLooks, queue: &queueSetting{unlisted: true}, head: &headSetting{}},
		steps:  []step{{incident: "lost head"}, {wait: 20 * time.Minute, incident: "burst"}},
		shows:  lostItsHead,
	},
	{
		name: "a planned change during a job", head: headRole,
		system: schedulerSetting{drain: closes, head: &headSetting{}},
		steps:  []step{{incident: "new image of the head"}, {wait: 5 * time.Minute, incident: "cancel all"}},
		shows:  plannedMinute,
	},
	{
		name: "a rollout of a quorum during a job", head: quorumRole,
		system: schedulerSetting{drain: closes, head: &headSetting{}},
		steps:  []step{{incident: "new image of the head"}, {wait: 14 * time.Minute, incident: "cancel all"}},
		shows:  lastHeadMinute,
	},
	{
		name: "a teardown during a job", head: quorumRole,
		system: schedulerSetting{drain: closes, head: &headSetting{inTeardown: step{incident: "deploy", wait: 2 * time.Minute, lasts: time.Minute}}},
		shows:  heldByNewProcess,
	},
	{
		name: "a teardown behind a network cut", head: headRole,
		system: schedulerSetting{drain: closes, head: &headSetting{inTeardown: step{incident: "network cut", wait: 2 * time.Minute, lasts: 12 * time.Minute}}},
		shows:  troubleInTeardown,
	},
	{
		name: "a count of 0 during a job", head: headRole,
		system: schedulerSetting{drain: closes, probes: true, head: &headSetting{}},
		steps:  []step{{incident: "count of 0"}, {wait: 10 * time.Minute, incident: "cancel all"}},
		shows:  jobAtCountZero,
	},
	{
		name: "a head that restarts in place", head: headRole,
		system: schedulerSetting{drain: closes, head: &headSetting{maxExits: 1, exitsAlone: true}},
		steps:  []step{{incident: "head that restarts in place"}, {wait: 5 * time.Minute, incident: "cancel all"}},
		shows:  forgivenExit,
	},
	{
		name: "a head that restarts while the service is down", head: headRole,
		system: schedulerSetting{drain: closes, head: &headSetting{maxExits: 1, exitsAlone: true}},
		steps: []step{{incident: "deploy", lasts: 4 * time.Minute}, {wait: time.Minute, incident: "head that restarts in place"},
			{wait: 8 * time.Minute, incident: "cancel all"}},
		shows: restartedAgent,
	},
	{
		name: "a worker that keeps exiting", head: headRole,
		system: schedulerSetting{drain: closes, head: &headSetting{maxExits: 3}},
		steps:  []step{{incident: "worker that keeps exiting"}, {wait: 8 * time.Minute, incident: "cancel all"}},
		shows:  failedAtMaxExits,
	},
	{
		name: "a deploy to an empty group", head: headRole,
		system: schedulerSetting{drain: closes, head: &headSetting{triesDeploys: true}},
		steps:  []step{{incident: "deploy to an empty group", pick: 2}, {wait: 12 * time.Minute, incident: "kill"}},
		shows:  triedDeploy,
	},
}

func playHeadDrills(t *testing.T) {
	for _, d := range headDrills {
		t.Run(d.name, func(t *testing.T) {
			s := newHeadStory(setting{seed: 2, abrupt: true, unreachable: provisioning.ClassNotStarted, expired: provisioning.ClassRejected,
				dialTimeout: time.Second}, &d.system, d.head)
			s.pool.Warm, s.pool.jobGap, s.cluster.warmUp, s.steps = 1, 100*time.Hour, 15*time.Minute, d.steps
			if d.system.head.triesDeploys {
				s.pool.Warm, s.pool.IdleTime, s.cluster.warmUp = 0, time.Minute, headWarmUp
			}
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
