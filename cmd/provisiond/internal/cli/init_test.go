package cli

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestEachFileAmongTheExamplesIsNamedByOne(t *testing.T) {
	entries, err := os.ReadDir("../../examples")
	require.NoError(t, err)
	require.NotEmpty(t, entries)
	var named, all []string
	for _, entry := range entries {
		all = append(all, entry.Name())
		name, isExample := strings.CutSuffix(entry.Name(), ".yaml")
		if !isExample {
			continue
		}
		_, companions, err := readExample(os.DirFS("../.."), name, "")
		require.NoError(t, err)
		named = append(named, name+".yaml")
		for _, file := range companions {
			named = append(named, file.path)
		}
	}
	assert.Subset(t, named, all)
}
