package pgstore

import (
	"context"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// fixture is a server that tests share. Each uses the store with its own name.
type fixture struct {
	*server
	front string // the port of the server or of its PgBouncer
	pool  *pgxpool.Pool
}

// config has a lease that is not renewed during a test.
func (f fixture) config(t *testing.T) Config {
	return Config{Pool: f.pool, Name: t.Name(), Lease: time.Hour}
}

func (f fixture) open(t *testing.T) *Store {
	s, err := Open(t.Context(), f.config(t))
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, s.Close()) })
	return s
}

func (f fixture) set(t *testing.T, columns string) {
	require.EqualValues(t, 1, f.exec("UPDATE provisioning_stores SET "+columns+" WHERE name = $1", t.Name()))
}

func contents(t *testing.T, s provisioning.Store) map[string]string {
	all := map[string]string{}
	for r, err := range s.Load(t.Context()) {
		require.NoError(t, err)
		all[r.Key] = string(r.Value)
	}
	return all
}

func put(key, value string) []provisioning.Record {
	return []provisioning.Record{{Key: key, Value: []byte(value)}}
}

func TestStore(t *testing.T) {
	bothWays(t, func(t *testing.T, via route) {
		s := newServer(t, "--fsync=off")
		f := fixture{server: s, front: via(s, s.port)}
		f.pool = poolAt(t, f.front)
		t.Run("keeps its contract", f.testContract)
		t.Run("has one owner", f.testOneOwner)
		t.Run("commits in one round trip, and again if the answer is lost", f.testLostAnswer)
		t.Run("orders a commit after an abandoned one", f.testAbandonedCommit)
		t.Run("notices lost commits", f.testLostCommits)
		t.Run("starts no call after a suspension", f.testSuspension)
		t.Run("is imported and deleted '; --", f.testImportAndDelete)
		t.Run("ends an idle controller with the lease", f.testIdleController)
		t.Run("keeps a deploy from an old standby", f.testOldStandby)
		t.Run("gives running calls time", f.testHandOver)
		t.Run("is not led if it is corrupt", f.testCorrupt)
	})
}

func (f fixture) testContract(t *testing.T) {
	fakebackend.CheckStore(t, func(t *testing.T) fakebackend.StoreSubject {
		config := f.config(t)
		config.Lease = time.Minute
		return fakebackend.StoreSubject{
			Open:   func(ctx context.Context) (provisioning.Store, error) { return Open(ctx, config) },
			Expire: func() error { f.set(t, "expires = now()"); return nil },
		}
	})
}

func (f fixture) testOneOwner(t *testing.T) {
	for epoch := range int64(3) {
		won := make(chan *Store, 8)
		var all sync.WaitGroup
		for range cap(won) {
			all.Go(func() {
				if s, err := Open(t.Context(), f.config(t)); err == nil {
					won <- s
				} else {
					assert.ErrorIs(t, err, provisioning.ErrInUse)
				}
			})
		}
		all.Wait()
		require.Len(t, won, 1)
		s := <-won
		require.NoError(t, s.db.row(t.Context(), time.Minute, claimSQL, []any{t.Name(), s.owner, time.Hour}, nil, nil, nil))
		require.NoError(t, s.Commit(t.Context(), put("a", "1")), "a claim that arrives twice does no harm")
		require.Equal(t, epoch+1, s.Epoch())
		require.NoError(t, s.Close())
		require.ErrorIs(t, s.Commit(t.Context(), put("a", "2")), provisioning.ErrFenced)
	}
}

func (f fixture) testLostAnswer(t *testing.T) {
	w := newWire(t, f.front)
	f.pool = poolAt(t, w.port)
	s := f.open(t)
	w.requests.Store(0)
	require.NoError(t, s.Commit(t.Context(), put("a", "1")))
	require.EqualValues(t, 1, w.requests.Load())
	w.loseAnswer.Store(true)
	require.NoError(t, s.Commit(t.Context(), put("a", "2")))
	require.EqualValues(t, 3, s.head.Load(), "it took effect twice")
	require.Equal(t, map[string]string{"a": "2"}, contents(t, s))
}

func (f fixture) testAbandonedCommit(t *testing.T) {
	s, direct, c := f.open(t), poolAt(t, f.port), columnsOf(put("a", "old"))
	// behind runs a commit that has to wait for a statement, and calls meanwhile when it does.
	behind := func(ctx context.Context, changes []provisioning.Record, meanwhile func(), sql string, args ...any) error {
		tx, err := direct.Begin(t.Context())
		require.NoError(t, err)
		defer tx.Rollback(t.Context())
		_, err = tx.Exec(t.Context(), sql, args...)
		require.NoError(t, err)
		done := make(chan error, 1)
		go func() { done <- s.Commit(ctx, changes) }()
		await(t, "the commit waits", func() bool { return f.exec("SELECT FROM pg_locks WHERE NOT granted") > 0 })
		meanwhile()
		require.NoError(t, tx.Commit(t.Context()))
		return <-done
	}
	abandoned := s.args(0, c.deleted, c.keys, c.values)
	require.NoError(t, behind(t.Context(), []provisioning.Record{{Key: "a"}}, func() {}, commitSQL, abandoned...))
	require.Empty(t, contents(t, s), "the delete is lost")

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	require.NoError(t, behind(ctx, put("a", "new"), cancel, "SELECT FROM provisioning_stores FOR UPDATE"), "a running statement is not canceled")
	require.Zero(t, f.exec(commitSQL, abandoned...), "a late commit is refused")
	require.Equal(t, map[string]string{"a": "new"}, contents(t, s))
}

func (f fixture) testLostCommits(t *testing.T) {
	s := f.open(t)
	require.NoError(t, s.Commit(t.Context(), put("a", "1")))
	f.set(t, "head = 0")
	require.ErrorIs(t, s.Commit(t.Context(), put("a", "2")), provisioning.ErrFenced)
	require.ErrorIs(t, context.Cause(s.Context()), provisioning.ErrStoreRolledBack)
	require.Equal(t, map[string]string{"a": "1"}, contents(t, s))
}

func (f fixture) testSuspension(t *testing.T) {
	s := f.open(t)
	s.lease.endsAt.Store(new(time.Now())) // and the timer has not fired
	require.Error(t, s.Context().Err())
	require.ErrorIs(t, s.Commit(t.Context(), put("a", "1")), provisioning.ErrFenced)
	require.Empty(t, contents(t, s))
}

func TestCommitSurvivesACrash(t *testing.T) {
	t.Parallel()
	server := newServer(t, "--fsync=off") // the crash is not one of the kernel
	server.stop(syscall.SIGINT)
	server.start("--fsync=off", "--synchronous_commit=off", "--wal_writer_delay=10s", "--autovacuum=off")
	s := fixture{pool: poolAt(t, server.port)}.open(t)
	defer s.Close()
	require.NoError(t, s.Commit(t.Context(), put("a", "1")))
	server.stop(syscall.SIGQUIT)
	server.start("--fsync=off")
	require.NoError(t, s.Commit(t.Context(), put("b", "1")), "dead connections are replaced")
	require.Equal(t, map[string]string{"a": "1", "b": "1"}, contents(t, s))
}

func TestSchema(t *testing.T) {
	t.Parallel()
	s, ctx := newServer(t, "--fsync=off", "--default_transaction_isolation=serializable"), t.Context()
	s.exec("CREATE SCHEMA other; CREATE USER service")
	pool := poolAt(t, s.port, "&search_path=other")
	opens := func(pool *pgxpool.Pool) error {
		s, err := OpenWait(ctx, Config{Pool: pool, Name: "a"})
		if err != nil {
			return err
		}
		require.NoError(t, s.Commit(ctx, put("a", "1")))
		return s.Close()
	}
	require.ErrorContains(t, opens(pool), "call pgstore.Migrate")
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() { assert.NoError(t, Migrate(ctx, pool)) })
	}
	all.Wait()
	require.NoError(t, opens(pool))

	for _, wrong := range []string{"&user=service", "&user=unknown", "&dbname=unknown"} {
		require.ErrorIs(t, opens(poolAt(t, s.port, wrong)), provisioning.ErrInvalidConfig, wrong)
	}
	s.exec("GRANT SELECT ON provisioning_schema TO service; GRANT SELECT, INSERT, UPDATE, DELETE ON provisioning_stores, provisioning_records TO service")
	pool = poolAt(t, s.port, "&user=service")
	require.NoError(t, Migrate(ctx, pool))
	require.NoError(t, opens(pool))

	s.exec("INSERT INTO provisioning_schema VALUES (2);" + Schema)
	require.ErrorIs(t, opens(pool), provisioning.ErrStoreVersion)
	require.ErrorIs(t, Migrate(ctx, pool), provisioning.ErrStoreVersion)
	require.ErrorIs(t, Import(ctx, pool, "b", ReadOnly(pool, "a")), provisioning.ErrStoreVersion)
}

func TestInvalidConfig(t *testing.T) {
	pool := poolAt(t, freePort(t))
	for _, config := range []Config{{Name: "a"}, {Pool: pool}, {Pool: pool, Name: "\x00"}, {Pool: pool, Name: "\xff"},
		{Pool: pool, Name: strings.Repeat("a", 256)}, {Pool: pool, Name: "a", Lease: 10}} {
		_, err := OpenWait(t.Context(), config)
		require.ErrorIs(t, err, provisioning.ErrInvalidConfig)
	}
	require.ErrorIs(t, Migrate(t.Context(), nil), provisioning.ErrInvalidConfig)
	standby := Config{Pool: pool, Name: "a"}
	require.ErrorIs(t, Lead(t.Context(), standby, cluster(-1, nil), nil), provisioning.ErrInvalidShape)
	require.ErrorIs(t, Lead(t.Context(), standby, provisioning.ControllerConfig{Backend: backend{}, Store: snapshot{}}, nil), provisioning.ErrInvalidConfig)
}
