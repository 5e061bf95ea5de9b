package main

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members"
)

func (s *simulation) backUpStore(t *testing.T) *fakebackend.Store {
	backup := new(fakebackend.Store)
	for r, err := range s.store.Load(t.Context()) {
		require.NoError(t, backup.Commit(t.Context(), []provisioning.Record{must(r, err)}))
	}
	return backup
}

func TestRestoreBringsBackWhatWasLastRequested(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, s := t.Context(), simulateCustomers(t, "changed", "reused")
		remove := func(name string) {
			require.NoError(t, s.DeleteDatabase(ctx, name))
			_, err := s.Wait(ctx, name)
			require.ErrorIs(t, err, clusters.ErrNotFound)
		}
		backup := s.backUpStore(t)
		remove("reused")
		names, before := []string{"changed", "new", "reused"}, make(map[string][]members.Member)
		for _, name := range names {
			require.NoError(t, s.PutDatabase(ctx, name, Database{Size: 4, QuotaMB: 1}))
			before[name] = members.List(must(s.Wait(ctx, name)).Controller, "etcd")
		}

		s.store = backup
		s.restart()
		// No machine has reported yet, so only the records prevent an empty database.
		require.Equal(t, http.StatusConflict, statusOf(s.PutDatabase(ctx, "new", Database{Size: 3})))
		require.Equal(t, http.StatusConflict, statusOf(s.PutDatabase(ctx, "reused", Database{Size: 3})))
		require.Equal(t, http.StatusConflict, statusOf(s.DeleteDatabase(ctx, "new")))
		require.Equal(t, http.StatusConflict, statusOf(s.Restore(ctx, "reused")), "the store has its predecessor")
		require.Equal(t, http.StatusNotFound, statusOf(s.Restore(ctx, "unknown")))
		for _, name := range names {
			if name == "reused" {
				remove(name)
			}
			require.NoError(t, s.Restore(ctx, name))
			must(s.Wait(ctx, name))
			require.NoError(t, s.Restore(ctx, name), "a second time")
		}
		time.Sleep(15 * time.Minute) // time for a wrong repair
		for _, name := range names {
			require.Equal(t, before[name], members.List(must(s.Wait(ctx, name)).Controller, "etcd"))
		}
		require.Empty(t, s.Forgotten())
	})
}

func TestBadNamesGetNoRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := simulateCustomers(t)
		for _, name := range []string{"../acme", "a\x00", strings.Repeat("a", 300)} {
			require.ErrorIs(t, s.PutDatabase(t.Context(), name, Database{Size: 3}), provisioning.ErrInvalidConfig)
			require.ErrorIs(t, s.DeleteDatabase(t.Context(), name), clusters.ErrNotFound)
		}
		require.NoDirExists(t, s.RecordDir)
	})
}
