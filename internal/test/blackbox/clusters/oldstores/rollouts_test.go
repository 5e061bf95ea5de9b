package oldstores_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members"
)

// The backup is from before a rollout, so it knows none of the machines that run.
func TestASlotTakesBackAForgottenMachineOnlyIfItHasTheDesiredSpec(t *testing.T) {
	app := func(image string) clusters.Groups {
		g := serving(3, members.Group{})
		g.Machines.Shape.Image = image
		return clusters.Groups{"app": g}
	}
	for desired, kept := range map[string]int{"v2": 3, "v3": 0} {
		t.Run(desired, func(t *testing.T) {
			playHome(t, func(t *testing.T, w *homeWorld) {
				store := new(fakebackend.Store)
				m, _, stop := w.manage(context.Background(), store, true)
				w.reach(m, "c", app("v1"))
				backup := store.Backup()
				w.reach(m, "c", app("v2"))
				time.Sleep(time.Hour)
				stop()
				working := w.cloud.Machines()

				m, _, _ = w.manage(context.Background(), backup, true)
				time.Sleep(15 * time.Minute)
				require.NoError(t, m.Apply(t.Context(), "c", clusters.Spec{Groups: app(desired)}))
				require.NoError(t, m.Resume(t.Context()))
				time.Sleep(3 * time.Hour)
				c, err := m.Wait(within(t, time.Minute), "c")
				require.NoError(t, err)
				require.Equal(t, 3, c.Controller.Status().Ready)
				require.Equal(t, 3, w.cloud.LiveTotal())
				require.Equal(t, kept, survivors(w.cloud, working))
			})
		})
	}
}

func TestAControllerKeepsTheMachinesOfARolloutThatItsBackupLacks(t *testing.T) {
	playHome(t, func(t *testing.T, w *homeWorld) {
		store := new(fakebackend.Store)
		w.runController(store, 5, time.Hour).stop()
		backup := store.Backup()
		w.image = "v2"
		w.runController(store, 5, time.Hour).stop()
		working := w.cloud.Machines()
		require.NoError(t, w.runController(backup, 5, 15*time.Minute).Resume(t.Context()))
		time.Sleep(3 * time.Hour)
		require.Equal(t, 5, w.cloud.LiveTotal())
		require.Equal(t, 5, survivors(w.cloud, working))
	})
}
