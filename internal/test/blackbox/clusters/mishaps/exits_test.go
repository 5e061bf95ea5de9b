package mishaps_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/swactor/provisioning/condition"
)

func TestAShortOutageAfterARolloutCostsNoMachine(t *testing.T) {
	play(t, func(w *world) {
		w.begin(web(5, "v1"))
		w.rollOut(5)
		time.Sleep(5 * minute)
		before := w.live()
		w.crash(always)
		time.Sleep(minute)
		w.crash(nil)
		time.Sleep(30 * minute)
		assert.Zero(w.t, w.gone(before), "machines destroyed")
		assert.Equal(w.t, condition.Ready, w.cluster().Condition.State, w.cluster().Condition.Message)
	})
}

func TestAnImageThatCrashesLateIsRolledBack(t *testing.T) {
	for name, c := range map[string]struct {
		limit   int // in machine-minutes
		crashes func(h *host, deployedAt time.Time) bool
	}{
		"after ten minutes on each machine":        {100, func(h *host, _ time.Time) bool { return time.Since(h.upAt) >= 10*minute }},
		"on all machines at once, as in an outage": {150, func(_ *host, deployedAt time.Time) bool { return time.Since(deployedAt) >= 12*minute }},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(w *world) {
				w.begin(web(5, "v1"))
				deployedAt := time.Now()
				w.crash(func(h *host) bool { return h.spec.Shape.Image == "v2" && c.crashes(h, deployedAt) })
				w.apply("c", web(5, "v2"))
				_, lacking := w.watch(3*hour, 5)
				w.t.Logf("%d machine-minutes", lacking)
				assert.LessOrEqual(w.t, lacking, c.limit)
				assert.Equal(w.t, condition.RolloutHalted, w.cluster().Condition.Reason)
				assert.Equal(w.t, 5, w.working("v1"))
			})
		})
	}
}

// The new image exits on each machine for some seconds, whenever a job runs that is due every so often.
func TestAnImageThatCrashesAtEachCronJobIsRolledBack(t *testing.T) {
	for _, period := range []time.Duration{5 * minute, 10 * minute} {
		t.Run(period.String(), func(t *testing.T) {
			play(t, func(w *world) {
				w.begin(web(3, "v1"))
				deployedAt := time.Now()
				w.crash(func(h *host) bool {
					since := time.Since(deployedAt)
					return h.spec.Shape.Image == "v2" && since >= period && since%period < 45*time.Second
				})
				w.apply("c", web(3, "v2"))
				_, lacking := w.watch(3*hour, 3)
				w.t.Logf("%d machine-minutes, %d on v1, %s: %s", lacking, w.working("v1"), w.cluster().Condition.State, w.cluster().Condition.Message)
				assert.Equal(w.t, condition.RolloutHalted, w.cluster().Condition.Reason)
				assert.Equal(w.t, 3, w.working("v1"))
			})
		})
	}
}
