package cli

import (
	"net"
	"os"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
)

func TestEachExampleOfAJobGetsItsOwnPort(t *testing.T) {
	example, err := os.ReadFile("../../examples/task.yaml")
	require.NoError(t, err)
	for range 2 { // the first job keeps its port while the second is written
		text, err := withOwnPort(example)
		require.NoError(t, err)
		file, err := config.Parse(text, "provisiond.yaml")
		require.NoError(t, err)
		require.NotEqual(t, exampleHome, file.Home.Listen)
		listener, err := net.Listen("tcp", file.Home.Listen)
		require.NoError(t, err)
		defer listener.Close()

		next, err := findFreeAddress(listener.Addr().(*net.TCPAddr).Port - firstJobPort)
		require.NoError(t, err)
		assert.NotEqual(t, file.Home.Listen, next, "a port that is in use is passed over")
	}

	service, err := withOwnPort(firstFile)
	require.NoError(t, err)
	assert.Equal(t, firstFile, service)
}
