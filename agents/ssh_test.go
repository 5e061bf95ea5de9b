// This file tests what is different with sshboot, which does not report the exit of an agent.

package agents_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/agents"
)

// The crashed machine stays, because a job may have outlived its agent and Drain cannot be trusted.
func TestA5_ACrashedAgentIsNoSupplyWhileTheListIsWrong(t *testing.T) {
	inWorld(t, agents.Config{Max: 5}, func(w *world) {
		w.JoinsAs = "shim-a"
		w.submit(1, 3*time.Hour)
		w.submit(1, 5*time.Minute)
		w.run(7 * time.Minute)
		w.change(func() { w.System.Lists = func(agents.State) agents.State { return agents.Offline } })
		w.run(2 * time.Minute)
		w.change(func() {
			idle := w.Hosts[len(w.Hosts[0].Jobs)] // either may have got the long job
			require.Empty(w.t, idle.Jobs)
			idle.Exit("1")
		})
		w.submit(1, time.Minute)
		w.run(10 * time.Minute)
		require.Equal(w.t, 2, w.Done)
		require.Len(w.t, w.live(), 3)
	})
}

func TestAPauseKeepsNoMachineWhoseAgentHasFailed(t *testing.T) {
	for _, id := range []string{"a", "shim-a"} {
		inWorld(t, agents.Config{Max: 1, Warm: 1}, func(w *world) {
			w.JoinsAs = id
			w.run(5 * time.Minute)
			require.NoError(w.t, w.Controller().Pause(w.t.Context()))
			w.change(func() { w.Hosts[0].Exit("1") })
			w.run(5 * time.Minute)
			require.Empty(w.t, w.live(), id)
		})
	}
}
