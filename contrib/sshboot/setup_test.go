//go:build linux

package sshboot

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/internal/stdinscript"
)

// The files of cloud-init.
const (
	inAStage     = `{"v1": {"stage": "modules-final"}}`
	goodResult   = "{\n \"v1\": {\n  \"errors\": [],\n  \"recoverable_errors\": {\"WARNING\": [\"deprecated\"]}\n }\n}"
	failedResult = "{\n \"v1\": {\n  \"errors\": [\n   \"('scripts_user', RuntimeError('password hunter2'))\"\n  ]\n }\n}"
)

func writeCloudInit(t *testing.T, home, name, text string) (path string) {
	path = filepath.Join(home, "cloud-init", name)
	require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// afterFailedSetup rents a machine whose cloud-init has failed.
func afterFailedSetup(t *testing.T, c *cloud) {
	_, err := c.CreateLease(t.Context(), provisioning.CreateLeaseRequest{Key: keyOf(t)})
	require.NoError(t, err)
	writeCloudInit(t, c.find(keyOf(t)).home, "result.json", failedResult)
}

func TestFailedSetupFailsTheBoot(t *testing.T) {
	t.Parallel()
	c, key := newCloud(t), keyOf(t)
	afterFailedSetup(t, c)
	_, err := c.open(Config{}).StartBootstrap(t.Context(), provisioning.StartBootstrapRequest{Key: key, Endpoint: *c.find(key).endpoint(),
		Spec: provisioning.LogicalNodeSpec{Boot: provisioning.BootSpec{StartSwactorCommand: agent}},
		Sink: provisioning.BootstrapSink{Deliver: func(provisioning.Observation) {}}})
	require.ErrorIs(t, err, provisioning.ErrRejected)
	require.Regexp(t, "module scripts_user; .*ignore errors of the set-up", err.Error())
	require.NotContains(t, err.Error(), "hunter2")
	require.NoDirExists(t, filepath.Join(c.find(key).home, ".swactor", string(Session(key)), "lock"), "the agent was started")
}

// The next backend does not ignore errors, as after an upgrade.
func TestAgentThatWasAdmittedWithAFailedSetupStays(t *testing.T) {
	t.Parallel()
	c := newCloud(t)
	afterFailedSetup(t, c)
	first := c.open(Config{IgnoreSetupErrors: true})
	req, seen := boot(t, c, first, agent)
	joined := await(t, seen, provisioning.SwactorJoined).Swactor
	first.Close()

	start(t, c.open(Config{}), req)
	require.Equal(t, joined, await(t, seen, provisioning.SwactorJoined).Swactor)
}

// sharedHosts gives each session a place on a host that was set up long ago.
type sharedHosts struct{ *cloud }

func (sharedHosts) Machine(a Attempt) (Machine, error) {
	return Machine{Place: fmt.Sprintf("d=$PWD/place work=$PWD mark=PLACE=%s\nheld() { mkdir -p \"$d\"; }\n", a.Key.Token())}, nil
}

func TestSetupOfASharedHostIsNotJudged(t *testing.T) {
	t.Parallel()
	c := newCloud(t)
	afterFailedSetup(t, c)
	b := c.open(Config{})
	b.provider = sharedHosts{c}
	_, seen := boot(t, c, b, agent)
	require.NotEmpty(t, await(t, seen, provisioning.SwactorJoined).Swactor)
}

func TestStartWaitsForCloudInitAndReadsItsResult(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		config          Config
		systemd, result string
		inStage         time.Duration
		want            string // "tick" means that the script waits
	}{
		"warnings":                       {systemd: "starting", result: goodResult, want: "new"},
		"an error of a module":           {result: failedResult, want: "new: cloud-init reports an error in its module scripts_user"},
		"another error":                  {result: `{"v1": {"errors": ["no datasource"]}}`, want: "new: cloud-init reports an error"},
		"killed":                         {systemd: "degraded", want: "new: cloud-init was interrupted before it had finished"},
		"a long stage":                   {systemd: "starting", inStage: time.Hour, want: "tick"},
		"a long stage, with a limit":     {config: Config{CloudInitTimeout: 30 * time.Minute}, systemd: "starting", inStage: time.Hour, want: "new"},
		"a short stage, without a wait":  {config: Config{CloudInitTimeout: -1}, systemd: "starting", want: "new"},
		"a short stage, ignoring errors": {config: Config{IgnoreSetupErrors: true}, systemd: "starting", want: "tick"},
		"a long stage, ignoring errors":  {config: Config{IgnoreSetupErrors: true}, systemd: "starting", inStage: time.Hour, want: "new"},
	} {
		t.Run(name, func(t *testing.T) {
			home, began := t.TempDir(), time.Now().Add(-c.inStage)
			require.NoError(t, os.Chtimes(writeCloudInit(t, home, "status.json", inAStage), began, began))
			if c.result != "" {
				writeCloudInit(t, home, "result.json", c.result)
			}
			runShell(t, home, "echo 'echo "+c.systemd+"' >systemctl && chmod +x systemctl", "")

			s := &session{backend: newCloud(t).open(c.config), attempt: Attempt{Key: keyOf(t)}}
			// A script that waits ends with its input, and cat hides the status of that.
			said := runShell(t, home, "PATH=$HOME:$PATH; "+stdinscript.Shell+" | cat", s.script("state", s.stateVariables()))
			require.Equal(t, c.want+"\n", said)
		})
	}
}
