//go:build proof

// This file draws what happens in a run.

package judge

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
)

const (
	haltAfter  = 3
	maxCount   = 8
	maxAge     = 2 * time.Hour
	longestCut = 45 * time.Minute
	longestJob = 55 * time.Minute // DrainTimeout is an hour
)

// A story decides a whole run.
type story struct {
	setting
	groups []provisioning.NodeGroupSpec
	steps  []step
}

// setting describes the service and its backend.
type setting struct {
	seed        uint64 // of boot times and jobs
	maxInFlight int
	unreachable provisioning.FailureClass // of a call that does not reach its node
	dialTimeout time.Duration             // how long such a call takes
	expired     provisioning.FailureClass // of a call with expired credentials
	saysAlive   bool                      // the service withdraws its suspicions
	checks      bool                      // the library checks the agents, and the service has no heartbeats
	joinsUnseen bool                      // agents join a swarm that a network cut does not hide from them
	abrupt      bool                      // the teardown begins right after the last step
}

// A step is one incident.
type step struct {
	wait     time.Duration // since the step before
	incident incident
	pick     int // chooses a group, machine, count or variant
	lasts    time.Duration
}

var stories = rapid.Custom(func(t *rapid.T) story {
	s := story{setting: setting{
		seed:        rapid.Uint64().Draw(t, "seed"),
		maxInFlight: oneOf(t, 0, 0, 0, 4),
		unreachable: oneOf(t, provisioning.ClassNotStarted, provisioning.ClassAmbiguous, provisioning.ClassRejected),
		dialTimeout: oneOf(t, time.Second, 20*time.Second, 125*time.Second),
		expired:     oneOf(t, provisioning.ClassRejected, provisioning.ClassNotStarted),
		saysAlive:   rapid.Bool().Draw(t, "saysAlive"),
		abrupt:      oneOf(t, false, false, false, true),
		joinsUnseen: rapid.Bool().Draw(t, "joinsUnseen"),
		checks:      oneOf(t, false, false, false, true),
	}}
	for _, id := range []provisioning.NodeGroupID{"w", "x"}[:oneOf(t, 1, 1, 2)] {
		r := provisioning.Rollout{Surge: oneOf[provisioning.Share](t, 1, 0, 2, 4), MaxUnavailable: oneOf[provisioning.Share](t, 0, 1, 2)}
		h := provisioning.Health{KeepFailedSeconds: oneOf(t, 0, 0, 1800)}
		if s.checks {
			h.ToleranceSeconds = 600
		}
		if r != (provisioning.Rollout{}) {
			r.HaltAfter, r.MinReadySeconds = haltAfter, oneOf(t, 0, 60, 300)
			h.MaxAgeSeconds = oneOf(t, 0, 0, int(maxAge.Seconds()))
		}
		s.groups = append(s.groups, provisioning.NodeGroupSpec{GroupID: id, Count: oneOf(t, 4, 1, 2, 3, 6, maxCount), Rollout: r, Health: h})
	}
	// Each story has only some of the incidents, so that these meet often.
	all := slices.Sorted(maps.Keys(incidents))
	theme := rapid.IntRange(0, len(all)-1).Draw(t, "theme") + int(s.seed%1000)
	some := []incident{"good image"}
	for range oneOf(t, 6, 3, 12) {
		theme += rapid.IntRange(1, len(all)).Draw(t, "incident")
		some = slices.Insert(some, 0, all[theme%len(all)])
	}
	s.steps = rapid.SliceOfN(rapid.Custom(func(t *rapid.T) step {
		return step{
			wait:     oneOf(t, time.Minute, 5*time.Second, 10*time.Minute) * time.Duration(rapid.IntRange(0, 9).Draw(t, "wait")),
			incident: oneOf(t, some...),
			pick:     rapid.IntRange(0, 239).Draw(t, "pick"),
			lasts:    oneOf[time.Duration](t, 3, 45, 20, 1, 8, 100) * time.Minute,
		}
	}), 12, 30).Draw(t, "steps")
	for i := range s.groups {
		if oneOf(t, false, true, false) {
			withAlternatives(&s.groups[i], oneOf(t, true, false))
		}
	}
	return s
})

func oneOf[T any](t *rapid.T, values ...T) T { return rapid.SampledFrom(values).Draw(t, "choice") }

// shrink leaves out every step that the story does not need to fail.
func (s story) shrink(fails func(story) bool) story {
	for before := -1; before != len(s.steps); {
		before = len(s.steps)
		for i := before - 1; i >= 0; i-- {
			shorter := s
			shorter.steps = slices.Delete(slices.Clone(s.steps), i, i+1)
			if i < len(shorter.steps) {
				shorter.steps[i].wait += s.steps[i].wait
			}
			if fails(shorter) {
				s = shorter
			}
		}
	}
	return s
}

func (s story) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "unreachable: %v after %v, expired: %v, MaxInFlight: %d, says alive: %t, joins unseen: %t, abrupt: %t\n",
		s.unreachable, s.dialTimeout, s.expired, s.maxInFlight, s.saysAlive, s.joinsUnseen, s.abrupt)
	for _, g := range s.groups {
		fmt.Fprintf(&b, "%s: %d %+v %+v, %d alternatives, keeps stand-ins: %t\n", g.GroupID, g.Count, g.Rollout, g.Health, len(g.Capacity.Alternatives), g.Capacity.KeepStandIns)
	}
	at := warmUp
	for _, step := range s.steps {
		at += step.wait
		fmt.Fprintf(&b, "%v %s (%d, %v); ", at, step.incident, step.pick, step.lasts)
	}
	return b.String()
}
