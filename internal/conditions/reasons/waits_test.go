package reasons

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/core/wait"
)

var update = flag.Bool("update", false, "write the list in docs/waits.md")

func TestEachWaitHasAReasonAndARemedy(t *testing.T) {
	declared, err := os.ReadFile("../../../condition/reasons.go")
	require.NoError(t, err)
	for _, r := range wait.All() {
		assert.Same(t, r, wait.Named(r.Name), "two rows are called %s", r.Name)
		assert.True(t, strings.Contains(string(declared), fmt.Sprintf("Reason = %q", r.Stalls)), "%s stalls with the unknown reason %q", r.Name, r.Stalls)
		assert.NotEqual(t, "NoProgress", r.Stalls, r.Name)
		assert.NotEmpty(t, r.For, r.Name)
		assert.NotZero(t, r.EndedBy, r.Name)
		assert.NotEmpty(t, r.Remedies, r.Name)
		for i, remedy := range For(r.Remedies...) {
			assert.EqualValues(t, r.Remedies[i], remedy.Action, "%s has an action without a remedy", r.Name)
		}
	}
}

func TestTheManualListsEachWait(t *testing.T) {
	const page, begin, end = "../../../docs/waits.md", "<!-- waits -->\n", "<!-- end of waits -->\n"
	var list strings.Builder
	list.WriteString("| reason | waits for | ended by | stalls as | remedies |\n|---|---|---|---|---|\n")
	actors := map[wait.Actor]string{wait.Time: "time", wait.Others: "other slots", wait.Outside: "something outside", wait.Person: "a person"}
	for _, r := range wait.All() {
		var remedies []string
		for _, a := range r.Remedies {
			remedies = append(remedies, "`"+string(a)+"`")
		}
		fmt.Fprintf(&list, "| `%s` | %s | %s | `%s` | %s |\n", r.Name, r.For, actors[r.EndedBy], r.Stalls, strings.Join(remedies, ", "))
	}

	text, err := os.ReadFile(page)
	require.NoError(t, err)
	before, rest, _ := strings.Cut(string(text), begin)
	listed, after, found := strings.Cut(rest, end)
	require.True(t, found, "the page has no place for the list")
	if *update {
		require.NoError(t, os.WriteFile(page, []byte(before+begin+list.String()+end+after), 0o644))
		return
	}
	require.Equal(t, list.String(), listed, "run this test with -update")
}
