package agents_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/internal/test/verify"
)

// The request for the variables waits for the store, so the shim makes no other report meanwhile.
func TestA2_AMachineIsNotBlamedForAStoreThatFails(t *testing.T) {
	inBothModes(t, agents.Config{Max: 1}, func(w *world) {
		w.fail(errDown, "enroll")
		w.submit(1, time.Minute)
		w.run(2 * time.Minute)
		w.Store.Fail(errors.New("the disk is full"))
		w.fail(nil)
		w.run(time.Hour)
		require.Error(w.t, w.Controller().Status().StoreErr())
		require.Zero(w.t, w.Hosts[0].Secrets)
		w.Store.Fail(nil)
		w.run(5 * time.Minute)
		require.Equal(w.t, 1, w.Done)
		require.Len(w.t, w.Hosts, 1)
	})
}

// No machine gets ready or is destroyed while the store fails, and that says nothing about the next one.
func TestAStoreThatFailsRentsNoExtraMachine(t *testing.T) {
	verify.Slow(t)
	for what, before := range map[string]time.Duration{"a boot": 30 * time.Second, "a destroy": 2 * time.Minute} {
		inWorld(t, agents.Config{Max: 5, SingleUse: true}, func(w *world) {
			w.proveV1()
			w.submit(1, 2*time.Minute)
			w.run(before)
			w.Store.Fail(errors.New("the disk is full"))
			w.submit(1, time.Minute)
			w.run(20 * time.Minute)
			require.Error(w.t, w.Controller().Status().StoreErr())
			w.Store.Fail(nil)
			w.run(10 * time.Minute)
			require.Equal(w.t, 3, w.Done, what)
			require.Len(w.t, w.Hosts, 3, what)
		})
	}
}
