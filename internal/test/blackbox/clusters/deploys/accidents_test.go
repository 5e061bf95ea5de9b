package deploys

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

func TestASoldOutSlotDoesNotHoldADeploy(t *testing.T) {
	for name, turn := range map[string]int{"the canary": 1, "a later machine": 3} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				w.settle(groups{"db": servers(6, "v1")})
				w.isSoldOut.Store(true)
				w.apply(groups{"db": servers(6, "v2")})
				w.preempt(w.awaitStart("v2", turn, time.Hour))
				w.awaitStart("v2", 6, 30*time.Minute)
				time.Sleep(15 * time.Minute)
				require.NotZero(t, w.refusals.Load())
				w.isSoldOut.Store(false)
				w.awaitStart("v2", 7, time.Hour)
				w.wait()
			})
		})
	}
}

// cautious has servers that have to be healthy for ten minutes before the next one gets the program.
func cautious(count int, command string) groups {
	g := servers(count, command)
	g.Machines.Rollout = provisioning.Rollout{MaxUnavailable: 1, MinReadySeconds: 600}
	return groups{"db": g}
}

func TestTwoPreemptedCanariesDoNotFailAGoodProgram(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.settle(groups{"db": servers(4, "v1")})
		w.apply(cautious(4, "v2"))
		for i := range 2 {
			canary := w.awaitStart("v2", i+1, 2*time.Hour)
			time.Sleep(5 * time.Minute)
			w.preempt(canary)
		}
		w.awaitStart("v2", 6, 2*time.Hour)
		w.wait()
	})
}

func TestTwoShortFailuresOfASlowStarterDoNotFailItsDeploy(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.settle(groups{"db": servers(3, "v1")})
		w.define("v2", w.warmsUp(5*time.Minute))
		w.apply(cautious(3, "v2"))
		waited := make(chan error, 1)
		go func() { _, err := w.Await("c"); waited <- err }()
		w.awaitStart("v2", 1, time.Hour)
		for range 2 {
			time.Sleep(8 * time.Minute)
			w.checksFail.Store(true)
			time.Sleep(20 * time.Second)
			w.checksFail.Store(false)
		}
		require.Len(t, w.started("v2"), 1, "the failures have kept the canary on trial")
		require.NoError(t, <-waited)
	})
}

// The new program may have migrated shared data, so the old one must not start again.
func TestTheSuccessorOfAPreemptedCanaryGetsTheNewProgram(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.settle(groups{"db": servers(3, "v1")})
		w.apply(groups{"db": servers(3, "v2")})
		canary := w.awaitStart("v2", 1, time.Hour)
		time.Sleep(20 * time.Second)
		w.preempt(canary)
		w.wait()
		require.Equal(t, 3, len(w.started("v1")))
	})
}

func TestMachinesThatAreAddedWhileTheCanaryWarmsUpGetTheNewProgram(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("v1", w.warmsUp(5*time.Minute))
		w.define("v2", w.warmsUp(5*time.Minute))
		w.settle(groups{"db": servers(3, "v1")})
		w.apply(groups{"db": servers(3, "v2")})
		began := time.Now()
		time.Sleep(2 * time.Minute)
		w.apply(groups{"db": servers(9, "v2")})
		w.wait()
		require.Equal(t, 3, len(w.started("v1")))
		require.Less(t, time.Since(began), 21*time.Minute)
	})
}
