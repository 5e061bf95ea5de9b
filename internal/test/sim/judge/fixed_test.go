//go:build proof

// This file has the stories of the short forms and their results. A short form plays too few stories for a ceiling: seven stories
// cannot tell a loss in 1% of them from one in 10%. But a story repeats exactly, so it may meet only the losses that it is known to meet.

package judge

import (
	"cmp"
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/swactor/provisioning/internal/test/verify"
)

// results has the losses that each story is known to meet, by the number of the story.
type results map[int][]limit

// knownResults has the chosen stories of each short form. A short form plays these, and fills up with the first stories of
// the usual seed. A story that is not listed meets no loss. If it has an image under test, a bad one is halted and a good one is not.
//
// If a change gives a story a new loss, read its log with -story N -log -v. Before you add the loss here, run the full form of
// that test, whose ceiling says whether the loss has become more frequent.
var knownResults = map[string]results{
	"BlockedJobs":          {100002: {briefTrial}},
	"Clusters/drawn":       {100002: {slowCommand}, 100003: {slowCommand}, 100004: {slowCommand}},
	"Coincidences":         {100004: {drainInOutage}},
	"Doubts":               {100017: {copyOfIdleRun}, 100018: {slowCommand}},
	"FailingAgents":        {100004: {briefTrial, agedUnseen}},
	"Founders":             {100006: {slowCommand}},
	"JobService":           {100011: {briefTrial}},
	"JobThatEndsEachAgent": {100002: {briefTrial}},
	"NamedAgents":          {100005: {briefTrial}},
	"Reserve/pool":         {100002: {briefTrial}, 100007: {briefTrial}},
	"Reserve/scaler":       {100003: {briefTrial}},
	"Tasks/drawn":          {100012: {slowCommand}},

	// These short forms play a single story, so it has to be one without a loss.
	"Images/pool/flaky":         {100002: nil},
	"Images/pool/good":          {100003: nil},
	"Images/scaler/flaky":       {100002: nil},
	"Images/scaler/hanging":     {100003: nil},
	"Images/scaler/short-lived": {100003: nil},
}

// playsFixedStories reports whether this is a short form whose stories no flag has changed.
func playsFixedStories() bool {
	choosesOthers := *storyCount > 0 || *firstStory > 0 || verify.Seed() != 1
	return !verify.Full() && !choosesOthers
}

// storyNumbers returns the numbers of the chosen stories, and of as many further ones as it takes to have runs.
func storyNumbers(chosen results, runs int) []int {
	numbers := slices.Sorted(maps.Keys(chosen))
	first := cmp.Or(*firstStory, int(verify.Seed()%10_000)*100_000+1)
	for number := first; len(numbers) < runs; number++ {
		if _, isChosen := chosen[number]; !isChosen {
			numbers = append(numbers, number)
		}
	}
	return numbers
}

// judgeResult fails if a story meets a loss that it is not known to meet. A story that ends better than it used to still passes.
func (r results) judgeResult(t testing.TB, number int, met counts) {
	t.Helper()
	for _, l := range slices.Sorted(maps.Keys(met)) {
		if l.hasKnownResults() && !slices.Contains(r[number], l) {
			t.Errorf("-story %d has a loss that fixed_test.go does not list: %s", number, l)
		}
	}
	for _, l := range r[number] {
		if met[l] == 0 {
			t.Logf("-story %d no longer has this loss, so delete it from fixed_test.go: %s", number, l)
		}
	}
}

// check fails if all stories of a short form are known to meet the same loss, because it could then become no more frequent.
func (r results) check(t testing.TB, runs int) {
	t.Helper()
	if len(r) > runs {
		t.Errorf("%d stories are chosen, but the short form has only %d", len(r), runs)
	}
	known := counts{}
	for _, limits := range r {
		for _, l := range limits {
			known[l]++
		}
	}
	for _, l := range slices.Sorted(maps.Keys(known)) {
		if known[l] >= runs {
			t.Errorf("the short form cannot fail, so choose a story without this result: %s", l)
		}
	}
}

func TestAFixedStoryMayMeetOnlyItsKnownLosses(t *testing.T) {
	failures := func(number int, met counts) int {
		c := &failureCounter{TB: t}
		results{1: {loneMember}}.judgeResult(c, number, met)
		return c.failures
	}
	assert.Zero(t, failures(1, counts{loneMember: 1, restingTask: 1}))
	assert.Zero(t, failures(2, counts{}))
	assert.Zero(t, failures(1, counts{}), "a loss has gone")
	assert.Equal(t, 1, failures(1, counts{loneMember: 1, failedFounding: 1}))
	assert.Equal(t, 1, failures(2, counts{missedImage: 1}))
}

func TestAShortFormThatCannotFailIsAMistake(t *testing.T) {
	failures := func(runs int) int {
		c := &failureCounter{TB: t}
		results{1: {missedImage}}.check(c, runs)
		return c.failures
	}
	assert.Equal(t, 1, failures(1))
	assert.Zero(t, failures(2))
}
