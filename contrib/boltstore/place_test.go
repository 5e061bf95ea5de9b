package boltstore_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/boltstore"
)

func newPath(t *testing.T) string {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	require.NoError(t, err)
	return filepath.Join(dir, "store.db")
}

// use opens a store and commits to it.
func use(t *testing.T, path string) *boltstore.Store {
	store, err := boltstore.OpenWait(t.Context(), path)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, store.Close()) })
	require.NoError(t, store.Commit(t.Context(), []provisioning.Record{{Key: "a", Value: []byte("1")}}))
	return store
}

func copyOf(t *testing.T, path string) string {
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	copied := newPath(t)
	require.NoError(t, os.WriteFile(copied, content, 0o600))
	return copied
}

func requireRefused(t *testing.T, copied, original string) {
	t.Helper()
	_, err := boltstore.OpenWait(t.Context(), copied)
	for _, err := range []error{err, boltstore.CheckOriginal(t.Context(), copied)} {
		var refusal *boltstore.CopyError
		require.ErrorAs(t, err, &refusal)
		require.Equal(t, boltstore.CopyError{Path: copied, Original: original}, *refusal)
	}
}

func TestACopyIsRefusedWhileItsOriginalExists(t *testing.T) {
	original := newPath(t)
	store := use(t, original)
	copied := copyOf(t, original)
	requireRefused(t, copied, original)

	require.NoError(t, store.Commit(t.Context(), []provisioning.Record{{Key: "b", Value: []byte("2")}}))
	require.NoError(t, store.Close())
	requireRefused(t, copied, original)
	requireRefused(t, copyOf(t, copied), original)
	for _, err := range boltstore.ReadOnly(copied).Load(t.Context()) {
		require.NoError(t, err, "it can still be read")
	}
	require.NoError(t, boltstore.CheckOriginal(t.Context(), original))
}

func TestACopyOpensOnceItsOriginalIsOfNoUse(t *testing.T) {
	for name, end := range map[string]func(t *testing.T, original string){
		"deleted": func(t *testing.T, original string) { require.NoError(t, os.Remove(original)) },
		"renamed": func(t *testing.T, original string) { require.NoError(t, os.Rename(original, original+".old")) },
		"damaged": func(t *testing.T, original string) { require.NoError(t, os.Truncate(original, 100)) },
		"replaced by a new store": func(t *testing.T, original string) {
			require.NoError(t, os.Remove(original))
			use(t, original)
		},
	} {
		t.Run(name, func(t *testing.T) {
			original := newPath(t)
			require.NoError(t, use(t, original).Close())
			copied := copyOf(t, original)
			end(t, original)
			require.Equal(t, provisioning.Place{Location: copied}, use(t, copied).Place())
			requireRefused(t, copyOf(t, copied), copied)
		})
	}
}

func TestAnotherNameOfTheSameFileIsNoCopy(t *testing.T) {
	original, symbolic, hard := newPath(t), newPath(t), newPath(t)
	require.NoError(t, use(t, original).Close())
	if err := os.Symlink(original, symbolic); err != nil {
		t.Skip("this system has no symbolic links:", err)
	}
	store := use(t, symbolic)
	require.Equal(t, provisioning.Place{Location: original}, store.Place())
	require.NoError(t, store.Close())
	require.NoError(t, os.Link(original, hard))
	use(t, hard)
}

func TestEachBackupHasAMarkOfItsOwn(t *testing.T) {
	store := use(t, newPath(t))
	marks := map[string]bool{store.Place().BackupMark: true}
	for range 2 {
		backup := newPath(t)
		require.NoError(t, store.Backup(t.Context(), backup))
		view := boltstore.ReadOnly(backup)
		for _, err := range view.Load(t.Context()) {
			require.NoError(t, err)
		}
		mark := view.(provisioning.PlacedStore).Place().BackupMark
		require.False(t, marks[mark])
		marks[mark] = true

		restored := copyOf(t, backup) // while both the backup and its source exist
		require.NoError(t, use(t, restored).Close())
		store = use(t, restored)
		require.Equal(t, provisioning.Place{Location: restored, BackupMark: mark}, store.Place())
		requireRefused(t, copyOf(t, restored), restored)
	}
}

func TestAFileOfFormat1IsProtectedFromItsFirstCommit(t *testing.T) {
	original := copyOf(t, "testdata/format-1.db")
	require.NoError(t, boltstore.CheckOriginal(t.Context(), copyOf(t, original)))
	require.Equal(t, provisioning.Place{Location: original}, use(t, original).Place())
	requireRefused(t, copyOf(t, original), original)
}
