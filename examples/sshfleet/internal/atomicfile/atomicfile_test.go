package atomicfile

import (
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
)

// onlyFile checks that nobody else can read the file, and that no draft is left.
func onlyFile(t *testing.T, path string) {
	t.Helper()
	info, err := os.Stat(path)
	require.NoError(t, err)
	require.Zero(t, info.Mode().Perm()&0o077)
	entries, err := os.ReadDir(filepath.Dir(path))
	require.NoError(t, err)
	require.Len(t, entries, 1)
}

func TestCreateHappensOnce(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	var running sync.WaitGroup
	var winner atomic.Int32
	for i := range 8 {
		running.Go(func() {
			err := Create(path, []byte{byte(i)})
			if err == nil && !winner.CompareAndSwap(0, int32(i)+1) || err != nil && !os.IsExist(err) {
				t.Errorf("%d: %v", i, err)
			}
		})
	}
	running.Wait()
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, []byte{byte(winner.Load() - 1)}, content)
	onlyFile(t, path)
}

func TestWriteReplaces(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	var got string
	require.ErrorIs(t, ReadJSON(path, &got), fs.ErrNotExist)
	for _, value := range []string{"a", "b"} {
		require.NoError(t, WriteJSON(path, value))
		require.NoError(t, ReadJSON(path, &got))
		require.Equal(t, value, got)
	}
	onlyFile(t, path)
}
