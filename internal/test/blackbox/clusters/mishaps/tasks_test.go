package mishaps_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/members"
)

func TestOutputsOutlastANightWithoutTheService(t *testing.T) {
	outputs := t.TempDir()
	play(t, func(w *world) {
		w.manage()
		w.apply("c", clusters.Groups{"train": servers(1, "v1", members.Group{Task: &members.Task{MaxDuration: 10 * hour, Outputs: outputs}})})
		time.Sleep(5 * minute)
		w.do(func() {
			keepsDisk := w.lastCreate.Stateful
			assert.True(w.t, keepsDisk || w.lastCreate.EndAfter >= 16*hour, "the machine ends with its disk after %v", w.lastCreate.EndAfter)
			assert.Positive(w.t, w.lastCreate.EndAfter, "its bill has to end")
		})
	})
}

func TestTheTimerOfATaskStaysNearItsDeadline(t *testing.T) {
	outputs := t.TempDir()
	for _, limit := range []time.Duration{2 * hour, 7 * 24 * hour} {
		t.Run(limit.String(), func(t *testing.T) {
			play(t, func(w *world) {
				w.manage()
				w.apply("c", clusters.Groups{"train": servers(1, "v1", members.Group{Task: &members.Task{MaxDuration: limit, Outputs: outputs}})})
				time.Sleep(5 * minute)
				w.do(func() {
					w.t.Log(w.lastCreate.EndAfter)
					assert.Less(w.t, w.lastCreate.EndAfter, limit+17*hour)
				})
			})
		})
	}
}
