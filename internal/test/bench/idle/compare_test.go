//go:build unix

// Package idle compares what an idle cluster costs with what it did in a release.
package idle

import (
	"cmp"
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

func hourOf(t *testing.T, binary, test string, hours int) time.Duration {
	took, err := time.ParseDuration(strings.Fields(run(t, ".", binary, "-test.run", test, "-hours", fmt.Sprint(hours)))[2])
	require.NoError(t, err)
	return took
}

// comparison has the test binaries of the release and of the working tree.
type comparison struct{ released, present string }

// newComparison takes the files of this package that the release can compile.
func newComparison(t *testing.T, files ...string) comparison {
	if *against == "" {
		t.Skip("make bench ONLY=idle runs it")
	}
	tree := t.TempDir()
	run(t, root, "sh", "-ec", `git archive "$1" | tar -xC "$2"; mkdir -p "$2/$3"`, "sh", *against, tree, directory)
	for _, file := range files {
		run(t, ".", "cp", file, filepath.Join(tree, directory))
	}
	fmt.Printf("| cluster | %s | now | share |\n|---|---|---|---|\n", *against)
	return comparison{build(t, tree), build(t, root)}
}

// measure runs a test with both binaries in turn, so that each pair meets the same load.
func (c comparison) measure(t *testing.T, test string, pairs, hours int) (before, after []time.Duration) {
	for range pairs {
		before, after = append(before, hourOf(t, c.released, test, hours)), append(after, hourOf(t, c.present, test, hours))
	}
	return before, after
}

func printRow(name string, was, is time.Duration, share float64) {
	fmt.Printf("| %s | %v | %v | %.2f |\n", name, was.Round(time.Millisecond), is.Round(time.Millisecond), share)
}

func median[T cmp.Ordered](all []T) T { return slices.Sorted(slices.Values(all))[len(all)/2] }

func TestAgainstARelease(t *testing.T) {
	both := newComparison(t, "hour_test.go")
	for _, c := range clusters {
		before, after := both.measure(t, "TestHour/"+c.name, 5, 5)
		was, is := slices.Min(before), slices.Min(after) // other programs can only add to the time
		share := float64(is) / float64(was)
		printRow(c.name, was, is, share)
		assert.LessOrEqual(t, share, 1.0/3, c.name)
	}
}

// Two runs of one binary can differ by half on a busy computer. So this takes the median of many short pairs.
func TestAManagerAgainstARelease(t *testing.T) {
	before, after := newComparison(t, "hour_test.go", "manager_test.go").measure(t, "TestManagedHour", 41, 2)
	var shares []float64
	for i := range before {
		shares = append(shares, float64(after[i])/float64(before[i]))
	}
	printRow(managedCluster, median(before), median(after), median(shares))
	assert.LessOrEqual(t, median(shares), 1.10)
}
