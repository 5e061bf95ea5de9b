package fleet

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestASilencedMachineRunsOnUnheard(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.Start()
		_, members := w.found("acme")
		silent := w.Started("db")[0].Key
		require.True(t, w.Machines.SetSilent(silent, true))
		time.Sleep(2 * time.Minute)
		require.Equal(t, 2, w.countUp(nil, "acme"))
		require.Equal(t, 2, w.countUp(keys{silent: true}, "acme"))

		require.True(t, w.Machines.SetSilent(silent, false))
		time.Sleep(time.Minute)
		w.requireIntact("acme", members)
		silent.Attempt += 100
		require.False(t, w.Machines.SetSilent(silent, true), "there is no such machine")
	})
}
