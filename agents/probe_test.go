package agents_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/agents"
)

// The job starts after the last probe and just before Drain, which overlooks it.
func TestA1_TheProbeHasAVetoAfterTheDrainToo(t *testing.T) {
	inBothModes(t, agents.Config{Max: 1, Warm: 1}, func(w *world) {
		w.useProbe()
		w.run(15 * time.Minute)
		h := w.live()[0]
		w.change(func() {
			w.careless, w.fails = true, func(call string) error {
				if call == "drain" && w.done == 0 && len(h.jobs) == 0 {
					h.jobs = []time.Time{time.Now().Add(10 * time.Minute)}
				}
				return nil
			}
		})
		w.retireAll()
		w.run(5 * time.Minute)
		require.Len(w.t, h.jobs, 1)
		w.run(15 * time.Minute)
		require.Equal(w.t, 1, w.done)
		require.NotContains(w.t, w.live(), h)
	})
}
