package seed

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

func TestProp_DrawsRepeat(t *testing.T) {
	if os.Getenv("RAPID_SEED") == "0" {
		t.Skip("the seed is random on request")
	}
	draw := func() (values []int) {
		rapid.Check(t, func(t *rapid.T) { values = append(values, rapid.Int().Draw(t, "value")) })
		return values
	}
	first, second := draw(), draw()
	assert.Equal(t, first, second)
}

func TestEveryUserOfRapidImportsThisPackage(t *testing.T) {
	const self = "github.com/swactor/provisioning/internal/test/seed"
	for _, tags := range []string{"", "proof,scripts"} {
		listed, err := exec.Command("go", "list", "-C", "../../..", "-test", "-tags", tags, "-f", `{{.ImportPath}} {{join .Deps " "}}`, "./...").Output()
		require.NoError(t, err)
		require.Contains(t, string(listed), self+".test ")
		for line := range strings.Lines(string(listed)) {
			packages := strings.Fields(line)
			if strings.HasSuffix(packages[0], ".test") && slices.Contains(packages, "pgregory.net/rapid") {
				assert.True(t, slices.Contains(packages, self), "with the tags %q, %s has to import %s", tags, packages[0], self)
			}
		}
	}
}
