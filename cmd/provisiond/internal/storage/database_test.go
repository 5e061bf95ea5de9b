package storage

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
)

func TestANewConnectionHasTheNewPassword(t *testing.T) {
	path := filepath.Join(t.TempDir(), "database")
	require.NoError(t, os.WriteFile(path, []byte("postgres://first:old@db.invalid/fleet"), 0o600))
	settings, err := poolConfig(fleettest.Parse(t, "run: lab", "run: lab\nstore: {postgresFile: "+path+"}"))
	require.NoError(t, err)
	connect := func() *pgx.ConnConfig {
		c := settings.ConnConfig.Copy()
		require.NoError(t, settings.BeforeConnect(t.Context(), c))
		return c
	}

	require.NoError(t, os.WriteFile(path, []byte("postgres://second:new@other.invalid/fleet"), 0o600))
	c := connect()
	assert.Equal(t, []string{"second", "new", "db.invalid"}, []string{c.User, c.Password, c.Host}, "another host would be another store")
	require.NoError(t, os.Remove(path))
	assert.Equal(t, "old", connect().Password)
}
