package pgstore

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

// Commits and renewals update the same row, so they collide if commits are slow and steady.
func TestRenewalsSucceedAtEachIsolation(t *testing.T) {
	bothWays(t, func(t *testing.T, via route) {
		s := newServer(t, "--fsync=off", "--default_transaction_isolation=repeatable read")
		// 25 ms stand for the flush and a synchronous standby in another region.
		s.exec(`CREATE FUNCTION flush() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.025); RETURN NULL; END';
			CREATE TRIGGER flush AFTER UPDATE ON provisioning_stores FOR EACH ROW EXECUTE FUNCTION flush()`)
		w := newWire(t, via(s, s.port))
		store, err := Open(t.Context(), Config{Pool: poolAt(t, w.port), Name: "fleet", OnError: func(err error) { t.Error(err) }})
		require.NoError(t, err)
		defer store.Close()
		for i, began := 0, time.Now(); time.Since(began) < DefaultLease; i++ {
			require.NoError(t, store.Commit(t.Context(), put("key", strconv.Itoa(i))))
		}
		require.True(t, store.db.setsIsolation.Load(), "they have collided")

		s.exec("BEGIN ISOLATION LEVEL READ COMMITTED; UPDATE provisioning_stores SET owner = 'another'; COMMIT")
		require.ErrorIs(t, store.Commit(t.Context(), put("key", "late")), provisioning.ErrFenced)
		require.Zero(t, s.exec("SELECT FROM pg_stat_activity WHERE state LIKE 'idle in transaction%'"))
	})
}

func TestBusyServiceDoesNotEndTheLease(t *testing.T) {
	bothWays(t, func(t *testing.T, via route) {
		const size = "&pool_max_conns=4&default_query_exec_mode=exec" // that of PgBouncer's pool
		s := newServer(t, "--fsync=off")
		front := via(s, s.port)
		own := poolAt(t, front, size)
		service := own
		if front != s.port {
			service = poolAt(t, front, size, "&dbname=service") // as the README says
		}
		store, err := Open(t.Context(), Config{Pool: own, Name: "fleet"})
		require.NoError(t, err)
		defer store.Close()
		var reports sync.WaitGroup
		for range 4 {
			reports.Go(func() {
				_, err := service.Exec(t.Context(), "SELECT pg_sleep(12)")
				assert.NoError(t, err)
			})
		}
		reports.Wait()
		require.NoError(t, context.Cause(store.Context()))
	})
}

// A standby has to find it before a deploy stops the process that works.
func TestMissingPrivilegeIsFoundAtTheStart(t *testing.T) {
	t.Parallel()
	f := fixture{server: newServer(t, "--fsync=off")}
	f.pool = poolAt(t, f.port)
	f.open(t)
	f.exec("CREATE USER service")
	for _, missing := range []string{"INSERT ON provisioning_stores", "UPDATE ON provisioning_stores",
		"SELECT ON provisioning_records", "INSERT ON provisioning_records", "UPDATE ON provisioning_records", "DELETE ON provisioning_records"} {
		f.exec("GRANT ALL ON ALL TABLES IN SCHEMA public TO service; REVOKE " + missing + " FROM service")
		for _, name := range []string{t.Name(), "without an owner"} {
			ctx, stop := context.WithTimeout(t.Context(), time.Minute)
			err := Lead(ctx, Config{Pool: poolAt(t, f.port, "&user=service"), Name: name}, cluster(1, nil), nil)
			stop()
			require.ErrorIs(t, err, provisioning.ErrInvalidConfig, missing)
		}
	}
}

// A serverless database wakes up at the first login, which takes longer than a renewal may.
// https://github.com/cyrilgdn/terraform-provider-postgresql/issues/540
func TestCallsWithoutALeaseWaitForTheLogin(t *testing.T) {
	t.Parallel()
	f := fixture{server: newServer(t, "--fsync=off")}
	ctx, name := t.Context(), t.Name()
	f.pool = poolAt(t, f.port)
	leadOnce(t, f.config(t), cluster(0, nil), converge)
	var all sync.WaitGroup
	for what, call := range map[string]func(*pgxpool.Pool) error{
		"Migrate": func(pool *pgxpool.Pool) error { return Migrate(ctx, pool) },
		"Import":  func(pool *pgxpool.Pool) error { return Import(ctx, pool, "copy", ReadOnly(f.pool, name)) },
		"Delete":  func(pool *pgxpool.Pool) error { return Delete(ctx, pool, "another") },
		"ReadOnly": func(pool *pgxpool.Pool) error {
			_, err := provisioning.BilledInStore(ctx, ReadOnly(pool, name))
			return err
		},
	} {
		w := newWire(t, f.port)
		w.cut.Lock()
		time.AfterFunc(loginTimeout+time.Second, w.cut.Unlock)
		all.Go(func() {
			assert.NoError(t, call(poolAt(t, w.port, "&connect_timeout=50")), what)
			assert.Positive(t, w.held.Load())
		})
	}
	all.Wait()
}

// A rotation changes the password in the server before the service can fetch it, and servers
// with tokens refuse a login now and then: https://github.com/gravitational/teleport/issues/17972
func TestLeadOutlivesARefusal(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]struct{ begin, end string }{
		"login":     {"ALTER ROLE service NOLOGIN", "ALTER ROLE service LOGIN"},
		"privilege": {"REVOKE UPDATE ON provisioning_stores FROM service", "GRANT UPDATE ON provisioning_stores TO service"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newServer(t, "--fsync=off")
			s.exec("CREATE USER service; GRANT ALL ON ALL TABLES IN SCHEMA public TO service")
			const sessions = " FROM pg_stat_activity WHERE usename = 'service'"
			owner, err := Open(t.Context(), Config{Pool: poolAt(t, s.port), Name: "fleet"})
			require.NoError(t, err)
			defer owner.Close()

			var refusals, terms atomic.Int32
			var leads atomic.Bool
			w := newWire(t, s.port)
			config := Config{Pool: poolAt(t, w.port, "&user=service"), Name: "fleet", Lease: 4 * time.Second, OnError: func(err error) {
				if codeOf(err) == "28000" || errors.Is(err, errPrivileges) {
					refusals.Add(1)
				}
			}}
			ctx, stop := context.WithCancel(t.Context())
			var process sync.WaitGroup
			defer process.Wait()
			defer stop()
			process.Go(func() {
				assert.NoError(t, Lead(ctx, config, cluster(1, nil), func(term context.Context, _ *provisioning.Controller) {
					leads.Store(true)
					terms.Add(1)
					<-term.Done()
					leads.Store(false)
				}))
			})
			refuse := func() {
				s.exec(fault.begin)
				s.exec("SELECT pg_terminate_backend(pid)" + sessions)
				await(t, "the process stands by", func() bool { return !leads.Load() })
				before := refusals.Load()
				await(t, "it is refused", func() bool { return refusals.Load() > before+2 })
				s.exec(fault.end)
			}
			await(t, "the standby has polled", func() bool { return w.requests.Load() > 3 })
			refuse()
			require.NoError(t, owner.Close())
			await(t, "the standby leads", func() bool { return terms.Load() > 0 })
			refuse()
			await(t, "it leads again", func() bool { return terms.Load() > 1 })
		})
	}
}

// After a cancel, the server warns that the standby may lack the commit, and reports success.
func TestCommitThatNoStandbyHasIsNotConfirmed(t *testing.T) {
	bothWays(t, func(t *testing.T, via route) {
		s := newServer(t, "--fsync=off", "--client_min_messages=error")
		store := fixture{pool: poolAt(t, via(s, s.port))}.open(t)
		needStandby := func(name string) {
			s.exec("ALTER SYSTEM SET synchronous_standby_names = '" + name + "'")
			s.exec("SELECT pg_reload_conf()")
		}
		needStandby("away")
		defer needStandby("")
		canceled := 0
		await(t, "a commit waits for the standby", func() bool { // the setting takes a moment
			result := make(chan error, 1)
			go func() { result <- store.Commit(t.Context(), put("key", "value")) }()
			await(t, "the commit ends", func() bool {
				canceled += int(s.exec("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'"))
				return len(result) > 0
			})
			if canceled > 0 {
				require.ErrorContains(t, <-result, "canceling wait for synchronous replication")
			}
			return canceled > 0
		})
	})
}
