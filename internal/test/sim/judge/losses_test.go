//go:build proof

// This file keeps the limits that lose work or data below their ceilings, and the manual's list of them complete.

package judge

import (
	"maps"
	"math"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/verify"
)

const (
	ceilingBase = 1000 // stories
	// falseAlarm is the probability that a short run fails although a loss is exactly at its ceiling.
	falseAlarm = 1e-4
)

// line returns the line of the manual that names a loss, or "" if the limit is none.
func (l limit) line() string {
	if line, _, _ := strings.Cut(string(l), ", "); losses[line] {
		return line
	}
	return ""
}

// judgeLimits reports how many stories have met each limit, and fails if a loss is above its ceiling.
func (v verdict) judgeLimits(t testing.TB, runs int) {
	for _, l := range slices.Sorted(maps.Keys(v.limits)) {
		if figure := "runs that allow that " + string(l); l.line() == "" {
			verify.Note(t, figure, v.limits[l])
		} else {
			verify.AtMost(t, figure, v.limits[l], mostLossyRuns(ceilings[l], runs))
		}
	}
}

// mostLossyRuns returns how many stories of a run may meet a loss. A short run gets a quantile of the binomial distribution
// instead of its share: at a ceiling of 100, one story in five is no sign of a change, but five in five are.
func mostLossyRuns(ceiling, runs int) int {
	if runs >= ceilingBase {
		return ceiling * runs / ceilingBase
	}
	p := float64(ceiling) / ceilingBase
	logChance, covered := float64(runs)*math.Log1p(-p), 0.0
	for k := range min(ceiling, runs) {
		if covered += math.Exp(logChance); covered >= 1-falseAlarm {
			return k
		}
		logChance += math.Log(float64(runs-k) / float64(k+1) * p / (1 - p))
	}
	return min(ceiling, runs)
}

func TestMostLossyRuns(t *testing.T) {
	for _, c := range []struct{ ceiling, runs, want int }{
		{0, 12, 0}, {100, 1, 1}, {100, 5, 4}, {10, 12, 3}, {500, 100, 68}, {100, 999, 100}, {100, 1000, 100}, {100, 3000, 300},
	} {
		assert.Equal(t, c.want, mostLossyRuns(c.ceiling, c.runs), "%+v", c)
	}
}

// failureCounter is a test that survives its failures.
type failureCounter struct {
	testing.TB
	failures int
}

func (c *failureCounter) Errorf(string, ...any) { c.failures++ }

func TestALossAboveItsCeilingFails(t *testing.T) {
	failures := func(l limit, stories int) int {
		c := &failureCounter{TB: t}
		verdict{limits: map[limit]int{l: stories}}.judgeLimits(c, ceilingBase)
		return c.failures
	}
	capped := map[string]bool{}
	for l, ceiling := range ceilings {
		assert.Less(t, ceiling, ceilingBase, l)
		assert.Zero(t, failures(l, ceiling), l)
		assert.Equal(t, 1, failures(l, ceiling+1), l)
		capped[l.line()] = true
	}
	assert.Equal(t, losses, capped, "each loss needs a ceiling")
	assert.Zero(t, failures(slowRank, ceilingBase), "it costs only money")
}

// readCeilings returns the lowest ceiling of each name in the source of the table, or in patches of it.
func readCeilings(t *testing.T, text []byte) map[string]int {
	lowest := map[string]int{}
	for _, entry := range regexp.MustCompile(`(?m)^\+?\t(\w+): +(\d+),`).FindAllStringSubmatch(string(text), -1) {
		n, err := strconv.Atoi(entry[2])
		require.NoError(t, err)
		if before, found := lowest[entry[1]]; !found || n < before {
			lowest[entry[1]] = n
		}
	}
	return lowest
}

func TestCeilingsOnlyFall(t *testing.T) {
	const file = "ceilings_test.go"
	source, err := os.ReadFile(file)
	require.NoError(t, err)
	present := readCeilings(t, source)
	require.Len(t, present, len(ceilings), "write each ceiling as a number on a line of its own")

	if err := exec.Command("git", "rev-parse", "HEAD").Run(); err != nil {
		t.Skipf("this copy of the source has no history: %v", err)
	}
	history, err := exec.Command("git", "log", "--patch", "--no-color", "--format=", "--", file).Output()
	require.NoError(t, err)
	for name, lowest := range readCeilings(t, history) {
		assert.LessOrEqual(t, present[name], lowest, "the ceiling of %s has been lower", name)
	}
}

// The manual marks the losses of the judge with a dagger. The first sentence of such an item is the line of the loss.
func TestPromisesNameEachLoss(t *testing.T) {
	page, err := os.ReadFile("../../../../docs/promises.md")
	require.NoError(t, err)
	var named []string
	for _, item := range regexp.MustCompile(`(?m)^- † (\w)([^.]*)\.`).FindAllStringSubmatch(string(page), -1) {
		named = append(named, strings.ToLower(item[1])+item[2])
	}
	assert.ElementsMatch(t, slices.Collect(maps.Keys(losses)), named)
}

func TestAHarmfulRareLimitIsALoss(t *testing.T) {
	for _, l := range rareLimits {
		assert.True(t, limit(l.reason).line() != "" || slices.Contains(harmlessOffences, l.offence), "%v: %s", l.stories, l.offence)
	}
}
