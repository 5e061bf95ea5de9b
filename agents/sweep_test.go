package agents_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
)

// tearDown ends the run and the process.
func (w *world) tearDown() {
	ended := make(chan error, 1)
	go func() {
		err := w.controller.Teardown(w.t.Context())
		_, closing := w.controller.Close(w.t.Context())
		ended <- errors.Join(err, closing)
	}()
	w.run(5 * time.Minute)
	require.NoError(w.t, <-ended)
}

func TestA4_TheLastSweepOutlastsSingleFailures(t *testing.T) {
	inWorld(t, agents.Config{Max: 3, Warm: 3, Interval: time.Minute}, func(w *world) {
		w.run(3 * time.Minute)
		w.change(func() {
			w.fails = func(call string) error {
				if call == "remove" && w.calls[call]%2 == 0 {
					return errDown
				}
				return nil
			}
		})
		w.tearDown()
		require.Greater(w.t, w.calls["remove"], 3)
		require.Empty(w.t, w.runners)
		require.NoError(w.t, w.stats().Err)
	})
}

// tearDownInNewProcess returns the error that the scaler is left with.
func (w *world) tearDownInNewProcess(store p.Store) error {
	scaler, err := agents.New(w.config)
	require.NoError(w.t, err)
	controller, err := p.NewController(scaler.Configure(p.ControllerConfig{Backend: w.cloud, Store: store, Shape: p.ClusterShape{RunID: "farm"}}))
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
			require.ErrorIs(w.t, w.tearDownInNewProcess(&w.store), errDown)
		}
		require.Len(w.t, w.runners, 2)
		w.fail(errDown, "survey") // the store has the names
		require.ErrorIs(w.t, w.tearDownInNewProcess(&w.store), errDown)
		require.Empty(w.t, w.runners)
		w.fail(nil)
		require.NoError(w.t, w.tearDownInNewProcess(&w.store))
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
		require.Len(w.t, w.runners, 2)
		w.fail(nil)
		require.NoError(w.t, w.tearDownInNewProcess(nil))
		require.Empty(w.t, w.runners)
	})
}
