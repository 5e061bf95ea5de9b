package agents_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/jobworld"
	"github.com/swactor/provisioning/phonehome"
)

// tearDown ends the run and the process.
func (w *world) tearDown() {
	ended := make(chan error, 1)
	go func() {
		err := w.Controller().Teardown(w.t.Context())
		_, closing := w.Controller().Close(w.t.Context())
		ended <- errors.Join(err, closing)
	}()
	w.run(5 * time.Minute)
	require.NoError(w.t, <-ended)
}

func TestA4_TheLastSweepOutlastsSingleFailures(t *testing.T) {
	inWorld(t, agents.Config{Max: 3, Warm: 3, Interval: time.Minute}, func(w *world) {
		w.run(3 * time.Minute)
		w.change(func() {
			w.System.Fails = func(call string) error {
				if call == "remove" && w.System.Calls[call]%2 == 0 {
					return errDown
				}
				return nil
			}
		})
		w.tearDown()
		require.Greater(w.t, w.System.Calls["remove"], 3)
		require.Empty(w.t, w.System.Agents)
		require.NoError(w.t, w.stats().Err)
	})
}

// tearDownInNewProcess returns the error that the scaler is left with.
func (w *world) tearDownInNewProcess(store p.Store) error {
	scaler, err := agents.New(*w.Scaler)
	require.NoError(w.t, err)
	controller, err := p.NewController(scaler.Configure(p.ControllerConfig{Backend: w.Cloud, Store: store, Shape: p.ClusterShape{RunID: "farm"}}))
	require.NoError(w.t, err)
	require.NoError(w.t, controller.Teardown(w.t.Context()))
	_, err = controller.Close(w.t.Context())
	require.NoError(w.t, err)
	return scaler.Stats().Err
}

// The loop of such a teardown may end before Serve has begun, so the test tries several times.
func TestA4_ALaterTeardownRemovesWhatTheLastOneHasLeft(t *testing.T) {
	inWorld(t, agents.Config{Max: 2, Warm: 2}, func(w *world) {
		w.run(3 * time.Minute)
		w.fail(errDown, "remove")
		w.tearDown()
		require.ErrorContains(w.t, w.stats().Err, "may have left registrations")
		for range 20 {
			require.ErrorIs(w.t, w.tearDownInNewProcess(w.Store), errDown)
		}
		require.Len(w.t, w.System.Agents, 2)
		w.fail(errDown, "survey") // the store has the names
		require.ErrorIs(w.t, w.tearDownInNewProcess(w.Store), errDown)
		require.Empty(w.t, w.System.Agents)
		w.fail(nil)
		require.NoError(w.t, w.tearDownInNewProcess(w.Store))
	})
}

// Without the old store, only a survey has the names.
func TestA4_ALaterTeardownNeedsNoStore(t *testing.T) {
	inWorld(t, agents.Config{Max: 2, Warm: 2}, func(w *world) {
		w.run(3 * time.Minute)
		w.fail(errDown, "remove")
		w.tearDown()
		w.fail(errDown, "survey")
		require.ErrorIs(w.t, w.tearDownInNewProcess(nil), errDown)
		require.Len(w.t, w.System.Agents, 2)
		w.fail(nil)
		require.NoError(w.t, w.tearDownInNewProcess(nil))
		require.Empty(w.t, w.System.Agents)
	})
}

type lossReporter struct{ *jobworld.System }

func (r lossReporter) ReportLoss(context.Context, string) error {
	return r.Call("loss", func() error { return nil })
}

func TestOnlyALostMachineIsReported(t *testing.T) {
	inWorld(t, agents.Config{Max: 2, IdleTime: 5 * time.Minute}, func(w *world) {
		w.Scaler.System = lossReporter{w.System}
		w.restart()
		w.submit(2, time.Minute)
		w.run(4 * time.Minute)
		w.Controller().Lost(w.Hosts[0].Key.Token(), "the provider has taken it")
		w.run(20 * time.Minute)
		require.Equal(w.t, 1, w.System.Calls["loss"])
		w.requireEmpty()
	})
}

// lateFence is the store of a leader that has been replaced. It learns that only when its database answers again.
type lateFence struct {
	fakebackend.Store
	lost atomic.Bool
}

func (s *lateFence) Commit(ctx context.Context, changes []p.Record) error {
	if s.lost.Load() {
		<-ctx.Done()
		return ctx.Err()
	}
	return s.Store.Commit(ctx, changes)
}

// To a former leader, the agents of its successor look like leftovers.
func TestAFormerLeaderRemovesNoAgent(t *testing.T) {
	inWorld(t, agents.Config{Max: 4, Warm: 2}, func(w *world) {
		old, store := *w.Scaler, new(lateFence)
		old.Warm = 0
		scaler, err := agents.New(old)
		require.NoError(w.t, err)
		backend, err := phonehome.New(fakebackend.Lister{Backend: fakebackend.New(fakebackend.Config{})}, home)
		require.NoError(w.t, err)
		former, err := p.NewController(scaler.Configure(p.ControllerConfig{Backend: backend, Store: store, Shape: p.ClusterShape{RunID: "farm"}}))
		require.NoError(w.t, err)
		defer former.Close(context.Background())
		go former.Run(w.t.Context())
		require.NoError(w.t, scaler.SetGroup(w.t.Context(), former.Update, w.group))
		w.run(20 * time.Second)
		store.lost.Store(true)
		w.run(10 * time.Minute)
		require.Zero(w.t, w.System.Calls["remove"], "registrations were removed")
		require.Equal(w.t, 2, w.stats().Idle)
		store.lost.Store(false)
	})
}

// The store is lost, so the service pauses. Its machines go on working once the latest store is back.
func TestA4_APauseForUnknownMachinesKeepsTheirAgents(t *testing.T) {
	inWorld(t, agents.Config{Max: 2, Warm: 2}, func(w *world) {
		w.run(5 * time.Minute)
		w.hang(1)
		w.Stop()
		w.Store = new(fakebackend.Store)
		w.restart()
		w.run(time.Hour)
		require.True(w.t, w.Controller().Status().Paused)
		require.Len(w.t, w.System.Agents, 2)
	})
}

// A service in another account has the same run ID, so its agents have names like those of this one.
func TestA4_AnUnknownAgentIsRemovedOnlyAfterOfflineTime(t *testing.T) {
	log := jobworld.CaptureLog(t)
	inWorld(t, agents.Config{Max: 2, Warm: 1}, func(w *world) {
		w.run(5 * time.Minute)
		name, other := "w-7-99"+w.Hosts[0].Name[len("w-0-1"):], new(jobworld.Host)
		agent := new(jobworld.Agent)
		w.change(func() { w.System.Agents[name] = agent })
		w.run(4 * time.Minute)
		require.Contains(w.t, w.System.Agents, name, "it has yet to connect")

		w.change(func() { agent.Host = other })
		w.run(time.Hour)
		require.Contains(w.t, w.System.Agents, name, "it is online")
		require.Equal(w.t, 1, strings.Count(log.String(), "agent="+name), log)

		w.change(func() { other.Hung = true })
		w.run(4 * time.Minute)
		require.Contains(w.t, w.System.Agents, name, "it may come back")
		require.NotContains(w.t, log.String(), "has deleted")
		w.run(2 * time.Minute)
		require.NotContains(w.t, w.System.Agents, name)
		require.Regexp(w.t, "has deleted the registration.*agent="+name, log.String())

		w.change(func() { w.System.Agents[name] = &jobworld.Agent{Host: new(jobworld.Host)} })
		w.run(time.Minute)
		w.tearDown()
		require.Contains(w.t, w.System.Agents, name, "a teardown spares it too")
	})
}

// The job system still lists the job of a machine that is gone, so Drain would never succeed.
func TestA4_TheRegistrationOfADestroyedMachineIsRemoved(t *testing.T) {
	inWorld(t, agents.Config{Max: 2}, func(w *world) {
		w.submit(1, time.Minute)
		w.run(5 * time.Minute)
		w.change(func() { w.System.Lists = func(agents.State) agents.State { return agents.Busy } })
		w.fail(p.ErrStillWorking, "drain")
		w.run(time.Minute)
		require.True(w.t, w.Controller().Lost(w.Hosts[0].Key.Token(), "the provider has deleted it"))
		w.run(time.Minute)
		require.NotContains(w.t, w.System.Agents, w.Hosts[0].Name)
	})
}

// The jobs of a large matrix end together. The next stage must not wait until their registrations are removed.
func TestRemovalsDoNotHoldUpTheSurveys(t *testing.T) {
	inWorld(t, agents.Config{Max: 40, IdleTime: time.Second}, func(w *world) {
		w.Scaler.System = slowCalls{w.System, 5 * time.Second}
		w.restart()
		w.submit(20, time.Minute)
		for w.System.Calls["remove"] == 0 {
			w.run(time.Second)
		}
		before := w.System.Calls["survey"]
		w.run(time.Minute)
		require.NotEmpty(w.t, w.System.Agents, "the removals are over already")
		require.Equal(w.t, before+6, w.System.Calls["survey"])
	})
}
