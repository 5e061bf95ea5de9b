package config

import (
	"bytes"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestExamples(t *testing.T) {
	paths, err := filepath.Glob("../../examples/*.yaml")
	require.NoError(t, err)
	require.NotEmpty(t, paths)
	for _, path := range paths {
		f, err := Read(path)
		require.NoError(t, err)
		if len(f.Groups) == 1 {
			require.LessOrEqual(t, bytes.Count(f.Text, []byte("\n")), 20, path)
		}
	}
}
