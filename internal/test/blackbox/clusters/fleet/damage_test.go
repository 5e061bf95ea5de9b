// This file reads and repairs the store of a manager.

package fleet

import (
	"maps"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
)

// damage overwrites the records with some prefixes, between two processes.
func (w world) damage(prefixes ...string) {
	w.T.Helper()
	require.NoError(w.T, w.Stop())
	for _, prefix := range prefixes {
		require.NotEmpty(w.T, w.Keys(prefix))
		for _, key := range w.Keys(prefix) {
			require.NoError(w.T, w.Disk.Commit(w.T.Context(), []provisioning.Record{{Key: key, Value: []byte("damaged")}}))
		}
	}
	w.Start()
}

func TestApplyReplacesADamagedSpec(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.Start()
		run, quorum := w.found("acme")
		groups := database(3)
		groups["web"], groups["job"] = web(1)["web"], clusterworld.Group(1, "job", clusterworld.Task)
		groups["gang"] = clusterworld.Group(2, "rank", clusterworld.Gang)
		w.reach(groups, "acme")
		all := w.billed("acme")
		w.damage("cluster/acme/spec")

		withoutData := maps.Clone(groups)
		withoutData["db"] = groups["web"]
		require.ErrorContains(t, w.Put("acme", withoutData), "must be a quorum")
		require.ErrorContains(t, w.Put("acme", database(3)), "the group has machines")
		require.ErrorContains(t, w.adopt("other", run, groups), "another cluster has")
		w.reach(groups, "acme")
		w.Start()
		w.reach(groups, "acme")
		require.Equal(t, all, w.billed("acme"))
		w.requireIntact("acme", quorum)
		require.Equal(t, []int{1, 1, 2}, []int{len(w.Started("web")), len(w.Started("job")), len(w.Started("rank"))})
		w.DeleteAll()
	})
}

func TestADamagedSpecDoesNotUndoADeletion(t *testing.T) {
	playWithAccount(t, func(t *testing.T, w world, account *closable) {
		w.found("acme")
		account.isClosed.Store(true)
		require.NoError(t, w.Delete(w.Process, "acme"))
		w.damage("cluster/acme/spec")
		require.ErrorIs(t, w.Put("acme", database(3)), provisioning.ErrTeardown)
		account.isClosed.Store(false)
		w.DeleteAll()
	})
}

func TestApplyTreatsDamagedRecordsLikeARestore(t *testing.T) {
	for name, damaged := range map[string][]string{
		"node":           {"cluster/acme/run/node/db-1"},
		"controller":     {"cluster/acme/run/"},
		"spec and shape": {"cluster/acme/spec", "cluster/acme/run/shape"},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w world) {
				w.Start()
				_, quorum := w.found("acme")
				w.damage(damaged...)
				require.ErrorIs(t, w.Put("acme", clusters.Groups{"db": web(3)["web"]}), provisioning.ErrInvalidConfig)
				require.NoError(t, w.Put("acme", database(3)))
				_, err := w.Await("acme")
				require.ErrorContains(t, err, "it is paused")
				require.NoError(t, w.resume("acme"))
				w.requireIntact("acme", quorum)
				require.Equal(t, 3, w.Cloud.LiveTotal())
				w.DeleteAll()
			})
		})
	}
}

func TestAClusterWithoutAnIntactRecordHasToBeAdopted(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.Start()
		run, quorum := w.found("acme")
		w.damage("cluster/acme/")
		require.Error(t, w.Put("acme", database(3)))
		time.Sleep(time.Minute)
		require.Equal(t, &clusters.ForgottenError{Cluster: "acme", RunID: run}, w.Put("acme", database(3)))
		require.NoError(t, w.adopt("acme", run, database(3)))
		require.NoError(t, w.resume("acme"))
		w.requireIntact("acme", quorum)
	})
}

func TestARepairOutlastsAFailingStore(t *testing.T) {
	failEverywhere(t, verify.Target(1, 9), func(t *testing.T, w world, arm func() func()) {
		w.Start()
		_, quorum := w.found("acme")
		w.damage("cluster/acme/spec", "cluster/acme/run/node/db-0")
		disarm := arm()
		require.NoError(t, w.Persist(func() error {
			defer time.Sleep(time.Minute)
			return w.Put("acme", database(3))
		}))
		disarm()
		require.NoError(t, w.resume("acme"))
		w.requireIntact("acme", quorum)
		require.Equal(t, 3, w.Cloud.LiveTotal())
	})
}

func TestReadersKnowTheStoreOfAManager(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.Start()
		w.reach(web(2), "b", "a")
		a, b := w.get("a").Controller.Billed(), w.get("b").Controller.Billed()
		billed, err := provisioning.BilledInStore(t.Context(), w.Disk)
		require.NoError(t, err)
		require.Equal(t, append(a, b...), billed)

		_, err = members.DeployedFiles(t.Context(), w.Disk, "web")
		require.ErrorContains(t, err, "clusters of a manager")
		_, err = provisioning.NewClusterDriver(provisioning.ClusterShape{}, provisioning.Config{Store: w.Disk})
		require.ErrorIs(t, err, provisioning.ErrInvalidConfig)
		require.NotContains(t, err.Error(), "corrupt")

		w.damage("cluster/a/run/node/web-0")
		billed, err = provisioning.BilledInStore(t.Context(), w.Disk)
		require.ErrorIs(t, err, provisioning.ErrStoreCorrupt)
		require.ErrorContains(t, err, `cluster "a"`)
		require.Equal(t, b, billed)
	})
}
