// This file claims, renews and releases the row of a store.

package pgstore

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/swactor/provisioning"
)

const (
	// A standby polls with heldSQL, because a claim that fails would still lock the row.
	heldSQL = `SELECT (` + versionSQL + `), pg_is_in_recovery(), ` + privilegedSQL + `,
		EXISTS (SELECT FROM provisioning_stores WHERE name = $1 AND owner <> $2 AND expires > clock_timestamp())`

	// privilegedSQL tells a standby whether it could take over. Otherwise it would find out
	// only after a deploy has stopped the owner.
	privilegedSQL = `has_table_privilege('provisioning_records', 'DELETE') AND (SELECT bool_and(has_any_column_privilege(t, p))
		FROM unnest('{provisioning_stores,provisioning_records}'::text[]) t, unnest('{SELECT,INSERT,UPDATE}'::text[]) p)`

	claimSQL = `INSERT INTO provisioning_stores AS s (name, owner, epoch, expires) VALUES ($1, $2, 1, clock_timestamp() + $3::interval)
		ON CONFLICT (name) DO UPDATE SET owner = $2, epoch = s.epoch + (s.owner <> $2)::integer, expires = clock_timestamp() + $3::interval
		WHERE s.expires <= clock_timestamp() OR s.owner = $2
		RETURNING epoch, head, ` + durable

	// owned is the condition of every statement of an owner; see Store.args.
	owned = ` name = $1 AND owner = $2 AND epoch = $3 `

	renewSQL   = `UPDATE provisioning_stores SET expires = clock_timestamp() + $5::interval WHERE` + owned + `AND head >= $4 RETURNING ` + durable
	headSQL    = `SELECT head,` + owned + `FROM provisioning_stores WHERE name = $1`
	releaseSQL = `UPDATE provisioning_stores SET owner = DEFAULT, expires = DEFAULT WHERE` + owned + `RETURNING head`
)

var errPrivileges = errors.New("the user needs SELECT, INSERT, UPDATE and DELETE on provisioning_stores and provisioning_records")

// args returns the arguments of owned, and more.
func (s *Store) args(more ...any) []any {
	return append([]any{s.config.Name, s.owner, s.epoch}, more...)
}

// claim makes this process the owner if the last lease has expired on the clock of the
// database.
func (s *Store) claim(ctx context.Context) (err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("pgstore: claiming %q: %w", s.config.Name, err)
		}
	}()
	var version int
	var replica, privileged, held bool
	if err := s.db.row(ctx, s.config.statementTimeout(), heldSQL, []any{s.config.Name, s.owner}, &version, &replica, &privileged, &held); err != nil {
		return err
	}
	if err := checkVersion(version); err != nil {
		return err
	}
	if !privileged {
		return s.db.refused(errPrivileges)
	}
	s.db.admitted.Store(true)
	switch {
	case replica: // a pooler may have changed its server; say so now, not when the owner has died
		s.db.pool.Reset()
		return errReplica
	case held:
		return provisioning.ErrInUse
	}
	if s.place, err = s.readPlace(ctx); err != nil {
		return err
	}
	var head int64
	sentAt := time.Now()
	err = s.db.row(ctx, s.config.statementTimeout(), claimSQL, []any{s.config.Name, s.owner, s.config.Lease}, &s.epoch, &head, nil)
	if errors.Is(err, pgx.ErrNoRows) {
		return provisioning.ErrInUse
	} else if err != nil {
		return err
	}
	s.head.Store(head)
	s.lease = newLease(ctx, sentAt, s.config.Lease)
	return nil
}

// awaitClaim repeats claim until it succeeds or cannot succeed.
func (s *Store) awaitClaim(ctx context.Context) error {
	for {
		err := s.claim(ctx)
		if err == nil || isFinal(err) {
			return err
		}
		if errors.Is(err, provisioning.ErrInUse) {
			s.config.Monitor.StandBy(nil)
		} else if ctx.Err() == nil {
			s.config.Monitor.StandBy(err)
			s.config.report(err)
		}
		if !pause(ctx, s.config.retryDelay()) {
			return fmt.Errorf("%w: %w", err, ctx.Err())
		}
	}
}

// renew renews the lease until it ends.
func (s *Store) renew() {
	for wait := s.config.renewEvery(); pause(s.lease, wait); {
		sentAt := time.Now()
		err := s.db.row(s.lease, s.config.renewEvery(), renewSQL, s.args(s.head.Load(), s.config.Lease), nil)
		if err == nil {
			s.lease.extend(sentAt, s.config.Lease)
			wait = s.config.renewEvery() - time.Since(sentAt)
			continue
		}
		if errors.Is(err, pgx.ErrNoRows) {
			_, err = s.readHead(s.lease)
		}
		if err != nil && s.lease.Err() == nil {
			s.config.report(fmt.Errorf("pgstore: renewing the lease of %q: %w", s.config.Name, err))
		}
		wait = s.config.retryDelay()
	}
}

// readHead finds out why a statement has matched no row. It ends the lease if there is another
// owner, or if the database has lost commits. Otherwise it returns the head in the database.
func (s *Store) readHead(ctx context.Context) (head int64, err error) {
	confirmed := s.head.Load() // first, because a commit may raise it
	var isOwner bool
	err = s.db.row(ctx, s.config.statementTimeout(), headSQL, s.args(), &head, &isOwner)
	switch {
	case err != nil && !errors.Is(err, pgx.ErrNoRows):
		return 0, err
	case head < confirmed:
		s.lease.end(errRolledBack)
	case !isOwner:
		s.lease.end(provisioning.ErrFenced)
	}
	return head, context.Cause(s.lease)
}

// release gives the row up, unless it has another owner.
func (s *Store) release() error {
	err := s.db.row(context.WithoutCancel(s.lease), s.config.renewEvery(), releaseSQL, s.args(), nil)
	if err != nil && !errors.Is(err, pgx.ErrNoRows) {
		return fmt.Errorf("pgstore: releasing %q: %w", s.config.Name, err)
	}
	return nil
}
