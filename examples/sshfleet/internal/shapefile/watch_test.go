package shapefile

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func write(t *testing.T, path, text string) {
	t.Helper()
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
}

func counting(n int) string { return fmt.Sprintf("groups:\n- groupId: a\n  count: %d\n", n) }

// look returns the count of the first group, or -1 if nothing has changed.
func look(t *testing.T, w *Watcher) int {
	t.Helper()
	groups, changed, err := w.Look()
	require.NoError(t, err)
	if !changed {
		require.Nil(t, groups)
		return -1
	}
	return groups[0].Count
}

func TestWatchTellsOfAChangeOnce(t *testing.T) {
	path := filepath.Join(t.TempDir(), "fleet.yaml")
	write(t, path, counting(1))
	w, groups, err := Watch(path)
	require.NoError(t, err)
	require.Equal(t, 1, groups[0].Count)
	require.Equal(t, -1, look(t, w))

	write(t, path, counting(2))
	require.Equal(t, -1, look(t, w), "half a file may be valid")
	require.Equal(t, 2, look(t, w))
	require.Equal(t, -1, look(t, w))

	// An editor that writes another file and renames it.
	write(t, path+".new", counting(3))
	require.NoError(t, os.Rename(path+".new", path))
	require.Equal(t, -1, look(t, w))
	require.Equal(t, 3, look(t, w))
}

// The first half of a file that is written in two steps is ignored, although it
// is valid.
func TestWatchDoesNotBelieveHalfAFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "fleet.yaml")
	whole := counting(4) + "- groupId: b\n  count: 2\n"
	write(t, path, whole)
	w, _, err := Watch(path)
	require.NoError(t, err)
	for range 3 {
		write(t, path, counting(4)) // b is not written yet
		require.Equal(t, -1, look(t, w))
		write(t, path, whole)
		require.Equal(t, -1, look(t, w))
	}
	require.Equal(t, -1, look(t, w))
}

func TestWatchComplainsOnce(t *testing.T) {
	path := filepath.Join(t.TempDir(), "fleet.yaml")
	write(t, path, counting(1))
	w, _, err := Watch(path)
	require.NoError(t, err)
	quiet := func() { require.Equal(t, -1, look(t, w)) }

	write(t, path, "groups:\n- groupId: a\n  cuont: 2\n")
	quiet()
	_, changed, err := w.Look()
	require.ErrorContains(t, err, "cuont")
	require.False(t, changed)
	quiet()
	quiet()

	// Fixed by restoring the previous content.
	write(t, path, counting(1))
	quiet()
	require.Equal(t, 1, look(t, w))
	quiet()

	require.NoError(t, os.Remove(path))
	_, changed, err = w.Look()
	require.ErrorIs(t, err, os.ErrNotExist)
	require.False(t, changed)
	quiet()
	write(t, path, counting(1))
	quiet()
	require.Equal(t, 1, look(t, w), "it is back, which is worth a word")
	quiet()
}

func TestWatchRefusesABadStart(t *testing.T) {
	path := filepath.Join(t.TempDir(), "fleet.yaml")
	_, _, err := Watch(path)
	require.ErrorIs(t, err, os.ErrNotExist)
	write(t, path, "groups: 5")
	_, _, err = Watch(path)
	require.ErrorContains(t, err, "must be a list")
}
