// This file tests that a pool halts bad images and proves good ones, although its slots come and go.

package pool_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	. "github.com/swactor/provisioning/pool"
)

func TestFailuresOutlastReleasesAndRestarts(t *testing.T) {
	for _, most := range []int{1, 4} {
		play(t, singleUse(most), func(t *testing.T, w *world) {
			w.start()
			w.prove()
			w.image("bad")
			for range 3 {
				w.run(task{patience: 4 * time.Minute})
				time.Sleep(20 * time.Minute)
				w.start()
				time.Sleep(time.Second)
			}
			assert.Equal(t, 3, w.saw(p.EventAttemptFailed))
			assert.Positive(t, w.status().Halted)
			assert.Contains(t, w.status().HaltReason, "did not finish")
			assert.True(t, w.run(task{patience: 3 * time.Minute}).served)
		})
	}
}

// The pool is mostly empty, and each job gives up after two failed boots.
// https://github.com/aws/aws-parallelcluster-node/pull/702
func TestABadImageHaltsAlthoughJobsGiveUp(t *testing.T) {
	play(t, Config{Max: 4, MaxUses: 1, IdleTime: time.Minute}, func(t *testing.T, w *world) {
		w.start()
		w.prove()
		w.image("bad")
		jobs := w.stream(6, 30*time.Minute, task{patience: 11 * time.Minute, takes: time.Minute})
		assert.Equal(t, 1, w.saw(p.EventRolloutHalted))
		assert.Equal(t, 3, count(jobs[3:], served))
	})
}

func TestRareFailedBootsHaltNothing(t *testing.T) {
	play(t, singleUse(4), func(t *testing.T, w *world) {
		w.start()
		w.prove()
		w.breakBoots("v2", func(boot int) bool { return boot%5 == 0 })
		w.image("v2")
		w.stream(60, 20*time.Minute, task{patience: 4 * time.Minute, takes: time.Minute})
		assert.GreaterOrEqual(t, w.saw(p.EventAttemptFailed), 10)
		assert.Zero(t, w.saw(p.EventRolloutHalted))
	})
}

func TestOneLuckyBootEndsNoTrial(t *testing.T) {
	play(t, singleUse(4), func(t *testing.T, w *world) {
		w.start()
		w.prove()
		w.breakBoots("flaky", func(boot int) bool { return boot > 1 })
		w.image("flaky")
		require.True(t, w.run(task{patience: time.Hour, takes: 5 * time.Minute}).served)
		time.Sleep(time.Hour)
		w.start()
		assert.Equal(t, 3, count(w.stream(3, 0, task{patience: 20 * time.Minute, takes: time.Minute}), served))
	})
}

// A rollout halts after two machines have booted. They have long jobs, and the pool shrinks to them.
// https://github.com/argoproj/argo-rollouts/issues/4973
func TestAPoolThatShrinksEndsNoHalt(t *testing.T) {
	play(t, Config{Max: 8, IdleTime: 2 * time.Hour, MaxJobTime: 12 * time.Hour}, func(t *testing.T, w *world) {
		w.start()
		w.stream(4, 0, task{patience: time.Hour, takes: 40 * time.Minute})
		w.breakBoots("flaky", func(boot int) bool { return boot > 2 })
		w.image("flaky")
		time.Sleep(30 * time.Minute)
		require.Positive(t, w.status().Halted)
		for _, c := range w.claims(4) {
			if w.host(c.Key).Image != "flaky" {
				require.NoError(t, c.Done(t.Context()))
			}
		}
		time.Sleep(3 * time.Hour)
		require.NotEmpty(t, w.living())
		for _, key := range w.living() {
			require.Equal(t, "flaky", w.host(key).Image)
		}
		assert.Positive(t, w.status().Halted, "nobody has called Retry or changed the image")
		assert.Equal(t, 3, count(w.stream(3, 0, task{patience: time.Hour, takes: 2 * time.Hour}), served))
	})
}

// The pool shrinks to the one machine of a halted image, and then another bad image comes.
func TestAHaltedImageIsNoFallback(t *testing.T) {
	play(t, Config{Max: 8, MaxJobTime: 12 * time.Hour}, func(t *testing.T, w *world) {
		w.start()
		w.prove()
		w.breakBoots("flaky", func(boot int) bool { return boot > 1 })
		w.image("flaky")
		w.claims(1)
		w.stream(3, 0, task{patience: time.Hour, takes: time.Minute})
		time.Sleep(2 * time.Hour)
		require.Positive(t, w.status().Halted)
		w.image("bad")
		assert.Equal(t, "v1", w.run(task{patience: time.Hour}).on.Image)
	})
}

// The agent of v2 dies three minutes into each job. The pool would release its slot long before
// the tolerance is over.
func TestAnImageThatDiesYoungHalts(t *testing.T) {
	for name, c := range map[string]struct {
		config Config
		end    func(*Claim, context.Context) error
	}{
		"used once": {singleUse(50), (*Claim).Done},
		"discarded": {Config{Max: 50}, (*Claim).Discard},
		"idle":      {Config{Max: 50, IdleTime: 5 * time.Minute}, (*Claim).Done},
	} {
		play(t, c.config, func(t *testing.T, w *world) {
			s := w.start()
			w.prove()
			w.image("v2")
			died := 0
			for claim := w.claims(1)[0]; w.host(claim.Key).Image == "v2"; claim = w.claims(1)[0] {
				died++
				require.LessOrEqual(t, died, 10, name)
				time.Sleep(3 * time.Minute)
				w.silence(claim.Key)
				time.Sleep(3 * time.Minute)
				e, _ := s.Controller.Explain(claim.Key.Node)
				require.True(t, e.Suspected(), "%s: %v", name, e)
				require.NoError(t, c.end(claim, t.Context()))
			}
			require.GreaterOrEqual(t, died, 3, name)
		})
	}
}

// The agent dies at the very end of its job, so no check has failed yet when the job is done.
func TestAUsedMachineThatHasDiedCounts(t *testing.T) {
	play(t, singleUse(5), func(t *testing.T, w *world) {
		w.start()
		w.prove()
		w.image("v2")
		w.stream(4, 20*time.Minute, task{patience: time.Hour, takes: time.Minute, last: func(key p.ExternalKey) {
			if w.host(key).Image == "v2" {
				w.silence(key)
			}
		}})
		assert.Equal(t, 1, w.saw(p.EventRolloutHalted))
	})
}

func TestShortJobsProveAnImage(t *testing.T) {
	for _, agentExits := range []bool{false, true} {
		play(t, singleUse(5), func(t *testing.T, w *world) {
			w.start()
			w.prove()
			w.image("v2")
			job := task{patience: time.Hour, takes: time.Minute}
			if agentExits {
				job.last = w.exits("0")
			}
			w.stream(5, 10*time.Minute, job)
			assert.Equal(t, 1, w.saw(p.EventFallbackChanged))
			w.run(job)
			time.Sleep(15 * time.Second)
			assert.Empty(t, w.living(), "a proven spec needs no last check")
		})
	}
}

// The pool wants two machines from its first minute, but the cap pays for only one. So there is
// never a moment in which all slots are up.
func TestAPoolThatIsAlwaysShortGetsAFallback(t *testing.T) {
	for name, takes := range map[string]time.Duration{"short jobs": time.Minute, "a long job": time.Hour} {
		t.Run(name, func(t *testing.T) {
			play(t, Config{Max: 2, Warm: 2, MaxUses: 1}, func(t *testing.T, w *world) {
				w.Group.Capacity.Alternatives = []p.Alternative{{Name: "only", PricePerHour: 1}}
				if takes == time.Hour {
					w.Group.Health.ToleranceSeconds = 0 // only its age speaks for the machine
				}
				w.Config.Shape.MaxSpendPerHour = 1
				w.start()
				require.True(t, w.run(task{patience: 5 * time.Minute, takes: takes}).served)
				time.Sleep(30 * time.Second)
				require.Zero(t, w.status().Up)
				w.image("bad")
				assert.True(t, w.run(task{patience: time.Hour}).served)
				assert.Equal(t, 1, w.saw(p.EventRolloutHalted))
			})
		})
	}
}
