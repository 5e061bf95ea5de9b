//go:build proof

// Package judge runs a service through random trouble, and judges the library only by
// what the provider and the jobs saw. It uses the public API and reads none of the
// library's records.
//
// A new kind of trouble is one entry in incidents. A new demand is an offence. To see
// the shortest form of a story that fails, with its log, run
//
//	go test -tags proof ./internal/proof/judge -run G16 -story N
package judge

import (
	"flag"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/verify"
)

var (
	onlyStory  = flag.Int("story", 0, "play only this story, and shrink it if it fails")
	storyCount = flag.Int("stories", 0, "play so many stories, instead of 100, or 5,000 with -verify")
)

func TestProp_G16NoWorkIsKilled(t *testing.T) {
	if *onlyStory != 0 {
		explain(t, stories.Example(*onlyStory))
		return
	}
	runs := verify.Target(5000, 100)
	if *storyCount > 0 {
		runs = *storyCount
	}
	total := newVerdict()
	for i := range runs {
		number := int(verify.Seed()%10_000)*100_000 + i + 1
		v := play(t, stories.Example(number), nil)
		for _, o := range slices.Sorted(maps.Keys(v.counts)) {
			total.counts[o] += v.counts[o]
			t.Logf("-story %d: %s: %s", number, o, v.first[o])
		}
		for what, n := range v.seen {
			total.seen[what] += n
		}
	}
	verify.Note(t, "runs", runs)
	for _, o := range offences {
		verify.Exactly(t, string(o), total.counts[o], 0)
	}
	verify.AtLeast(t, "jobs", total.seen["job"], 20*runs)
	verify.AtLeast(t, "turns in a budget", total.seen["turn"], runs)
	verify.AtLeast(t, "turns for old age", total.seen["old age"], runs/10)
	verify.AtLeast(t, "returns to a better alternative", total.seen["return"], runs/10)
	for what := range incidents {
		require.Greater(t, total.seen[what], runs/10, "too rare: %s", what)
	}
}

// explain fails with the log of a story's worst offence, if it has one.
func explain(t *testing.T, s story) {
	v := play(t, s, nil)
	for _, o := range offences {
		if v.counts[o] > 0 {
			s = s.shrink(func(s story) bool { return play(t, s, nil).counts[o] > 0 })
			t.Fatalf("%s: %s\n%v", o, play(t, s, t.Output()).first[o], s)
		}
	}
}

func TestProp_StoriesRepeat(t *testing.T) {
	for number := range 5 {
		var first, second strings.Builder
		play(t, stories.Example(number), &first)
		play(t, stories.Example(number), &second)
		require.Equal(t, first.String(), second.String())
	}
}
