//go:build unix

// Package idle compares what an idle cluster costs with what it did in a release.
package idle

import (
	"flag"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var against = flag.String("against", "", "the commit to compare with; needs git history")

const (
	root      = "../../../.."
	directory = "./internal/test/bench/idle"
	runs      = 5
	mostShare = 1.0 / 3
)

func run(t *testing.T, dir string, words ...string) string {
	command := exec.Command(words[0], words[1:]...)
	command.Dir = dir
	output, err := command.CombinedOutput()
	require.NoError(t, err, "%s", output)
	return string(output)
}

func build(t *testing.T, tree string) (binary string) {
	binary = filepath.Join(t.TempDir(), "idle.test")
	run(t, tree, "go", "test", "-c", "-o", binary, directory)
	return binary
}

func hourOf(t *testing.T, binary string, c cluster) time.Duration {
	took, err := time.ParseDuration(strings.Fields(run(t, ".", binary, "-test.run", "TestHour/"+c.name, "-hours", "5"))[2])
	require.NoError(t, err)
	return took
}

func TestAgainstARelease(t *testing.T) {
	if *against == "" {
		t.Skip("make bench ONLY=idle runs it")
	}
	tree := t.TempDir()
	run(t, root, "sh", "-ec", `git archive "$1" | tar -xC "$2"; mkdir -p "$2/$3"; cp "$3/hour_test.go" "$2/$3"`, "sh", *against, tree, directory)
	released, present := build(t, tree), build(t, root)

	fmt.Printf("| cluster | %s | now | share |\n|---|---|---|---|\n", *against)
	for _, c := range clusters {
		var before, after []time.Duration
		for range runs {
			before, after = append(before, hourOf(t, released, c)), append(after, hourOf(t, present, c))
		}
		was, is := slices.Min(before), slices.Min(after) // other programs can only add to the time
		share := float64(is) / float64(was)
		fmt.Printf("| %s | %v | %v | %.2f |\n", c.name, was.Round(time.Millisecond), is.Round(time.Millisecond), share)
		assert.LessOrEqual(t, share, mostShare, c.name)
	}
}
