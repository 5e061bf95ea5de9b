package oldstores_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/members"
)

// Each start names the time at which its process began to stand by, as pgstore.Lead does.
func TestAnOldStandbyKeepsTheShapeAndTheProgramOfALaterDeploy(t *testing.T) {
	playHome(t, func(t *testing.T, w *homeWorld) {
		store := new(fakebackend.Store)
		lead := func(startedAt time.Time, count int, command string) provisioning.Status {
			w.program = &members.Program{Command: []string{command}}
			config := w.configure(store, count)
			core.Root.HostOf(&config).StartedAt = startedAt
			p := (&world{t: t}).start(config)
			defer p.stop()
			time.Sleep(30 * time.Minute)
			return p.Status()
		}
		old := time.Now()
		lead(old, 1, "v1")
		lead(time.Now(), 3, "v2")
		starts := w.starts.Load()

		require.ErrorContains(t, lead(old, 1, "v1").NotInForce, "began later")
		require.Equal(t, 3, w.cloud.LiveTotal())
		require.ErrorContains(t, lead(old, 3, "v1").NotInForce, "began later")
		require.Equal(t, starts, w.starts.Load())

		require.NoError(t, lead(time.Now(), 1, "v1").NotInForce, "a new process with the old code is a deploy")
		require.Equal(t, 1, w.cloud.LiveTotal())
		require.Equal(t, starts+1, w.starts.Load())
	})
}
