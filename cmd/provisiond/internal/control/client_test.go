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
func TestOnlyAnUnknownRouteAsksForARestart(t *testing.T) {
	file := fleettest.ParseGroups(t, "")
	require.NoError(t, os.WriteFile(file.Path, file.Text, 0o600))
	require.NoError(t, os.Mkdir(file.State, 0o700))
	socket, err := Listen(file.State)
	require.NoError(t, err)
	mux := http.NewServeMux()
	mux.HandleFunc("/members.json", func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "there is no group db", http.StatusNotFound)
	})
	server := &http.Server{Handler: mux}
	go server.Serve(socket)
	defer server.Close()
	client := Client{ConfigPath: file.Path}

	_, err = client.Memberships(t.Context())
	assert.EqualError(t, err, "the service that runs is too old for this command; restart it")
	assert.True(t, IsRefused(err), "teardown -force must not take this service for a stopped one")
	assert.EqualError(t, client.Get(t.Context(), "/members.json", new([]Target)), "there is no group db")
}
