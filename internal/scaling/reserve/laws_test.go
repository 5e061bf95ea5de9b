package reserve_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/scaling/reserve"
	"github.com/swactor/provisioning/internal/test/jobworld"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/pool"
)

// slack covers commits, the report of a shim and the delay of a webhook.
const slack = 3 * time.Second

func eachTenant(t *testing.T, s settings, test func(*testing.T, settings)) {
	for _, s.scaler = range []bool{false, true} {
		for _, s.singleUse = range []bool{false, true} {
			t.Run(fmt.Sprintf("scaler=%t,singleUse=%t", s.scaler, s.singleUse), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { test(t, s) })
			})
		}
	}
}

// story begins after the reserve has had time to fill, and ends with a teardown (V3).
func story(t *testing.T, s settings, tell func(*testing.T, *world)) {
	eachTenant(t, s, func(t *testing.T, s settings) {
		w := newWorld(t, s, 1)
		w.restart()
		time.Sleep(10 * time.Minute)
		tell(t, w)
		began := time.Now()
		w.tearDown()
		assert.Less(t, time.Since(began), time.Minute, "the teardown")
	})
}

func (w *world) tearDown() {
	ctx, cancel := context.WithTimeout(w.t.Context(), time.Hour)
	defer cancel()
	require.NoError(w.t, w.Controller().Teardown(ctx))
	assert.Zero(w.t, w.Cloud.LiveTotal())
}

// census returns the machines that are billed.
func (w *world) census() (running, stopped []*jobworld.Host) {
	w.with(func() {
		for _, h := range w.Hosts {
			switch {
			case !h.GoneAt.IsZero():
			case h.StoppedAt.IsZero():
				running = append(running, h)
			default:
				stopped = append(stopped, h)
			}
		}
	})
	return running, stopped
}

func (w *world) requireCensus(running, stopped int) {
	w.t.Helper()
	r, s := w.census()
	require.Equal(w.t, []int{running, stopped}, []int{len(r), len(s)}, "running and stopped machines")
	require.Equal(w.t, stopped, w.stats().Stopped)
}

// burst runs jobs of five minutes that arrive together, and returns the longest wait.
func (w *world) burst(n int) time.Duration {
	w.with(func() { w.Waits = nil })
	var jobs sync.WaitGroup
	for i := range n {
		jobs.Go(func() { w.job(fmt.Sprint(time.Now().Unix(), "-", i), 5*time.Minute) })
	}
	jobs.Wait()
	return slices.Max(w.Waits)
}

func (w *world) requireWait(jobs int, want time.Duration) {
	w.t.Helper()
	require.InDelta(w.t, want.Seconds(), w.burst(jobs).Seconds(), slack.Seconds(), "the longest wait in seconds")
}

func TestAReserveLastsAndServesABurst(t *testing.T) {
	verify.Slow(t)
	story(t, settings{max: 20, reserve: 5}, func(t *testing.T, w *world) {
		w.requireCensus(0, 5)
		rented := w.rented()
		if w.scaler {
			assert.Equal(t, 6, rented, "one more shows that the agent connects")
		} else {
			assert.Equal(t, 5, rented)
		}
		time.Sleep(time.Hour)
		w.restart()
		time.Sleep(time.Hour)
		require.Equal(t, rented, w.rented(), "checks, lists and a restart replace no machine")
		assert.True(t, w.Controller().Status().Converged)
		for range 2 {
			w.requireWait(5, w.start)
			time.Sleep(10 * time.Minute)
			w.requireCensus(0, 5)
		}
		assert.Len(t, w.Controller().Memos("reserve/"), 5)
		assert.Zero(t, w.failed())
		assert.NoError(t, w.stats().Err)
	})
}

func TestWarmMachinesComeFirst(t *testing.T) {
	story(t, settings{max: 20, warm: 2, reserve: 3}, func(t *testing.T, w *world) {
		w.requireCensus(2, 3)
		w.requireWait(2, 0)
		assert.Equal(t, 2, w.started(), "stopped machines take the place of the warm ones")
		time.Sleep(10 * time.Minute)
		w.requireCensus(2, 3)
	})
}

// The CI server gives each idle agent a job in turn, so none of them is idle for long.
func TestRunningMachinesDoNotStandInForTheReserve(t *testing.T) {
	verify.Slow(t)
	story(t, settings{max: 20, reserve: 5}, func(t *testing.T, w *world) {
		w.burst(8)
		for i := range 100 {
			w.job(fmt.Sprint(i), 5*time.Second)
		}
		running, _ := w.census()
		assert.LessOrEqual(t, len(running), map[bool]int{false: 2, true: 7}[w.singleUse])
	})
}

func TestAFullGroupRefillsItsReserve(t *testing.T) {
	story(t, settings{max: 3, reserve: 3}, func(t *testing.T, w *world) {
		w.requireCensus(0, 3)
		w.requireWait(3, w.start)
		time.Sleep(10 * time.Minute)
		w.requireCensus(0, 3)
		if !w.scaler && !w.singleUse {
			assert.Equal(t, 3, w.rented(), "a pool stops used machines")
		}
	})
}

func TestAJobWaitsForItsStartAndNotForMax(t *testing.T) {
	story(t, settings{max: 1, reserve: 1}, func(t *testing.T, w *world) {
		var job sync.WaitGroup
		job.Go(func() { w.burst(1) })
		time.Sleep(12 * time.Second)
		s := w.stats()
		assert.Equal(t, []any{pool.WaitBooting, 1, 0, 0}, []any{s.Reason, s.Starting, s.Stopped, s.Idle})
		job.Wait()
	})
}

func TestZeroAfterEndsTheReserve(t *testing.T) {
	story(t, settings{max: 20, reserve: 3, zeroAfter: time.Hour}, func(t *testing.T, w *world) {
		w.requireCensus(0, 3)
		time.Sleep(time.Hour)
		w.requireCensus(0, 0)
		w.requireWait(1, w.boot)
		time.Sleep(10 * time.Minute)
		w.requireCensus(0, 3)
	})
}

func TestResize(t *testing.T) {
	story(t, settings{max: 20, reserve: 3}, func(t *testing.T, w *world) {
		for _, reserve := range []int{1, 6, 0} {
			require.NoError(t, w.Process().Resize(pool.Size{Max: 20, Reserve: reserve}))
			time.Sleep(10 * time.Minute)
			w.requireCensus(0, reserve)
			assert.Equal(t, reserve, w.stats().Reserve)
		}
		assert.Zero(t, w.started())
		assert.Zero(t, w.failed())
		assert.Empty(t, w.Controller().Memos("reserve/"))
	})
}

// Nothing hides the stopped machines any more, so the first list may end them before they are released.
func TestADeployRemovesTheReserve(t *testing.T) {
	for _, listTime := range []time.Duration{0, time.Second} {
		story(t, settings{max: 20, reserve: 5}, func(t *testing.T, w *world) {
			rented := w.rented()
			w.reserve, w.listTime = 0, listTime
			w.restart()
			assert.Less(t, w.burst(1), w.boot+destroyTime+slack)
			time.Sleep(10 * time.Minute)
			w.requireCensus(0, 0)
			assert.Equal(t, rented+1, w.rented())
			assert.ErrorIs(t, w.Process().Resize(pool.Size{Max: 20, Reserve: 1}), p.ErrInvalidConfig)
		})
	}
}

func TestAPauseNeitherStopsNorStarts(t *testing.T) {
	story(t, settings{max: 20, reserve: 2}, func(t *testing.T, w *world) {
		c := w.Controller()
		require.NoError(t, c.PauseAll(t.Context()))
		time.AfterFunc(time.Hour, func() {
			assert.Equal(t, pool.WaitPaused, w.stats().Reason)
			assert.NoError(t, c.Resume(t.Context()))
		})
		assert.InDelta(t, time.Hour+w.start, w.burst(2), float64(15*time.Second))
	})
}

func TestV2_AStopWithoutAnAnswerGivesTheMachineUp(t *testing.T) {
	story(t, settings{max: 20, reserve: 2}, func(t *testing.T, w *world) {
		var doubted *jobworld.Host
		w.with(func() {
			w.OnStop = func(h *jobworld.Host) error {
				if doubted == nil {
					doubted = h
					return p.ErrAmbiguous
				}
				assert.NotSame(t, doubted, h, "the stop is repeated")
				return nil
			}
		})
		w.burst(1)
		time.Sleep(10 * time.Minute)
		w.requireCensus(0, 2)
		require.NotNil(t, doubted)
		assert.Zero(t, w.Cloud.LiveKey(doubted.Key))
		assert.Zero(t, w.failed())
	})
}

func TestV4_SomebodyStartsOrDeletesAMachine(t *testing.T) {
	story(t, settings{max: 20, reserve: 5}, func(t *testing.T, w *world) {
		_, stopped := w.census()
		s, started := w.Process(), stopped[0].Key
		n, _ := s.Controller.Driver().Node(started.Node)
		require.ErrorIs(t, s.Backend.StartMachine(t.Context(), p.FollowRequest{Key: started, Lease: n.Record.Lease}), p.ErrStillWorking)
		w.Cloud.Remove(stopped[1].Key.Node)
		time.Sleep(6 * time.Minute)
		assert.Zero(t, w.Cloud.LiveKey(started))
		time.Sleep(30 * time.Minute)
		w.requireCensus(0, 5)
		w.requireWait(5, w.start)
	})
}

func TestV5_AStartThatFailsCostsNoMoreThanABoot(t *testing.T) {
	verify.Slow(t)
	for name, fault := range map[string]error{"hangs": p.ErrStillWorking, "no answer": p.ErrAmbiguous, "refused": p.Rejected(errors.New("no")),
		"quota": p.Rejected(p.ErrQuota), "throttled": p.RetryAfter(p.Throttled(errors.New("slow down")), time.Hour)} {
		t.Run(name, func(t *testing.T) {
			story(t, settings{max: 20, reserve: 2}, func(t *testing.T, w *world) {
				refused := 0
				w.with(func() { w.OnStart = func(*jobworld.Host) error { refused++; return fault } })
				w.requireWait(2, w.boot)
				w.with(func() { w.OnStart = nil; assert.GreaterOrEqual(t, refused, 2) })
				time.Sleep(30 * time.Minute)
				w.requireCensus(0, 2)
				assert.Zero(t, w.failed(), "it is no failure of the image")
			})
		})
	}
}

var zones = []p.Alternative{{Name: "a", Shape: p.NodeShape{Region: "a"}, PricePerHour: 1}, {Name: "b", Shape: p.NodeShape{Region: "b"}, PricePerHour: 1}}

func TestASoldOutZoneKeepsItsReserve(t *testing.T) {
	story(t, settings{max: 20, reserve: 5, alternatives: zones}, func(t *testing.T, w *world) {
		_, before := w.census()
		w.with(func() { w.soldOut = "a" })
		assert.Less(t, w.burst(8), w.boot+15*time.Second)
		time.Sleep(10 * time.Minute)
		_, after := w.census()
		assert.ElementsMatch(t, before, after)
		w.with(func() { w.soldOut = "" })
		w.requireWait(5, w.start)
	})
}

func TestASoldOutMachineMakesRoomForAJob(t *testing.T) {
	for _, s := range []settings{{max: 5}, {max: 20, maxSpend: 5}} {
		s.reserve, s.alternatives = 5, zones
		story(t, s, func(t *testing.T, w *world) {
			w.requireCensus(0, 5)
			_, before := w.census()
			w.with(func() { w.soldOut = "a" })
			assert.Less(t, w.burst(2), w.boot+90*time.Second)
			_, after := w.census()
			assert.Len(t, slices.DeleteFunc(after, func(h *jobworld.Host) bool { return !slices.Contains(before, h) }), 3)
		})
	}
}

func TestV6_MachinesThatCannotBeStopped(t *testing.T) {
	eachTenant(t, settings{max: 20, reserve: 5}, func(t *testing.T, s settings) {
		w := newWorld(t, s, 1)
		w.OnStop = func(*jobworld.Host) error { return p.Rejected(errors.New("no permission")) }
		w.restart()
		time.Sleep(10 * time.Minute)
		w.requireCensus(0, 0)
		require.ErrorContains(t, w.stats().Err, "no permission")
		require.ErrorContains(t, w.stats().Err, "no reserve for an hour")
		w.requireWait(1, w.boot)
		time.Sleep(5 * time.Hour)
		require.LessOrEqual(t, w.rented(), 6*2*5)
		w.with(func() { w.OnStop = nil })
		time.Sleep(70 * time.Minute)
		w.requireCensus(0, 5)
		assert.NoError(t, w.stats().Err)
		assert.Zero(t, w.failed())
	})
}

// phonehome postpones a stop while cloud-init runs, which may take hours.
func TestAMachineWhoseStopIsPostponedStaysAndTakesJobs(t *testing.T) {
	verify.Slow(t)
	eachTenant(t, settings{max: 3, reserve: 3}, func(t *testing.T, s settings) {
		w, calls := newWorld(t, s, 1), 0
		w.OnStop = func(*jobworld.Host) error { calls++; return reserve.ErrPostponed }
		w.restart()
		time.Sleep(10 * time.Minute)
		rented := w.rented()
		time.Sleep(50 * time.Minute)
		w.requireCensus(3, 0)
		require.Equal(t, rented, w.rented())
		require.InDelta(t, 3*60, jobworld.Read(w.World, func() int { return calls }), 20, "one try a minute")
		require.ErrorContains(t, w.stats().Err, "is still billed")
		require.Less(t, w.burst(3), w.start)
		w.with(func() { w.OnStop = nil })
		time.Sleep(10 * time.Minute)
		w.requireCensus(0, 3)
		assert.NoError(t, w.stats().Err)
		assert.Zero(t, w.failed())
		w.tearDown()
	})
}

func TestRestartsAndOutagesKeepTheMachinesWhoseStopIsPostponed(t *testing.T) {
	verify.Slow(t)
	eachTenant(t, settings{max: 20, reserve: 3}, func(t *testing.T, s settings) {
		w := newWorld(t, s, 1)
		w.OnStop = func(*jobworld.Host) error { return reserve.ErrPostponed }
		w.restart()
		time.Sleep(20 * time.Minute)
		w.requireCensus(3, 0)
		rented := w.rented()
		w.restart()
		time.Sleep(10 * time.Minute)
		require.Equal(t, rented, w.rented())

		w.System.Fail(errors.New("the job system is down"))
		time.Sleep(10 * time.Minute)
		w.restart()
		time.Sleep(5 * time.Minute)
		w.System.Fail(nil)
		time.Sleep(5 * time.Minute)
		w.with(func() { w.OnStop = nil })
		time.Sleep(10 * time.Minute)
		w.requireCensus(0, 3)
		assert.Equal(t, rented, w.rented())
		w.tearDown()
	})
}

func TestAPauseKeepsTheMachinesWhoseStopIsPostponed(t *testing.T) {
	eachTenant(t, settings{max: 10, reserve: 3}, func(t *testing.T, s settings) {
		w := newWorld(t, s, 1)
		w.OnStop = func(*jobworld.Host) error { return reserve.ErrPostponed }
		w.restart()
		time.Sleep(20 * time.Minute)
		rented := w.rented()
		require.NoError(t, w.Controller().Pause(t.Context()))
		time.Sleep(15 * time.Second)
		w.with(func() { w.OnStop = nil })
		time.Sleep(5 * time.Minute)
		w.requireCensus(3, 0) // a pause stops no machine
		require.NoError(t, w.Controller().Resume(t.Context()))
		time.Sleep(10 * time.Minute)
		w.requireCensus(0, 3)
		assert.Equal(t, rented, w.rented())
		w.tearDown()
	})
}

func TestAPostponedStopHidesNoFailure(t *testing.T) {
	eachTenant(t, settings{max: 3, reserve: 3}, func(t *testing.T, s settings) {
		w, next := newWorld(t, s, 1), p.Rejected(errors.New("no permission"))
		w.OnStop = func(*jobworld.Host) (err error) {
			err, next = next, reserve.ErrPostponed
			return err
		}
		w.restart()
		time.Sleep(8 * time.Minute)
		assert.ErrorContains(t, w.stats().Err, "no permission")
		time.Sleep(10 * time.Minute)
		assert.ErrorContains(t, w.stats().Err, "is still billed")
		w.tearDown()
	})
}

func TestV6_MachinesThatCannotBeStarted(t *testing.T) {
	story(t, settings{max: 20, reserve: 10}, func(t *testing.T, w *world) {
		w.with(func() { w.OnStart = func(*jobworld.Host) error { return p.Rejected(errors.New("no permission")) } })
		w.requireWait(1, w.boot)
		time.Sleep(10 * time.Minute)
		w.requireCensus(0, 0)
		require.ErrorContains(t, w.stats().Err, "cannot start")
	})
}

func TestV7_ANewImageReplacesTheReserve(t *testing.T) {
	verify.Slow(t)
	for warm := range 2 {
		story(t, settings{max: 20, warm: warm, reserve: 5}, func(t *testing.T, w *world) {
			rented := w.rented()
			w.deploy("v2")
			for range 360 {
				time.Sleep(10 * time.Second)
				require.GreaterOrEqual(t, w.stats().Stopped+w.stats().Idle, 5+warm-1, "the budget")
			}
			w.requireCensus(warm, 5)
			running, stopped := w.census()
			for _, h := range append(running, stopped...) {
				assert.Equal(t, "v2", h.Image)
			}
			assert.Zero(t, w.started())
			t.Log("rented", w.rented()-rented)
			assert.LessOrEqual(t, w.rented()-rented, 2*(5+warm))
		})
	}
}

func TestV7_ABadImageLeavesTheReserve(t *testing.T) {
	verify.Slow(t)
	for _, image := range []string{"bad", "mute"} {
		story(t, settings{max: 20, reserve: 5}, func(t *testing.T, w *world) {
			_, before := w.census()
			if w.scaler {
				w.deploy(image)
			} else { // a pool has no agent that could fail to connect
				w.deploy("bad")
			}
			time.Sleep(2 * time.Hour)
			require.Positive(t, w.Controller().Driver().StatusOf("w").Halted)
			_, after := w.census()
			assert.ElementsMatch(t, before, after)
			w.requireWait(5, w.start)
		})
	}
}

func TestAScalerStopsNoMachineWhoseAgentIsUnproven(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, settings{scaler: true, max: 20, reserve: 3}, 1)
		w.Group.Shape.Image = "mute"
		w.restart()
		time.Sleep(time.Hour)
		assert.Positive(t, w.failed())
		assert.Zero(t, jobworld.Read(w.World, func() int { return w.Stops }))
		w.deploy("v2")
		time.Sleep(3 * time.Hour)
		w.requireCensus(0, 3)
	})
}

func TestV8_TheCapCountsAStoppedMachineInFull(t *testing.T) {
	story(t, settings{max: 20, reserve: 5, maxSpend: 3, alternatives: zones}, func(t *testing.T, w *world) {
		w.requireCensus(0, 3)
		w.requireWait(3, w.start)
	})
}

// The world demands that no job gets a machine that does not run, and that none is stopped under a job.
func TestV1V2V3_KillsAtAnyPoint(t *testing.T) {
	verify.Slow(t)
	eachTenant(t, settings{max: 16, warm: 1, reserve: 4}, func(t *testing.T, s settings) {
		w := newWorld(t, s, 1)
		w.LateStops = 5 * time.Minute
		w.restart()
		ctx, calm := context.WithCancel(t.Context())
		var jobs, trouble sync.WaitGroup
		trouble.Go(func() { w.Crash(ctx, 300, 10*time.Minute, 18*time.Second) })
		for i := range 40 {
			if time.Sleep(w.UpTo(10 * time.Minute)); i%15 == 14 {
				w.deploy(fmt.Sprint("v", i))
			}
			for j := range 1 + w.UpTo(5) {
				jobs.Go(func() { w.job(fmt.Sprint(i, "-", int(j)), w.UpTo(5*time.Minute)) })
			}
		}
		jobs.Wait()
		calm()
		trouble.Wait()
		time.Sleep(2 * time.Hour)
		w.requireCensus(1, 4)
		w.tearDown()
		t.Logf("%d kills, %d stops, %d starts", w.Crashes, w.Stops, w.Starts)
		assert.Greater(t, min(w.Crashes, w.Stops, w.Starts), 20)
	})
}
