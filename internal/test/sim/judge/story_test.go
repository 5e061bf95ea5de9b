//go:build proof

// This file draws what happens in a run.

package judge

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	_ "github.com/swactor/provisioning/internal/test/seed"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/pool"
)

const (
	haltAfter       = 3
	maxCount        = 8
	maxAge          = 2 * time.Hour
	tolerance       = 10 * time.Minute
	longestCut      = 45 * time.Minute
	longestHandOver = 4 * time.Minute
	longestJob      = 55 * time.Minute // DrainTimeout is an hour
)

// A story decides a whole run.
type story struct {
	setting
	incidents incidents
	groups    []provisioning.NodeGroupSpec
	steps     []step
}

// setting describes the service and its backend.
type setting struct {
	seed         uint64        // of boot times and jobs
	skew         time.Duration // makes each boot so much longer; see recordTotals
	maxInFlight  int
	unreachable  provisioning.FailureClass // of a call that does not reach its node
	dialTimeout  time.Duration             // how long such a call takes
	expired      provisioning.FailureClass // of a call with expired credentials
	saysAlive    bool                      // the service withdraws its suspicions
	checks       bool                      // the library checks the agents, and the service has no heartbeats
	joinsUnseen  bool                      // agents join a swarm that a network cut does not hide from them
	abrupt       bool                      // the teardown begins right after the last step
	phonesHome   bool                      // the backend is phonehome
	takesEarly   bool                      // agents take a job before they are ready
	scheduler    *schedulerSetting         // nil unless a job system assigns the jobs, and a scaler stands for the pool
	router       *routerSetting            // nil unless several groups share that job system
	pool         *poolSetting              // nil unless a pool sizes the group
	cluster      *clusterSetting           // nil unless the machines need each other
	doubting     *doubtSetting             // nil unless the service may have cause to doubt itself
	hooks        *hookSetting              // nil unless a manager has hooks
	hasReserve   bool                      // at first; the poolSetting has its present size
	setupTime    time.Duration             // for which cloud-init runs on a new machine, and postpones its stop
	paced        bool                      // the queue is always full, and the finished jobs are counted
	neighborName provisioning.NodeGroupID  // of a second pool under the same cap, or empty
	neighborWarm int
}

func (s *setting) firstStepAt() time.Duration {
	if s.cluster != nil {
		return s.cluster.warmUp
	}
	return warmUp
}

// A step is one incident.
type step struct {
	wait     time.Duration // since the step before
	incident incident
	pick     int // chooses a group, machine, count or variant
	lasts    time.Duration
	act      func(*world, step) bool // in a drill, for an incident that no list has
}

// groupStories have groups of a fixed size, whose agents find their own jobs.
var groupStories = rapid.Custom(func(t *rapid.T) story { return drawGroupStory(t, drawSetting(t)) })

// homeStories have such groups behind phonehome.
var homeStories = rapid.Custom(func(t *rapid.T) story {
	s := drawSetting(t)
	s.phonesHome, s.checks, s.takesEarly = true, true, oneOf(t, true, true, false)
	return drawGroupStory(t, s)
})

// poolStories have one group, which a pool sizes for its jobs.
var poolStories = rapid.Custom(func(t *rapid.T) story {
	s := story{setting: drawSetting(t), incidents: poolIncidents}
	s.phonesHome, s.saysAlive = oneOf(t, true, false), true
	s.checks = s.phonesHome || oneOf(t, true, false)
	p := &poolSetting{
		Config: pool.Config{Group: "w", MaxJobTime: 2 * time.Hour, Max: oneOf(t, 6, 4, maxCount, 2, 1),
			JobsPerMachine: oneOf(t, 1, 2, 1, 4), MaxUses: oneOf(t, 0, 1, 0, 3),
			IdleTime: oneOf[time.Duration](t, 10, 1, 30) * time.Minute, ZeroAfter: oneOf(t, 0, 15*time.Minute),
			BilledPer: oneOf(t, 0, 0, 0, time.Hour)},
		retry:    provisioning.RetryPolicy{BootstrapTimeout: oneOf[time.Duration](t, 5, 10) * time.Minute, MaxRestartDelay: oneOf(t, time.Hour, time.Minute)},
		jobGap:   oneOf[time.Duration](t, 8, 4, 30) * time.Minute,
		longJobs: oneOf(t, 1, 4, 0),
	}
	p.Warm = min(oneOf(t, 2, 0, 1, 4), p.Max*p.places())
	p.agentsExit = s.phonesHome && p.MaxUses == 1 && oneOf(t, true, true, false)
	s.pool = p

	g := drawGroup(t, p.Group, true)
	g.Count = p.Max
	if p.MaxUses > 0 { // docs/jobs.md: a canary that is used up earlier would never count as up
		g.Rollout.MinReadySeconds = 0
	}
	if oneOf(t, true, false) {
		withAlternatives(&g, oneOf(t, true, false))
		withPrices(&g)
		p.spendCap = oneOf(t, 0, float64(max(onDemandPrice, 2*p.Max)))
	}
	s.groups = append(s.groups, g)
	s.drawSteps(t, "good image", "burst")
	return s
})

func drawSetting(t *rapid.T) setting {
	return setting{
		seed:        rapid.Uint64().Draw(t, "seed"),
		maxInFlight: oneOf(t, 0, 0, 0, 4),
		unreachable: oneOf(t, provisioning.ClassNotStarted, provisioning.ClassAmbiguous, provisioning.ClassRejected),
		dialTimeout: oneOf(t, time.Second, 20*time.Second, 125*time.Second),
		expired:     oneOf(t, provisioning.ClassRejected, provisioning.ClassNotStarted),
		saysAlive:   rapid.Bool().Draw(t, "saysAlive"),
		abrupt:      oneOf(t, false, false, false, true),
		joinsUnseen: rapid.Bool().Draw(t, "joinsUnseen"),
		checks:      oneOf(t, false, false, false, true),
	}
}

func drawGroupStory(t *rapid.T, setting setting) story {
	s := story{setting: setting, incidents: groupIncidents}
	for _, id := range []provisioning.NodeGroupID{"w", "x"}[:oneOf(t, 1, 1, 2)] {
		s.groups = append(s.groups, drawGroup(t, id, s.checks))
	}
	s.drawSteps(t, "good image")
	for i := range s.groups {
		if oneOf(t, false, true, false) {
			withAlternatives(&s.groups[i], oneOf(t, true, false))
		}
	}
	return s
}

func drawGroup(t *rapid.T, id provisioning.NodeGroupID, tolerates bool) provisioning.NodeGroupSpec {
	r := provisioning.Rollout{Surge: oneOf[provisioning.Share](t, 1, 0, 2, 4), MaxUnavailable: oneOf[provisioning.Share](t, 0, 1, 2)}
	h := provisioning.Health{KeepFailedSeconds: oneOf(t, 0, 0, 1800)}
	if tolerates {
		h.ToleranceSeconds = int(tolerance.Seconds())
	}
	if r != (provisioning.Rollout{}) {
		r.HaltAfter, r.MinReadySeconds = haltAfter, oneOf(t, 0, 60, 300)
		h.MaxAgeSeconds = oneOf(t, 0, 0, int(maxAge.Seconds()))
	} else {
		r = defaultRollout
	}
	return provisioning.NodeGroupSpec{GroupID: id, Count: oneOf(t, 4, 1, 2, 3, 6, maxCount), Rollout: r, Health: h,
		Boot: provisioning.BootSpec{StartSwactorCommand: "agent"}}
}

// drawSteps adds only a few incidents to those that are given, so that they meet often.
func (s *story) drawSteps(t *rapid.T, some ...incident) {
	all := slices.Sorted(maps.Keys(s.incidents))
	theme := rapid.IntRange(0, len(all)-1).Draw(t, "theme") + int(s.seed%1000)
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
}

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
	fmt.Fprintf(&b, "checks: %t, phonehome: %t, jobs before ready: %t, pool: %+v\n", s.checks, s.phonesHome, s.takesEarly, s.pool)
	if s.scheduler != nil {
		fmt.Fprintf(&b, "job system: %+v\n", *s.scheduler)
	}
	if s.neighborName != "" {
		fmt.Fprintf(&b, "neighbor: %s, with %d warm machines\n", s.neighborName, s.neighborWarm)
	}
	if s.router != nil {
		fmt.Fprintf(&b, "router: %+v\n", *s.router)
	}
	if s.scheduler != nil && s.scheduler.names != nil {
		fmt.Fprintf(&b, "names: %+v\n", *s.scheduler.names)
	}
	if s.scheduler != nil && s.scheduler.queue != nil {
		fmt.Fprintf(&b, "plain queue: %+v\n", *s.scheduler.queue)
	}
	if s.scheduler != nil && s.scheduler.head != nil {
		fmt.Fprintf(&b, "workers: %+v\n", *s.scheduler.head)
	}
	if s.cluster != nil {
		fmt.Fprintf(&b, "cluster: %+v\n", *s.cluster)
	}
	if s.hooks != nil {
		fmt.Fprintf(&b, "hooks: %+v\n", *s.hooks)
	}
	if s.hasTask() {
		fmt.Fprintf(&b, "task: %+v\n", *s.cluster.task)
	}
	for _, g := range s.groups {
		fmt.Fprintf(&b, "%s: %d %+v %+v, %d alternatives, keeps stand-ins: %t\n", g.GroupID, g.Count, g.Rollout, g.Health, len(g.Capacity.Alternatives), g.Capacity.KeepStandIns)
	}
	at := s.firstStepAt()
	for _, step := range s.steps {
		at += step.wait
		fmt.Fprintf(&b, "%v %s (%d, %v); ", at, step.incident, step.pick, step.lasts)
	}
	return b.String()
}
