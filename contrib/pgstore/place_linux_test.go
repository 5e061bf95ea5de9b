package pgstore

import (
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

func placeOf(t *testing.T, pool *pgxpool.Pool, name string) provisioning.Place {
	s, err := OpenWait(t.Context(), Config{Pool: pool, Name: name})
	require.NoError(t, err)
	require.NoError(t, s.Close())
	return s.Place()
}

func TestADumpHasAnotherPlaceAndAReplicaTheSame(t *testing.T) {
	t.Parallel()
	primary := newServer(t)
	pool := poolAt(t, primary.port)
	place := placeOf(t, pool, "fleet")
	require.NotEqual(t, place, placeOf(t, pool, "other"))
	primary.exec("VACUUM FULL")
	require.Equal(t, place, placeOf(t, pool, "fleet"))

	primary.exec("CREATE USER service")
	primary.exec("GRANT ALL ON ALL TABLES IN SCHEMA public TO service")
	require.Equal(t, place, placeOf(t, poolAt(t, primary.port, "&user=service"), "fleet"), "it needs no superuser")

	primary.run("pg_dump", "-d", urlOf(primary.port), "--clean", "--no-privileges", "-Fc", "-f", "dump")
	primary.exec("CREATE DATABASE staging")
	primary.run("pg_restore", "-d", urlOf(primary.port)+"&dbname=staging", "dump")
	require.NotEqual(t, place, placeOf(t, poolAt(t, primary.port, "&dbname=staging"), "fleet"))
	require.NotEqual(t, place, placeOf(t, poolAt(t, newServer(t).port), "fleet"), "another server, with the same history")

	standby := primary.newStandby()
	primary.stop(syscall.SIGINT)
	standby.exec("SELECT pg_promote()")
	require.Equal(t, place, placeOf(t, poolAt(t, standby.port), "fleet"))

	standby.exec("REVOKE EXECUTE ON FUNCTION pg_control_system() FROM PUBLIC")
	require.Equal(t, place.PartialLocation, placeOf(t, poolAt(t, standby.port, "&user=service"), "fleet").Location)
}

func TestImportKeepsTheMarkOfABackup(t *testing.T) {
	t.Parallel()
	server := newServer(t)
	pool, store := poolAt(t, server.port), new(fakebackend.Store)
	_, err := provisioning.NewClusterDriver(provisioning.ClusterShape{RunID: "run"}, provisioning.Config{Store: store})
	require.NoError(t, err)
	backup := store.Backup()
	require.NoError(t, Import(t.Context(), pool, "moved", store))
	require.NoError(t, Import(t.Context(), pool, "restored", backup))
	require.Empty(t, placeOf(t, pool, "moved").BackupMark)
	require.Equal(t, backup.Place().BackupMark, placeOf(t, pool, "restored").BackupMark)

	require.NoError(t, Delete(t.Context(), pool, "moved"))
	require.NoError(t, Delete(t.Context(), pool, "restored"))
	require.Zero(t, server.exec("SELECT FROM provisioning_records"))
}
