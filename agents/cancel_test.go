// This file tests agents whose state in the list is no longer true, because their job was canceled or has ended unseen.

package agents_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/internal/test/jobworld"
)

// loseRegistration cancels a job just as the next new agent gets it, before any survey or probe has seen that.
// The registration goes, and the agent runs on: https://github.com/actions/runner/issues/4617
func (w *world) loseRegistration() *jobworld.Host {
	n := len(w.Hosts)
	w.submit(1, time.Hour)
	for len(w.System.Queue) > 0 {
		w.run(time.Second / 2)
	}
	require.Zero(w.t, w.stats().Busy+w.stats().Idle, "a survey has seen the agent")
	w.cancelJobs()
	return w.Hosts[n]
}

func TestAnAgentThatHasLostItsRegistrationIsNoSupply(t *testing.T) {
	inWorld(t, agents.Config{Max: 4, SingleUse: true}, func(w *world) {
		w.useProbe()
		lost := w.loseRegistration()
		w.submit(1, time.Minute)
		w.run(10 * time.Minute)
		require.Equal(w.t, 1, w.Done)
		require.Less(w.t, w.Waits[1], 3*time.Minute, "a boot takes a minute")
		require.NotContains(w.t, w.live(), lost)
	})
}

func TestACanceledJobRentsNothing(t *testing.T) {
	for name, evidence := range map[string]func(*world){
		"probe":                  (*world).useProbe,
		"agent of another group": func(w *world) { w.System.Agents["other-0"] = &jobworld.Agent{Host: new(jobworld.Host)} },
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, agents.Config{Max: 4, SingleUse: true}, func(w *world) {
				evidence(w)
				w.submit(1, time.Hour)
				w.run(5 * time.Minute)
				h := w.Hosts[0]
				w.change(func() { h.Jobs, h.Hung = nil, true; delete(w.System.Agents, h.Name) })
				w.run(3 * time.Minute)
				require.NoError(w.t, w.stats().Err)
				w.run(3 * time.Minute)
				require.Empty(w.t, w.live())
				w.run(time.Hour)
				require.Len(w.t, w.Hosts, 1)
			})
		})
	}
}

func TestCancelsDoNotHaltAGoodImage(t *testing.T) {
	for name, cancel := range map[string]func(*world){
		"before the job has begun": func(w *world) { w.loseRegistration() },
		"during the job": func(w *world) {
			w.submit(1, time.Hour)
			w.run(3 * time.Minute)
			require.Equal(w.t, 1, w.stats().Busy)
			w.cancelJobs()
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, agents.Config{Max: 4, SingleUse: true}, func(w *world) {
				w.useProbe()
				w.proveV1()
				w.setImage("v2")
				for range 4 {
					cancel(w)
					w.run(7 * time.Minute)
					require.Zero(w.t, w.Status().Halted)
				}
				require.Len(w.t, w.Hosts, 1+4)
				for _, h := range w.Hosts[1:] {
					require.Equal(w.t, "v2", h.Image)
				}
				w.requireEmpty()
			})
		})
	}
}

// stuckAsBusy goes on listing an agent as busy once it has been so.
type stuckAsBusy struct {
	*jobworld.System
	name *string
}

func (s stuckAsBusy) Survey(ctx context.Context) (agents.Survey, error) {
	survey, err := s.System.Survey(ctx)
	for name, state := range survey.Agents {
		if *s.name == "" && state == agents.Busy {
			*s.name = name
		}
		if name == *s.name {
			survey.Agents[name], survey.Free[name] = agents.Busy, 0
		}
	}
	return survey, err
}

func TestAnAgentThatOnlySeemsBusyGoes(t *testing.T) {
	inWorld(t, agents.Config{Max: 1, MaxJobTime: 30 * time.Minute}, func(w *world) {
		w.Scaler.System = stuckAsBusy{w.System, new(string)}
		w.restart()
		w.useProbe()
		w.submit(1, 5*time.Minute)
		w.run(10 * time.Minute)
		w.hang(1)
		w.restart() // the next process has to know that the probe works
		w.submit(1, time.Minute)
		w.run(25 * time.Minute)
		require.Equal(w.t, w.Hosts, w.live(), "before MaxJobTime")
		w.run(15 * time.Minute)
		require.Equal(w.t, 2, w.Done)
	})
}

// GitHub can list a new runner as busy although it has never got a job.
func TestASingleUseAgentThatOnlySeemsBusyGoesWithoutHavingHadAJob(t *testing.T) {
	inWorld(t, agents.Config{Max: 4, Warm: 1, SingleUse: true, MaxJobTime: 20 * time.Minute}, func(w *world) {
		w.useProbe()
		w.run(5 * time.Minute)
		h := w.live()[0]
		w.Scaler.System = stuckAsBusy{w.System, &h.Name}
		w.restart()
		w.run(19 * time.Minute)
		require.Len(w.t, w.live(), 2, "before MaxJobTime")
		w.run(35 * time.Minute)
		require.NotContains(w.t, w.live(), h, "after MaxJobTime and a drain")
		require.Len(w.t, w.live(), 1)
	})
}

// The probe may look for the wrong process.
func TestAProbeThatHasNeverSeenAJobIsNoEvidenceAgainstTheList(t *testing.T) {
	inWorld(t, agents.Config{Max: 1, Warm: 1, MaxJobTime: 30 * time.Minute}, func(w *world) {
		w.useProbe()
		w.run(5 * time.Minute)
		require.Len(w.t, w.live(), 1)
		rented, drains := len(w.Hosts), w.System.Calls["drain"] // the scaler may have rented a machine just before the spec got the probe
		w.change(func() { w.System.Lists = func(agents.State) agents.State { return agents.Busy } })
		w.run(3 * time.Hour)
		require.Equal(w.t, 1, w.stats().Busy)
		require.Len(w.t, w.Hosts, rented)
		require.Equal(w.t, drains, w.System.Calls["drain"])
	})
}
