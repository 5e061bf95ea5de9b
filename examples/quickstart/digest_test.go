package main

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTheDigestFitsOneScreen(t *testing.T) {
	printed := strings.Split(play(t), "\n")
	require.LessOrEqual(t, len(printed), 35)
	for _, line := range printed {
		require.LessOrEqual(t, len(line), 100, line)
	}
}

func TestTheReadmeShowsTheDigest(t *testing.T) {
	readme, err := os.ReadFile("README.md")
	require.NoError(t, err)
	require.Contains(t, string(readme), "```text\n"+play(t)+"```\n")
}

func TestTheDigestCountsWhatTheTraceShows(t *testing.T) {
	converge, _, found := strings.Cut(play(t, "-plain"), "== converge took")
	require.True(t, found)
	var out strings.Builder
	s := newTestStory(t, 1, newDigest(&out))
	require.NoError(t, s.play(t.Context(), s.chapters[0]))
	require.NoError(t, s.close(t.Context()))

	for m, pattern := range map[mishap]string{soldOut: "Rejected: out of capacity", unclearCreate: `CreateLease \S+ Ambiguous`} {
		times := len(regexp.MustCompile(pattern).FindAllString(converge, -1))
		require.Contains(t, out.String(), fmt.Sprintf(digestRow, times, m.problem, m.response))
	}
}

func TestTheTraceSaysEachErrorOnce(t *testing.T) {
	trace := play(t, "-plain")
	require.Contains(t, trace, " Rejected: out of capacity\n")
	for line := range strings.Lines(trace) {
		parts := strings.Split(strings.TrimSpace(line), ": ")
		require.Len(t, slices.Compact(slices.Sorted(slices.Values(parts))), len(parts), line)
	}
}
