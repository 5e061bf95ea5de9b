// This file tests a pool whose provider refuses or does not answer, or whose machines do not boot.

package pool_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
	. "github.com/swactor/provisioning/pool"
)

// No machine boots for hours. Then a new job comes, and its machine shows that boots work again.
// https://github.com/actions/actions-runner-controller/issues/3685
func TestJobsDoNotWaitOutTheBackoffOfAnOutageThatIsOver(t *testing.T) {
	verify.Slow(t)
	for outage := 3 * time.Hour; outage < 5*time.Hour; outage += 12 * time.Minute {
		play(t, singleUse(20), func(t *testing.T, w *world) {
			w.Isolated.Store(true)
			s := w.start()
			w.enqueue(10)
			time.Sleep(outage)
			require.Equal(t, 10, s.Pool.Stats().Waiting)
			w.Isolated.Store(false)
			w.enqueue(1)
			time.Sleep(10 * time.Minute)
			assert.Zero(t, s.Pool.Stats().Waiting, outage)
		})
	}
}

func TestTheQueueMovesOnceAMachineBootsAgain(t *testing.T) {
	play(t, singleUse(50), func(t *testing.T, w *world) {
		w.Isolated.Store(true)
		s := w.start()
		w.enqueue(8)
		time.Sleep(3 * time.Hour)
		w.Isolated.Store(false)
		for s.Pool.Stats().Claims == 0 {
			time.Sleep(time.Second)
		}
		time.Sleep(10*time.Minute - time.Second)
		assert.Zero(t, s.Pool.Stats().Waiting)
	})
}

func TestMachinesThatDieYoungKeepTheirDelay(t *testing.T) {
	verify.Slow(t)
	play(t, Config{Max: 10, Warm: 10}, func(t *testing.T, w *world) {
		w.start()
		for range 24 * 60 {
			time.Sleep(time.Minute)
			for _, key := range w.living() {
				if time.Since(w.host(key).RentedAt) > 3*time.Minute {
					w.Exit(key, "1")
				}
			}
		}
		assert.Greater(t, w.saw(p.EventAttemptFailed), 100)
		assert.Less(t, w.rented(), 500)
	})
}

// https://github.com/skypilot-org/skypilot/issues/9218
func TestJobsPassARegionThatDoesNotAnswer(t *testing.T) {
	for name, fail := range map[string]func(*world){
		"hangs":     func(w *world) { w.hang("east") },
		"throttles": func(w *world) { w.answerCreates(fakebackend.Throttled(), "east") },
		"errs":      func(w *world) { w.answerCreates(fakebackend.Ambiguous(), "east") },
	} {
		for _, n := range []int{1, 5} {
			play(t, singleUse(20), func(t *testing.T, w *world) {
				w.Group.Capacity.Alternatives = regions("east", "west")
				fail(w)
				w.start()
				jobs := w.stream(n, 0, task{patience: 30 * time.Minute, takes: 4 * time.Minute})
				assert.Equal(t, n, count(jobs, func(o outcome) bool { return o.on.Region == "west" }), name)
				w.hang("")
				w.answerCreates(fakebackend.OK())
				time.Sleep(time.Hour)
				assert.Zero(t, w.Cloud.LiveTotal(), name)
			})
		}
	}
}

func TestAStreamOfJobsPassesARegionThatHangs(t *testing.T) {
	for _, period := range []time.Duration{20 * time.Second, 70 * time.Second, 4 * time.Minute} {
		play(t, singleUse(50), func(t *testing.T, w *world) {
			w.Group.Capacity.Alternatives = regions("east", "west")
			w.hang("east")
			w.start()
			jobs := w.stream(12, period, task{patience: 30 * time.Minute, takes: time.Minute})
			assert.Equal(t, 12, count(jobs, func(o outcome) bool { return o.on.Region == "west" }), period)
		})
	}
}

func TestJobsPassTwoRegionsOfThree(t *testing.T) {
	verify.Slow(t)
	play(t, singleUse(20), func(t *testing.T, w *world) {
		w.Group.Capacity.Alternatives = regions("east", "north", "west")
		w.answerCreates(fakebackend.Ambiguous(), "east", "north")
		w.start()
		jobs := w.stream(12, time.Hour, task{patience: 30 * time.Minute, takes: time.Minute})
		assert.Equal(t, 12, count(jobs, func(o outcome) bool { return o.on.Region == "west" }))
	})
}

func TestAnOutageOfTheOnlyRegionRentsFewMachines(t *testing.T) {
	play(t, singleUse(50), func(t *testing.T, w *world) {
		w.answerCreates(fakebackend.Ambiguous())
		time.AfterFunc(6*time.Hour, func() { w.answerCreates(fakebackend.OK()) })
		w.start()
		assert.InDelta(t, 362.5, w.run(task{patience: 7 * time.Hour, takes: time.Minute}).waited.Minutes(), 2.5)
		time.Sleep(time.Hour)
		assert.LessOrEqual(t, w.saw(p.EventAttemptStarted), 4)
	})
}

func TestThrottlingThatEndsRentsAtMostTwiceTheNeed(t *testing.T) {
	verify.Slow(t)
	play(t, singleUse(100), func(t *testing.T, w *world) {
		w.answerCreates(fakebackend.Throttled())
		time.AfterFunc(time.Hour, func() { w.answerCreates(fakebackend.OK()) })
		w.start()
		jobs := w.stream(10, 0, task{patience: 2 * time.Hour, takes: time.Minute})
		assert.Equal(t, 10, count(jobs, func(o outcome) bool { return o.served && o.waited > time.Hour }))
		assert.LessOrEqual(t, w.rented(), 20)
	})
}

// Thirty jobs wait for quota and are canceled. Two minutes later there is quota again.
// https://github.com/github-aws-runners/terraform-aws-github-runner/issues/1853
func TestNothingIsRentedForCanceledJobs(t *testing.T) {
	play(t, singleUse(50), func(t *testing.T, w *world) {
		w.answerCreates(fakebackend.Quota())
		w.start()
		require.Zero(t, count(w.stream(30, 0, task{patience: 5 * time.Minute}), served))
		time.Sleep(2 * time.Minute)
		w.answerCreates(fakebackend.OK())
		time.Sleep(5 * time.Minute)
		assert.Zero(t, w.rented())
	})
}

func TestAJobThatWaitsKeepsOnlyItsOwnSlot(t *testing.T) {
	play(t, singleUse(100), func(t *testing.T, w *world) {
		w.Group.Capacity.Alternatives = spotOrOnDemand
		w.answerCreates(fakebackend.OutOfCapacity())
		w.start()
		w.enqueue(1)
		require.Zero(t, count(w.stream(99, 0, task{patience: 5 * time.Minute}), served))
		time.Sleep(time.Hour)
		w.answerCreates(fakebackend.OK())
		time.Sleep(time.Hour)
		assert.Equal(t, 1, w.rented())
	})
}
