//go:build proof

// This file keeps the manual's list of lost work and data equal to the limits that the judge accepts.

package judge

import (
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestResultsNameEachLoss(t *testing.T) {
	page, err := os.ReadFile("../../../../docs/results.md")
	require.NoError(t, err)
	_, section, found := strings.Cut(string(page), "\n### What can still be lost\n")
	require.True(t, found, "the page lacks the section")
	section, _, _ = strings.Cut(section, "\n#")
	var named []string
	for line := range strings.Lines(section) {
		if item, isItem := strings.CutPrefix(line, "- "); isItem {
			named = append(named, strings.ToLower(item[:1])+strings.TrimSuffix(item[1:], ".\n"))
		}
	}
	assert.ElementsMatch(t, slices.Collect(maps.Keys(losses)), named)
}

func TestAHarmfulRareLimitIsALoss(t *testing.T) {
	for _, l := range rareLimits {
		line, _, _ := strings.Cut(l.reason, ", because ")
		assert.True(t, losses[line] || slices.Contains(harmlessOffences, l.offence), "%v: %s", l.stories, l.offence)
	}
}
