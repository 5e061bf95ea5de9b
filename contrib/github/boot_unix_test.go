//go:build unix

package githubprovisioning

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// standIn plays run.sh. It prints its configuration, and what the probe says before and during a job.
const standIn = `#!/bin/sh
printf '%s\n' "$ACTIONS_RUNNER_INPUT_JITCONFIG" | tee .credentials
sh -c "$AGENTS_PROBE" >/dev/null; echo "idle: $?"
bin/Runner.Worker
`

const worker = `#!/bin/sh
sh -c "$AGENTS_PROBE" >/dev/null; echo "working: $?"
`

// unpack puts the stand-in into a directory.
func unpack(t *testing.T, dir string) string {
	require.NoError(t, os.MkdirAll(dir+"/bin", 0o755))
	require.NoError(t, os.WriteFile(dir+"/run.sh", []byte(standIn), 0o755))
	require.NoError(t, os.WriteFile(dir+"/bin/Runner.Worker", []byte(worker), 0o755))
	return dir
}

// runStart runs the start script in a session of its own, as phonehome does.
func runStart(t *testing.T, shell []string, workDir, runnerDir string, env ...string) (string, error) {
	command := startCommand(t.Context(), runnerDir, env...)
	command.Path, command.Args = must(exec.LookPath(shell[0])), slices.Concat(shell, command.Args[1:])
	command.Dir, command.SysProcAttr = workDir, &syscall.SysProcAttr{Setsid: true}
	output, err := command.CombinedOutput()
	return string(output), err
}

func TestValuesStayTextInTheStartScript(t *testing.T) {
	const text = "a b '\" $(touch ran) `touch ran` ; * %s \\n $HOME"
	for _, shell := range [][]string{{"sh"}, {"bash"}, {"busybox", "sh"}} {
		t.Run(shell[0], func(t *testing.T) {
			if _, err := exec.LookPath(shell[0]); err != nil && shell[0] != "sh" {
				t.Skipf("%s is not installed; .ci/run has it, and sh is always tested", shell[0])
			}
			work := t.TempDir()
			dir := unpack(t, filepath.Join(work, "-"+text))
			output, err := runStart(t, shell, work, "-"+text, "ACTIONS_RUNNER_INPUT_JITCONFIG="+text, "RUNNER_ALLOW_RUNASROOT=1")
			require.NoError(t, err, output)
			assert.Equal(t, text+"\nidle: 1\nworking: 0\n", output)
			assert.NoFileExists(t, work+"/ran")
			assert.NoFileExists(t, work+"/runner/ran")
			assert.FileExists(t, work+"/runner/.credentials")
			assert.NoFileExists(t, dir+"/.credentials", "other machines may share that directory")
		})
	}
}

func TestTheStartScriptSaysWhatIsMissing(t *testing.T) {
	dir, bin := unpack(t, t.TempDir()), t.TempDir()
	require.NoError(t, os.WriteFile(bin+"/id", []byte("#!/bin/sh\necho 0\n"), 0o755))
	for reason, c := range map[string]struct{ dir, env string }{
		"has no run.sh": {t.TempDir(), "RUNNER_ALLOW_RUNASROOT=1"},
		"refuses root":  {dir, "RUNNER_ALLOW_RUNASROOT="},
		"needs pgrep":   {dir, "RUNNER_ALLOW_RUNASROOT=1"},
	} {
		output, err := runStart(t, []string{"sh"}, t.TempDir(), c.dir, c.env, "PATH="+bin)
		assert.Error(t, err, reason)
		assert.Contains(t, output, reason)
	}
}

// Stores have a digest of the BootSpec. So an upgrade of the library that changed these words would
// replace every machine.
func TestTheStartScriptDoesNotChange(t *testing.T) {
	args := Boot("").Args
	assert.Equal(t, string(must(os.ReadFile("testdata/start.golden"))), strings.Join(append(args[3:], Probe, ""), "\n"))
}
