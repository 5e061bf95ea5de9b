package oldstores_test

import (
	"context"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/phonehome"
)

func TestAnEarlyDeletionOnACopyIsNotStored(t *testing.T) {
	playHome(t, func(t *testing.T, w *homeWorld) {
		store := new(fakebackend.Store)
		production, backToProduction, _ := w.manage(context.Background(), store, true)
		w.reach(production, "c", clusters.Groups{"app": serving(3, members.Group{})})
		machines := w.cloud.Machines()

		staging, goAstray, _ := w.manage(context.Background(), store.CopyTo("staging"), false)
		time.Sleep(10 * time.Second)
		assert.ErrorIs(t, staging.Delete(within(t, time.Hour), "c"), provisioning.ErrUnclaimed)
		time.Sleep(20 * time.Minute)
		goAstray()
		time.Sleep(time.Minute)
		backToProduction()
		time.Sleep(2 * time.Hour)
		require.Equal(t, 3, survivors(w.cloud, machines))
	})
}

func TestATeardownOnACopyIsNotStored(t *testing.T) {
	playHome(t, func(t *testing.T, w *homeWorld) {
		store := new(fakebackend.Store)
		w.runController(store, 3, time.Hour).stop()
		staging := w.runController(store.CopyTo("staging"), 3, 0)
		w.Connect(nil)
		require.ErrorIs(t, staging.Teardown(within(t, time.Hour)), provisioning.ErrUnclaimed)
		require.False(t, staging.Status().TearingDown)
	})
}

func TestAnEarlyDeletionAfterAMoveNeedsNobody(t *testing.T) {
	playHome(t, func(t *testing.T, w *homeWorld) {
		store := new(fakebackend.Store)
		m, _, stop := w.manage(context.Background(), store, true)
		w.reach(m, "c", clusters.Groups{"app": serving(3, members.Group{})})
		stop()
		m, _, _ = w.manage(context.Background(), store.CopyTo("moved"), true)
		require.NoError(t, m.Delete(within(t, time.Hour), "c"))
		time.Sleep(10 * time.Minute)
		require.Zero(t, w.cloud.LiveTotal())
	})
}

func TestADeleteBeforeRunDoesNotHang(t *testing.T) {
	playHome(t, func(t *testing.T, w *homeWorld) {
		store := new(fakebackend.Store)
		m, _, stop := w.manage(context.Background(), store, true)
		w.reach(m, "c", clusters.Groups{"app": serving(3, members.Group{})})
		stop()
		backend, err := phonehome.New(w.Provider, home)
		require.NoError(t, err)
		m, err = clusters.Open(t.Context(), clusters.Config{Backend: backend, Store: store.CopyTo("moved")})
		require.NoError(t, err)
		err = m.Delete(within(t, 5*time.Minute), "c")
		t.Log(err)
		require.NotErrorIs(t, err, context.DeadlineExceeded)
	})
}

func TestACleanupDeletesAClusterAfterRunHasEnded(t *testing.T) {
	for _, when := range []string{"at once", "later"} {
		t.Run(when, func(t *testing.T) {
			playHome(t, func(t *testing.T, w *homeWorld) {
				m, _, _ := w.manage(t.Context(), new(fakebackend.Store), true)
				t.Cleanup(func() {
					if when == "later" {
						synctest.Wait()
					}
					ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
					defer cancel()
					assert.NoError(t, m.Delete(ctx, "c"))
					_, err := m.Wait(ctx, "c")
					assert.ErrorIs(t, err, clusters.ErrNotFound)
					assert.Zero(t, w.cloud.LiveTotal())
				})
				w.reach(m, "c", clusters.Groups{"app": serving(3, members.Group{})})
			})
		})
	}
}

func TestALateWaitTouchesNoOtherCluster(t *testing.T) {
	playHome(t, func(t *testing.T, w *homeWorld) {
		store := new(fakebackend.Store)
		m, _, stop := w.manage(context.Background(), store, true)
		w.reach(m, "kept", clusters.Groups{"app": serving(2, members.Group{})})
		kept := w.cloud.Machines()
		w.reach(m, "db", clusters.Groups{"db": serving(3, members.Group{Membership: members.Quorum})})
		require.NoError(t, m.Delete(t.Context(), "db"))
		stop()
		_, _ = m.Wait(within(t, time.Hour), "db")
		require.Error(t, m.Apply(t.Context(), "new", clusters.Spec{Groups: clusters.Groups{}}))

		m, _, _ = w.manage(context.Background(), store, true)
		time.Sleep(time.Hour)
		require.Equal(t, []string{"kept"}, m.Names())
		require.Equal(t, kept, w.cloud.Machines())
	})
}

func TestALateWaitEnds(t *testing.T) {
	for _, trouble := range []string{"a closed store", "a pause"} {
		playHome(t, func(t *testing.T, w *homeWorld) {
			store := new(fakebackend.Store)
			m, _, stop := w.manage(context.Background(), store, true)
			c := w.reach(m, "c", clusters.Groups{"app": serving(3, members.Group{})})
			if trouble == "a pause" {
				require.NoError(t, c.Controller.PauseAll(t.Context()))
			}
			require.NoError(t, m.Delete(t.Context(), "c"))
			stop()
			if trouble == "a closed store" {
				store.Fail(os.ErrClosed)
			}
			_, err := m.Wait(within(t, 10*time.Minute), "c")
			t.Log(trouble, err)
			require.NotErrorIs(t, err, context.DeadlineExceeded)
		})
	}
}

func TestALateDeleteOnACopyIsRefused(t *testing.T) {
	playHome(t, func(t *testing.T, w *homeWorld) {
		store := new(fakebackend.Store)
		production, _, _ := w.manage(context.Background(), store, true)
		w.reach(production, "c", clusters.Groups{"app": serving(3, members.Group{})})
		staging, _, stop := w.manage(context.Background(), store.CopyTo("staging"), false)
		time.Sleep(10 * time.Second)
		stop()
		require.Error(t, staging.Delete(within(t, time.Hour), "c"))
	})
}

// The moved service cannot read its secrets, so its clusters have no controller that could hear a machine or store a claim.
func TestAClaimOfOneClusterAllowsOnlyItsDeletion(t *testing.T) {
	playHome(t, func(t *testing.T, w *homeWorld) {
		store := new(fakebackend.Store)
		m, _, stop := w.manage(context.Background(), store, true)
		w.reach(m, "kept", clusters.Groups{"app": serving(1, members.Group{})})
		kept := w.cloud.Machines()
		w.reach(m, "gone", clusters.Groups{"app": serving(2, members.Group{})})
		stop()
		w.Connect(nil)

		backend, err := phonehome.New(w.Provider, home)
		require.NoError(t, err)
		m, err = clusters.Open(t.Context(), clusters.Config{Backend: backend, Store: store.CopyTo("moved"),
			Secrets: func(context.Context, string, provisioning.NodeGroupID) (map[string]string, error) {
				return nil, os.ErrPermission
			}})
		require.NoError(t, err)
		go m.Run(t.Context())
		time.Sleep(5 * time.Minute)

		require.ErrorIs(t, m.Delete(t.Context(), "gone"), provisioning.ErrUnclaimed)
		require.ErrorIs(t, m.ClaimCluster(t.Context(), "unknown"), clusters.ErrNotFound)
		require.NoError(t, m.ClaimCluster(t.Context(), "gone"))
		require.NoError(t, m.Delete(t.Context(), "gone"))
		time.Sleep(3 * time.Hour)
		require.Equal(t, kept, w.cloud.Machines())
		require.ErrorIs(t, m.Delete(t.Context(), "kept"), provisioning.ErrUnclaimed)
	})
}
