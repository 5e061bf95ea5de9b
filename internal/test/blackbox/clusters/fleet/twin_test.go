// This file plays one story twice on the same number of machines: as one cluster, and as many.

package fleet

import (
	"flag"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
)

var measure = flag.Bool("measure", false, "run the twin tests with 1,000 machines")

// twin is a fleet at an account with a rate limit.
type twin struct {
	machines, losses int
	every            time.Duration // between two calls
	hasLimiter       bool
}

// twinSize is the number of machines in each of the many clusters.
const twinSize = 5

// newTwin scales the machines and the rate down together, unless the test measures.
func newTwin(hasLimiter bool) twin {
	if *measure {
		return twin{machines: 1000, losses: 10, every: time.Second / 4, hasLimiter: hasLimiter}
	}
	return twin{machines: 50, losses: 5, every: 5 * time.Second, hasLimiter: hasLimiter}
}

// fate is how a fleet has fared.
type fate struct {
	start, repairs    time.Duration
	downAfterRestart  int
	requests, refused int
}

// play starts the fleet in clusters of a size, lets some machines vanish, and restarts the service.
func (tw twin) play(t *testing.T, size int) (f fate) {
	play(t, func(t *testing.T, w world) {
		account, names := w.openAccount(tw.every), numbered(tw.machines/size)
		if tw.hasLimiter {
			w.Limit(tw.every)
		}
		w.Start()
		f.start = w.reach(web(size), names...)

		first, lost := w.billed(names...), make(keys)
		for i := range tw.losses {
			nth := i * tw.machines / tw.losses
			key := w.get(names[nth/size]).Controller.Billed()[nth%size].Key
			require.Equal(t, 1, w.Cloud.Remove(fakebackend.InRun(key.Run, key.Node)))
			lost[key] = true
		}
		f.repairs = within(t, time.Hour, "the repairs", func() bool { return w.countUp(lost, names...) == tw.machines })
		w.reach(web(size), names...) // until each stand-in has gone again

		w.Start()
		time.Sleep(time.Minute)
		f.downAfterRestart = tw.machines - w.countUp(nil, names...)
		f.requests, f.refused = account.count()
		require.Equal(t, tw.machines-tw.losses, w.survivors(first))

		started := make(keys)
		for _, p := range w.Started("web") {
			require.False(t, started[p.Key], "%v has started its command twice", p.Key)
			started[p.Key] = true
		}
		most := tw.machines + tw.losses
		if !tw.hasLimiter { // A lost machine whose drain is throttled gets a stand-in, which may come up before its successor.
			most += tw.losses
		}
		require.LessOrEqual(t, len(started), most)
		require.Equal(t, tw.machines, w.Cloud.LiveTotal())
	})
	t.Logf("%d x %d machines: %d of %d requests refused, %d down a minute after a restart", tw.machines/size, size, f.refused, f.requests, f.downAfterRestart)
	assert.Zero(t, f.downAfterRestart)
	return f
}

// compare requires that the second time is at most some times the first.
func compare(t *testing.T, what string, first, second time.Duration, most float64) {
	t.Helper()
	ratio := float64(second) / float64(first)
	t.Logf("%s: %.0f s and %.0f s, or %.2f times", what, first.Seconds(), second.Seconds(), ratio)
	assert.LessOrEqual(t, ratio, most, what)
}

func TestTwinsBehindALimiter(t *testing.T) {
	tw := newTwin(true)
	one, many := tw.play(t, tw.machines), tw.play(t, twinSize)
	compare(t, "the start", one.start, many.start, 1.5)
	compare(t, "the repairs", one.repairs, many.repairs, 1.5)
	assert.Zero(t, one.refused+many.refused)
}

// The clusters have to find the limit first, so the times have no target.
func TestTwinsWithoutALimiter(t *testing.T) {
	verify.Slow(t)
	tw := newTwin(false)
	one, many := tw.play(t, tw.machines), tw.play(t, twinSize)
	t.Logf("the start: %v and %v; the repairs: %v and %v", one.start, many.start, one.repairs, many.repairs)
	assert.Positive(t, many.refused)
}
