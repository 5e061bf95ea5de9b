package boltstore_test

import (
	"fmt"
	"io/fs"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/boltstore"
	"github.com/swactor/provisioning/fakebackend"
)

func TestBackupWhileAClusterGrows(t *testing.T) {
	ctx, live := t.Context(), filepath.Join(t.TempDir(), "cluster.db")
	store, err := boltstore.Open(live)
	require.NoError(t, err)
	defer store.Close()
	c, err := provisioning.NewController(provisioning.ControllerConfig{Store: store, Backend: fakebackend.New(fakebackend.Config{}), MaxInFlight: 4,
		Shape: provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{GroupID: "w", Count: 50}}}})
	require.NoError(t, err)
	go c.Run(ctx)
	defer c.Close(ctx)

	var path string
	var billed []provisioning.BilledSlot
	for i, converged := 0, false; !converged; i++ {
		converged, path = c.Status().Converged, fmt.Sprint(live, i)
		require.NoError(t, store.Backup(ctx, path))
		billed, err = provisioning.BilledInStore(ctx, boltstore.ReadOnly(path))
		require.NoError(t, err)
	}
	require.Len(t, billed, 50)
	require.Equal(t, c.Billed(), billed)

	restored, err := boltstore.OpenWait(ctx, path)
	require.NoError(t, err)
	defer restored.Close()
	next, err := provisioning.NewClusterDriver(provisioning.ClusterShape{}, provisioning.Config{Store: restored})
	require.NoError(t, err)
	require.Equal(t, billed, next.Billed())

	require.ErrorIs(t, store.Backup(ctx, live), fs.ErrExist)
	_, err = provisioning.BilledInStore(ctx, boltstore.ReadOnly(live))
	require.ErrorIs(t, err, provisioning.ErrInUse)
}

func TestReadOnlyCreatesNoFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "misspelled.db")
	_, err := provisioning.BilledInStore(t.Context(), boltstore.ReadOnly(path))
	require.ErrorIs(t, err, fs.ErrNotExist)
	require.ErrorIs(t, boltstore.ReadOnly(path).Commit(t.Context(), nil), fs.ErrPermission)
	require.NoFileExists(t, path)
}
