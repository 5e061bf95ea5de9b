package results

import (
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
	"github.com/swactor/provisioning/members"
)

func fileWithTask(t *testing.T) *config.File {
	file := fleettest.ParseGroups(t, "a: {count: 1, command: [a], task: {}}")
	require.NoError(t, os.MkdirAll(file.State, 0o700))
	return file
}

func TestResultsAreAddedAndBelongToOneRun(t *testing.T) {
	file := fileWithTask(t)
	first := members.Result{Version: "v", Began: time.Unix(1, 0).UTC(), Ended: true, Failure: "no", Status: 7}
	again := members.Result{Version: "v", Began: time.Unix(2, 0).UTC(), Ended: true}
	require.NoError(t, new(Writer).Add(file, ByGroup{"a": first, "b": first}))
	require.NoError(t, new(Writer).Add(file, ByGroup{"a": again}))
	all, err := Read(file)
	require.NoError(t, err)
	assert.Equal(t, ByGroup{"a": again, "b": first}, all)

	file.Run = "next"
	all, err = Read(file)
	require.NoError(t, err)
	assert.Empty(t, all)
}

func TestADamagedFileIsNeitherIgnoredNorOverwritten(t *testing.T) {
	file := fileWithTask(t)
	for _, text := range []string{"", "{", "null", "{}", `{"run": "lab", "tasks": {"a": {}}}`} {
		require.NoError(t, os.WriteFile(pathOf(file), []byte(text), 0o600))
		_, err := Read(file)
		assert.ErrorIs(t, err, ErrUnreadable, text)
		assert.ErrorIs(t, new(Writer).Add(file, ByGroup{"a": {Version: "v"}}), ErrUnreadable, text)
	}
}
