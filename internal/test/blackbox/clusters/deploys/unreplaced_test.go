// This file tests that Health.MaxUnreplaced limits how many machines a deploy loses as canaries.

package deploys

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
	_ "github.com/swactor/provisioning/internal/test/seed"
	"github.com/swactor/provisioning/internal/test/verify"
)

func spotServers(count int, command string, limit provisioning.Share) groups {
	g := servers(count, command)
	g.Machines.Shape.Interruptible, g.Machines.Health.MaxUnreplaced = true, limit
	return groups{"db": g}
}

// serversLeft counts the machines on which a command serves.
func (w *world) serversLeft() (n int) {
	for range w.serving.Range {
		n++
	}
	return n
}

// A similar fault: https://github.com/cockroachdb/cockroach/issues/44596
func TestAProgramThatKillsItsMachineStopsAtTheLimitInAShortage(t *testing.T) {
	for limit, left := range map[provisioning.Share]int{provisioning.Percent(100): 0, 0: 8} {
		play(t, func(t *testing.T, w *world) {
			w.define("v2", w.crashesMachine)
			w.settle(spotServers(10, "v1", limit))
			w.isSoldOut.Store(true)
			w.apply(spotServers(10, "v2", limit))
			time.Sleep(55 * time.Minute)
			assert.Equal(t, left, w.serversLeft(), "with a limit of %v", limit)
		})
	}
}

func TestADeployThatWaitsAtTheLimitIsStalledAndGoesOnWithTheSuccessors(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.settle(spotServers(5, "v1", 1))
		w.isSoldOut.Store(true)
		w.apply(spotServers(5, "v2", 1))
		w.preempt(w.awaitStart("v2", 1, time.Hour))
		time.Sleep(20 * time.Minute)
		w.Start()
		time.Sleep(15 * time.Minute)
		require.Len(t, w.started("v2"), 1)

		c, err := w.Get("c")
		require.NoError(t, err)
		assert.Equal(t, condition.Stalled, c.Condition.State)
		assert.Equal(t, condition.TooManyUnreplaced, c.Condition.Reason)
		assert.Regexp(t, `the deploy of the program \S+ waits, because 1 machine was given up .* gets no machine: .*capacity`, c.Condition.Message)
		assert.Contains(t, c.Condition.Message, "and Health.MaxUnreplaced allows no more")
		assert.Contains(t, c.Condition.Remedies[2].Text, "raise Health.MaxUnreplaced,")

		w.isSoldOut.Store(false)
		w.wait()
		assert.Len(t, w.started("v2"), 6)
	})
}

func TestLostCanariesAndSuspectedMachinesShareTheLimit(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("v2", w.crashesMachine)
		w.settle(spotServers(8, "v1", 2))
		w.isSoldOut.Store(true)
		first := w.started("v1")[0].Key
		w.Cut(func(key provisioning.ExternalKey) bool { return key == first })
		time.Sleep(80 * time.Minute) // A silent machine counts once its drain has run out.
		w.apply(spotServers(8, "v2", 2))
		time.Sleep(55 * time.Minute)
		assert.Len(t, w.started("v2"), 1)
	})
}

// Whatever keeps the successors away, the program costs no more servers than the limit and a probe. Once it is
// corrected and the faults stop, all servers get it.
func TestProp_AKillingProgramCostsNoMoreThanTheLimit(t *testing.T) {
	verify.Slow(t)
	verify.Checks(t, 5)
	failsDestroys := func(c fakebackend.Call) bool { return c.Kind == provisioning.DestroyLease }
	incidents := map[string]func(*world){
		"shortage":         func(w *world) { w.isSoldOut.Store(true) },
		"failing destroys": func(w *world) { w.fault.Store(&failsDestroys) },
		"recovery":         func(w *world) { w.isSoldOut.Store(false); w.fault.Store(nil) },
		"restart":          func(w *world) { w.Start() },
	}
	rapid.Check(t, func(r *rapid.T) {
		count, limit := rapid.IntRange(4, 6).Draw(r, "count"), rapid.IntRange(1, 2).Draw(r, "limit")
		story := rapid.SliceOfN(rapid.SampledFrom([]string{"restart", "shortage", "recovery", "failing destroys"}), 2, 4).Draw(r, "later")
		story = append([]string{rapid.SampledFrom([]string{"shortage", "failing destroys"}).Draw(r, "first")}, story...)
		gap := time.Duration(rapid.IntRange(3, 25).Draw(r, "minutes between them")) * time.Minute
		var fewest, corrected int
		play(t, func(_ *testing.T, w *world) {
			w.define("v2", w.crashesMachine)
			w.settle(spotServers(count, "v1", provisioning.Share(limit)))
			w.apply(spotServers(count, "v2", provisioning.Share(limit)))
			fewest = count
			for _, name := range story {
				incidents[name](w)
				for end := time.Now().Add(gap); time.Now().Before(end); time.Sleep(10 * time.Second) {
					fewest = min(fewest, w.serversLeft())
				}
			}
			incidents["recovery"](w)
			w.apply(spotServers(count, "v3", provisioning.Share(limit)))
			for end := time.Now().Add(3 * time.Hour); corrected < count && time.Now().Before(end); time.Sleep(time.Minute) {
				corrected = min(len(w.started("v3")), w.serversLeft())
			}
		})
		require.GreaterOrEqual(r, fewest, count-limit-1, "servers that were left")
		require.Equal(r, count, corrected, "servers with the corrected program")
	})
}
