package reached

import (
	"os"
	"regexp"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/core/wait"
)

// The reasons of groups.go have their stories, and a test like this one, in blackbox/members/waits.
func TestEachReasonOfASlotIsInAList(t *testing.T) {
	table, err := os.ReadFile("../../core/wait/slots.go")
	require.NoError(t, err)
	rows := regexp.MustCompile(`Name: "(\w+)"`).FindAllSubmatch(table, -1)
	require.NotEmpty(t, rows)
	listed := slices.Concat(InTraces, InStories, InTroubles)
	for _, row := range rows {
		assert.True(t, slices.Contains(listed, wait.Named(string(row[1]))), "no test has to reach %s", row[1])
	}
}
