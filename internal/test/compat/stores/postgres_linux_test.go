package stores

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/swactor/provisioning/contrib/pgstore"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/compat/postgres"
	"github.com/swactor/provisioning/internal/test/compat/stores/internal/fixture"
)

const postgresName = "farm é"

type postgresDump struct {
	SQL     string // with the definitions of the tables
	Records records
}

func TestPostgres(t *testing.T) {
	t.Parallel()
	server := postgres.Start(t)
	record := func(t *testing.T) postgresDump {
		database := server.Create(t, "")
		store := openPostgres(t, migrate(t, server.Address(database)))
		written := fill(t, store)
		fixture.Must(t, store.Close())
		return postgresDump{server.Dump(t, database), written}
	}
	fixture.Each(t, "postgres.json.gz", record, func(t *testing.T, kept postgresDump) {
		store := openPostgres(t, migrate(t, server.Address(server.Create(t, kept.SQL))))
		expectUsable(t, store, kept.Records)
		fixture.Must(t, store.Close())
	})

	t.Run("backup", func(t *testing.T) {
		record := func(t *testing.T) postgresDump {
			database := server.Create(t, "")
			imported := placedStore{new(fakebackend.Store), backup}
			written := beforeBackup(t)
			written.commitTo(t, imported)
			fixture.Must(t, pgstore.Import(t.Context(), migrate(t, server.Address(database)), postgresName, imported))
			return postgresDump{server.Dump(t, database), written}
		}
		fixture.Each(t, "postgres-backup.json.gz", record, func(t *testing.T, kept postgresDump) {
			store := openPostgres(t, migrate(t, server.Address(server.Create(t, kept.SQL))))
			expectRecords(t, store, kept.Records)
			expectHeldAsBackup(t, store)
			fixture.Must(t, store.Close())
		})
	})
}

// migrate does what a service does at its start.
func migrate(t *testing.T, address string) *pgxpool.Pool {
	pool, err := pgxpool.New(t.Context(), address)
	fixture.Must(t, err)
	t.Cleanup(pool.Close)
	fixture.Must(t, pgstore.Migrate(t.Context(), pool))
	return pool
}

func openPostgres(t *testing.T, pool *pgxpool.Pool) *pgstore.Store {
	store, err := pgstore.Open(t.Context(), pgstore.Config{Pool: pool, Name: postgresName, Lease: time.Minute})
	fixture.Must(t, err)
	return store
}
