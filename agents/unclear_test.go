// This file tests creates whose result is unknown.

package agents_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/pool"
)

// blurCreates gives the creates of the next so many attempts no clear answer for the settle time. It returns when
// each attempt has begun.
func (w *world) blurCreates(attempts int, settle time.Duration) map[p.ExternalKey]time.Time {
	began, clearAt := map[p.ExternalKey]time.Time{}, map[p.ExternalKey]time.Time{}
	w.change(func() {
		w.OnCall = func(c fakebackend.Call) fakebackend.Outcome {
			outcome := c.Outcome
			w.change(func() {
				if c.Kind != p.CreateLease {
					return
				}
				if began[c.Key].IsZero() {
					if began[c.Key] = time.Now(); len(began) <= attempts {
						clearAt[c.Key] = time.Now().Add(settle)
					}
				}
				if time.Now().Before(clearAt[c.Key]) {
					outcome = fakebackend.Ambiguous()
				}
			})
			return outcome
		}
	})
	return began
}

func TestAJobDoesNotWaitForTheSettleTime(t *testing.T) {
	inWorld(t, agents.Config{Max: 10, SingleUse: true}, func(w *world) {
		w.ScriptTime = 3 * time.Minute // the first slot could rent again during this boot
		w.proveV1()
		for round := range 2 {
			w.restart()
			began := w.blurCreates(1, 2*time.Minute)
			w.submit(1, time.Minute)
			w.run(20 * time.Minute)
			require.Equal(w.t, 2+round, w.Done)
			require.Less(w.t, w.Waits[1+round], w.Waits[0]+30*time.Second)
			require.Len(w.t, began, 2)
			machines := 0
			for key := range began {
				machines += w.Cloud.CreatedKey(key)
			}
			require.Equal(w.t, 1, machines)
			w.requireEmpty()
		}
	})
}

func TestAnOutageOfTheProviderEarnsOneRoundOfCreates(t *testing.T) {
	for _, most := range []int{2, 20} {
		inWorld(t, agents.Config{Max: most, SingleUse: true}, func(w *world) {
			w.proveV1()
			began := w.blurCreates(100, time.Hour)
			w.submit(2, time.Minute)
			w.run(time.Minute)
			require.Len(w.t, began, min(most, 2+2))
			w.submit(3, time.Minute)
			w.run(3 * time.Minute)
			require.Len(w.t, began, min(most, 2+2+3))
			require.Equal(w.t, pool.WaitProvider, w.stats().Reason)
		})
	}
}

func TestCreatesThatAreAlwaysUnclearAtFirstEarnNoOthers(t *testing.T) {
	inWorld(t, agents.Config{Max: 10, SingleUse: true}, func(w *world) {
		began := w.blurCreates(100, 2*time.Minute)
		for range 3 {
			w.submit(2, time.Minute)
			w.run(20 * time.Minute)
			w.restart()
		}
		require.Equal(w.t, 6, w.Done)
		require.Greater(w.t, w.Waits[0], 3*time.Minute)
		require.Len(w.t, began, 6)
	})
}
