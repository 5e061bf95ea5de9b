//go:build unix

// This file compares the simulations with those of another commit. So this package may use only the API that both have.

package idle

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

var base = flag.String("base", "", "the commit with which TestCompare compares the working tree")

// TestCompare runs each simulation in both versions alternately, so that a busy computer slows both down, and prints the best
// run of each.
func TestCompare(t *testing.T) {
	if *base == "" {
		t.Skip("it needs the flag -base")
	}
	const rounds = 7
	programs := [2]string{buildAt(t, *base), buildIn(t, ".")}
	for _, s := range simulations {
		t.Run(s.name, func(t *testing.T) {
			var times, allocations [2][]int64
			for range rounds {
				for i, program := range programs {
					took, allocated := s.runIn(t, program)
					times[i] = append(times[i], took)
					allocations[i] = append(allocations[i], allocated)
				}
			}
			was, is := slices.Min(times[0]), slices.Min(times[1])
			fmt.Printf("%s: %v and %d allocations at %s, %v and %d now, which is %.2f times as fast\n", s.name,
				time.Duration(was).Round(time.Millisecond), slices.Min(allocations[0]), *base,
				time.Duration(is).Round(time.Millisecond), slices.Min(allocations[1]), float64(was)/float64(is))
		})
	}
}

// buildAt builds the present files of this package against a commit.
func buildAt(t *testing.T, commit string) (program string) {
	tree := t.TempDir()
	run(t, "../../../..", "git", "archive", "-o", filepath.Join(tree, "commit.tar"), commit)
	run(t, tree, "tar", "-xf", "commit.tar")
	dir := filepath.Join(tree, "internal/test/bench/compared")
	require.NoError(t, os.CopyFS(dir, os.DirFS(".")))
	return buildIn(t, dir)
}

func buildIn(t *testing.T, dir string) (program string) {
	program = filepath.Join(t.TempDir(), "idle.test")
	run(t, dir, "go", "test", "-c", "-o", program)
	return program
}

func (s simulation) runIn(t *testing.T, program string) (nanoseconds, allocations int64) {
	output := run(t, ".", program, "-test.run", "^TestSimulatedHour$/^"+s.name+"$", "-hours", strconv.Itoa(*hours))
	_, err := fmt.Sscanf(output, simulatedLine, new(string), &nanoseconds, &allocations)
	require.NoError(t, err, output)
	return nanoseconds, allocations
}

func run(t *testing.T, dir, name string, args ...string) string {
	command := exec.CommandContext(t.Context(), name, args...)
	command.Dir = dir
	output, err := command.CombinedOutput()
	require.NoError(t, err, "%s", output)
	return string(output)
}
