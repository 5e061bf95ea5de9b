package boltstore

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

// The meta page of the commit of b never reaches the disk. The test shows that as the kernel does when it
// drops the page from its cache: the file has the old one again.
func TestMetaPageThatMayNotBeOnTheDiskIsWrittenAgain(t *testing.T) {
	for _, doubt := range []string{"a commit has failed", "the process has ended"} {
		t.Run(doubt, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "store")
			s := mustOpen(t, path)
			commit(t, s, put("a", "1"))
			onDisk := make([]byte, 2*os.Getpagesize())
			_, err := s.file.ReadAt(onDisk, 0)
			require.NoError(t, err)
			commit(t, s, put("b", "2"))
			if doubt == "a commit has failed" {
				require.Error(t, s.Commit(t.Context(), []provisioning.Record{put(strings.Repeat("k", 1<<16), "")}))
			} else {
				require.NoError(t, s.Close())
				s = mustOpen(t, path)
			}
			_, err = s.file.WriteAt(onDisk, 0)
			require.NoError(t, err)

			commit(t, s, put("c", "3"))
			require.Equal(t, map[string]string{"a": "1", "b": "2", "c": "3"}, load(t, s))
		})
	}
}
