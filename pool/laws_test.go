package pool_test

import (
	"cmp"
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/scaling/sizing"
	"github.com/swactor/provisioning/internal/test/jobworld"
	"github.com/swactor/provisioning/internal/test/verify"
	. "github.com/swactor/provisioning/pool"
)

// story starts a service in virtual time.
func story(t *testing.T, config Config, tell func(*testing.T, *world, *process)) {
	synctest.Test(t, func(t *testing.T) {
		config.MaxJobTime = cmp.Or(config.MaxJobTime, 6*time.Hour)
		w := newWorld(t, config, 1)
		tell(t, w, w.start())
	})
}

func within(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

func claimed(t *testing.T, s *process) (jobs []string) {
	claims, err := s.Pool.Claims(within(t, time.Minute))
	require.NoError(t, err)
	for _, c := range claims {
		jobs = append(jobs, c.Job)
	}
	return jobs
}

func TestP1_NothingSucceedsWithoutTheStore(t *testing.T) {
	for failure, want := range map[error]error{assert.AnError: context.DeadlineExceeded, p.ErrFenced: ErrStopped} {
		story(t, Config{Max: 2, Warm: 2}, func(t *testing.T, w *world, s *process) {
			c := w.acquire("a")
			w.Store.Fail(failure)
			_, err := s.Pool.Acquire(within(t, time.Minute), "b")
			require.ErrorIs(t, err, want)
			require.ErrorIs(t, c.Done(within(t, time.Minute)), want)
			s.Kill()
			w.Store.Fail(nil)
			require.Equal(t, []string{"a"}, claimed(t, w.start()))
		})
	}
}

func TestP1_NoClaimIsStoredBeforeItsNode(t *testing.T) {
	for records := range 6 {
		story(t, Config{Max: 1}, func(t *testing.T, w *world, s *process) {
			go s.Pool.Acquire(s.Context, "a")
			time.Sleep(31 * time.Second)
			w.Store.Fail(errDown)
			n, _ := s.Controller.Driver().Node("w-0")
			sink := p.BootstrapSink{Node: "w-0", Attempt: n.Attempt, Deliver: s.Controller.Deliver}
			sink.Joined(n.ActiveBootstrap, "agent")
			sink.Closed(n.ActiveBootstrap)
			time.Sleep(sizing.ReadAllInterval)
			require.Equal(t, 1, s.Pool.Stats().Claims, "the pool has seen the node")
			s.KillAfter(1 + records)
			w.Store.Fail(nil)
			jobworld.Sleep(s.Context, 5*time.Minute)
			w.start()
			require.NoError(t, w.acquire("a").Renew())
		})
	}
}

func TestP2_ALostClaimStaysUntilDone(t *testing.T) {
	story(t, Config{Max: 2}, func(t *testing.T, w *world, s *process) {
		c := w.acquire("a")
		began := time.Now()
		s.Controller.LeaseEnds(c.Key.Token(), 2*time.Minute)
		<-c.Leaving()
		require.Less(t, time.Since(began), time.Second)
		<-c.Context().Done()
		require.InDelta(t, 120, time.Since(began).Seconds(), 1)
		time.Sleep(time.Minute)
		w.start()
		again := w.acquire("a")
		require.Equal(t, c.Key, again.Key)
		require.Equal(t, ErrLost, again.Renew())
		require.NoError(t, again.Done(t.Context()))
		require.NotEqual(t, c.Key, w.acquire("a").Key)
	})
}

func TestP2_ALossInADrainReachesTheJob(t *testing.T) {
	story(t, Config{Max: 1}, func(t *testing.T, w *world, s *process) {
		require.NoError(t, s.Controller.Retire(t.Context(), w.acquire("a").Key, "test"))
		w.start()
		c := w.acquire("a")
		<-c.Leaving()
		w.Take(c.Key)
		time.Sleep(30 * time.Minute)
		require.Equal(t, ErrLost, c.Renew())
	})
}

func TestP3_ATeardownWaitsForJobs(t *testing.T) {
	story(t, Config{Max: 1}, func(t *testing.T, w *world, s *process) {
		go w.job("a", 5*time.Hour, plain)
		time.Sleep(time.Hour)
		refused := make(chan error, 1)
		go func() { _, err := s.Pool.Acquire(t.Context(), "b"); refused <- err }()
		require.NoError(t, s.Controller.Teardown(t.Context()))
		require.Len(t, w.Cloud.Jobs(fakebackend.JobFinished), 1)
		require.ErrorIs(t, <-refused, p.ErrTeardown)
	})
}

func TestP3_ADrainWinsOverAnOlderReading(t *testing.T) {
	story(t, Config{Max: 1, Warm: 1}, func(t *testing.T, w *world, s *process) {
		time.Sleep(5 * time.Minute)
		key := w.Cloud.Machines()[0].Key
		require.NoError(t, s.Controller.Tenant("w").DrainNode(t.Context(), p.DrainNodeRequest{Key: key}))
		require.NotEqual(t, key, w.acquire("a").Key)
	})
}

func TestP4_UsesSurviveRestarts(t *testing.T) {
	story(t, Config{Max: 1, MaxUses: 3}, func(t *testing.T, w *world, _ *process) {
		for range 9 {
			w.job("a", time.Minute, plain)
			w.start()
		}
		require.Equal(t, 3, w.rented())
	})
}

func TestP5_JobsAreServedInOrder(t *testing.T) {
	story(t, Config{Max: 1}, func(t *testing.T, w *world, _ *process) {
		order := make(chan int, 20)
		for i := range 20 {
			go func() { c := w.acquire(fmt.Sprint(i)); order <- i; c.Done(t.Context()) }()
			time.Sleep(time.Second)
		}
		for i := range 20 {
			require.Equal(t, i, <-order)
		}
	})
}

func TestP5_ANewProcessKeepsIdleMachinesForAMinute(t *testing.T) {
	story(t, Config{Max: 1}, func(t *testing.T, w *world, s *process) {
		w.job("a", time.Minute, plain)
		s.Kill()
		time.Sleep(time.Hour)
		s = w.start()
		time.Sleep(59 * time.Second)
		require.Equal(t, 1, s.Pool.Stats().Idle)
		time.Sleep(30 * time.Second)
		require.Zero(t, w.Cloud.LiveTotal())
	})
}

// Only the downtimes are left out, less the first minute of each.
func TestP6_RestartsExtendNoClaim(t *testing.T) {
	for _, downtime := range []time.Duration{0, 10 * time.Minute} {
		story(t, Config{Max: 1, RenewWithin: 2 * time.Hour}, func(t *testing.T, w *world, _ *process) {
			w.acquire("a")
			began, restarts := time.Now(), time.Duration(40)
			for range restarts {
				time.Sleep(w.UpTo(10 * time.Minute))
				w.Process().Kill()
				time.Sleep(downtime)
				w.start()
			}
			c := w.acquire("a")
			for c.Renew() == nil {
				jobworld.Sleep(c.Context(), time.Hour)
			}
			require.Equal(t, ErrExpired, c.Renew())
			// A process is taken to have ended with its last commit, which may be a minute old.
			require.WithinRange(t, time.Now(), began.Add(6*time.Hour-time.Second+restarts*max(downtime-time.Minute, 0)), began.Add(6*time.Hour+restarts*(downtime+time.Second)))
		})
	}
}

// No process lives long enough for a commit of its own accord.
func TestP6_ACrashLoopKeepsNoClaimForEver(t *testing.T) {
	story(t, Config{Max: 1, MaxJobTime: 10 * time.Minute}, func(t *testing.T, w *world, _ *process) {
		w.acquire("a")
		for range 10 {
			time.Sleep(20 * time.Second)
			w.Process().Kill()
			time.Sleep(5 * time.Minute)
			w.start()
		}
		c := w.acquire("a")
		time.Sleep(61 * time.Second)
		require.Equal(t, ErrExpired, c.Renew())
	})
}

// The process ends between the commit of a claim and the start of its job, which needs half of MaxJobTime.
func TestP6_AJobThatStartsAfterADowntimeGetsItsTime(t *testing.T) {
	story(t, Config{Max: 1, MaxJobTime: time.Hour}, func(t *testing.T, w *world, s *process) {
		w.acquire("a")
		s.Kill()
		time.Sleep(50 * time.Minute)
		w.start()
		w.job("a", 30*time.Minute, plain)
		require.Equal(t, 1, w.Done)
	})
}

// The claim reaches MaxJobTime in the first minute of a downtime. It can only report the failure if it hears of the job.
// https://github.com/skypilot-org/skypilot/issues/6133
func TestP6_TheNextProcessHearsOfAnExpiry(t *testing.T) {
	story(t, Config{Max: 4}, func(t *testing.T, w *world, s *process) {
		w.acquire("a")
		time.Sleep(6*time.Hour - time.Second)
		s.Kill()
		time.Sleep(15 * time.Minute)
		require.Equal(t, []string{"a"}, claimed(t, w.start()))
		c := w.acquire("a")
		require.True(t, c.Resumed)
		time.Sleep(61 * time.Second)
		require.Equal(t, ErrExpired, c.Renew())
	})
}

// The job cannot begin before its claim is stored. The drain of its machine must not end sooner either (P3).
func TestP6_TheWaitForTheStoreIsNoJobTime(t *testing.T) {
	verify.Slow(t)
	for _, outage := range []time.Duration{5 * time.Second, 30 * time.Minute, 7 * time.Hour} {
		for _, restarts := range []bool{false, true} {
			story(t, Config{Max: 1, Warm: 1}, func(t *testing.T, w *world, s *process) {
				time.Sleep(5 * time.Minute)
				askedAt := time.Now()
				w.Store.Fail(errDown)
				time.AfterFunc(outage, func() { w.Store.Fail(nil) })
				time.AfterFunc(time.Second, func() { s.Controller.Deliver(p.Observation{Kind: p.RetireRequested, Node: "w-0", Attempt: 1}) })
				c := w.acquire("a")
				began := time.Now()
				require.GreaterOrEqual(t, began.Sub(askedAt), outage)
				if time.Sleep(time.Minute); restarts {
					w.start()
					c = w.acquire("a")
				}
				<-c.Leaving()
				<-c.Context().Done()
				require.Equal(t, ErrExpired, c.Renew())
				require.WithinDuration(t, began.Add(6*time.Hour), time.Now(), time.Minute) // which counts of each outage
			})
		}
	}
}

func TestP6_AnExpiryEndsTheMachine(t *testing.T) {
	story(t, Config{Max: 1, RenewWithin: time.Minute}, func(t *testing.T, w *world, _ *process) {
		c := w.acquire("a")
		for range 5 {
			time.Sleep(59 * time.Second)
			require.NoError(t, c.Renew())
		}
		time.Sleep(61 * time.Second)
		require.Equal(t, ErrExpired, c.Renew())
		require.NoError(t, c.Done(t.Context()))
		require.NotEqual(t, c.Key, w.acquire("b").Key)
	})
}

func TestP7_ACanceledAcquireLeavesNoClaim(t *testing.T) {
	story(t, Config{Max: 1, Warm: 1, MaxUses: 1}, func(t *testing.T, w *world, s *process) {
		for _, job := range []string{"in the queue", "in the commit"} {
			_, err := s.Pool.Acquire(within(t, w.CommitTime/2), job)
			require.ErrorIs(t, err, context.DeadlineExceeded)
			time.Sleep(5 * time.Minute)
		}
		require.Empty(t, claimed(t, w.start()))
		w.acquire("a")
		require.Equal(t, 1, w.rented(), "the machine was still new")
	})
}

func TestP7_ARepeatedDoneEndsNoLaterClaim(t *testing.T) {
	story(t, Config{Max: 1}, func(t *testing.T, w *world, _ *process) {
		first := w.acquire("a")
		require.NoError(t, first.Done(t.Context()))
		second := w.acquire("a")
		require.NoError(t, first.Discard(t.Context()))
		require.Equal(t, ErrDone, first.Renew())
		require.NoError(t, second.Renew())
	})
}

func TestP8_AQuietPoolGoesToZero(t *testing.T) {
	story(t, Config{Max: 5, Warm: 2, ZeroAfter: time.Hour}, func(t *testing.T, w *world, _ *process) {
		time.Sleep(5 * time.Minute)
		require.Equal(t, 2, w.Cloud.LiveTotal(), "a new pool is warm")
		w.job("a", time.Minute, plain)
		time.Sleep(58 * time.Minute)
		require.Equal(t, 2, w.Cloud.LiveTotal())
		s := w.start()
		time.Sleep(3 * time.Minute)
		require.Zero(t, w.Cloud.LiveTotal())
		require.Len(t, s.Controller.Memos(""), 1, "only the time of the last job")
	})
}
