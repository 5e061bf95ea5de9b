//go:build proof

// This file keeps the limits that lose work or data below their ceilings, and the manual's list of them complete.

package judge

import (
	"cmp"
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

// falseAlarm is the probability that other stories, such as those of make hunt, exceed the result of mostExpected although the
// library is unchanged. It applies to each ceiling by itself.
const falseAlarm = 0.005

// line returns the line of the manual that names a loss, or "" if the limit is none.
func (l limit) line() string {
	if line, _, _ := strings.Cut(string(l), ", "); losses[line] {
		return line
	}
	return ""
}

// hasKnownResults reports whether the judge knows which stories meet a limit, and how many do in each test.
func (l limit) hasKnownResults() bool {
	return l.line() != "" || l == missedImage || l == haltedGoodImage
}

// counts has the number of stories that have met each limit.
type counts map[limit]int

// A measurement is what a run of one test has counted.
type measurement struct {
	stories int
	counts  counts
}

// ceiling returns how many stories of a run may meet a limit.
func (m measurement) ceiling(l limit, runs int) int {
	most := mostExpected(m.counts[l], m.stories, runs)
	if perThousand, isCapped := caps[l]; isCapped {
		return min(most, perThousand*max(runs, 1000)/1000)
	}
	return most
}

// mostExpected returns how often something may occur in runs stories, if it was counted count times in a number of others.
//
// Both the measured stories and the new ones are samples. The quantile of the beta-binomial distribution, with Jeffreys' prior,
// allows for the chance in both, so it needs no further margin. For example, 0 in 1,000 allows 5 in another 1,000.
func mostExpected(count, stories, runs int) int {
	a := float64(count) + 0.5
	b := float64(stories-count) + 0.5
	n := float64(runs)
	covered := 0.0
	for most := range runs {
		k := float64(most)
		logChoices := -math.Log(n+1) - logBeta(k+1, n-k+1)
		covered += math.Exp(logChoices + logBeta(k+a, n-k+b) - logBeta(a, b))
		if covered >= 1-falseAlarm {
			return most
		}
	}
	return runs
}

func logBeta(a, b float64) float64 {
	logGamma := func(x float64) float64 {
		y, _ := math.Lgamma(x) // the sign is positive for x > 0
		return y
	}
	return logGamma(a) + logGamma(b) - logGamma(a+b)
}

// judgeLimits reports how many stories have met each limit, and fails if one is above its ceiling.
func (s sample) judgeLimits(m measurement, met counts) {
	s.t.Helper()
	for _, l := range slices.Sorted(maps.Keys(met)) {
		ceiling := mostExpected(cmp.Or(unusualCaps[l], usualCap), 1000, s.runs)
		if l.hasKnownResults() {
			ceiling = m.ceiling(l, s.runs)
		}
		verify.AtMost(s.t, "runs that allow that "+string(l), met[l], ceiling)
	}
}

// checkCeilings fails if the full form would pass although each of its stories met a loss. That needs no story, so the short form
// checks it too.
func (s sample) checkCeilings(m measurement) {
	s.t.Helper()
	if m.stories == 0 {
		s.t.Errorf("the test has no ceilings: run it with -verify, and add its counts to ceilings_test.go")
		return
	}
	commonest := slices.Max(append(slices.Collect(maps.Values(m.counts)), 0))
	if mostExpected(commonest, m.stories, s.length.full) >= s.length.full {
		s.t.Errorf("a ceiling cannot fail, because a count of %d in %d allows all %d stories of the full form", commonest, m.stories, s.length.full)
	}
}

// The expected values were computed separately, with exact fractions.
func TestMostExpected(t *testing.T) {
	for _, c := range []struct{ count, stories, runs, want int }{
		{0, 1000, 1000, 5}, {0, 62, 1000, 63}, {92, 1000, 1000, 128}, {92, 1000, 7, 3}, {13, 25, 40, 33}, {13, 25, 1, 1}, {32, 100, 100, 50}, {100, 100, 100, 100},
	} {
		assert.Equal(t, c.want, mostExpected(c.count, c.stories, c.runs), "%+v", c)
	}
}

// failureCounter is a test that survives its failures.
type failureCounter struct {
	testing.TB
	failures int
}

func (c *failureCounter) Errorf(string, ...any) { c.failures++ }

// otherLoss stands for the losses that a test has never met.
var otherLoss = lostHead + ", or any other loss that was not counted"

// With -v, this test lists all ceilings.
func TestEachCeilingCanFail(t *testing.T) {
	for _, test := range slices.Sorted(maps.Keys(measured)) {
		m := measured[test]
		failures := func(l limit, stories int) int {
			c := &failureCounter{TB: t}
			sample{t: c, runs: m.stories}.judgeLimits(m, counts{l: stories})
			return c.failures
		}
		for _, l := range append(slices.Sorted(maps.Keys(m.counts)), otherLoss) {
			ceiling := m.ceiling(l, m.stories)
			t.Logf("%s: %d of %d stories were counted, and %d may be: %s", test, m.counts[l], m.stories, ceiling, l)
			assert.Less(t, ceiling, m.stories, "%s: %s", test, l)
			assert.Zero(t, failures(l, ceiling), "%s: %s", test, l)
			assert.Equal(t, 1, failures(l, ceiling+1), "%s: %s", test, l)
		}
		assert.Equal(t, 1, failures(restingTask, m.stories), "a limit that loses nothing has a ceiling too")
	}
}

func TestACapLimitsTheCeilingOfAShortMeasurement(t *testing.T) {
	short := measurement{stories: 62}
	assert.Equal(t, caps[lossInTurn], short.ceiling(lossInTurn, 1000))
	assert.Equal(t, 3*caps[lossInTurn], short.ceiling(lossInTurn, 3000))

	capped := map[string]bool{}
	for l := range caps {
		capped[l.line()] = true
	}
	assert.Equal(t, losses, capped, "each loss needs a cap")
}

func TestACeilingThatCannotFailIsAMistake(t *testing.T) {
	failures := func(m measurement, full int) int {
		c := &failureCounter{TB: t}
		sample{t: c, length: length{full: full}}.checkCeilings(m)
		return c.failures
	}
	frequent := measurement{25, counts{lateDeath: 13}}
	assert.Zero(t, failures(frequent, 40))
	assert.Equal(t, 1, failures(frequent, 5))
	assert.Equal(t, 1, failures(measurement{}, 1000), "nothing was measured")
}

var (
	measurementLine = regexp.MustCompile(`(?m)^\+?\t"([^"]+)": +\{(\d+), (.*)\},$`)
	namedCount      = regexp.MustCompile(`(\w+): (\d+)`)
	capLine         = regexp.MustCompile(`(?m)^\+?\t(\w+): +(\d+),`)
)

// readCaps returns the lowest cap of each name in the source of the table, or in patches of it.
func readCaps(t *testing.T, text []byte) map[string]int {
	lowest := map[string]int{}
	for _, entry := range capLine.FindAllStringSubmatch(string(text), -1) {
		n, err := strconv.Atoi(entry[2])
		require.NoError(t, err)
		if before, found := lowest[entry[1]]; !found || n < before {
			lowest[entry[1]] = n
		}
	}
	return lowest
}

// readMeasurements returns the measurements of each test in the source of the table, or in patches of it. The keys of their counts
// are the Go names of the limits.
func readMeasurements(t *testing.T, text []byte) map[string][]measurement {
	number := func(digits string) int {
		n, err := strconv.Atoi(digits)
		require.NoError(t, err)
		return n
	}
	all := map[string][]measurement{}
	for _, line := range measurementLine.FindAllStringSubmatch(string(text), -1) {
		m := measurement{number(line[2]), counts{}}
		for _, entry := range namedCount.FindAllStringSubmatch(line[3], -1) {
			m.counts[limit(entry[1])] = number(entry[2])
		}
		all[line[1]] = append(all[line[1]], m)
	}
	return all
}

// raisedCeilings returns the limits that m allows more often than an earlier measurement did. A limit that the earlier one lacks
// had a count of 0.
func (m measurement) raisedCeilings(earlier measurement) []limit {
	const runs = 1000
	var raised []limit
	for _, l := range append(slices.Sorted(maps.Keys(m.counts)), otherLoss) {
		if m.ceiling(l, runs) > earlier.ceiling(l, runs) {
			raised = append(raised, l)
		}
	}
	return raised
}

func TestCeilingsOnlyFall(t *testing.T) {
	const file = "ceilings_test.go"
	source, err := os.ReadFile(file)
	require.NoError(t, err)
	present := readMeasurements(t, source)
	require.Len(t, present, len(measured), "write each measurement on a line of its own")
	presentCaps := readCaps(t, source)
	require.Len(t, presentCaps, len(caps), "write each cap as a number on a line of its own")

	if err := exec.Command("git", "rev-parse", "HEAD").Run(); err != nil {
		t.Skipf("this copy of the source has no history: %v", err)
	}
	patches, err := exec.Command("git", "log", "--patch", "--no-color", "--format=", "--", file).Output()
	require.NoError(t, err)
	for name, lowest := range readCaps(t, patches) {
		assert.LessOrEqual(t, presentCaps[name], lowest, "the cap of %s has been lower", name)
	}
	history := readMeasurements(t, patches)
	for test, now := range present {
		for _, earlier := range history[test] {
			assert.Empty(t, now[0].raisedCeilings(earlier), "these ceilings of %s have been lower", test)
		}
	}
}

func TestARaisedCeilingIsNoticed(t *testing.T) {
	raised := func(before, after string) []limit {
		versions := readMeasurements(t, []byte("+\t\"Tasks\": {"+before+"},\n\t\"Tasks\":   {"+after+"},\n"))["Tasks"]
		require.Len(t, versions, 2)
		return versions[1].raisedCeilings(versions[0])
	}
	assert.Empty(t, raised("250, counts{unluckyTask: 4}", "1000, counts{unluckyTask: 20}"), "a longer run")
	assert.Equal(t, []limit{"unluckyTask"}, raised("250, counts{unluckyTask: 4}", "250, counts{unluckyTask: 5}"))
	assert.Equal(t, []limit{"unluckyTask"}, raised("250, nil", "250, counts{unluckyTask: 1}"))
	assert.NotEmpty(t, raised("250, nil", "100, nil"), "a shorter run")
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

func TestPromisesNameEachShortcoming(t *testing.T) {
	page, err := os.ReadFile("../../../../docs/promises.md")
	require.NoError(t, err)
	_, section, found := strings.Cut(string(page), "\n### Known shortcomings\n")
	require.True(t, found)
	section, _, _ = strings.Cut(section, "\n#")
	var named []limit
	for _, item := range regexp.MustCompile(`(?m)^- \*\*(\w)([^.]*)\.`).FindAllStringSubmatch(section, -1) {
		named = append(named, limit(strings.ToLower(item[1])+item[2]))
	}
	assert.Subset(t, named, shortcomings)
}
