//go:build proof

// This file plays drills, which are stories that are written down and not drawn. Each leads to the moment at which one
// safeguard matters, which only a few random stories reach. With -log and -v, a drill prints its log.

package judge

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/pool"
)

// A drill fails if it has an offence, or if one of its steps does not apply.
type drill struct {
	name  string
	story story // without steps
	steps []step
	shows []incident                                // these have to be seen too
	check func(t *testing.T, v verdict, log string) // or nil
}

func playDrills(t *testing.T, drills []drill) {
	for _, d := range drills {
		t.Run(d.name, d.play)
	}
}

// wholeStory returns the story of a drill with its steps.
func (d drill) wholeStory(t *testing.T) story {
	s := d.story
	s.steps, s.incidents = d.steps, maps.Clone(s.incidents)
	for _, st := range d.steps {
		if st.act != nil {
			s.incidents[st.incident] = func(w *world, st step) bool { return st.act(w, st) }
		}
		require.Contains(t, s.incidents, st.incident)
	}
	return s
}

func (d drill) play(t *testing.T) {
	s, wanted := d.wholeStory(t), map[incident]int{}
	for _, st := range d.steps {
		wanted[st.incident]++
	}
	var log strings.Builder
	v := play(t, s, &log)
	if *logs {
		t.Logf("%v\n%s", s, &log)
	}
	require.Empty(t, v.first)
	for _, st := range d.steps {
		require.GreaterOrEqual(t, v.seen[st.incident], wanted[st.incident], "this step does not apply: %s", st.incident)
	}
	for _, what := range d.shows {
		require.Positive(t, v.seen[what], what)
	}
	if d.check != nil {
		d.check(t, v, log.String())
	}
}

// until returns a step that waits for a situation, and does not apply if that fails to arise within an hour.
func until(situation incident, holds func(*world) bool) step {
	return within(time.Hour, situation, holds)
}

// within is like until, with another limit.
func within(limit time.Duration, situation incident, holds func(*world) bool) step {
	return step{incident: situation, act: func(w *world, _ step) bool {
		for end := w.now + limit; !holds(w); w.run(time.Second) {
			if w.now >= end {
				return false
			}
		}
		return true
	}}
}

// with returns a story with other settings.
func (s story) with(changes ...func(*story)) story {
	for _, change := range changes {
		change(&s)
	}
	return s
}

// These are for story.with.
func earlierScript(s *story) { s.cluster.earlierScript = true }

func warmUpOf(d time.Duration) func(*story) { return func(s *story) { s.cluster.warmUp = d } }

func drillSetting() setting {
	return setting{seed: 2, phonesHome: true, checks: true,
		unreachable: provisioning.ClassNotStarted, expired: provisioning.ClassRejected, dialTimeout: time.Second}
}

// clusterOf returns a story with one count for each role. Its groups work when its first step comes.
func clusterOf(cluster clusterSetting, counts ...int) story {
	s := story{setting: drillSetting()}
	s.cluster, cluster.warmUp = &cluster, 5*time.Minute
	for i, r := range cluster.roles {
		g := cluster.specOf(r)
		if g.Count = counts[i]; slices.Contains(cluster.roles[:i], r) {
			g.GroupID += "2"
		}
		s.groups = append(s.groups, g)
	}
	if cluster.programs != "" {
		s.usePrograms(cluster.programs)
	}
	s.incidents = joined(wayBackIncidents, maps.Clone(deployIncidents))
	return s
}

// taskOf returns a story whose task works for six minutes, unless its program has a length. The first step comes in the
// middle of that. The task has a head if that is a sidecar, or has an image of its own.
func taskOf(task taskSetting, count int) story {
	task.image, task.program.length = cmp.Or(task.image, sound), cmp.Or(task.program.length, 6*time.Minute)
	s := newTaskStory(drillSetting(), &task, count, task.hasSidecar || task.headImage != "")
	s.seed, s.cluster.warmUp, s.incidents = 4, 4*time.Minute, boundIncidents
	return s
}

// workersOf returns a story with scaled workers that need a head. At its first step, one worker has a job with a quarter of
// an hour to go, and a second one is idle. The teardown follows the last step at once.
func workersOf(head role, system schedulerSetting) story {
	s := newHeadStory(drillSetting(), &system, head)
	s.abrupt, s.pool.Warm, s.pool.jobGap, s.cluster.warmUp = true, 1, 100*time.Hour, 15*time.Minute
	return s
}

// groupOf returns a story with a group of a fixed size behind phonehome, whose agents find their own jobs.
func groupOf(count int) story {
	g := provisioning.NodeGroupSpec{GroupID: "w", Count: count, Boot: provisioning.BootSpec{StartSwactorCommand: "agent"},
		Rollout: provisioning.Rollout{Surge: 1, HaltAfter: haltAfter}, Health: provisioning.Health{ToleranceSeconds: int(tolerance.Seconds())}}
	return story{setting: drillSetting(), incidents: groupIncidents, groups: []provisioning.NodeGroupSpec{g}}
}

// poolOf returns a story with a pool behind phonehome. Its first job has ended by the first step, and only steps bring others.
func poolOf(config pool.Config) story {
	config.Group, config.JobsPerMachine = "w", cmp.Or(config.JobsPerMachine, 1)
	config.MaxJobTime, config.IdleTime = cmp.Or(config.MaxJobTime, 2*time.Hour), cmp.Or(config.IdleTime, 10*time.Minute)
	s := groupOf(config.Max)
	s.incidents, s.saysAlive = poolIncidents, true
	s.pool = &poolSetting{Config: config, jobGap: 1000 * time.Hour,
		retry: provisioning.RetryPolicy{BootstrapTimeout: 10 * time.Minute, MaxRestartDelay: time.Minute}}
	return s
}

// scalerOf is like poolOf, but a job system assigns the jobs.
func scalerOf(system schedulerSetting, config pool.Config) story {
	if system.drain != closes {
		config.MaxUses = 1
	}
	s := poolOf(config)
	s.incidents, s.scheduler, s.groups[0].Boot = agentIncidents, &system, system.boot()
	return s
}
