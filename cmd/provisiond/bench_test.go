//go:build linux

package main

import (
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"
)

// The benchmark speaks the file and the protocols by itself, so a change of either could break it unnoticed. Its
// test is here, where the binary needs no build. Its verdicts do not count, because phases this short overlap.
func TestTheBenchmarkRunsToItsEnd(t *testing.T) {
	if _, err := os.Stat("../../internal/test/bench/fleet"); err != nil {
		t.Skip("the benchmark is in the root module:", err)
	}
	t.Parallel()
	program, err := os.Executable()
	require.NoError(t, err)
	cmd := exec.CommandContext(t.Context(), "go", "run", "./internal/test/bench/fleet", "-provisiond", program, "-dir", t.TempDir(),
		"-machines", "3", "-kinds", "jobs,booted", "-interval", "300ms", "-boot", "0", "-job", "3s", "-patience", "5m")
	cmd.Dir = "../.."
	cmd.Env = append(cmd.Environ(), "BE_PROVISIOND=1")
	out, err := cmd.CombinedOutput()
	require.Contains(t, string(out), "ok    3 jobs: machines left: 0", err)
	require.Contains(t, string(out), "ok    3 booted: machines left: 0", err)
}
