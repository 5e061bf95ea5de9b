//go:build proof

// This file lets the stories rely on the defaults of a Controller. The operator's shape has the policies that are in force,
// because the verdicts read them there. What equals a default is left out when the shape is offered.

package judge

import (
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
)

// defaultRollout is in force in a group of up to 19 machines that sets none.
var defaultRollout = provisioning.Rollout{MaxUnavailable: 1, HaltAfter: haltAfter}

// asOffered returns a shape without the settings that equal a default.
func (w *world) asOffered(shape provisioning.ClusterShape) provisioning.ClusterShape {
	shape.Groups = slices.Clone(shape.Groups)
	for i := range shape.Groups {
		g := &shape.Groups[i]
		if w.hasDefaultBudget(g) {
			g.Rollout.MaxUnavailable = 0
		}
		if g.Rollout.HaltAfter == haltAfter {
			g.Rollout.HaltAfter = 0
		}
		if g.Health.ToleranceSeconds == int(tolerance.Seconds()) {
			g.Health.ToleranceSeconds = 0
		}
	}
	return shape
}

// hasDefaultBudget reports whether the budget of a group is left to the Controller. In a cluster, the keeper has a say too.
func (w *world) hasDefaultBudget(g *provisioning.NodeGroupSpec) bool {
	return w.cluster == nil && g.Rollout.Surge == 0 && g.Rollout.MaxUnavailable == defaultRollout.MaxUnavailable
}

// offeredRetry returns the time limits of a pool or a scaler, without those that are left to the Controller.
func (s *poolSetting) offeredRetry() provisioning.RetryPolicy {
	retry := s.retry
	if retry.MaxRestartDelay == time.Hour {
		retry.MaxRestartDelay = 0
	}
	if s.defaultBoot {
		retry.BootstrapTimeout = 0
	}
	return retry
}

// bootLimit returns the longest time that a machine may get to boot. By default, that doubles with each machine of its image
// that has used it up before.
func (w *world) bootLimit(m *machine) time.Duration {
	limit := w.pool.retry.BootstrapTimeout
	if !w.pool.defaultBoot {
		return limit
	}
	timeouts := m.group.count(func(other *machine) bool {
		hasTimedOut := other.readyAt == 0 && other.createdAt+limit <= m.createdAt && (other.health != gone || other.goneAt >= other.createdAt+limit)
		return other.image == m.image && hasTimedOut
	})
	return limit << min(timeouts, 3)
}

// withoutSettings takes all policies out of a story, and the time limits that the verdicts do not depend on.
func withoutSettings(stories *rapid.Generator[story]) *rapid.Generator[story] {
	return rapid.Custom(func(t *rapid.T) story {
		s := stories.Draw(t, "story")
		s.checks, s.maxInFlight, s.groups = true, 0, slices.Clone(s.groups)
		for i := range s.groups {
			g := &s.groups[i]
			g.Rollout, g.Health = defaultRollout, provisioning.Health{ToleranceSeconds: int(tolerance.Seconds())}
			g.Capacity.KeepStandIns, g.Capacity.ReturnAfterSeconds = false, 0 // they need a surge
		}
		if s.pool != nil {
			s.pool.retry.MaxRestartDelay = time.Hour
		}
		return s
	})
}

func TestProp_Defaults(t *testing.T) {
	for _, kind := range []struct {
		name    string
		stories *rapid.Generator[story]
		short   int
	}{
		{"fixed", groupStories, 15},
		{"phonehome", homeStories, 3},
		{"pool", poolStories, 4},
		{"scaler", agentStories, 2},
	} {
		t.Run(kind.name, func(t *testing.T) {
			judge(t, withoutSettings(kind.stories), length{full: 200, short: kind.short})
		})
	}
}

// withUnreplacedLimit draws the limit after the story, so that the story is the same as without it.
func withUnreplacedLimit(stories *rapid.Generator[story]) *rapid.Generator[story] {
	return rapid.Custom(func(t *rapid.T) story {
		s := stories.Draw(t, "story")
		s.groups = slices.Clone(s.groups)
		for i := range s.groups {
			s.groups[i].Health.MaxUnreplaced = oneOf(t, provisioning.Percent(100), 1, provisioning.Percent(50))
		}
		return s
	})
}

func TestProp_LimitOnUnreplacedMachines(t *testing.T) {
	for _, kind := range []struct {
		name    string
		stories *rapid.Generator[story]
		short   int
	}{
		{"fixed", groupStories, 15},
		{"pool", poolStories, 4},
		{"scaler", agentStories, 2},
		{"programs", changeStories, 2},
	} {
		t.Run(kind.name, func(t *testing.T) {
			judge(t, withUnreplacedLimit(kind.stories), length{full: 200, short: kind.short})
		})
	}
}

// A network cut holds up the drain of a rollout, and costs another node, which returns afterwards. The rollout follows
// a halt, so its canary is not all that limits it.
func TestANodeThatReturnsDoesNotWidenTheBudget(t *testing.T) {
	slot := func(w *world, index int) *machine {
		return w.machines[slices.IndexFunc(w.machines, func(m *machine) bool { return m.index == index })]
	}
	hasRecovered := func(w *world) bool {
		works := func(m *machine) bool {
			return m.takesJobs() && m.image.flaw == sound && w.now-m.createdAt > provingTime
		}
		return w.groups[0].image.halted && w.groups[0].count(works) == 3
	}
	drill{
		story: groupOf(3).with(func(s *story) { s.groups[0].Rollout = defaultRollout }),
		steps: []step{
			{incident: "image that crashes"},
			within(3*time.Hour, "return to the fallback", hasRecovered),
			until("long job in the first slot", func(w *world) bool { return slot(w, 0).busyUntil > w.now+5*time.Minute }),
			{incident: "good image"},
			{wait: 3 * time.Minute, incident: "network cut", pick: 2, lasts: longestCut}, // of every second slot
			until("two nodes that leave", func(w *world) bool { return slot(w, 0).leaving && slot(w, 2).leaving }),
			until("return of the second", func(w *world) bool { return w.hasReturned(slot(w, 2)) }),
		},
	}.play(t)
}
