// This file tells a store from the same records in another database.

package pgstore

import (
	"context"
	"fmt"

	"github.com/swactor/provisioning"
)

const (
	// markName is the name under which provisioning_records has the marks of imported backups, with the name of their
	// store as the key. No store can have it, so earlier releases ignore those rows, and the tables need no migration.
	markName = `''`

	// A dump gets new object identifiers when it is loaded, whereas a physical replica has those of its primary.
	placeSQL = `SELECT (SELECT oid FROM pg_database WHERE datname = current_database())::bigint, 'provisioning_records'::regclass::oid::bigint,
		coalesce((SELECT convert_from(value, 'UTF8') FROM provisioning_records WHERE name = ` + markName + ` AND key = $1::bytea), ''),
		coalesce(has_function_privilege(to_regprocedure('pg_catalog.pg_control_system()'), 'EXECUTE'), false)`

	// Two new servers may well give out the same object identifiers, so the place needs that of the server too.
	systemSQL = `SELECT system_identifier FROM pg_catalog.pg_control_system()`
)

// Place implements [provisioning.PlacedStore]. The location stays the same in a failover to a physical replica, and
// differs once a dump has been loaded. A store has a mark only if [Import] has copied it from a backup with one.
func (s *Store) Place() provisioning.Place { return s.place }

// readPlace does without the identifier of the server if the user may not read it.
func (s *Store) readPlace(ctx context.Context) (place provisioning.Place, err error) {
	var system, database, table int64
	var mayReadSystem bool
	timeout := s.config.statementTimeout()
	err = s.db.row(ctx, timeout, placeSQL, []any{[]byte(s.config.Name)}, &database, &table, &place.BackupMark, &mayReadSystem)
	if err == nil && mayReadSystem {
		err = s.db.row(ctx, timeout, systemSQL, nil, &system)
	}
	const location = "%q in PostgreSQL (system %d, database %d, table %d)"
	place.Location = fmt.Sprintf(location, s.config.Name, system, database, table)
	place.PartialLocation = fmt.Sprintf(location, s.config.Name, 0, database, table)
	return place, err
}

// markOf returns the mark of a store that has been loaded.
func markOf(store provisioning.Store) string {
	if placed, is := store.(provisioning.PlacedStore); is {
		return placed.Place().BackupMark
	}
	return ""
}
