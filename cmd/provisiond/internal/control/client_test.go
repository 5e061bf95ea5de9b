package control

import (
	"net/http"
	"os"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
)

// After an upgrade of the program, the old service runs until it is restarted.
func TestCommandsWorkWithAServiceThatKnowsNoMemberships(t *testing.T) {
	file := fleettest.ParseGroups(t, "")
	require.NoError(t, os.WriteFile(file.Path, file.Text, 0o600))
	require.NoError(t, os.Mkdir(file.State, 0o700))
	socket, err := Listen(file.State)
	require.NoError(t, err)
	server := &http.Server{Handler: http.NotFoundHandler()}
	go server.Serve(socket)
	defer server.Close()
	kinds, err := Client{ConfigPath: file.Path}.Memberships(t.Context())
	assert.NoError(t, err)
	assert.Empty(t, kinds)
}
