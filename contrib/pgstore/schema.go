// This file defines the tables and checks their version.

package pgstore

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/swactor/provisioning"
)

// Schema creates the tables in the first schema of the search path. Give it to your
// migration tool, or call [Migrate]. Running it again changes nothing.
const Schema = `
CREATE TABLE IF NOT EXISTS provisioning_schema (
	version integer PRIMARY KEY
);
CREATE TABLE IF NOT EXISTS provisioning_stores (
	name    text COLLATE "C" PRIMARY KEY,
	epoch   bigint NOT NULL DEFAULT 0,
	owner   text NOT NULL DEFAULT '',
	expires timestamptz NOT NULL DEFAULT '-infinity',
	head    bigint NOT NULL DEFAULT 0
) WITH (fillfactor = 50);
CREATE TABLE IF NOT EXISTS provisioning_records (
	name  text COLLATE "C",
	key   bytea,
	value bytea NOT NULL,
	PRIMARY KEY (name, key)
) WITH (fillfactor = 70);
INSERT INTO provisioning_schema SELECT 1 WHERE NOT EXISTS (SELECT FROM provisioning_schema) ON CONFLICT DO NOTHING;
`

const (
	schemaVersion = 1
	versionSQL    = `SELECT coalesce(max(version), 0) FROM provisioning_schema`

	// The lock keeps concurrent CREATE TABLE statements from failing. Its number is
	// arbitrary. The statements are sent at once, so the server ends the transaction.
	migrateSQL = `SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SELECT pg_advisory_xact_lock(7070776);` + Schema
)

var errNoTables = fmt.Errorf("%w: the tables are missing; call pgstore.Migrate", provisioning.ErrInvalidConfig)

// Migrate creates the tables unless they exist. Several processes may call it at once. It
// returns [provisioning.ErrStoreVersion] if the tables are of a later release, and
// [provisioning.ErrInvalidConfig] if the password, the database or a privilege is wrong.
func Migrate(ctx context.Context, pool *pgxpool.Pool) error {
	return withDatabase(Config{Pool: pool, Name: "schema"}, writes, func(db *database) error {
		if err := db.checkSchema(ctx); !errors.Is(err, errNoTables) {
			return err
		}
		return db.run(ctx, bulkTimeout, func(ctx context.Context, conn *pgx.Conn) error {
			return conn.PgConn().Exec(ctx, migrateSQL).Close()
		})
	})
}

func (db *database) checkSchema(ctx context.Context) error {
	var version int
	if err := db.row(ctx, bulkTimeout, versionSQL, nil, &version); err != nil {
		return err
	}
	return checkVersion(version)
}

func checkVersion(version int) error {
	switch {
	case version < schemaVersion:
		return errNoTables
	case version > schemaVersion:
		return fmt.Errorf("%w: the tables have version %d, and this release reads up to %d", provisioning.ErrStoreVersion, version, schemaVersion)
	}
	return nil
}
