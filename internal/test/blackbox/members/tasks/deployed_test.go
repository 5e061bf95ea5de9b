// This file tests a service that ships a directory, and may restart while somebody edits that (M20).

package tasks

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members"
)

func (w *world) deployedFiles(group provisioning.NodeGroupID) fs.FS {
	files, err := members.DeployedFiles(w.T.Context(), w.Config.Store, group)
	require.NoError(w.T, err)
	return files
}

func TestARestartWithTheDeployedFilesDeploysNothing(t *testing.T) {
	for replaces, afterDeploy := range map[bool][]string{false: {"v1 v1"}, true: {"v1", "v1"}} {
		dir := t.TempDir()
		withPrograms(t, func(w *world) {
			w.Add("g", 1, "").Rollout.MaxUnavailable = 1
			assert.True(t, w.deployedFiles("g") == nil, "the store is new")
			require.NoError(t, os.WriteFile(filepath.Join(dir, "code"), []byte("first"), 0o600))
			p := w.setProgram("g", "v1", "check")
			p.Files, p.ReplacesMachines = os.DirFS(dir), replaces
			w.Settle(1)

			require.NoError(t, os.WriteFile(filepath.Join(dir, "code"), []byte("second"), 0o600))
			w.Stop()
			p.Files = w.deployedFiles("g")
			w.Settle(1)
			w.expectRan("g", "v1")

			w.Stop()
			p.Files = os.DirFS(dir)
			w.Settle(1)
			w.expectRan("g", afterDeploy...)
			code, err := fs.ReadFile(w.deployedFiles("g"), "code")
			require.NoError(t, err)
			assert.Equal(t, "second", string(code))
		})
	}
}

func TestMissingFilesAreNotTakenForNone(t *testing.T) {
	withPrograms(t, func(w *world) {
		w.Add("bare", 1, "")
		w.Add("g", 1, "")
		w.setProgram("bare", "v1", "check")
		w.setProgram("g", "v1", "check").Files = fstest.MapFS{"code": {}}
		w.Settle(2)
		assert.True(t, w.deployedFiles("bare") == nil)
		for _, prefix := range []string{"members//archives/g/", "members//programs/g/words/"} {
			require.NoError(t, w.Controller.SetMemos(w.T.Context(), provisioning.Record{Key: w.Controller.Memos(prefix)[0].Key}))
			_, err := members.DeployedFiles(w.T.Context(), w.Config.Store, "g")
			assert.ErrorIs(t, err, provisioning.ErrStoreCorrupt, prefix)
		}
		go func() { assert.NoError(t, w.Controller.Teardown(w.T.Context())) }()
		w.Pass(10 * minute)
		assert.True(t, w.deployedFiles("g") == nil, "the next run begins afresh")
	})
	_, err := members.DeployedFiles(t.Context(), nil, "g")
	assert.ErrorIs(t, err, provisioning.ErrInvalidConfig)
}
