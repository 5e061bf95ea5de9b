//go:build scripts

package members

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// The provider may cut the power as soon as a drain has ended, so the last flush has to come after the last write.
func TestScript_ADrainEndsWithAFlushOfTheDisks(t *testing.T) {
	bin := t.TempDir()
	slowSync := "#!/bin/sh\n" + note + `[ $# != 0 ] || [ ! -e "$OUT/$SWACTOR_NODE.terms" ] || { sleep 3; note flushes; }`
	require.NoError(t, os.WriteFile(filepath.Join(bin, "sync"), []byte(slowSync), 0o755))
	l := newLab(t, []Group{{ID: "job"}}, []int{1}, []Commands{{Command: commandOf("")}}, "PATH", bin+":"+os.Getenv("PATH"))
	l.run()
	first := l.awaitUp("job", 0, 0)
	l.awaitLine("job-0.starts", 1)

	require.NoError(t, l.c.Retire(t.Context(), first.Key, "routine"))
	l.awaitUp("job", 0, first.Key.Attempt)
	require.Len(t, l.lines("job-0.flushes"), 1)
}
