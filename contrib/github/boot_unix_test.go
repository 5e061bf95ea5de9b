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
	"testing/synctest"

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

// actions/cache finds an entry only under the same absolute path, and a restored Python environment works only there.
func TestTheWorkspaceDoesNotDependOnTheMachine(t *testing.T) {
	disk := must(filepath.EvalSymlinks(t.TempDir()))
	image, home := unpack(t, disk+"/opt/actions-runner"), disk+"/my home"
	require.NoError(t, os.WriteFile(image+"/run.sh", []byte("#!/bin/sh\nmkdir _work && pwd -P\n"), 0o755))
	require.NoError(t, os.Mkdir(home, 0o755))
	for _, c := range []struct{ phonehome, want, why string }{
		{"/machines/a/home", disk + "/machines/a/home/runner", "a local machine leaves its host alone"},
		{"/var/lib/phonehome-b", image, "a real machine needs no copy"},
		{"/var/lib/phonehome-c", home + "/runner", "it cannot have the directory of the image"},
		{"/var/lib/phonehome-d", disk + "/var/lib/phonehome-d/runner", "other machines have both fixed paths"},
	} {
		work := disk + c.phonehome
		require.NoError(t, os.MkdirAll(work, 0o755))
		output, err := runStart(t, []string{"sh"}, work, image, "HOME="+home, "PHONEHOME="+work, "RUNNER_ALLOW_RUNASROOT=1")
		require.NoError(t, err, output)
		assert.Contains(t, strings.Split(output, "\n"), c.want, c.why)
	}
}

func TestARefusedVersionIsAFailure(t *testing.T) {
	dir := t.TempDir()
	const outdated = "#!/bin/sh\n[ \"$ACTIONS_RUNNER_RETURN_VERSION_DEPRECATED_EXIT_CODE\" != 1 ] || exit 7\n"
	require.NoError(t, os.WriteFile(dir+"/run.sh", []byte(outdated), 0o755))
	env := []string{"RUNNER_ALLOW_RUNASROOT=1"}
	synctest.Test(t, func(t *testing.T) {
		for name, value := range must(newGitHub(t).connect().actions.Enroll(t.Context(), "a", []string{"linux"})) {
			env = append(env, name+"="+value)
		}
	})
	_, err := runStart(t, []string{"sh"}, t.TempDir(), dir, env...)
	assert.EqualError(t, err, "exit status 7")
}

func TestTheStartScriptSaysWhatIsMissing(t *testing.T) {
	dir, bin := unpack(t, t.TempDir()), t.TempDir()
	require.NoError(t, os.WriteFile(bin+"/id", []byte("#!/bin/sh\necho 0\n"), 0o755))
	for reason, c := range map[string]struct{ dir, env string }{
		"cannot run":       {t.TempDir(), "RUNNER_ALLOW_RUNASROOT=1"},
		"refuses root":     {dir, "RUNNER_ALLOW_RUNASROOT="},
		"pgrep: not found": {dir, "RUNNER_ALLOW_RUNASROOT=1"},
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
