package agents_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/internal/test/jobworld"
)

// The job starts after the last probe and just before Drain, which overlooks it.
func TestA1_TheProbeHasAVetoAfterTheDrainToo(t *testing.T) {
	inBothModes(t, agents.Config{Max: 1, Warm: 1}, func(w *world) {
		w.useProbe()
		w.run(15 * time.Minute)
		h := w.live()[0]
		w.change(func() {
			w.System.Careless, w.System.Fails = true, func(call string) error {
				if call == "drain" && w.Done == 0 && len(h.Jobs) == 0 {
					w.Begin(h, 10*time.Minute)
				}
				return nil
			}
		})
		w.retireAll()
		w.run(5 * time.Minute)
		require.Len(w.t, h.Jobs, 1)
		w.run(15 * time.Minute)
		require.Equal(w.t, 1, w.Done)
		require.NotContains(w.t, w.live(), h)
	})
}

// The list is wrong, so the only machine is given up. Its job starts during one of the two calls.
func TestA1_TheProbeHasAVetoWhileAMachineIsGivenUp(t *testing.T) {
	for _, during := range []string{"drain", "remove"} {
		t.Run(during, func(t *testing.T) {
			inWorld(t, agents.Config{Max: 1, Warm: 1}, func(w *world) {
				w.useProbe()
				w.run(15 * time.Minute)
				h := w.live()[0]
				w.change(func() {
					w.System.Careless, w.System.Lists = true, func(agents.State) agents.State { return agents.Absent }
					w.System.Fails = func(call string) error {
						if call == during && w.Done == 0 && len(h.Jobs) == 0 {
							w.Begin(h, 10*time.Minute)
							if call == "remove" { // so the job starts just after the removal
								delete(w.System.Agents, h.Name)
							}
						}
						return nil
					}
				})
				w.run(10 * time.Minute)
				require.Len(w.t, h.Jobs, 1)
				w.run(15 * time.Minute)
				require.Equal(w.t, 1, w.Done)
				require.NotContains(w.t, w.live(), h)
			})
		})
	}
}

// Under PauseAll a drain has no time limit, even if only the probe knows of the job.
func TestA1_PauseAllKeepsAJobBeyondMaxJobTime(t *testing.T) {
	inWorld(t, agents.Config{Max: 1, MaxJobTime: time.Hour}, func(w *world) {
		w.useProbe()
		w.submit(1, 2*time.Hour)
		w.run(5 * time.Minute)
		ended := make(chan error, 1)
		go func() { ended <- w.Controller().Teardown(w.t.Context()) }()
		w.run(time.Minute)
		require.NoError(w.t, w.Controller().PauseAll(w.t.Context()))
		w.change(func() {
			w.System.Careless, w.System.Lists = true, func(agents.State) agents.State { return agents.Absent }
		})
		w.run(130 * time.Minute)
		require.Equal(w.t, 1, w.Done)
		require.NoError(w.t, <-ended)
	})
}

// The reports come further apart than an interval, but not so far that the machine is silent.
func TestASlowProbeKeepsNoMachine(t *testing.T) {
	for name, trouble := range map[string]func(*world){
		"its agent hangs": func(w *world) { w.change(func() { w.Hosts[len(w.Hosts)-1].Hung = true }) },
		"it is retired":   (*world).retireAll,
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, agents.Config{Max: 1, Warm: 1}, func(w *world) {
				w.ProbeTime = 48 * time.Second // one call of DrainNode is too short for all the reports that it needs
				w.useProbe()
				w.run(15 * time.Minute)
				h := w.live()[0]
				trouble(w)
				w.run(15 * time.Minute)
				require.NotContains(w.t, w.live(), h)
			})
		})
	}
}

// The last survey has the job as waiting, and only the probe has seen it run.
func TestAJobBetweenTwoSurveysRentsOneMachine(t *testing.T) {
	for offset := time.Duration(0); offset < time.Minute; offset += 20 * time.Second {
		inWorld(t, agents.Config{Max: 5, SingleUse: true, Interval: time.Minute}, func(w *world) {
			w.useProbe()
			w.ScriptTime += offset
			w.submit(1, 3*time.Second)
			for range 5 * 60 {
				w.run(time.Second)
				w.change(func() {
					for _, h := range w.Hosts {
						if len(h.Jobs) > 0 {
							h.ReportAt = time.Time{} // so that a report falls into the job
						}
					}
				})
			}
			require.Equal(w.t, 1, w.Done)
			require.Len(w.t, w.Hosts, 1)
		})
	}
}

// The shim has exited with its agent, so the next process gets no report from the probe.
func TestARestartAfterTheDrainDoesNotWaitForTheProbe(t *testing.T) {
	inWorld(t, agents.Config{Max: 1, IdleTime: time.Minute}, func(w *world) {
		w.useProbe()
		w.submit(1, time.Minute)
		for w.run(90 * time.Second); w.Hosts[0].Script != jobworld.Ended; w.run(time.Second) {
			require.Less(w.t, time.Since(w.Hosts[0].RentedAt), time.Hour)
		}
		require.Len(w.t, w.live(), 1)
		w.restart()
		w.run(90 * time.Second)
		w.requireEmpty()
	})
}
