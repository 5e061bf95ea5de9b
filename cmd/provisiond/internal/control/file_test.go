package control

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/statedir"
	"github.com/swactor/provisioning/contrib/boltstore"
)

// A start of the service must not fail because a status reads the store at the same moment.
func TestAStoreIsReadOnceAnotherCommandHasClosedIt(t *testing.T) {
	dir := t.TempDir()
	file := &config.File{Path: filepath.Join(dir, "provisiond.yaml"), State: filepath.Join(dir, "provisiond.state")}
	require.NoError(t, os.WriteFile(file.Path, []byte("run: lab\n"), 0o600))
	require.NoError(t, os.Mkdir(file.State, 0o700))
	other, err := boltstore.Open(filepath.Join(file.State, statedir.Store))
	require.NoError(t, err)
	require.NoError(t, other.Commit(t.Context(), []provisioning.Record{{Key: "key", Value: []byte("value")}}))
	time.AfterFunc(300*time.Millisecond, func() { assert.NoError(t, other.Close()) })

	all, err := ReadStore(t.Context(), file)
	require.NoError(t, err)
	require.Len(t, all, 1)
}
