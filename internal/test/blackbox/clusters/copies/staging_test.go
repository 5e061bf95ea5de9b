// These tests run a second service on a copy of production's store.

package copies_test

import (
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/phonehome"
)

// opaque is a user's wrapper, in which a controller cannot see the backend.
type opaque struct {
	provisioning.EffectBackend
	provisioning.Lister
	provisioning.Checker
	provisioning.Follower
	provisioning.Drainer
}

func hide(b *phonehome.Backend) provisioning.EffectBackend { return opaque{b, b, b, b, b} }

func limitAndRoute(b *phonehome.Backend) provisioning.EffectBackend {
	return provisioning.RateLimited(provisioning.ByProvider{"": b}, &clusterworld.Limiter{Every: time.Second})
}

// Staging does its worst: it lowers a count, deletes a cluster, and runs the code of a restore.
func TestStagingCannotTouchProduction(t *testing.T) {
	elsewhere := func(s *fakebackend.Store) *fakebackend.Store { return s.CopyTo("staging") }
	for name, c := range map[string]struct {
		home    phonehome.Config
		copy    func(*fakebackend.Store) *fakebackend.Store
		wrap    func(*phonehome.Backend) provisioning.EffectBackend
		refusal error // of the deletion
	}{
		"another URL":             {otherURL, (*fakebackend.Store).Snapshot, nil, provisioning.ErrUnclaimed},
		"another secret":          {otherSecret, (*fakebackend.Store).Snapshot, nil, provisioning.ErrUnclaimed},
		"a backup":                {clusterworld.Home, (*fakebackend.Store).Backup, nil, provisioning.ErrUnclaimed},
		"another location":        {clusterworld.Home, elsewhere, nil, provisioning.ErrUnclaimed},
		"behind our wrappers":     {otherURL, (*fakebackend.Store).Snapshot, limitAndRoute, provisioning.ErrUnclaimed},
		"behind a user's wrapper": {otherURL, (*fakebackend.Store).Snapshot, hide, nil},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				fleet := map[string]clusters.Groups{"db": database(3), "job": job(1, "9h"), "ray": headAndWorkers(3), "idle": servers(0)}
				w.begin(fleet)
				machines := w.Cloud.Machines()

				staging := w.serve(c.copy(w.store()), c.home, c.wrap)
				err := staging.Delete(t.Context(), "db")
				if c.refusal != nil { // a hidden home may or may not have shown by now
					require.ErrorIs(t, err, c.refusal)
				}
				require.NotErrorIs(t, err, provisioning.ErrStore)
				for name, groups := range map[string]clusters.Groups{"ray": headAndWorkers(1), "job": fleet["job"], "idle": servers(1)} {
					require.NoError(t, staging.Apply(t.Context(), name, clusters.Spec{Groups: groups}))
				}
				require.ErrorIs(t, staging.Resume(within(t, 5*time.Minute)), provisioning.ErrUnclaimed)
				time.Sleep(45 * time.Minute)

				require.Equal(t, machines, w.Cloud.Machines())
				require.EqualValues(t, len(machines), w.rentals.Load())
				for name := range fleet {
					require.False(t, get(t, w.Manager, name).Controller.Status().Paused, name)
					held := get(t, staging.Manager, name)
					require.NoError(t, held.Err, name)
					require.Equal(t, condition.StoreOutdated, held.Condition.Reason, name)
					require.Contains(t, held.Condition.Message, "delete its store")
					require.Equal(t, "Manager.Claim", held.Condition.Remedies[2].Func)
				}
			})
		})
	}
}

// Somebody has tried to get rid of a customer in staging. Later, a load balancer sends it one request of production.
func TestOneStrayReportDoesNotArmACopy(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		store := new(fakebackend.Store)
		production := w.serve(store, clusterworld.Home, nil)
		w.Machines.Connect(production.handler)
		require.NoError(t, production.Apply(t.Context(), "db", clusters.Spec{Groups: servers(1)}))
		time.Sleep(10 * time.Minute)
		machines := w.Cloud.Machines()

		staging := w.serve(store.Backup(), clusterworld.Home, nil)
		require.ErrorIs(t, staging.Delete(t.Context(), "db"), provisioning.ErrUnclaimed)
		require.NoError(t, staging.Apply(t.Context(), "db", clusters.Spec{Groups: servers(0)}))
		time.Sleep(10 * time.Minute)
		var reports atomic.Int32
		w.Machines.Connect(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/home" && reports.Add(1)%30 == 1 {
				staging.handler.ServeHTTP(rw, r)
			} else {
				production.handler.ServeHTTP(rw, r)
			}
		}))
		time.Sleep(2 * time.Hour)
		require.Greater(t, reports.Load(), int32(90))
		require.Equal(t, machines, w.Cloud.Machines())
	})
}

// Staging runs the same container on a snapshot of the volume, so only its URL differs.
func TestStagingLeavesAClusterAloneThatWasBooting(t *testing.T) {
	for name, groups := range map[string]clusters.Groups{"a head": headAndWorkers(2), "a quorum": database(3)} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				w.begin(map[string]clusters.Groups{"old": servers(1)})
				w.Cut(func(provisioning.ExternalKey) bool { return true })
				w.put("new", groups)
				time.Sleep(10 * time.Second)
				snapshot := w.store().Snapshot()
				w.Cut(nil)
				time.Sleep(10 * time.Minute)
				requireAllReady(t, w.Manager)
				machines := w.Cloud.Machines()

				w.serve(snapshot, otherURL, nil)
				time.Sleep(3 * time.Hour)
				require.Equal(t, machines, w.Cloud.Machines())
			})
		})
	}
}

// The provider's list lacks the machines for a minute, just as staging starts.
func TestAnEmptyListDoesNotArmACopy(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.begin(map[string]clusters.Groups{"db": database(1)})
		machines := w.Cloud.Machines()
		for _, store := range []*fakebackend.Store{w.store().CopyTo("staging"), w.store().Backup()} {
			lagging := &laggingList{Provider: w.Machines, until: time.Now().Add(time.Minute)}
			w.Provider = lagging
			staging := w.serve(store, clusterworld.Home, nil)
			require.ErrorIs(t, staging.Delete(t.Context(), "db"), provisioning.ErrUnclaimed)
			time.Sleep(2 * time.Hour)
			require.Positive(t, lagging.emptyLists.Load())
			require.Equal(t, machines, w.Cloud.Machines())
			staging.stop()
		}
	})
}

// An earlier staging service has rented a machine for a cluster that was empty, and that machine still reports to staging.
func TestAMachineOfAnEarlierCopyProvesNothing(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.begin(map[string]clusters.Groups{"idle": servers(0)})
		first := w.serve(w.store().Snapshot(), otherURL, nil)
		w.Machines.Connect(first.handler)
		require.NoError(t, first.Apply(t.Context(), "idle", clusters.Spec{Groups: servers(1)}))
		time.Sleep(time.Minute)
		requireAllReady(t, first.Manager)
		first.stop()
		stray := w.Cloud.Machines()[0]

		w.Cut(func(key provisioning.ExternalKey) bool { return key == stray.Key })
		w.Start()
		w.put("app", servers(1))
		time.Sleep(10 * time.Minute)
		w.stop()
		machines := w.Cloud.Machines()
		second := w.serve(w.store().Snapshot(), otherURL, nil)
		w.Machines.Connect(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
			if r.Header.Get("Authorization") == "Bearer "+otherURL.Credential(stray.Key) {
				second.handler.ServeHTTP(rw, r)
			} else {
				http.Error(rw, "production is down", http.StatusBadGateway)
			}
		}))
		time.Sleep(time.Hour)
		require.Equal(t, provisioning.HeldUnheard, holdOf(t, second.Manager, "app"))
		require.Equal(t, machines, w.Cloud.Machines())
	})
}

// Staging cannot read the secrets of production, so its clusters get no controller.
func TestACopyWithoutItsSecretsStoresNoDeletion(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.begin(map[string]clusters.Groups{"c": database(3)})
		backend, err := phonehome.New(w.Provider, otherURL)
		require.NoError(t, err)
		noAccess := func(context.Context, string, provisioning.NodeGroupID) (map[string]string, error) {
			return nil, errors.New("no access")
		}
		staging, err := clusters.Open(t.Context(), clusters.Config{Backend: backend, Store: w.store().Snapshot(), Secrets: noAccess})
		require.NoError(t, err)
		require.ErrorIs(t, staging.Delete(t.Context(), "c"), provisioning.ErrUnclaimed)
		require.NotEqual(t, condition.Deleting, staging.Conditions()["c"].Reason)
	})
}
