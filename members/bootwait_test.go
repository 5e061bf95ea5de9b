package members

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
)

func (w *world) limitBoots(timeout time.Duration) {
	w.adjust = func(c *provisioning.ControllerConfig) { c.Retry.BootstrapTimeout = timeout }
}

// The create of one slot is throttled for 12 minutes, which no gang takes for a refusal. The other machines boot in 2.
func TestNoBootTimesOutWhileItsMachineWaits(t *testing.T) {
	verify.Slow(t)
	for name, c := range map[string]struct {
		late   provisioning.LogicalNodeID
		groups []storyGroup
	}{
		"a rank":    {"g-2", []storyGroup{gangOf(3)}},
		"a founder": {"q-2", []storyGroup{quorumOf(3)}},
		"a worker":  {"head-0", []storyGroup{needing("w", 2, "head"), needing("head", 1)}},
	} {
		for _, timeout := range []time.Duration{bootTime + 20*second, 5 * minute, 11 * minute} {
			t.Run(fmt.Sprint(name, "/", timeout), func(t *testing.T) {
				play(t, func(w *world) {
					w.limitBoots(timeout)
					w.answerCalls(provisioning.CreateLease, c.late, fakebackend.Throttled())
					w.start()
					w.pass(12*minute, func() { require.Zero(w.t, w.c.Status().Up) })
					require.Equal(w.t, 2, w.rented)
					w.set(func() { w.outcome = nil })
					w.until(20*minute, w.hasReplaced(3, 3))
					assert.Zero(w.t, w.failures)
				}, c.groups...)
			})
		}
	}
}

// The worker would need 2 + 3 + 2 minutes of its 6. Without the wait for its head, it would have been in time.
func TestAWaitThatEndsLateLeavesTheCommandItsTime(t *testing.T) {
	play(t, func(w *world) {
		w.limitBoots(6 * minute)
		w.start()
		w.pass(minute)
		head := w.in("head-0")
		w.set(func() { head.bootedAt = head.bootedAt.Add(3 * minute) })
		w.until(5*minute, func() bool { return w.working() == 1 })
		w.set(func() { w.catchUp = 2 * minute })
		w.until(10*minute, w.hasReplaced(2, 2))
		assert.Zero(w.t, w.failures)
	}, needing("w", 1, "head"), needing("head", 1))
}

// Each rank waits a little for the last one, and again once the first has timed out. Neither may save a bad image.
func TestRanksThatNeverPassACheckStillTimeOut(t *testing.T) {
	play(t, func(w *world) {
		w.limitBoots(5 * minute)
		w.catchUp = hour
		w.answerCalls(provisioning.CreateLease, "g-2", fakebackend.Throttled())
		w.start()
		w.pass(10 * second)
		w.set(func() { w.outcome = nil })
		w.until(7*minute, func() bool { return w.failures == 3 }, func() {
			require.Zero(w.t, w.count(func(p *program) bool { return p.Ready }))
		})
	}, gangOf(3))
}

// Slots wait while one machine probes an alternative that failed boots have closed, and only a ready machine opens it.
func TestAGangIsCompletedAfterFailedBootsHaveClosedItsAlternatives(t *testing.T) {
	play(t, func(w *world) {
		w.limitBoots(3 * minute)
		w.inZones("a", "b")
		p := w.keepBill()
		p.breakBoots("g")
		w.start()
		w.until(2*hour, func() bool { return w.failures >= 12 })
		p.mend()
		w.until(2*hour, func() bool { return w.working() == 4 })
	}, gangOf(4))
}
