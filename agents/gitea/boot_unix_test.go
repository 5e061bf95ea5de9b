//go:build unix

package gitea_test

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/agents/gitea"
)

func TestTheStartScriptKeepsValuesAsText(t *testing.T) {
	const odd = `a"b'c\d$(false)%s` + "`false`"
	url := serveQueue(t, adminActions)
	server, err := gitea.NewServer(gitea.ServerConfig{URL: url, Token: "t"})
	require.NoError(t, err)
	variables, err := server.Enroll(t.Context(), "w-1", []string{odd, "node:docker://node:20"})
	require.NoError(t, err)

	for _, program := range []string{"gitea-runner", "act_runner"} {
		bin, home := t.TempDir(), filepath.Join(t.TempDir(), "it's {a}, #b")
		require.NoError(t, os.WriteFile(filepath.Join(bin, program), []byte("#!/bin/sh\necho \"$* $(umask)$GITEA_RUNNER_JSON$GITEA_RUNNER_TOKEN\"\n"), 0o755))
		for _, tool := range []string{"mkdir", "sed"} { // and no real runner
			path, err := exec.LookPath(tool)
			require.NoError(t, err)
			require.NoError(t, os.Symlink(path, filepath.Join(bin, tool)))
		}
		args := gitea.Boot().Args
		cmd := exec.Command("sh", "-c", "umask 022\n"+args[len(args)-1])
		cmd.Env = []string{"PATH=" + bin, "HOME=" + home, "AGENT_NAME=w-1"}
		for name, value := range variables {
			cmd.Env = append(cmd.Env, name+"="+value)
		}
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", out)
		assert.Equal(t, "daemon --config runner.yaml 0022\n", string(out))

		file := filepath.Join(home, "w-1", ".runner")
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		var got map[string]any
		require.NoError(t, json.Unmarshal(text, &got))
		assert.Equal(t, map[string]any{"address": url, "uuid": "u", "token": "own", "ephemeral": true,
			"labels": []any{odd + ":host", "node:docker://node:20"}}, got)
		info, err := os.Stat(file)
		require.NoError(t, err)
		assert.Equal(t, os.FileMode(0o600), info.Mode().Perm())

		text, err = os.ReadFile(filepath.Join(home, "w-1", "runner.yaml"))
		require.NoError(t, err)
		assert.Contains(t, string(text), "workdir_parent: '"+strings.ReplaceAll(home, "'", "''")+"/w-1/work'}")
	}
}
