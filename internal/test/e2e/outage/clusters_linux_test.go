// This file runs a manager of package clusters on the real stores.

package outage

import (
	"bytes"
	"context"
	"io"
	"iter"
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/contrib/boltstore"
	"github.com/swactor/provisioning/contrib/pgstore"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/internal/test/verify"
)

type realStore interface {
	provisioning.Store
	io.Closer
}

// outside makes the calls of a store outside the bubble of a story, so that its lease and its connections have real time.
type outside struct {
	store realStore
	calls chan func()
}

func (o *outside) do(call func()) {
	o.calls <- call
	o.calls <- func() {} // which is taken once the call has returned
}

func (o *outside) Commit(_ context.Context, changes []provisioning.Record) (err error) {
	o.do(func() { err = o.store.Commit(context.Background(), changes) })
	return err
}

func (o *outside) Load(context.Context) iter.Seq2[provisioning.Record, error] {
	return func(yield func(provisioning.Record, error) bool) {
		var records []provisioning.Record
		var errs []error
		o.do(func() {
			for r, err := range o.store.Load(context.Background()) {
				records, errs = append(records, provisioning.Record{Key: r.Key, Value: bytes.Clone(r.Value)}), append(errs, err)
			}
		})
		for i := 0; i < len(records) && yield(records[i], errs[i]); i++ {
		}
	}
}

func TestAManagerSurvivesAFaultAtAnyCommit(t *testing.T) {
	defer slog.SetLogLoggerLevel(slog.SetLogLoggerLevel(slog.LevelError + 1))
	path, config := filepath.Join(t.TempDir(), "store"), pgstore.Config{Pool: newPostgres(t).pool("postgres"), Name: "clusters", Lease: time.Minute}
	require.NoError(t, pgstore.Migrate(t.Context(), config.Pool))
	for name, open := range map[string]func() (realStore, error){
		"boltstore": func() (realStore, error) { return boltstore.Open(path) },
		"pgstore":   func() (realStore, error) { return pgstore.Open(t.Context(), config) },
	} {
		t.Run(name, func(t *testing.T) {
			store, err := open()
			require.NoError(t, err)
			o := &outside{store, make(chan func())}
			go func() {
				for call := range o.calls {
					call()
				}
			}()
			defer func() { close(o.calls); assert.NoError(t, o.store.Close()) }()
			_, err = open()
			require.ErrorIs(t, err, provisioning.ErrInUse)

			verify.Note(t, "faults in a commit", clusterworld.CrashEverywhere(t, verify.Target(7, 149), func() provisioning.Store {
				o.do(func() {
					assert.NoError(t, o.store.Close())
					o.store, err = open()
					assert.NoError(t, err)
				})
				return o
			}))
		})
	}
}

func TestAManagerEndsWithItsLease(t *testing.T) {
	t.Parallel()
	db, cloud := newPostgres(t), fakebackend.New(fakebackend.Config{})
	require.NoError(t, pgstore.Migrate(t.Context(), db.pool("postgres")))
	start := func() (*clusters.Manager, <-chan error) {
		store, err := pgstore.OpenWait(t.Context(), pgstore.Config{Pool: db.pool("postgres"), Name: "clusters"})
		require.NoError(t, err)
		t.Cleanup(func() { store.Close() })
		m, err := clusters.Open(t.Context(), clusters.Config{Backend: cloud, Store: store})
		require.NoError(t, err)
		ended := make(chan error, 1)
		go func() { ended <- m.Run(t.Context()) }()
		return m, ended
	}
	first, ended := start()
	require.NoError(t, first.Apply(t.Context(), "a", clusters.Spec{Groups: clusters.Groups{"app": clusterworld.Group(2, "app", clusterworld.Plain)}}))
	require.Eventually(t, func() bool { return cloud.LiveTotal() == 2 }, time.Minute, 100*time.Millisecond)
	db.crash()
	require.ErrorIs(t, <-ended, provisioning.ErrFenced)
	db.start()

	pool := db.pool("postgres")
	require.NoError(t, pgstore.Import(t.Context(), pool, "copy", pgstore.ReadOnly(pool, "clusters")))
	require.ErrorIs(t, pgstore.Delete(t.Context(), pool, "copy"), pgstore.ErrBilled)

	second, _ := start()
	require.ErrorIs(t, first.Delete(t.Context(), "a"), provisioning.ErrFenced)
	require.NoError(t, second.Delete(t.Context(), "a"))
	require.Eventually(t, func() bool { return cloud.LiveTotal() == 0 }, 3*time.Minute, 100*time.Millisecond)
	require.Equal(t, 1, cloud.Created("app-0"))
}
