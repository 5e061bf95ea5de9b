// This file reads and writes the records of a store.

package pgstore

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/swactor/provisioning"
)

// maxRecords limits the records in a statement, because a renewal waits for it.
const maxRecords = 1000

const (
	loadSQL = `SELECT key, value FROM provisioning_records WHERE name = $1`

	// commitSQL writes only if it can raise the head. It compares the head exactly, for
	// two reasons. A delayed statement must not write old records over new ones. And a
	// statement that has waited for an abandoned commit does not see the rows of that
	// commit, so its deletes would be lost.
	commitSQL = `WITH fence AS (UPDATE provisioning_stores SET head = head + 1 WHERE` + owned + `AND head = $4 RETURNING head),
		deleted AS (DELETE FROM provisioning_records WHERE name = $1 AND key = ANY ($5::bytea[]) AND EXISTS (SELECT FROM fence)),
		written AS (INSERT INTO provisioning_records (name, key, value) SELECT $1, k, v FROM fence, unnest($6::bytea[], $7::bytea[]) AS r (k, v)
			ON CONFLICT (name, key) DO UPDATE SET value = excluded.value)
		SELECT ` + durable + ` FROM fence`
)

// Load implements [provisioning.Store]. It reads all records into memory and then yields
// them. It gives up after a minute, or at the deadline of ctx.
func (s *Store) Load(ctx context.Context) iter.Seq2[provisioning.Record, error] {
	return yieldAll(func() (snapshot, error) { return s.db.load(ctx, s.config.Name) })
}

func (db *database) load(ctx context.Context, name string) (all snapshot, err error) {
	err = db.run(ctx, bulkTimeout, func(ctx context.Context, conn *pgx.Conn) error {
		all = nil
		// In its unprepared mode, pgx would ask for the values as text of twice the size.
		rows := conn.PgConn().ExecParams(ctx, loadSQL, [][]byte{[]byte(name)}, nil, nil, []int16{pgx.BinaryFormatCode})
		for rows.NextRow() {
			all = append(all, copyRecord(string(rows.Values()[0]), rows.Values()[1]))
		}
		_, err := rows.Close()
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("%w: loading %q: %w", provisioning.ErrStore, name, err)
	}
	return all, nil
}

// Commit implements [provisioning.Store]. It sends one statement for up to 1,000 changes.
// Canceling ctx does not stop a statement that has begun. It ends after half a lease, or
// at the deadline of ctx. Once Context has ended, Commit returns its cause.
func (s *Store) Commit(ctx context.Context, changes []provisioning.Record) (err error) {
	s.committing.Lock()
	defer s.committing.Unlock()
	for part := range slices.Chunk(changes, maxRecords) {
		if err = s.commit(ctx, columnsOf(part)); err != nil {
			break
		}
	}
	if s.lease.Err() != nil {
		err = context.Cause(s.lease)
	}
	if err != nil {
		return fmt.Errorf("pgstore: committing to %q: %w", s.config.Name, err)
	}
	return nil
}

func (s *Store) commit(ctx context.Context, c columns) error {
	for head := s.head.Load(); s.lease.Err() == nil; {
		err := s.db.row(ctx, s.config.statementTimeout(), commitSQL, s.args(head, c.deleted, c.keys, c.values), nil)
		if err == nil {
			s.head.Store(head + 1)
		}
		if !errors.Is(err, pgx.ErrNoRows) {
			return err
		}
		// Unless the lease ends here, a commit took effect whose answer was lost. It may
		// be an earlier one, so these changes are sent again.
		if head, err = s.readHead(ctx); err != nil {
			return err
		}
	}
	return context.Cause(s.lease)
}

// columns are changes as the arguments of a statement.
type columns struct{ deleted, keys, values [][]byte }

// columnsOf keeps the last change of each key, because a statement may change a row only once.
func columnsOf(changes []provisioning.Record) (c columns) {
	seen := make(map[string]bool, len(changes))
	for _, r := range slices.Backward(changes) {
		switch {
		case seen[r.Key]:
		case r.Value == nil:
			c.deleted = append(c.deleted, []byte(r.Key))
		default:
			c.keys, c.values = append(c.keys, []byte(r.Key)), append(c.values, r.Value)
		}
		seen[r.Key] = true
	}
	return c
}

// snapshot is a copy of the records of a store. As a store itself, it drops all commits.
type snapshot []provisioning.Record

func (s snapshot) Load(context.Context) iter.Seq2[provisioning.Record, error] {
	return yieldAll(func() (snapshot, error) { return s, nil })
}

func (snapshot) Commit(context.Context, []provisioning.Record) error { return nil }

// copyRecord returns a record whose value is never nil, which would mean a delete.
func copyRecord(key string, value []byte) provisioning.Record {
	return provisioning.Record{Key: key, Value: append([]byte{}, value...)}
}

// yieldAll returns a sequence of the records that load returns, or of its error.
func yieldAll(load func() (snapshot, error)) iter.Seq2[provisioning.Record, error] {
	return func(yield func(provisioning.Record, error) bool) {
		all, err := load()
		if err != nil {
			yield(provisioning.Record{}, err)
			return
		}
		for _, record := range all {
			if !yield(record, nil) {
				return
			}
		}
	}
}
