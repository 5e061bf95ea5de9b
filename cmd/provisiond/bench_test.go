//go:build linux

package main

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The benchmark speaks the file and the protocols by itself, so a change of either could break it unnoticed. Its
// test is here, where the binary needs no build. Its verdicts do not count, because phases this short overlap.
func TestTheBenchmarkRunsToItsEnd(t *testing.T) {
	if _, err := os.Stat("../../internal/test/bench/fleet"); err != nil {
		t.Skip("the benchmark is in the root module:", err)
	}
	if testing.Short() {
		t.Skip("it takes over a minute; make bench-test runs it")
	}
	t.Parallel()
	program, err := os.Executable()
	require.NoError(t, err)
	for _, kinds := range []string{"fixed,checked,booted,jobs,overload", "shipped"} { // shipped waits for a quiet minute
		t.Run(kinds, func(t *testing.T) {
			t.Parallel()
			cmd := exec.CommandContext(t.Context(), "go", "run", "./internal/test/bench/fleet", "-provisiond", program, "-dir", t.TempDir(),
				"-machines", "10", "-kinds", kinds, "-interval", "500ms", "-boot", "0", "-job", "5s", "-patience", "5m")
			cmd.Dir = "../.."
			cmd.Env = append(cmd.Environ(), "BE_PROVISIOND=1")
			out, err := cmd.CombinedOutput()
			t.Logf("%s", out)
			for kind := range strings.SplitSeq(kinds, ",") {
				require.Contains(t, string(out), "ok    10 "+kind+": machines left: 0", err)
			}
		})
	}
}
