//go:build proof

// This file gives the pools and scalers of other stories a reserve of stopped machines, and adds the
// trouble that only a reserve can have.

package judge

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/pool"
)

// These are counted in verdict.seen.
const (
	finishedStop    incident = "stop"
	finishedStart   incident = "start"
	postponedStop   incident = "postponed stop"
	refusedStop     incident = "refused stop"
	refusedStart    incident = "refused start"
	soldOutStart    incident = "start without capacity"
	lateStop        incident = "stop that arrives late"
	lateStart       incident = "start that arrives late"
	orphanedSwitch  incident = "stop or start that arrives after its process has ended"
	unstoredSwitch  incident = "stop or start that arrives while the store fails"
	lostSwitch      incident = "lost answer of a stop or a start"
	failedArming    incident = "machine that cannot arm"
	failedWaking    incident = "machine that never wakes"
	noticedRunner   incident = "machine given up because it ran"
	suspension      incident = "third failed stop in a row"
	replacedStopped incident = "stopped machine replaced by a rollout"
	droppedStopped  incident = "stopped machine that a process without a reserve finds"
	tornDownStopped incident = "stopped machine at the teardown"
)

func TestProp_Reserve(t *testing.T) {
	for _, kind := range []struct {
		name    string
		stories *rapid.Generator[story]
		length  length
	}{
		{"pool", poolStories, length{full: 300, short: 10}},
		{"scaler", agentStories, length{full: 200, short: 3}},
		{"routed", routedStories, length{full: 60, short: 1}},
	} {
		t.Run(kind.name, func(t *testing.T) {
			played := judge(t, withReserve(kind.stories), kind.length)
			played.hasIncidents(oneIn(50), reserveIncidents)
			played.atLeast("jobs", played.seen["job"], perStory(30))
			played.atLeast("stops", played.seen[finishedStop], perStory(3))
			played.atLeast("starts", played.seen[finishedStart], perStory(2))
			played.hasCases(oneIn(50), refusedStop, refusedStart, soldOutStart, lateStop, lateStart, orphanedSwitch, unstoredSwitch,
				lostSwitch, failedArming, failedWaking, noticedRunner, suspension, replacedStopped, droppedStopped, tornDownStopped)
		})
	}
}

func TestProp_PostponedStops(t *testing.T) {
	run := func(name string, stories *rapid.Generator[story]) {
		t.Run(name, func(t *testing.T) {
			slow := rapid.Custom(func(t *rapid.T) story {
				s := withReserve(stories).Draw(t, "story")
				s.setupTime = oneOf[time.Duration](t, 20, 60, 12) * time.Minute
				return s
			})
			played := judge(t, slow, length{full: 50, short: 2})
			played.atLeast("postponed stops", played.seen[postponedStop], perStory(1))
			played.atLeast("stops", played.seen[finishedStop], oneIn(2))
		})
	}
	run("pool", poolStories)
	run("scaler", agentStories)
}

// The machine is billed, is listed as running, and answers no drain.
func TestADeployWithoutAReserveEndsAMachineThatNeverWoke(t *testing.T) {
	s := story{incidents: reserveIncidents, setting: setting{seed: 1, phonesHome: true, checks: true, abrupt: true, hasReserve: true,
		scheduler: &schedulerSetting{drain: deletes},
		pool: &poolSetting{jobGap: 24 * time.Hour, retry: provisioning.RetryPolicy{BootstrapTimeout: 5 * time.Minute, MaxRestartDelay: time.Hour},
			Config: pool.Config{Group: "w", Max: 3, Reserve: 1, JobsPerMachine: 1, MaxUses: 1, MaxJobTime: 2 * time.Hour, IdleTime: time.Minute}}}}
	s.groups = []provisioning.NodeGroupSpec{{GroupID: "w", Count: s.pool.Max, Boot: s.scheduler.boot()}}
	s.steps = []step{{incident: "machines that never wake", lasts: 2 * time.Minute},
		{wait: 2 * time.Minute, incident: "deploy without reserve", lasts: time.Hour}, {wait: 30 * time.Minute, incident: "refused stops"}}
	v := play(t, s, nil)
	require.Equal(t, []int{1, 1}, []int{v.seen[failedWaking], min(1, v.seen[droppedStopped])})
	require.Empty(t, v.first)
}

// withReserve draws the reserve and the steps after all else, so the other generators keep their stories.
func withReserve(stories *rapid.Generator[story]) *rapid.Generator[story] {
	return rapid.Custom(func(t *rapid.T) story {
		s := stories.Draw(t, "story")
		p := s.pool
		s.hasReserve, p.BilledPer, p.Reserve = true, 0, min(oneOf(t, 2, 3, 1, maxCount), p.Max)
		p.Warm = min(p.Warm, oneOf(t, 0, 1, p.Warm)) // or the warm machines would often leave no room
		own := reserveIncidents
		if s.router != nil && s.router.calm {
			own = someOf(own, "zone without starts")
		}
		s.incidents = maps.Clone(s.incidents)
		maps.Copy(s.incidents, own)
		names, some := slices.Sorted(maps.Keys(own)), []incident{"burst"}
		if s.incidents["good image"] != nil {
			some = append(some, "good image")
		}
		for i := range 3 { // rapid prefers small numbers, so the seed spreads them
			some = slices.Insert(some, 0, names[(rapid.IntRange(0, len(names)).Draw(t, "incident")+int(s.seed%1013)*(i+1))%len(names)])
		}
		s.drawSteps(t, some...)
		return s
	})
}

var reserveIncidents = incidents{
	"refused stops":            withJobs(beginLong(refusingStops)),
	"refused starts":           withJobs(begin(refusingStarts)),
	"zone without starts":      withJobs((*world).sellOutStarts),
	"late stops and starts":    withJobs(begin(lateSwitches)),
	"lost answers to switches": withJobs(begin(losingSwitchAnswers)),
	"machines that cannot arm": withJobs(begin(failingArms)),
	"machines that never wake": withJobs(begin(failingWakes)),
	"kill in a switch":         withJobs(inNextSwitch(func(w *world, s step) { w.process.die(min(s.lasts, 3*time.Minute)) })),
	"store fails in a switch":  withJobs(inNextSwitch(func(w *world, s step) { begin(storeFailing)(w, s) })),

	"somebody starts a machine":  onStopped((*world).powerOn),
	"somebody deletes a machine": onStopped(func(w *world, m *machine) { w.fail(m, gone) }),

	"other reserve": func(w *world, s step) bool {
		return w.setReserve((w.pool.Reserve + 1 + s.pick%w.pool.Max) % (w.pool.Max + 1))
	},
	"deploy without reserve": (*world).dropReserve,
}

// withJobs adds a few jobs to an incident, so that there are starts and stops for it to hit.
func withJobs(happen func(*world, step) bool) func(*world, step) bool {
	return func(w *world, s step) bool {
		happened := happen(w, s)
		for range w.pool.places() * (1 + s.pick%3) {
			w.submit()
		}
		return happened
	}
}

// An ambush waits for the next stop, or for the next start. That call is delayed, and the ambush strikes meanwhile.
type ambush struct {
	waitsFor errand
	strike   func()
}

func inNextSwitch(strike func(*world, step)) func(*world, step) bool {
	return func(w *world, s step) bool {
		w.ambush = ambush{[]errand{toStop, toStop, toStart}[s.pick%3], func() { strike(w, s) }}
		return true
	}
}

func (w *world) stoppedMachines() []*machine {
	return slices.DeleteFunc(slices.Clone(w.machines), func(m *machine) bool { return m.health != switchedOff })
}

// onStopped lets an incident hit a stopped machine.
func onStopped(hit func(*world, *machine)) func(*world, step) bool {
	return func(w *world, s step) bool {
		all := w.stoppedMachines()
		if len(all) > 0 {
			hit(w, all[s.pick%len(all)])
		}
		return len(all) > 0
	}
}

// sellOutStarts refuses the starts in the zone of a stopped machine. New machines can still be had there.
func (w *world) sellOutStarts(s step) bool {
	return onStopped(func(w *world, m *machine) {
		w.fullZone = m.zone
		begin(zoneWithoutStarts)(w, s)
	})(w, s)
}

// setReserve calls Resize. A process that was configured without a reserve would refuse that, so it is replaced.
func (w *world) setReserve(n int) bool {
	if w.now == w.sizeSetAt {
		return false
	}
	size := pool.Size{Max: w.pool.Max, Warm: w.pool.Warm, Reserve: n}
	w.logf("the reserve is to have %d", n)
	w.noteResize(size)
	switch w.pool.Reserve = n; {
	case w.process == nil:
	case !w.process.keepsReserve:
		w.process.close(time.Minute)
	default:
		w.process.resize(size)
	}
	return true
}

// dropReserve deploys the service without its reserve, and brings that back later.
func (w *world) dropReserve(s step) bool {
	before := w.pool.Reserve
	if before == 0 || !w.deploy(step{lasts: time.Minute}) {
		return false
	}
	w.pool.Reserve = 0
	w.after(s.lasts, func() {
		if !w.operator.tearsDown {
			w.setReserve(min(before, w.pool.Max))
		}
	})
	return true
}
