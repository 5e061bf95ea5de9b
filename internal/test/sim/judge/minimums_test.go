//go:build proof

// This file checks that the stories of a test have done enough. Without it, a test whose stories no longer reach
// the trouble that it is about would still pass.

package judge

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/verify"
)

// A length is the number of stories that a test plays in each of its forms.
type length struct{ full, short int }

// A sample is what the stories of one test have shown together.
type sample struct {
	t      testing.TB
	length length
	runs   int // the number of stories that were played
	seen   map[incident]int
}

// A minimum returns how many cases a number of stories has to have.
type minimum func(runs int) int

func always(least int) minimum { return func(int) int { return least } }

func perStory(cases int) minimum { return func(runs int) int { return cases * runs } }

func oneIn(stories int) minimum { return func(runs int) int { return runs / stories } }

func moreThanOneIn(stories int) minimum { return func(runs int) int { return runs/stories + 1 } }

// atLeast demands that a figure reaches its minimum.
//
// A case that occurs in one story of 50 cannot be demanded of seven stories, so such a minimum applies only to longer
// runs. If even the full form were too short for it, it could never fail. Every run reports that mistake, however short.
func (s sample) atLeast(figure string, got int, least minimum) {
	s.t.Helper()
	if least(s.length.full) < 1 {
		s.t.Errorf("the minimum of %s cannot fail, because it is 0 for the %d stories of the full form", figure, s.length.full)
	}
	if target := least(s.runs); target > 0 {
		verify.AtLeast(s.t, figure, got, target)
	}
}

// hasCases demands that each of the cases reaches the minimum.
func (s sample) hasCases(least minimum, cases ...incident) {
	s.t.Helper()
	for _, what := range cases {
		s.atLeast("cases of "+string(what), s.seen[what], least)
	}
}

// hasIncidents demands that each of the incidents reaches the minimum.
func (s sample) hasIncidents(least minimum, all incidents) {
	s.t.Helper()
	s.hasCases(least, slices.Sorted(maps.Keys(all))...)
}

// noteCases reports how often the cases have occurred, without a bound.
func (s sample) noteCases(cases ...incident) {
	s.t.Helper()
	for _, what := range cases {
		verify.Note(s.t, "cases of "+string(what), s.seen[what])
	}
}

func TestAMinimumThatCannotFailIsAMistake(t *testing.T) {
	failures := func(l length, runs, got int) int {
		c := &failureCounter{TB: t}
		sample{t: c, length: l, runs: runs}.atLeast("reboots", got, oneIn(50))
		return c.failures
	}
	long := length{full: 100, short: 7}
	assert.Zero(t, failures(long, 100, 2))
	assert.Equal(t, 1, failures(long, 100, 1))
	assert.Zero(t, failures(long, 7, 0), "seven stories need no reboot")
	assert.Equal(t, 1, failures(length{full: 49, short: 7}, 7, 5), "neither form needs a reboot")
}

// The methods of sample reject a bound that cannot fail. A test that called package verify itself would escape that check.
func TestEachBoundIsSetThroughASample(t *testing.T) {
	bound := regexp.MustCompile(`verify\.At(Least|Most)\(`)
	files, err := filepath.Glob("*.go")
	require.NoError(t, err)
	var callers []string
	for _, file := range files {
		source, err := os.ReadFile(file)
		require.NoError(t, err)
		for range bound.FindAll(source, -1) {
			callers = append(callers, file)
		}
	}
	assert.Equal(t, []string{"losses_test.go", "minimums_test.go"}, callers, "use sample.atLeast for a minimum, and a limit for a ceiling")
}
