//go:build linux

package sshboot

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

// busyAgent has a job of its own, which lasts until the file "finish" exists. It exits after that job if it
// has had SIGTERM. The file "signals" gets a line for each SIGTERM, and "job" says how the job has ended.
// It also ends with its home directory, so that a daemon does not outlive a test that fails.
const busyAgent = `trap 'echo TERM >>~/signals' TERM
sh -c 'echo "$0 a"; echo yes >~/begun; until [ -e ~/finish ] || [ ! -d ~ ]; do sleep 0.05; done' "${1:-joined}" &
while wait $!; status=$?; kill -0 $! 2>/dev/null; do :; done
[ -e ~/finish ] && echo finished >~/job || echo "killed: $status" >~/job
until [ -e ~/signals ] || [ ! -d ~ ]; do sleep 0.05; done
`

// withBusyAgent returns the boot of a command in which AGENT stands for the path of busyAgent.
func withBusyAgent(t *testing.T, command string) provisioning.BootSpec {
	path := filepath.Join(t.TempDir(), "agent")
	require.NoError(t, os.WriteFile(path, []byte(busyAgent), 0o600))
	return provisioning.BootSpec{StartSwactorCommand: strings.ReplaceAll(command, "AGENT", path)}
}

// tearDown begins a teardown, and returns a function that waits for its end.
func (l *life) tearDown() (wait func()) {
	ctx, cancel := context.WithTimeout(l.t.Context(), 2*time.Minute)
	ended := make(chan error, 1)
	go func() { ended <- l.Teardown(ctx) }()
	return func() {
		l.t.Helper()
		defer cancel()
		require.NoError(l.t, <-ended, "%v", l.ExplainCluster())
	}
}

// finishesItsJob checks that a teardown signals busyAgent once, and spares its machine until the job is over.
func (l *life) finishesItsJob() {
	l.t.Helper()
	l.file("begun")
	wait := l.tearDown()
	l.file("signals")
	l.sees("still working")
	drain := provisioning.DrainNodeRequest{Key: keyOf(l.t), Endpoint: *l.machine().endpoint()}
	require.ErrorIs(l.t, l.cloud.open(Config{}).DrainNode(l.t.Context(), drain), provisioning.ErrNotExited, "after a restart of the service")

	runShell(l.t, l.machine().home, "touch finish", "")
	wait()
	require.Equal(l.t, "finished", l.file("job"))
	require.Equal(l.t, "TERM", l.file("signals"))
}

func TestDrainWaitsForAnAgentThatFetchesItsOwnWork(t *testing.T) {
	t.Parallel()
	for name, command := range map[string]string{
		"a simple command":                    "sh AGENT",
		"a list of commands":                  "cd / && V=1 sh AGENT",
		"a pipe":                              "sh AGENT | tee log",
		"a helper before the agent":           "sleep 23402 & sleep 0.1; sh AGENT",
		"a script that clears the variables":  `cd / && env -i HOME="$HOME" PATH="$PATH" sh AGENT`,
		"a daemon that has left its ancestry": "(setsid sh AGENT &); sleep 23403",
	} {
		t.Run(name, func(t *testing.T) {
			l := live(t, withBusyAgent(t, command), provisioning.RetryPolicy{})
			l.sees("Ready")
			l.finishesItsJob()
		})
	}
}

// The job begins before the controller hears of a join, so the node leaves by a cancel.
func TestCancelWaitsForAnAgentThatHasNotJoined(t *testing.T) {
	l := live(t, withBusyAgent(t, "cd / && sh AGENT silent"), provisioning.RetryPolicy{})
	l.sees("-> BootstrapRunning")
	l.finishesItsJob()
}

// shieldingAgent ignores SIGTERM during its job, and takes it again while it waits for the next one.
const shieldingAgent = `trap '' TERM
echo joined a
echo yes >~/begun
until [ -e ~/finish ] || [ ! -d ~ ]; do sleep 0.05; done
echo finished >~/job
trap - TERM
while [ -d ~ ]; do sleep 0.05; done
`

func TestDrainWaitsForAJobThatIgnoresSIGTERM(t *testing.T) {
	path := filepath.Join(t.TempDir(), "agent")
	require.NoError(t, os.WriteFile(path, []byte(shieldingAgent), 0o600))
	l := live(t, provisioning.BootSpec{StartSwactorCommand: "sh " + path}, provisioning.RetryPolicy{})
	l.sees("Ready")
	l.file("begun")
	drain := provisioning.DrainNodeRequest{Key: keyOf(t), Endpoint: *l.machine().endpoint()}
	require.ErrorIs(t, l.backend.DrainNode(t.Context(), drain), provisioning.ErrStillWorking, "the machine would be destroyed in its job")

	wait := l.tearDown()
	time.Sleep(time.Second)
	runShell(t, l.machine().home, "touch finish", "")
	wait()
	require.Equal(t, "finished", l.file("job"))
}

func TestDrainTimeoutEndsTheWaitForAnAgent(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		command, event string
		timeout        time.Duration
	}{
		"short":                     {"sh AGENT", "Ready", time.Second},
		"negative":                  {"sh AGENT", "Ready", -1},
		"short, before the join":    {"sh AGENT silent", "-> BootstrapRunning", time.Second},
		"negative, before the join": {"sh AGENT silent", "-> BootstrapRunning", -1},
	} {
		t.Run(name, func(t *testing.T) {
			l := live(t, withBusyAgent(t, c.command), provisioning.RetryPolicy{DrainTimeout: c.timeout})
			l.sees(c.event)
			l.file("begun")
			l.tearDown()()
			require.True(t, l.machine().gone)
		})
	}
}

// A known job may get more time than an agent that has merely not exited, and it may need its agent.
func TestAgentIsSignaledOnlyAfterTheJobsOfWork(t *testing.T) {
	t.Parallel()
	c := newCloud(t)
	b := c.open(Config{})
	req, seen := boot(t, c, b, withBusyAgent(t, "sh AGENT").StartSwactorCommand)
	await(t, seen, provisioning.SwactorJoined)
	require.NoError(t, b.Work(t.Context(), Attempt{Key: req.Key, Endpoint: &req.Endpoint}, "until [ -e end ]; do sleep 0.05; done"))
	home := c.find(req.Key).home
	drain := func() error {
		return b.DrainNode(t.Context(), provisioning.DrainNodeRequest{Key: req.Key, Endpoint: req.Endpoint})
	}

	require.Equal(t, provisioning.ErrStillWorking, drain())
	require.NoFileExists(t, home+"/signals")
	runShell(t, home, "touch end", "")
	require.Eventually(t, func() bool { return drain() == provisioning.ErrNotExited }, time.Minute, 100*time.Millisecond)
	runShell(t, home, "touch finish", "")
	require.Eventually(t, func() bool { return drain() == nil }, time.Minute, 100*time.Millisecond)
	require.Equal(t, "finished\nTERM\n", runShell(t, home, "cat job signals", ""))
}

// After the end of an agent, its process ID may go to any other program.
func TestDrainSparesAStrangerWithTheProcessIDOfTheAgent(t *testing.T) {
	t.Parallel()
	c := newCloud(t)
	b := c.open(Config{})
	req, seen := boot(t, c, b, agent)
	await(t, seen, provisioning.SwactorJoined)
	home := c.find(req.Key).home
	runShell(t, home, "sleep 120 >/dev/null 2>&1 & echo $! | tee stranger .swactor/*/pid", "")

	drain := provisioning.DrainNodeRequest{Key: req.Key, Endpoint: req.Endpoint}
	require.Eventually(t, func() bool { return b.DrainNode(t.Context(), drain) == nil }, time.Minute, 100*time.Millisecond)
	agents, err := c.agents(req.Key)
	require.NoError(t, err)
	require.Zero(t, agents)
	runShell(t, home, "grep -q sleep /proc/$(cat stranger)/cmdline && kill $(cat stranger)", "")
}
