package leaving_test

import (
	"bytes"
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
)

// slowStore has an outage, in which each commit takes some time and then returns err.
type slowStore struct {
	*fakebackend.Store
	w     *world
	until time.Time
	takes time.Duration
	err   error
	hit   bool
}

func (s *slowStore) Commit(ctx context.Context, changes []provisioning.Record) error {
	if s.w.Now().Before(s.until) {
		s.hit = true
		s.w.Cloud.AdvanceTo(s.w.Now().Add(s.takes))
		if s.err != nil {
			return s.err
		}
	}
	return s.Store.Commit(ctx, changes)
}

const storeOutage = 3 * time.Hour

// inStoreOutages runs a test for each way in which a store can be away. begin starts the outage.
func inStoreOutages(t *testing.T, test func(t *testing.T, w *world, begin func())) {
	for name, s := range map[string]*slowStore{
		"commits fail":        {err: context.DeadlineExceeded},
		"commits fail slowly": {takes: 8 * time.Second, err: context.DeadlineExceeded},
		"commits time out":    {takes: time.Minute, err: context.DeadlineExceeded},
		"one commit is stuck": {takes: storeOutage},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, group("w", 1, provisioning.Rollout{Surge: 1, HaltAfter: 1}))
			var journal bytes.Buffer
			s.Store, s.w = w.Store, w
			w.Config.Store, w.Config.Journal = s, &journal
			var err error
			w.c, err = provisioning.NewController(w.Config)
			require.NoError(t, err)
			w.run(time.Hour)
			test(t, w, func() { s.until = w.Now().Add(storeOutage) })
			require.True(t, s.hit)
			report, err := provisioning.Replay(&journal)
			require.NoError(t, err)
			require.NoError(t, report.Difference)
		})
	}
}

// G16. The node has not heard of its drain, and cannot be asked again without a commit.
func TestDrainStandsStillWhileTheStoreIsAway(t *testing.T) {
	inStoreOutages(t, func(t *testing.T, w *world, begin func()) {
		w.OnCall = failing(provisioning.DrainNode, "", fakebackend.Error())
		w.setCount("w", 0)
		w.run(50 * time.Minute)
		w.OnCall = nil
		begin()
		w.after(storeOutage-time.Minute, func() { w.job("w-0", 20*time.Minute) })
		w.run(storeOutage + time.Hour)
		w.expectNoJobKilled()
		require.Zero(t, w.Cloud.LiveTotal())
	})
}

func TestStoreThatIsAwayHaltsNoRollout(t *testing.T) {
	inStoreOutages(t, func(t *testing.T, w *world, begin func()) {
		w.OnCall = func(c fakebackend.Call) fakebackend.Outcome {
			if c.Kind == provisioning.CreateLease {
				w.OnCall = nil
				begin()
			}
			return c.Outcome
		}
		w.setImage("v2")
		w.run(storeOutage + time.Hour)
		require.True(t, w.c.Status().Converged, w.c.ExplainCluster().String())
		require.Equal(t, 2, w.rented("v2"))
	})
}

// stallWithCanary gives the only node a new image, and lets the store go when that node has been up for 5 to 10 minutes.
func stallWithCanary(w *world, begin func()) (canary *machine) {
	w.setImage("v2")
	w.run(10 * time.Minute)
	require.True(w.t, w.c.Status().Converged)
	canary = w.in("w-0")
	begin()
	w.c.LeaseEnds(canary.Key.Token(), 30*day) // any news that has to be stored
	return canary
}

// No pass can hear that the canary has hung until the store is back, and by then it has been ready for hours.
func TestNodeThatHungWhileTheStoreWasAwayProvesNothing(t *testing.T) {
	inStoreOutages(t, func(t *testing.T, w *world, begin func()) {
		canary := stallWithCanary(w, begin)
		w.after(storeOutage, func() { w.silent(canary) })
		w.run(storeOutage + 20*time.Minute)
		require.False(t, w.exists(canary))
		require.Equal(t, "v1", w.fallback())
	})
}

func TestTrialGoesOnWhenTheStoreIsBack(t *testing.T) {
	inStoreOutages(t, func(t *testing.T, w *world, begin func()) {
		stallWithCanary(w, begin)
		w.run(storeOutage + 15*time.Minute)
		require.Equal(t, "v1", w.fallback())
		w.run(20 * time.Minute)
		require.Empty(t, w.fallback(), "v2 has had its half hour")
	})
}

// A tenant goes on through an outage of the store, and counts on the announced end. If that were forgotten because
// the machine still exists, a reserve would start it for a job, and the next notice would end that job.
func TestAnEndThatPassesWhileTheStoreIsAwayHolds(t *testing.T) {
	inStoreOutages(t, func(t *testing.T, w *world, begin func()) {
		m := w.in("w-0")
		begin()
		w.c.LeaseEnds(m.Key.Token(), time.Hour)
		w.run(storeOutage + 10*time.Minute)
		require.False(t, w.exists(m))
	})
}

// The node of v2 is no canary any more, but the next deploy would make v2 the fallback if that node had lasted.
func TestTrialOfASupersededImageStandsStill(t *testing.T) {
	verify.Slow(t)
	for watched, fallback := range map[time.Duration]string{10 * time.Minute: "v1", 30 * time.Minute: "v2"} {
		t.Run(watched.String(), func(t *testing.T) {
			inStoreOutages(t, func(t *testing.T, w *world, begin func()) {
				superseded := stallWithCanary(w, func() {
					w.OnCall = failing(provisioning.CreateLease, "v3", fakebackend.OutOfCapacity())
					w.setImage("v3")
					begin()
				})
				w.run(storeOutage + watched)
				require.True(t, w.exists(superseded))
				w.setImage("v4")
				w.run(time.Second)
				require.Equal(t, fallback, w.fallback())
			})
		})
	}
}
