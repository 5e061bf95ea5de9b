package reasons

import (
	"os"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
)

// The hosts compare their tables with All, so it must lack no action.
func TestEachActionHasARemedy(t *testing.T) {
	source, err := os.ReadFile("../action/action.go")
	require.NoError(t, err)
	var declared, defined []string
	for _, match := range regexp.MustCompile(`Action = "(\w+)"`).FindAllStringSubmatch(string(source), -1) {
		declared = append(declared, match[1])
	}
	for _, r := range All() {
		require.NotEmpty(t, r.Text, r.Action)
		defined = append(defined, r.Action)
	}
	require.ElementsMatch(t, declared, defined)
}
