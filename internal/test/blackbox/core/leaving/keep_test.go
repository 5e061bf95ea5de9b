package leaving_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

const keepTime = 6 * time.Hour

func keepingWorld(t *testing.T, rollout provisioning.Rollout) *world {
	g := group("w", 5, rollout)
	g.Health = provisioning.Health{ToleranceSeconds: 60, KeepFailedSeconds: int(keepTime.Seconds())}
	return newWorld(t, g).up()
}

// keep has the machine of a slot suspected and kept.
func (w *world) keep(slot provisioning.LogicalNodeID) *machine {
	m := w.in(slot)
	w.suspect(m)
	w.run(10 * time.Minute)
	require.Regexp(w.t, `the machine \S+ at \S+ port \d+ is kept`, w.explain(slot))
	require.Equal(w.t, 1, w.c.Status().Groups[0].Kept)
	return m
}

func TestOneFailedMachineIsKeptUntilItsDeadline(t *testing.T) {
	w := keepingWorld(t, recommended)
	first, second := w.keep("w-0"), w.in("w-1")
	require.Equal(t, 5, w.serving(""), "it has a stand-in")
	w.restart(time.Hour)
	w.suspect(second)
	w.run(keepTime - 75*time.Minute)
	require.True(t, w.exists(first))
	require.False(t, w.exists(second))
	w.run(15 * time.Minute)
	require.False(t, w.exists(first))
	require.True(t, w.c.Status().Converged)
	w.keep("w-2")
}

func TestWhatEndsTheKeeping(t *testing.T) {
	for name, end := range map[string]func(*world, *machine){
		"Replace":        func(w *world, m *machine) { w.tell(provisioning.ReplaceRequested, m) },
		"Retire":         func(w *world, m *machine) { w.tell(provisioning.RetireRequested, m) },
		"Retry":          func(w *world, _ *machine) { require.NoError(w.t, w.c.Retry("w")) },
		"a new spec":     func(w *world, _ *machine) { w.setImage("v2") },
		"a loss":         func(w *world, m *machine) { w.lose(m, "gone") },
		"a silent loss":  func(w *world, m *machine) { w.Cloud.Remove(m.Key.Node) },
		"a lower count":  func(w *world, _ *machine) { w.setCount("w", 4) },
		"another policy": func(w *world, _ *machine) { w.setHealth(provisioning.Health{}) },
	} {
		t.Run(name, func(t *testing.T) {
			w := keepingWorld(t, recommended)
			var events []provisioning.EventKind
			w.c.OnEvent(func(e provisioning.Event) { events = append(events, e.Kind) })
			m := w.keep("w-4")
			end(w, m)
			w.run(30 * time.Minute)
			require.False(t, w.exists(m))
			require.True(t, w.c.Status().Converged, w.c.ExplainCluster().String())
			require.Subset(t, events, []provisioning.EventKind{provisioning.EventKept, provisioning.EventKeepEnded})
		})
	}
}

func TestHaltKeepsTheFailedCanary(t *testing.T) {
	w := keepingWorld(t, provisioning.Rollout{Surge: 1, HaltAfter: 1})
	w.OnCall = failing(provisioning.StartBootstrap, "v2", fakebackend.NoJoin())
	w.setImage("v2")
	w.run(2 * time.Hour)
	require.True(t, w.halted())
	require.Contains(t, w.explain("w-5"), "[R22 keep-machine]")
	require.Zero(t, w.c.Status().Groups[0].Surplus)
	w.tearDown(time.Minute)
}

// The log on such a machine is the only place that says why its agent has exited.
func TestMachineIsKeptIfItsAgentExitsBeforeItIsReady(t *testing.T) {
	for name, exitAfter := range map[string]time.Duration{"at boot": 10 * time.Minute, "while it is kept": time.Hour} {
		t.Run(name, func(t *testing.T) {
			w := keepingWorld(t, provisioning.Rollout{Surge: 1, HaltAfter: 1})
			w.OnCall = failing(provisioning.StartBootstrap, "v2", fakebackend.NoJoin())
			w.setImage("v2")
			w.run(exitAfter)
			m := w.in("w-5")
			for range 2 { // a backend may repeat the report to the next process
				w.sink(m).Exited("127")
				w.run(time.Hour)
				require.True(t, w.halted())
				require.Contains(t, w.explain("w-5"), "[R22 keep-machine]")
				w.restart(time.Second)
			}
			w.run(keepTime)
			require.False(t, w.exists(m))
		})
	}
}

func TestMachineIsNotKeptIfItsAgentExitsAfterItWasReady(t *testing.T) {
	w := keepingWorld(t, recommended)
	m := w.in("w-0")
	w.sink(m).Exited("1")
	w.run(time.Minute)
	require.False(t, w.exists(m))
}

// G16.
func TestKeptAgentThatWakesUpIsDrained(t *testing.T) {
	w := keepingWorld(t, recommended)
	w.OnCall = failing(provisioning.DrainNode, "", fakebackend.Error())
	m := w.keep("w-0")
	w.run(keepTime - 20*time.Minute)
	require.Contains(t, w.explain("w-0"), "[R22 keep-machine]")
	w.OnCall = nil
	w.job("w-0", 45*time.Minute)
	w.run(time.Hour)
	require.False(t, w.exists(m))
	w.expectNoJobKilled()
}

// Its slot would hold the only place of the brake.
func TestKeepingDelaysNoRepairOfAnOutage(t *testing.T) {
	w := newCheckedWorld(t, 6, recommended)
	w.Config.Shape.Groups[0].Health.KeepFailedSeconds = int(day.Seconds())
	w.up()
	for i := range 6 {
		w.answers[w.in(slot(i))] = errNoAgent
	}
	w.run(4 * time.Hour)
	require.Zero(t, w.c.Status().Groups[0].Suspected)
	require.Equal(t, 6, w.c.Status().Up)
}

// A halted rollout rents no stand-in.
func TestKeptMachineGivesWayToTheFallback(t *testing.T) {
	w := newCheckedWorld(t, 1, recommended)
	w.Config.Shape.Groups[0].Health.KeepFailedSeconds = int(day.Seconds())
	w.Config.Retry.StableAfter = 10 * time.Minute
	w.up()
	w.onReady = func(m *machine) {
		if m.Image == "v2" {
			w.after(4*time.Minute, func() { w.answers[m] = errNoAgent })
		}
	}
	w.setImage("v2")
	w.run(4 * time.Hour)
	require.True(t, w.halted(), w.c.ExplainCluster().String())
	require.Equal(t, 1, w.serving("v1"), w.explain("w-0"))
}
