package status

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

// The page repeats two columns of the table of reasons. A test of the root package keeps
// that table in docs/change.md equal to the code.
func TestThePageKnowsEachReasonToLeave(t *testing.T) {
	doc, err := os.ReadFile("../docs/change.md")
	require.NoError(t, err)
	rows := regexp.MustCompile("(?m)^\\| `(\\w+)` \\|.*\\| (.*) \\| (.*) \\| (?:goes|stays) \\| (goes|stays) \\|$").FindAllStringSubmatch(string(doc), -1)
	require.GreaterOrEqual(t, len(rows), 12)
	for _, row := range rows {
		why, turn, pauseAll := provisioning.LeaveReason(row[1]), row[2], row[4]
		require.Equal(t, pauseAll == "goes", ignoresPauses(why), "ignoresPauses(%q)", why)
		suspended := strings.HasPrefix(turn, "in the budget") && why != "noticed" // its last call comes in a halt, too
		require.Equal(t, suspended, awaitsRollout(&provisioning.Explanation{Leaving: why}), "awaitsRollout of %q", why)
	}
}
