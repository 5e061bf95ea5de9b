package config

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The service has the variables of its unit, and a command in a shell has not.
func TestCommandsFindTheStateOfTheUnit(t *testing.T) {
	unit, err := os.ReadFile("../../provisiond.service")
	require.NoError(t, err)
	require.Contains(t, string(unit), " run -config "+SystemFile+"\n")
	require.Contains(t, string(unit), "\nStateDirectory="+strings.TrimPrefix(systemState, "/var/lib/")+"\n")
	for _, ofSystemd := range []string{systemState, ""} {
		t.Setenv("STATE_DIRECTORY", ofSystemd)
		f, err := Parse([]byte(head+"groups: {}"), SystemFile)
		require.NoError(t, err)
		require.Equal(t, systemState, f.State)
	}
}
