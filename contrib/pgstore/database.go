// This file runs statements on the connections of a store.

package pgstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/swactor/provisioning"
)

const (
	connections = 2           // for a commit and a renewal
	bulkTimeout = time.Minute // of a statement that reads or writes a whole store

	// loginTimeout limits a login outside a lease, unless the pool has a connect_timeout. A
	// serverless database needs seconds to wake up, and a dead host must leave time for the next.
	loginTimeout = 15 * time.Second

	// durable makes the server confirm a statement only once it is on the disk and on
	// the synchronous standbys, whatever the default of the service is. It also turns
	// on the warning that noteWarning looks for.
	durable = `concat(set_config('client_min_messages', 'warning', true),
		CASE WHEN current_setting('synchronous_commit') IN ('off', 'local') THEN set_config('synchronous_commit', 'on', true) END)`
)

// serializationFailure is the SQLSTATE of a conflict above READ COMMITTED.
const serializationFailure = "40001"

// database runs statements. Each of them keeps three rules:
//
//   - It leaves nothing in its session, because a pooler passes that to other clients.
//   - It is a transaction of its own, which is sent in one piece. A process that stood still
//     before its COMMIT would keep its row lock, and no standby would get in.
//   - It is safe to repeat, because its answer may be lost.
type database struct {
	pool         *pgxpool.Pool
	discarding   sync.WaitGroup
	closeTimeout time.Duration

	// admitted says that the server has accepted the login and the privileges before. A later
	// refusal may pass, as during the rotation of a password.
	admitted atomic.Bool
	// setsIsolation says that the default isolation level has turned out to be too strict.
	setsIsolation atomic.Bool
}

// access says what a caller does with a database.
type access int

const (
	reads  access = iota // any server will do
	writes               // it needs the primary
)

var errReplica = errors.New("the server is not the primary")

// requirePrimary makes pgx go on to the next host of a URL. After a failover, the first one is often a replica.
func requirePrimary(ctx context.Context, conn *pgconn.PgConn) error {
	if err := pgconn.ValidateConnectTargetSessionAttrsPrimary(ctx, conn); !errors.Is(err, pgconn.ErrStandbyConnection) {
		return err
	}
	return errReplica
}

// connect returns a database for a validated configuration. It connects at the first
// statement, and gives each login at most maxLogin.
func connect(config Config, need access, maxLogin time.Duration) (*database, error) {
	settings := config.Pool.Config()
	settings.MaxConns, settings.MinConns, settings.MinIdleConns = connections, 0, 0
	settings.ShouldPing = func(context.Context, pgxpool.ShouldPingParams) bool { return false } // run tries again instead
	conn := settings.ConnConfig
	conn.DefaultQueryExecMode = pgx.QueryExecModeExec // it prepares nothing
	conn.ConnectTimeout = min(cmp.Or(conn.ConnectTimeout, loginTimeout), maxLogin)
	if need == writes && conn.ValidateConnect == nil {
		conn.ValidateConnect = requirePrimary
	}
	onNotice := conn.OnNotice
	conn.OnNotice = func(c *pgconn.PgConn, notice *pgconn.Notice) {
		noteWarning(c, notice)
		if onNotice != nil {
			onNotice(c, notice)
		}
	}
	// The other handler of pgx waits for the answer to a canceled statement. The server
	// reports success there even if its synchronous standby lacks the commit.
	conn.BuildContextWatcherHandler = func(c *pgconn.PgConn) ctxwatch.Handler {
		return &pgconn.DeadlineContextWatcherHandler{Conn: c.Conn()}
	}
	pool, err := pgxpool.NewWithConfig(context.Background(), settings)
	return &database{pool: pool, closeTimeout: config.renewEvery()}, err
}

// warningKey is the key under which a connection keeps the error of noteWarning.
const warningKey = "pgstore.warning"

// noteWarning notes that somebody has canceled the wait for a synchronous standby, for example
// with pg_cancel_backend. The server then reports success, although a failover may lose the commit.
func noteWarning(c *pgconn.PgConn, notice *pgconn.Notice) {
	if notice.SeverityUnlocalized == "WARNING" && notice.Routine == "SyncRepWaitForLSN" { // it has no code, and its text may be translated
		c.CustomData()[warningKey] = (*pgconn.PgError)(notice)
	}
}

// withDatabase calls use with a database that holds no lease, and closes it.
func withDatabase(config Config, need access, use func(*database) error) error {
	config, err := config.validated()
	if err != nil {
		return err
	}
	db, err := connect(config, need, bulkTimeout)
	if err != nil {
		return err
	}
	defer db.close()
	return use(db)
}

// row runs a statement and scans its row. It returns [pgx.ErrNoRows] if there is none.
func (db *database) row(ctx context.Context, timeout time.Duration, sql string, args []any, into ...any) error {
	return db.run(ctx, timeout, func(ctx context.Context, conn *pgx.Conn) error {
		if db.setsIsolation.Load() {
			return rowReadCommitted(ctx, conn, sql, args, into)
		}
		return conn.QueryRow(ctx, sql, args...).Scan(into...)
	})
}

// rowReadCommitted runs a statement at READ COMMITTED, in one round trip. Commits and renewals
// update the same row. At a stricter level, the one that has to wait for the other fails.
func rowReadCommitted(ctx context.Context, conn *pgx.Conn, sql string, args, into []any) error {
	var batch pgx.Batch
	var scanErr error
	batch.Queue("BEGIN ISOLATION LEVEL READ COMMITTED")
	batch.Queue(sql, args...).QueryRow(func(row pgx.Row) error {
		scanErr = row.Scan(into...)
		return nil // the COMMIT is read even if there is no row
	})
	batch.Queue("COMMIT")
	err := conn.SendBatch(ctx, &batch).Close()
	return cmp.Or(err, scanErr)
}

// statement sends one statement and reads its answer.
type statement func(context.Context, *pgx.Conn) error

// run runs a statement. Once it has begun, only the timeout or the deadline of ctx ends it.
// pgx sends a cancel request when it gives up, and PgBouncer 1.18 crashes if the process
// then exits, as it does after SIGTERM (https://github.com/pgbouncer/pgbouncer/issues/801).
func (db *database) run(ctx context.Context, timeout time.Duration, send statement) (err error) {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline))
	}
	limited, stop := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	defer stop()
	for range connections + 1 { // after a restart of the server, all idle connections are dead
		var conn *pgxpool.Conn
		if conn, err = db.pool.Acquire(limited); err != nil {
			break
		}
		err = send(limited, conn.Conn())
		if warning, ok := conn.Conn().PgConn().CustomData()[warningKey].(error); ok {
			db.discard(conn)
			return warning
		}
		if err == nil || errors.Is(err, pgx.ErrNoRows) {
			conn.Release()
			return err
		}
		db.discard(conn)
		if codeOf(err) == serializationFailure {
			db.setsIsolation.Store(true)
		}
		if limited.Err() != nil || ctx.Err() != nil || isFinal(db.classify(err)) {
			break
		}
	}
	return db.classify(err)
}

// discard closes a connection after an error: it may lead to a server that is no longer the
// primary. The pool would keep its place for up to 15 seconds, which is longer than a lease.
func (db *database) discard(pooled *pgxpool.Conn) {
	db.discarding.Add(1) // before the pool can be closed
	conn := pooled.Hijack().PgConn()
	go func() {
		defer db.discarding.Done()
		ctx, stop := context.WithTimeout(context.Background(), db.closeTimeout)
		defer stop()
		conn.Close(ctx) // the socket is closed even if this fails
		<-conn.CleanupDone()
	}()
}

// close waits for the connections and their cancel requests, unless the server is silent.
func (db *database) close() {
	closed := make(chan struct{})
	go func() {
		db.pool.Close()
		db.discarding.Wait()
		close(closed)
	}()
	select {
	case <-closed:
	case <-time.After(db.closeTimeout):
	}
}

// classify marks the errors that need a change of the configuration.
func (db *database) classify(err error) error {
	switch codeOf(err) {
	case "42P01": // undefined_table
		return fmt.Errorf("%w: %w", errNoTables, err)
	case "28000", "28P01", "3D000", "3F000", "42501": // the user, password, database, schema or a privilege
		return db.refused(err)
	}
	return err
}

// refused takes a refusal for a wrong configuration, unless that has worked before.
func (db *database) refused(err error) error {
	if db.admitted.Load() {
		return err
	}
	return fmt.Errorf("%w: %w", provisioning.ErrInvalidConfig, err)
}

// codeOf returns the SQLSTATE of an error, or "" if it is not from the server.
func codeOf(err error) string {
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok {
		return refusal.Code
	}
	return ""
}

// isFinal reports whether waiting cannot help.
func isFinal(err error) bool {
	return errors.Is(err, provisioning.ErrInvalidConfig) || errors.Is(err, provisioning.ErrStoreVersion)
}
