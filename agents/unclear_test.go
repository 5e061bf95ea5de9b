// This file tests creates whose result is unknown.

package agents_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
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

// silence gives the creates in some regions no clear answer from now on. It returns the attempts that ask for a machine.
func (w *world) silence(regions ...string) map[p.ExternalKey]bool {
	attempts := map[p.ExternalKey]bool{}
	w.change(func() {
		w.OnCall = func(c fakebackend.Call) fakebackend.Outcome {
			if c.Kind != p.CreateLease {
				return c.Outcome
			}
			w.change(func() { attempts[c.Key] = true })
			if slices.Contains(regions, c.Spec.Shape.Region) {
				return fakebackend.Ambiguous()
			}
			return c.Outcome
		}
	})
	return attempts
}

// useRegions deploys one alternative for each region, the best first.
func (w *world) useRegions(regions ...string) {
	w.group.Capacity.Alternatives = nil
	for rank, name := range regions {
		w.group.Capacity.Alternatives = append(w.group.Capacity.Alternatives, p.Alternative{Name: name, Rank: rank, Shape: p.NodeShape{Region: name}})
	}
	w.setImage(w.group.Shape.Image)
}

// The second slot of a job begins within seconds, so it asks the silent region too.
func TestAJobPassesARegionThatFallsSilent(t *testing.T) {
	inWorld(t, agents.Config{Max: 10, SingleUse: true}, func(w *world) {
		w.useRegions("east", "west")
		w.proveV1()
		attempts := w.silence("east")
		w.submit(1, time.Minute)
		w.run(10 * time.Minute)
		require.Equal(w.t, 2, w.Done)
		require.Len(w.t, attempts, 3)
		w.silence()
		w.run(20 * time.Minute)
		w.requireEmpty()
	})
}

func TestAnOutageOfAllRegionsDoesNotFillTheGroup(t *testing.T) {
	inWorld(t, agents.Config{Max: 20, SingleUse: true}, func(w *world) {
		w.useRegions("east", "west")
		w.proveV1()
		attempts := w.silence("east", "west")
		w.submit(1, time.Minute)
		w.run(3 * time.Hour)
		require.Len(w.t, attempts, 3)
		w.silence()
		w.run(20 * time.Minute)
		require.Equal(w.t, 2, w.Done)
		machines := 0
		for key := range attempts {
			machines += w.Cloud.CreatedKey(key)
		}
		require.LessOrEqual(w.t, machines, 2)
		w.requireEmpty()
	})
}

// The operator moves the group to another region, while two creates of the old spec still wait for their answers.
func TestADeployGetsItsOwnTriesInAnOutage(t *testing.T) {
	verify.Slow(t)
	for _, c := range []struct {
		region      string
		done, tries int
	}{
		{region: "west", done: 2, tries: 1},
		{region: "north", done: 1, tries: 3}, // it is silent too, so two slots ask, and the stand-in of the rollout
	} {
		inWorld(t, agents.Config{Max: 20, SingleUse: true}, func(w *world) {
			w.useRegions("east")
			w.proveV1()
			attempts := w.silence("east", "north")
			w.submit(1, time.Minute)
			w.run(20 * time.Minute)
			require.Len(w.t, attempts, 2)

			w.useRegions(c.region)
			w.run(5 * time.Minute)
			require.Equal(w.t, c.done, w.Done, c.region)
			w.run(3 * time.Hour)
			require.Len(w.t, attempts, 2+c.tries, c.region)
			w.silence()
			w.run(20 * time.Minute)
			require.Equal(w.t, 2, w.Done, c.region)
			w.requireEmpty()
		})
	}
}

func TestASuccessorWhoseCreateIsUnclearHoldsTheNextTurnBack(t *testing.T) {
	inWorld(t, agents.Config{Max: 6}, func(w *world) {
		w.group.Rollout = p.Rollout{MaxUnavailable: 1}
		w.setImage("v1")
		w.submit(3, 50*time.Minute)
		w.run(10 * time.Minute)
		busy := w.live()
		require.Len(w.t, busy, 3)
		w.blurCreates(100, 20*time.Minute)
		w.setImage("v2")
		w.run(15 * time.Minute)
		closed := 0
		for _, h := range busy {
			if node, _ := w.Controller().Explain(h.Key.Node); node.Intent != p.Active {
				closed++
			}
		}
		require.Equal(w.t, 1, closed, "no new machine has booted")
	})
}
