package config_test

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
)

func TestANewStateDirectoryGoesIntoThatOfGitAndAnOldOneStays(t *testing.T) {
	const visible, shelved = "a/p.state", ".git/provisiond/a/p.state"
	used := func(dir string) string { return "; mkdir -p " + dir + "; touch " + dir + "/identity.pem" }
	for script, want := range map[string]string{
		"true":                     visible,
		"mkdir .git":               visible,
		"echo gitdir: /gone >.git": visible,
		"git init -q":              shelved,
		"git init -q; echo 'state: p.state' >a/p.yaml":  visible,
		"git init -q; mkdir " + visible:                 visible,
		"git init -q; ln -s /gone " + visible:           visible,
		"git init -q; mkdir " + visible + used(shelved): shelved,
		"git init -q" + used(visible) + used(shelved):   visible,
		"git init -q; git init -q a":                    "a/.git/provisiond/p.state",
		"git init -q; git init -q a" + used(shelved):    shelved,
		"git init -q main; cd main; git commit -qm first --allow-empty; rm ../a/p.yaml; git worktree add -q ../a; touch ../a/p.yaml": "main/.git/worktrees/a/provisiond/p.state",
	} {
		dir, err := filepath.EvalSymlinks(t.TempDir())
		require.NoError(t, err)
		fleettest.Shell(t, dir, "mkdir a; touch a/p.yaml; "+script)
		state, err := config.FindState(filepath.Join(dir, "a/p.yaml"))
		require.NoError(t, err)
		assert.Equal(t, filepath.Join(dir, want), state, script)
	}
}
