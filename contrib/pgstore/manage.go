// This file reads, imports and deletes whole stores.

package pgstore

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"reflect"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/swactor/provisioning"
)

var (
	// ErrEmpty: the store has no records. Its name or path may be wrong.
	ErrEmpty = errors.New("pgstore: the store is empty")
	// ErrBilled: the store has machines that cost money. Tear the cluster down first.
	ErrBilled = errors.New("pgstore: the store has billed machines")
)

const (
	importSQL = `WITH fence AS (INSERT INTO provisioning_stores AS s (name, head) VALUES ($1, 1)
			ON CONFLICT (name) DO UPDATE SET head = 1, owner = DEFAULT WHERE s.head = 0 AND s.expires <= clock_timestamp() RETURNING head),
		written AS (INSERT INTO provisioning_records (name, key, value) SELECT $1, k, v FROM fence, unnest($2::bytea[], $3::bytea[]) AS r (k, v)),
		marked AS (INSERT INTO provisioning_records (name, key, value) SELECT ` + markName + `, $4::bytea, convert_to($5::text, 'UTF8') FROM fence WHERE $5::text <> ''
			ON CONFLICT (name, key) DO UPDATE SET value = excluded.value)
		SELECT ` + durable + ` FROM fence`

	deleteSQL = `WITH fence AS (DELETE FROM provisioning_stores WHERE` + owned + `RETURNING head),
		deleted AS (DELETE FROM provisioning_records WHERE (name = $1 OR name = ` + markName + ` AND key = $4::bytea) AND EXISTS (SELECT FROM fence))
		SELECT ` + durable + ` WHERE EXISTS (SELECT FROM fence) OR NOT EXISTS (SELECT FROM provisioning_stores WHERE name = $1)`
)

// ReadOnly returns a store for reading, for example to list its billed machines or to move
// it elsewhere. The owner is not disturbed, and pool may lead to a replica. Load yields the
// records of one moment, or [ErrEmpty]. Commit returns [fs.ErrPermission].
func ReadOnly(pool *pgxpool.Pool, name string) provisioning.Store { return readOnly{pool, name} }

type readOnly struct {
	pool *pgxpool.Pool
	name string
}

func (s readOnly) Load(ctx context.Context) iter.Seq2[provisioning.Record, error] {
	return yieldAll(func() (all snapshot, err error) {
		err = withDatabase(Config{Pool: s.pool, Name: s.name}, reads, func(db *database) (err error) {
			if err = db.checkSchema(ctx); err == nil {
				all, err = db.load(ctx, s.name)
			}
			return err
		})
		if err == nil && len(all) == 0 {
			err = fmt.Errorf("%w: %q", ErrEmpty, s.name)
		}
		return all, err
	})
}

func (s readOnly) Commit(context.Context, []provisioning.Record) error {
	return fmt.Errorf("pgstore: the store %q is read-only: %w", s.name, fs.ErrPermission)
}

// Import copies another store into a new one, so that its next owner continues with the same
// machines. No controller may use the old store now or later. Import copies all records or
// none. After a failure, call it again. If the old store is a backup with a mark, the new one
// gets that mark; see [provisioning.Place].
//
// The new store is in another place, so its controller is held until a machine reports to it.
// With a backend whose machines do not phone home, call [provisioning.Controller.Claim] once.
//
// It returns [provisioning.ErrInUse] if the new store has other records or an owner,
// [ErrEmpty] if the old one has no records, and the errors of [Open].
func Import(ctx context.Context, pool *pgxpool.Pool, name string, from provisioning.Store) error {
	var all snapshot
	for record, err := range from.Load(ctx) {
		if err != nil {
			return err
		}
		all = append(all, copyRecord(record.Key, record.Value))
	}
	if len(all) == 0 {
		return fmt.Errorf("%w: there is nothing to import into %q", ErrEmpty, name)
	}
	if _, err := provisioning.BilledInStore(ctx, all); err != nil { // no owner could read the records
		return err
	}
	return withDatabase(Config{Pool: pool, Name: name}, writes, func(db *database) error {
		if err := db.checkSchema(ctx); err != nil {
			return err
		}
		c := columnsOf(all)
		if err := db.row(ctx, bulkTimeout, importSQL, []any{name, c.keys, c.values, []byte(name), markOf(from)}, nil); !errors.Is(err, pgx.ErrNoRows) {
			return err
		}
		there, err := db.load(ctx, name)
		if err == nil && !reflect.DeepEqual(byKey(all), byKey(there)) { // otherwise an earlier try has succeeded
			err = fmt.Errorf("%w: %q has other records or an owner", provisioning.ErrInUse, name)
		}
		return err
	})
}

func byKey(s snapshot) snapshot {
	return slices.SortedFunc(slices.Values(s), func(a, b provisioning.Record) int { return strings.Compare(a.Key, b.Key) })
}

// Delete removes a store if it exists. Do not use its RunID again: a new store would repeat
// the keys of old machines. Stop all standbys first, or one of them creates the store anew.
//
// Delete returns [ErrBilled] if the store has machines, [provisioning.ErrStoreCorrupt] if it
// cannot tell, and the errors of [Open].
func Delete(ctx context.Context, pool *pgxpool.Pool, name string) (err error) {
	config := Config{Pool: pool, Name: name}
	if err := withDatabase(config, writes, func(db *database) error { return db.checkSchema(ctx) }); err != nil { // Open would not wait for a server that wakes up
		return err
	}
	s, err := Open(ctx, config)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	switch billed, err := provisioning.BilledInStore(ctx, s); {
	case err != nil:
		return err
	case len(billed) > 0:
		return fmt.Errorf("%w: %q has %d, such as %v", ErrBilled, name, len(billed), billed[0])
	}
	if err = s.db.row(ctx, bulkTimeout, deleteSQL, s.args([]byte(name)), nil); errors.Is(err, pgx.ErrNoRows) {
		return fmt.Errorf("%w: %q", provisioning.ErrInUse, name)
	}
	return err
}
