// Package pgstore keeps the state of a cluster in PostgreSQL. One process owns a store at
// a time. When it ends or falls silent, a standby continues with the same machines.
//
// Most services call [Migrate] and then [Lead], in every process.
package pgstore

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/metrics"
)

// DefaultLease is the default of [Config.Lease].
const DefaultLease = 10 * time.Second

const (
	minLease = time.Second
	maxName  = 255 // bytes
)

// Config names a store and says how to own it. Pool and Name are required.
type Config struct {
	// Pool gives the settings with which the store opens two connections of its own, so
	// that a busy service cannot delay a renewal. It may lead to PgBouncer in transaction
	// mode. PgBouncer has one queue for each user and database, so give the store a user
	// or a database entry of its own there.
	Pool *pgxpool.Pool
	// Name is that of the store, which holds one run. It is text of at most 255 bytes.
	Name string
	// Lease is how long a standby waits for a silent owner. 0 means [DefaultLease], and
	// the minimum is a second. Use the same value in all processes.
	Lease time.Duration
	// OnError, if not nil, is called for errors that no function returns: a claim or a
	// renewal has failed, or Lead has lost the store. Log them, because a standby that
	// cannot connect otherwise looks like one that waits. It must not block. One store
	// never calls it concurrently.
	OnError func(error)
	// Monitor, if not nil, is kept current by [Lead]. Give its Status method to your
	// exporter, so that the metrics show whether this process leads, stands by, or cannot
	// reach the database.
	Monitor *metrics.Monitor
}

// validated returns the configuration with its defaults.
func (c Config) validated() (Config, error) {
	c.Lease = cmp.Or(c.Lease, DefaultLease)
	var faults []error
	if c.Pool == nil {
		faults = append(faults, fmt.Errorf("%w: Pool is nil", provisioning.ErrInvalidConfig))
	}
	if c.Name == "" || len(c.Name) > maxName || !utf8.ValidString(c.Name) || strings.ContainsRune(c.Name, 0) {
		faults = append(faults, fmt.Errorf("%w: Name is %.40q, must be 1 to %d bytes of UTF-8 without NUL", provisioning.ErrInvalidConfig, c.Name, maxName))
	}
	if c.Lease < minLease {
		faults = append(faults, fmt.Errorf("%w: Lease is %v, must be at least %v", provisioning.ErrInvalidConfig, c.Lease, minLease))
	}
	return c, errors.Join(faults...)
}

func (c Config) renewEvery() time.Duration { return c.Lease / 4 }

// retryDelay is the time between two claims of a standby, and after a failed renewal.
func (c Config) retryDelay() time.Duration { return min(c.Lease/40, time.Second) }

// statementTimeout limits a claim or a commit, which holds the row that a renewal needs.
func (c Config) statementTimeout() time.Duration { return c.Lease / 2 }

func (c Config) report(err error) {
	if err != nil && c.OnError != nil {
		c.OnError(err)
	}
}

// Store is a [provisioning.Store] that this process owns until its lease ends. All methods
// are safe for concurrent use.
type Store struct {
	config Config
	db     *database
	owner  string // random, because a restored database repeats epochs
	epoch  int64
	lease  *lease
	place  provisioning.Place

	head       atomic.Int64 // the number of the last commit that the database has confirmed
	committing sync.Mutex
	renewing   sync.WaitGroup
	closing    sync.Once
}

var (
	_ provisioning.LeasedStore = (*Store)(nil)
	_ provisioning.PlacedStore = (*Store)(nil)
)

// Open makes this process the owner of a store, which it creates if necessary. The store
// renews its lease until Close, even after ctx is done. Prefer [Lead]. If you make the
// controller yourself, set its Context to [Store.Context] and its Overlap to the lease, and
// end Run with that context.
//
// Open returns [provisioning.ErrInUse] while another process owns the store,
// [provisioning.ErrStoreVersion] if the tables are of a later release, and
// [provisioning.ErrInvalidConfig] if config, the password, the database, a table or a
// privilege is wrong.
func Open(ctx context.Context, config Config) (*Store, error) {
	return open(ctx, config, (*Store).claim)
}

// OpenWait is like [Open], but waits until ctx is done while the store is in use or the
// database cannot be reached. Once the server has accepted its login and its privileges, it
// also waits while the server refuses them.
func OpenWait(ctx context.Context, config Config) (*Store, error) {
	return open(ctx, config, (*Store).awaitClaim)
}

func open(ctx context.Context, config Config, claim func(*Store, context.Context) error) (*Store, error) {
	config, err := config.validated()
	if err != nil {
		return nil, err
	}
	db, err := connect(config, writes, config.renewEvery()) // a host that is dead must not use up the lease
	if err != nil {
		return nil, err
	}
	s := &Store{config: config, db: db, owner: rand.Text()}
	if err := claim(s, ctx); err != nil {
		db.close()
		return nil, err
	}
	s.renewing.Go(s.renew)
	return s, nil
}

// Epoch grows with each owner of the store, unless the database is restored.
func (s *Store) Epoch() int64 { return s.epoch }

// Context ends before another process can become the owner. Its cause wraps
// [provisioning.ErrFenced], and also [provisioning.ErrStoreRolledBack] if the database has
// lost commits.
func (s *Store) Context() context.Context { return s.lease }

// Close ends Context and lets a standby continue at once. Close the controller first. If
// Close fails, the standby waits until the lease has expired. After the first call it does
// nothing.
func (s *Store) Close() (err error) {
	s.closing.Do(func() {
		s.lease.end(errClosed)
		s.renewing.Wait()
		err = s.release()
		s.db.close()
	})
	return err
}

// pause waits, and reports whether ctx is still alive.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
