package pgstore

import (
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"
)

// After a failover, the old primary usually comes back as a replica, and is still first in the URL.
func TestReplicaThatComesFirstIsSkipped(t *testing.T) {
	t.Parallel()
	primary := newServer(t)
	standby := primary.newStandby()
	both, err := pgxpool.New(t.Context(), "postgres://test@127.0.0.1:"+standby.port+",127.0.0.1:"+primary.port+"/postgres?sslmode=disable")
	require.NoError(t, err)
	defer both.Close()

	primary.exec("DROP TABLE provisioning_schema, provisioning_stores, provisioning_records")
	require.NoError(t, Migrate(t.Context(), both))
	s, err := Open(t.Context(), fixture{pool: both}.config(t))
	require.NoError(t, err)
	require.NoError(t, s.Commit(t.Context(), put("a", "1")))
	require.NoError(t, s.Close())

	await(t, "the replica has the commit", func() bool {
		for _, err := range ReadOnly(poolAt(t, standby.port), t.Name()).Load(t.Context()) {
			return err == nil
		}
		return false
	})
}
