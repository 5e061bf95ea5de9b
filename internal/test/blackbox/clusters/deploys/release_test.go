//go:build unix

// This file compares the deploys of drawn_test.go with those of a release.

package deploys

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/verify"
)

var against = flag.String("against", "", "the commit to compare with; needs git history")

// buildInRelease takes a commit and an empty directory.
const buildInRelease = `here=internal/test/blackbox/clusters/deploys
cd ../../../../..
git archive "$1" | tar -xC "$2"
rm -rf "$2/$here" "$2/internal/test/clusterworld"
tar -c $here/world_test.go $here/drawn_test.go internal/test/clusterworld | tar -xC "$2"
go test -C "$2" -c -o deploys.test ./$here`

func output(t *testing.T, program string, args ...string) string {
	text, err := exec.Command(program, args...).CombinedOutput()
	require.NoError(t, err, "%s", text)
	return string(text)
}

func TestAgainstARelease(t *testing.T) {
	if *against == "" {
		t.Skip("make bench ONLY=deploys runs it")
	}
	tree := t.TempDir()
	output(t, "sh", "-ec", buildInRelease, "sh", *against, tree)
	released, present := filepath.Join(tree, "deploys.test"), os.Args[0]

	t.Run("stories", func(t *testing.T) { compareOutcomes(t, released, present) })
	t.Run("cpu", func(t *testing.T) {
		var before, after []time.Duration
		for range 3 {
			before, after = append(before, costOf(t, released)), append(after, costOf(t, present))
		}
		verify.AtMost(t, "times the CPU time of the release", float64(slices.Min(after))/float64(slices.Min(before)), 1.2)
	})
}

type outcome struct {
	seconds     int
	callsPerson bool
}

const storyCount = 200

// outcomesOf returns the first n outcomes of the stories whose numbers match a pattern, each of which is played so many times.
func outcomesOf(t *testing.T, binary, pattern string, times, n int) []outcome {
	all := make([]outcome, n)
	text := strings.NewReader(output(t, binary, "-test.run", "TestDrawnDeploys/"+pattern, "-test.count", fmt.Sprint(times), "-stories", fmt.Sprint(storyCount)))
	for i := range all {
		_, err := fmt.Fscanf(text, outcomeFormat, new(int), &all[i].seconds, &all[i].callsPerson)
		require.NoError(t, err)
	}
	return all
}

// rangeOf plays a story again and again. If an accident comes just as a batch begins, chance decides which is first.
func rangeOf(t *testing.T, binary string, number int) (shortest, longest int) {
	const times = 8
	var seconds []int
	for _, o := range outcomesOf(t, binary, fmt.Sprintf("^%d$", number), times, times) {
		seconds = append(seconds, o.seconds)
	}
	return slices.Min(seconds), slices.Max(seconds)
}

func costOf(t *testing.T, binary string) time.Duration {
	took, err := time.ParseDuration(strings.Fields(output(t, binary, "-test.run", "TestALargeDeploy", "-machines", "400"))[0])
	require.NoError(t, err)
	return took
}

// compareOutcomes allows each batch one report more, because two runs of the same code differ by that much.
func compareOutcomes(t *testing.T, released, present string) {
	const reportSeconds, proxySeconds = 5, 20
	before, after := outcomesOf(t, released, ".", 1, storyCount), outcomesOf(t, present, ".", 1, storyCount)
	sums := make(map[string][2]int)
	for number, was := range before {
		s, is := drawStory(number), after[number]
		if was.callsPerson {
			continue
		}
		assert.False(t, is.callsPerson, "story %d calls a person: %+v", number, s)
		batches := 1 + (s.size+s.budget-2)/s.budget
		kind, most := "other deploys", was.seconds+batches*reportSeconds
		switch {
		case s.turn == 1 && (s.accident == preemption || s.accident == shortage):
			kind, most = "deploys that wait for a new canary", is.seconds
		case s.hasProxy:
			kind, most = "deploys behind a proxy", most+batches*proxySeconds
		}
		if is.seconds > most {
			wasShortest, wasLongest := rangeOf(t, released, number)
			shortest, longest := rangeOf(t, present, number)
			t.Logf("story %d took %d to %d s, and takes %d to %d s: %+v", number, wasShortest, wasLongest, shortest, longest, s)
			assert.LessOrEqual(t, shortest-wasLongest, most-was.seconds, "story %d is slower", number)
		}
		sums[kind] = [2]int{sums[kind][0] + was.seconds, sums[kind][1] + is.seconds}
	}
	require.Len(t, sums, 3)
	for kind, sum := range sums {
		t.Logf("%s take %.3f times as long", kind, float64(sum[1])/float64(sum[0]))
	}
}
