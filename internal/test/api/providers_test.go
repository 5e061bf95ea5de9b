// This file checks the first examples of the providers.

package api

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// textsOf returns the files that match a pattern below the root, by their paths.
func textsOf(t *testing.T, pattern string) map[string]string {
	paths, err := filepath.Glob(filepath.Join(root, pattern))
	require.NoError(t, err)
	require.NotEmpty(t, paths, pattern)
	texts := make(map[string]string)
	for _, path := range paths {
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		texts[path] = string(text)
	}
	return texts
}

// goFileInPage matches a code block that is a whole file of a program. Its groups are the imports and the rest.
var goFileInPage = regexp.MustCompile("(?s)```go\npackage main\n\nimport \\(\n(.*?)\\)\n\n(.*?)```")

// The example of a provider is two files: main.go in contrib/README.md, and cloud.go in the provider's
// README. Its example_test.go has the code of both, so the compiler checks them.
func TestTheExamplesOfProvidersAreCompiled(t *testing.T) {
	common := goFileInPage.FindStringSubmatch(textsOf(t, "contrib/README.md")[filepath.Join(root, "contrib/README.md")])
	require.NotNil(t, common)
	beforeMain, main, found := strings.Cut(common[2], "func main() {")
	require.True(t, found)

	providers := 0
	for path, readme := range textsOf(t, "contrib/*/README.md") {
		if !strings.Contains(readme, "`cloud.go`") {
			continue
		}
		providers++
		own := goFileInPage.FindStringSubmatch(readme)
		require.NotNil(t, own, path)
		example, err := os.ReadFile(filepath.Join(filepath.Dir(path), "example_test.go"))
		require.NoError(t, err)
		for _, part := range append(strings.Fields(common[1]+own[1]), own[2], beforeMain, "func Example() {"+main) {
			assert.True(t, strings.Contains(string(example), part), "the example beside %s lacks:\n%s", path, part)
		}
	}
	require.GreaterOrEqual(t, providers, 8)
}

// closedToNewAccounts has patterns for sizes and regions that a new account cannot get, with the evidence.
var closedToNewAccounts = map[string]string{
	`\bStandard_(B\d+[a-z]*|A\d+m?_v2|DS?\d+(_v2)?|[DE]\d+s?_v3|F\d+s?(_v2)?|GS?\d+|L\d+s(_v2)?)\b`: "https://learn.microsoft.com/azure/virtual-machines/" +
		"sizes/lifecycle/retirements-and-capacity-restrictions",
	`\bwesteurope\b`: "many users report that this region refuses their subscriptions with RequestDisallowedByAzure",
	`\bcx\d[12]\b`:   "https://github.com/mysticaltech/terraform-hcloud-kube-hetzner/pull/1991",
	`\bt2\.[a-z]+\b`: "https://github.com/RhinoSecurityLabs/cloudgoat/issues/375",
}

func TestFirstExamplesRentWhatANewAccountCanGet(t *testing.T) {
	for _, files := range []string{"contrib/*/README.md", "contrib/*/account_test.go", "docs/start.md", "cmd/provisiond/examples/*.yaml"} {
		for path, text := range textsOf(t, files) {
			for pattern, evidence := range closedToNewAccounts {
				assert.Empty(t, regexp.MustCompile(pattern).FindAllString(text, -1), "%s names what a new account cannot get: %s", path, evidence)
			}
		}
	}
}
