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

// go test -run passes if no test has the name, so a rename would silently take a sample out of make test.
func TestTheSamplesOfMakeTestExist(t *testing.T) {
	makefile, err := os.ReadFile(filepath.Join(root, "Makefile"))
	require.NoError(t, err)
	words := func(variable string) []string {
		found := regexp.MustCompile(`(?m)^` + variable + ` +:= (.+)`).FindStringSubmatch(strings.ReplaceAll(string(makefile), "\\\n", ""))
		require.NotNil(t, found, variable)
		return strings.Fields(found[1])
	}
	var source strings.Builder
	for _, dir := range append(words("SAMPLED"), words("PROOFS")...) {
		files, err := filepath.Glob(filepath.Join(root, dir, "*_test.go"))
		require.NoError(t, err)
		for _, file := range files {
			text, err := os.ReadFile(file)
			require.NoError(t, err)
			source.Write(text)
		}
	}
	for _, name := range words("SAMPLES") {
		assert.True(t, strings.Contains(source.String(), "\nfunc "+name+"("), "there is no %s", name)
	}
}
