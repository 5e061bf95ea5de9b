// This file tests the count of failures that a group keeps.

package leaving_test

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
)

func TestAnImageThatStopsWorkingCostsThreeMachines(t *testing.T) {
	for _, good := range []int{0, 4, 40} {
		w := newWorld(t, group("w", 50, recommended)).up()
		w.OnCall = bootsOnly("v2", func(nth int) bool { return nth <= good })
		w.setImage("v2")
		w.run(6 * time.Hour)
		require.True(t, w.halted(), good)
		require.Equal(t, good+3, w.rented("v2"))
		require.Equal(t, 50, w.serving(""))
	}
}

func TestScatteredBadBootsHaltNothing(t *testing.T) {
	verify.Slow(t)
	for _, policy := range []provisioning.Rollout{recommended, {Surge: 4, HaltAfter: 3}, {MaxUnavailable: 1, HaltAfter: 3}} {
		w := newWorld(t, group("w", 50, policy)).up()
		w.OnCall = bootsOnly("v2", func(nth int) bool { return nth%5 != 1 })
		w.setImage("v2")
		w.run(6 * time.Hour)
		require.Equal(t, 50, w.serving("v2"), "%+v", policy)
		require.Empty(t, w.fallback())
	}
}

// tornStore takes so many more changes, even if that ends a commit halfway.
type tornStore struct {
	*fakebackend.Store
	left int
	torn bool
}

func (s *tornStore) Commit(ctx context.Context, changes []provisioning.Record) error {
	stored := min(s.left, len(changes))
	s.left, s.torn = s.left-stored, s.torn || stored < len(changes)
	if err := s.Store.Commit(ctx, changes[:stored]); err != nil || !s.torn {
		return err
	}
	return errors.New("the process is killed")
}

// Two bad boots must not halt a rollout, at whichever record the process is killed.
func TestACrashInACommitCountsNoFailureTwice(t *testing.T) {
	for records := 0; ; records++ {
		w := newWorld(t, group("w", 1, recommended)).up()
		bad := map[provisioning.ExternalKey]bool{}
		w.OnCall = func(c fakebackend.Call) fakebackend.Outcome {
			if c.Kind == provisioning.StartBootstrap && (bad[c.Key] || len(bad) < 2) {
				bad[c.Key] = true
				return fakebackend.Rejected()
			}
			return c.Outcome
		}
		w.setImage("v2")

		store := &tornStore{Store: w.Store, left: records}
		w.Config.Store = store
		var err error
		w.c, err = provisioning.NewController(w.Config)
		require.NoError(t, err)
		w.until(time.Hour, func() bool { return store.torn || w.rented("v2") > 2 })
		if !store.torn { // the process has got past both failures
			require.Len(t, bad, 2)
			return
		}
		w.restart(time.Minute)
		w.run(time.Hour)
		require.False(t, w.halted(), "after %d records", records)
		require.Equal(t, 1, w.serving("v2"), "after %d records", records)
	}
}

func TestAnImageThatDiesWithinHalfAnHourTakesNoFleet(t *testing.T) {
	verify.Slow(t)
	for _, life := range []time.Duration{9, 10, 15, 29} {
		w := newWorld(t, group("w", 50, recommended)).up()
		w.crashAfter(life)
		w.setImage("v2")
		w.run(6 * time.Hour)
		t.Logf("%d minutes: %d machines", life, w.rented("v2"))
		require.True(t, w.halted(), life)
		require.Equal(t, 50, w.serving("v1"), life)
	}
}

// People delete an image once a later one has been up for half an hour and its rollout is done.
func TestBadBootsAtTheEndOfARolloutKeepNoOldImage(t *testing.T) {
	for _, size := range []int{1, 2, 20} {
		w := newWorld(t, group("w", size, provisioning.Rollout{MaxUnavailable: 1, HaltAfter: 3})).up()
		w.OnCall = bootsOnly("v2", func(nth int) bool { return nth != size && nth != size+1 })
		done := w.count(provisioning.EventRolloutDone)
		w.setImage("v2")
		require.Less(t, w.until(3*time.Hour, func() bool { return *done == 1 }), 3*time.Hour)
		require.Equal(t, size+2, w.rented("v2"))
		w.run(36 * time.Minute) // until the next inventory
		require.Empty(t, w.fallback(), size)
	}
}

func TestAnImageThatLastsDuringTheNextHaltBecomesTheFallback(t *testing.T) {
	w := newWorld(t, group("w", 3, recommended)).up()
	w.OnCall = bootsOnly("v3", func(int) bool { return false })
	w.setImage("v2")
	require.Less(t, w.until(time.Hour, func() bool { return w.serving("v2") >= 3 && w.serving("v1") == 0 }), 30*time.Minute)
	w.setImage("v3")
	w.run(time.Hour)
	require.True(t, w.halted())
	require.Equal(t, "v1", w.fallback())
	w.setImage("v4")
	w.run(time.Second)
	require.Equal(t, "v2", w.fallback())
}

// No machine lasts, and none is known to outlive a job. So v1 stays the fallback.
func TestAnOutageAfterDaysHaltsNoPool(t *testing.T) {
	w := emptied(t)
	w.setImage("v2")
	for range 3 {
		w.borrow(5 * time.Minute)
	}
	w.run(2 * day)
	w.OnCall = failing(provisioning.StartBootstrap, "", fakebackend.Rejected())
	w.borrow(time.Hour)
	require.False(t, w.halted())
}

var writeStores = flag.Bool("write-stores", false, "write testdata/8c8cad2; only with that release")

// Each story is played up to some point. Then the store is exchanged for the one that release
// 8c8cad2 had at that point.
func TestRolloutsOfTheLastReleaseContinue(t *testing.T) {
	never := func(w *world) { w.OnCall = bootsOnly("v2", func(int) bool { return false }) }
	dies := func(w *world) { w.crashAfter(3) }
	rents := func(n int) func(*world) bool { return func(w *world) bool { return w.rented("v2") == n } }
	for name, story := range map[string]struct {
		flaw     func(*world)
		stopAt   func(*world) bool
		machines int // with v2, in all
		halts    bool
	}{
		"halfway":      {func(*world) {}, rents(3), 5, false},
		"two-failures": {never, func(w *world) bool { return w.rented("v2") == 2 && w.Cloud.LiveTotal() == 4 }, 3, true},
		"third-boot":   {dies, rents(3), 0, true},
		"ready-again":  {dies, func(w *world) bool { return w.rented("v2") >= 4 && w.serving("v2") > 0 }, 0, true},
		"halted":       {never, (*world).halted, 3, true},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, group("w", 4, recommended))
			w.Config.Retry.InitialDelay = time.Minute
			story.flaw(w.up())
			w.setImage("v2")
			require.Less(t, w.until(time.Hour, func() bool { return story.stopAt(w) }), time.Hour)
			var records []provisioning.Record
			file := "testdata/8c8cad2/" + name + ".json"
			if *writeStores {
				for record, err := range w.Store.Load(t.Context()) {
					require.NoError(t, err)
					records = append(records, record)
				}
				text, err := json.Marshal(records)
				require.NoError(t, err)
				require.NoError(t, os.WriteFile(file, text, 0o644))
			}
			text, err := os.ReadFile(file)
			require.NoError(t, err)
			require.NoError(t, json.Unmarshal(text, &records))
			w.Store = new(fakebackend.Store)
			require.NoError(t, w.Store.Commit(t.Context(), records))
			for range 3 { // a restart counts nothing twice
				w.restart(time.Second)
				w.run(time.Second)
			}
			require.Equal(t, name == "halted", w.halted())
			w.run(3 * time.Hour)
			t.Log(w.rented("v2"), "machines")
			require.Equal(t, story.halts, w.halted())
			require.Equal(t, 4, w.serving(map[bool]string{true: "v1", false: "v2"}[story.halts]))
			require.Equal(t, 4, w.Cloud.LiveTotal())
			if story.machines > 0 {
				require.Equal(t, story.machines, w.rented("v2"))
			}
		})
	}
}

// Every second machine is interrupted before it can die of its image.
func TestAnInterruptedMachineMakesUpForNoFailure(t *testing.T) {
	w := newWorld(t, group("w", 1, provisioning.Rollout{MaxUnavailable: 1, HaltAfter: 3})).up()
	w.setImage("v2")
	for i := range 5 {
		require.Less(t, w.until(time.Hour, func() bool { return w.rented("v2") == i+1 && w.serving("v2") == 1 }), time.Hour)
		w.run(time.Minute)
		if m := w.in(slot(0)); i%2 == 0 {
			w.lose(m, "crashed")
		} else {
			w.notice(m, time.Minute)
		}
	}
	w.run(time.Minute)
	require.True(t, w.halted())
}
