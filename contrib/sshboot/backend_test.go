//go:build linux

package sshboot

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/ssh"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/internal/stdinscript"
	"github.com/swactor/provisioning/contrib/sshboot/remote"
	"github.com/swactor/provisioning/fakebackend"
)

// The backend keeps its contract. It boots real shells over real connections.
func TestCheck(t *testing.T) {
	fakebackend.Check(t, func(t *testing.T) fakebackend.Subject {
		t.Parallel()
		c := newCloud(t)
		c.boots = 50 * time.Millisecond
		b := c.open(Config{})
		return fakebackend.Subject{
			Backend: b, TakesWork: true, Settle: 100 * time.Millisecond, Patience: 30 * time.Second, Classes: []fakebackend.Class{fakebackend.Token},
			Group: provisioning.NodeGroupSpec{Boot: provisioning.BootSpec{
				VerifyCommands:      []string{`test -n "$PROVISIONING_CHECK_SECRET"`},
				StartSwactorCommand: agent,
			}},
			Live: func(key provisioning.ExternalKey) (int, error) {
				if m := c.find(key); m == nil || m.gone {
					return 0, nil
				}
				return 1, nil
			},
			Kill:   func(key provisioning.ExternalKey) error { c.find(key).destroy(); return nil },
			Agents: func(key provisioning.ExternalKey) (int, error) { return c.agents(key) },
			Work: func(key provisioning.ExternalKey) (func(), error) {
				m := c.find(key)
				end := filepath.Join(m.home, "end")
				err := b.Work(t.Context(), Attempt{Key: key, Endpoint: m.endpoint()}, "while [ ! -e end ]; do sleep 0.01; done")
				return func() { require.NoError(t, os.WriteFile(end, nil, 0o600)) }, err
			},
		}
	}, "accepted-then-error")
}

// keyOf returns a key that no other test uses. A cancel ends all processes on this
// computer that belong to its key.
func keyOf(t *testing.T) provisioning.ExternalKey {
	return provisioning.ExternalKey{Run: provisioning.RunID(strings.ReplaceAll(t.Name(), "/", ".")), Node: "w-0", Attempt: 1}
}

// boot rents a machine and starts its agent. The reports of its bootstrap go to seen.
func boot(t *testing.T, c *cloud, b *Backend, command string) (req provisioning.StartBootstrapRequest, seen chan provisioning.Observation) {
	t.Helper()
	key := keyOf(t)
	created, err := b.CreateLease(t.Context(), provisioning.CreateLeaseRequest{Key: key})
	require.NoError(t, err)
	seen = make(chan provisioning.Observation, 1000)
	req = provisioning.StartBootstrapRequest{Key: key, Lease: created.Lease, Endpoint: *c.find(key).endpoint(),
		Spec: provisioning.LogicalNodeSpec{Boot: provisioning.BootSpec{StartSwactorCommand: command, Env: map[string]string{"PASSWORD": "hunter2"}}},
		Sink: provisioning.BootstrapSink{Deliver: func(o provisioning.Observation) { seen <- o }}}
	start(t, b, req)
	return req, seen
}

func start(t *testing.T, b *Backend, req provisioning.StartBootstrapRequest) {
	t.Helper()
	started, err := b.StartBootstrap(t.Context(), req)
	require.NoError(t, err)
	require.Equal(t, Session(req.Key), started.Session)
}

// await returns the next report of a kind.
func await(t *testing.T, seen chan provisioning.Observation, kind provisioning.ObservationKind) provisioning.Observation {
	t.Helper()
	for {
		select {
		case o := <-seen:
			if o.Kind == kind {
				return o
			}
		case <-time.After(time.Minute):
			require.Fail(t, "never reported", "%v", kind)
		}
	}
}

// The next controller finds the agent on its machine and reads its output from the
// first line.
func TestNextBackendAdoptsTheAgent(t *testing.T) {
	t.Parallel()
	c := newCloud(t)
	first := c.open(Config{})
	req, seen := boot(t, c, first, agent)
	joined := await(t, seen, provisioning.SwactorJoined).Swactor
	first.Close()

	lines := make(chan Line, 1)
	second := c.open(Config{OnLine: func(l Line) { lines <- l }})
	start(t, second, req)
	require.Equal(t, joined, await(t, seen, provisioning.SwactorJoined).Swactor)
	require.Equal(t, Line{Key: req.Key, Number: 1, Text: "joined " + string(joined)}, <-lines)
	agents, err := c.agents(req.Key)
	require.NoError(t, err)
	require.Equal(t, 1, agents)
}

// Every user of a machine can read command lines. They hold neither variables nor
// commands.
func TestNothingIsOnACommandLine(t *testing.T) {
	t.Parallel()
	c := newCloud(t)
	b := c.open(Config{JoinToken: func(ref string) ([]byte, error) { return []byte("token of " + ref), nil }})
	req, seen := boot(t, c, b, `sh -c 'echo "joined $PASSWORD $(cat "$SWACTOR_JOIN_TOKEN_FILE")"; exec sleep 34567'`)
	require.EqualValues(t, "hunter2 token of ", await(t, seen, provisioning.SwactorJoined).Swactor)
	m := c.find(req.Key)
	m.mu.Lock()
	defer m.mu.Unlock()
	require.NotEmpty(t, m.commands)
	for _, command := range m.commands {
		require.Equal(t, stdinscript.Shell, command)
	}
}

// A port may be open long before the machine answers.
func TestEndpointWaitsForSSH(t *testing.T) {
	t.Parallel()
	c := newCloud(t)
	c.boots = time.Hour
	b := c.open(Config{})
	key := keyOf(t)
	_, err := b.CreateLease(t.Context(), provisioning.CreateLeaseRequest{Key: key})
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	found, err := b.LookupEndpoint(ctx, provisioning.LookupEndpointRequest{Key: key})
	require.NoError(t, err)
	require.Nil(t, found.Endpoint)
	go c.find(key).accept()
	found, err = b.LookupEndpoint(t.Context(), provisioning.LookupEndpointRequest{Key: key})
	require.NoError(t, err)
	require.Equal(t, c.find(key).endpoint(), found.Endpoint)
}

// A bootstrap reports its stages, and the lines of the agent and of other files.
func TestBootstrapReportsItsStages(t *testing.T) {
	t.Parallel()
	c := newCloud(t)
	lines := make(chan Line, 10)
	b := c.open(Config{OnLine: func(l Line) { lines <- l }})
	key, seen := keyOf(t), make(chan provisioning.Observation, 1000)
	created, err := b.CreateLease(t.Context(), provisioning.CreateLeaseRequest{Key: key})
	require.NoError(t, err)
	start(t, b, provisioning.StartBootstrapRequest{Key: key, Lease: created.Lease, Endpoint: *c.find(key).endpoint(),
		Spec: provisioning.LogicalNodeSpec{Boot: provisioning.BootSpec{
			VerifyCommands: []string{"true"}, StderrSources: []string{"warnings"},
			StartSwactorCommand: "sh -c 'echo hot >warnings; while [ ! -e go ]; do sleep 0.01; done; echo joined a; exec sleep 90123'",
		}},
		Sink: provisioning.BootstrapSink{Deliver: func(o provisioning.Observation) { seen <- o }}})
	require.Equal(t, Line{Key: key, Number: 1, Text: "hot", Stderr: true}, <-lines)
	for _, stage := range []provisioning.BootstrapStage{
		provisioning.BootstrapStageCreated, provisioning.BootstrapStageSSHConnecting, provisioning.BootstrapStageSSHReady,
		provisioning.BootstrapStageBootChecking, provisioning.BootstrapStageSwactorStarting, provisioning.BootstrapStageStdoutStreaming,
	} {
		for await(t, seen, provisioning.BootstrapProgress).Stage != stage { // a stage may be reported again
		}
	}
	require.NoError(t, os.WriteFile(c.find(key).home+"/go", nil, 0o600))
	require.Equal(t, Line{Key: key, Number: 1, Text: "joined a"}, <-lines)
	await(t, seen, provisioning.SwactorJoined)
}

// MaxCalls limits concurrent calls. Close cancels them and refuses more.
func TestCallsAreBounded(t *testing.T) {
	t.Parallel()
	c := newCloud(t)
	b := c.open(Config{MaxCalls: 1})
	key := keyOf(t)
	created, err := b.CreateLease(t.Context(), provisioning.CreateLeaseRequest{Key: key})
	require.NoError(t, err)
	req := provisioning.StartBootstrapRequest{Key: key, Lease: created.Lease, Endpoint: *c.find(key).endpoint(),
		Spec: provisioning.LogicalNodeSpec{Boot: provisioning.BootSpec{VerifyCommands: []string{"touch begun; exec sleep 12340"}}}}
	ended := make(chan error, 1)
	go func() {
		_, err := b.StartBootstrap(t.Context(), req)
		ended <- err
	}()
	require.Eventually(t, func() bool { _, err := os.Stat(c.find(key).home + "/begun"); return err == nil }, time.Minute, time.Millisecond)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	_, err = b.StartBootstrap(ctx, req)
	require.ErrorIs(t, err, provisioning.ErrNotStarted)
	b.Close()
	require.ErrorIs(t, <-ended, context.Canceled)
	_, err = b.StartBootstrap(t.Context(), req)
	require.ErrorIs(t, err, ErrClosed)
}

// A drain waits for a job that outlives its agent, but not for the record of a killed job.
func TestDrainOfADeadAgent(t *testing.T) {
	t.Parallel()
	c := newCloud(t)
	b := c.open(Config{})
	req, seen := boot(t, c, b, agent)
	await(t, seen, provisioning.SwactorJoined)
	require.NoError(t, b.Work(t.Context(), Attempt{Key: req.Key, Endpoint: &req.Endpoint}, "echo $PPID $$ >job; exec sleep 23401"))
	drain := provisioning.DrainNodeRequest{Key: req.Key, Endpoint: req.Endpoint}
	require.ErrorIs(t, b.DrainNode(t.Context(), drain), provisioning.ErrStillWorking)
	check := provisioning.CheckNodeRequest{Key: req.Key, Endpoint: req.Endpoint}
	require.NoError(t, b.CheckNode(t.Context(), check))
	runShell(t, c.find(req.Key).home, "kill -9 $(cat .swactor/*/pid); while [ ! -e .swactor/*/exit ]; do sleep 0.01; done", "")
	require.ErrorIs(t, b.CheckNode(t.Context(), check), ErrNoAgent)
	require.ErrorIs(t, b.DrainNode(t.Context(), drain), provisioning.ErrStillWorking)
	runShell(t, c.find(req.Key).home, "for record in .swactor/*/jobs/*; do : >$record; done", "")
	require.ErrorIs(t, b.DrainNode(t.Context(), drain), provisioning.ErrStillWorking, "earlier versions wrote empty records")
	runShell(t, c.find(req.Key).home, "until [ -s job ]; do sleep 0.01; done; kill -9 $(cat job)", "")
	require.Eventually(t, func() bool { return b.DrainNode(t.Context(), drain) == nil }, time.Minute, 100*time.Millisecond)
	runShell(t, c.find(req.Key).home, "test -e .swactor/*/jobs/*", "")
}

// A job may begin before the driver hears of the join. Only the cancel after a drain ends it.
func TestCancelSparesAJobUntilTheDrainIsOver(t *testing.T) {
	t.Parallel()
	c := newCloud(t)
	b := c.open(Config{})
	req, seen := boot(t, c, b, "sh -c 'echo joined a; exec sleep 56789'")
	await(t, seen, provisioning.SwactorJoined)
	attempt, home := Attempt{Key: req.Key, Endpoint: &req.Endpoint}, c.find(req.Key).home
	require.NoError(t, b.Work(t.Context(), attempt, "echo $$ >job; exec sleep 56790"))
	cancel := provisioning.CancelBootstrapRequest{Key: req.Key, Endpoint: &req.Endpoint, Session: Session(req.Key)}
	require.ErrorIs(t, b.CancelBootstrap(t.Context(), cancel), provisioning.ErrStillWorking)
	require.ErrorIs(t, b.Work(t.Context(), attempt, "true"), ErrDraining)
	runShell(t, home, "until [ -s job ]; do sleep 0.01; done; kill -0 $(cat job)", "")

	drain := provisioning.DrainNodeRequest{Key: req.Key, Endpoint: req.Endpoint}
	require.ErrorIs(t, b.DrainNode(t.Context(), drain), provisioning.ErrStillWorking)
	require.NoError(t, b.CancelBootstrap(t.Context(), cancel))
	// The agent counts as running until init has reaped it.
	require.Eventually(t, func() bool { return b.DrainNode(t.Context(), drain) == nil }, time.Minute, 100*time.Millisecond)
}

// A machine that is gone has no agent to cancel and no work to wait for.
func TestMachineIsGone(t *testing.T) {
	t.Parallel()
	c := newCloud(t)
	b := c.open(Config{})
	req, seen := boot(t, c, b, "sh -c 'echo joined a; exec sleep 45678'")
	await(t, seen, provisioning.SwactorJoined)
	c.find(req.Key).destroy()
	require.ErrorIs(t, b.DrainNode(t.Context(), provisioning.DrainNodeRequest{Key: req.Key, Endpoint: req.Endpoint}), provisioning.ErrLeaseLost)
	require.NoError(t, b.CancelBootstrap(t.Context(), provisioning.CancelBootstrapRequest{Key: req.Key, Endpoint: &req.Endpoint, Session: Session(req.Key)}))
}

// Another machine may get the address of a dead one.
func TestAnotherMachineAnswers(t *testing.T) {
	t.Parallel()
	c := newCloud(t)
	b := c.open(Config{})
	req, _ := boot(t, c, b, "sleep 56789")
	req.Key.Attempt++
	_, err := b.StartBootstrap(t.Context(), req)
	require.ErrorIs(t, err, remote.ErrHostKey)
	require.Equal(t, provisioning.ClassRejected, provisioning.StartBootstrap.Classify(err))
}

func TestLoginIsRefused(t *testing.T) {
	t.Parallel()
	c := newCloud(t)
	b := c.open(Config{})
	key := keyOf(t)
	_, err := b.CreateLease(t.Context(), provisioning.CreateLeaseRequest{Key: key})
	require.NoError(t, err)
	m := c.find(key)
	m.mu.Lock()
	m.config.PublicKeyCallback = func(ssh.ConnMetadata, ssh.PublicKey) (*ssh.Permissions, error) { return nil, errGone }
	m.mu.Unlock()
	_, err = b.StartBootstrap(t.Context(), provisioning.StartBootstrapRequest{Key: key, Endpoint: *c.find(key).endpoint()})
	require.ErrorIs(t, err, remote.ErrLogin)
	require.Equal(t, provisioning.ClassRejected, provisioning.StartBootstrap.Classify(err))
}

// A loss is reported once, also to a sink that is added later.
func TestLossIsReportedOnce(t *testing.T) {
	t.Parallel()
	b := newCloud(t).open(Config{})
	var losses []string
	req := provisioning.FollowRequest{Key: keyOf(t), Swactor: "a",
		Sink: provisioning.BootstrapSink{Deliver: func(o provisioning.Observation) { losses = append(losses, o.Reason) }}}
	b.Lost(req.Key, "nobody follows it")
	require.NoError(t, b.Follow(t.Context(), req))
	b.Lost(req.Key, "it is dead")
	b.Lost(req.Key, "again")
	require.Equal(t, []string{"it is dead"}, losses)
	require.ErrorIs(t, b.Follow(t.Context(), req), provisioning.ErrLeaseLost)
}

func TestConfigIsChecked(t *testing.T) {
	c := newCloud(t)
	for _, config := range []Config{{}, {Secret: secret[1:]}, {Secret: secret, MaxCalls: -1}, {Secret: secret, Progress: -1}} {
		_, err := New(c, config)
		require.ErrorIs(t, err, ErrConfig)
	}
	_, err := New(nil, Config{Secret: secret})
	require.ErrorIs(t, err, ErrConfig)
}

// newSession returns a session that has not started its agent.
func newSession(t *testing.T, command string) *session {
	return &session{backend: newCloud(t).open(Config{}), attempt: Attempt{
		Key:  keyOf(t),
		Spec: provisioning.LogicalNodeSpec{Boot: provisioning.BootSpec{StartSwactorCommand: command}}}}
}

// A cancel between the check of the machine and the start wins.
func TestCancelOvertakesStart(t *testing.T) {
	t.Parallel()
	home := t.TempDir()
	s := newSession(t, "touch started")
	for _, script := range []string{s.script("cancel", nil), s.script("start", s.startVariables())} {
		require.Equal(t, "cancelled\n", runShell(t, home, stdinscript.Shell, script))
	}
	require.NoFileExists(t, home+"/started")
}

// An agent may join at once, so its process ID has to be on record before it runs. The slow mv
// stands for a busy disk.
func TestAgentIsOnRecordBeforeItRuns(t *testing.T) {
	t.Parallel()
	home := t.TempDir()
	mv, err := exec.LookPath("mv")
	require.NoError(t, err)
	slow := "#!/bin/sh\n[ \"$2\" != pid ] || { : >~/delayed; sleep 0.5; }\nexec " + mv + " \"$@\"\n"
	require.NoError(t, os.WriteFile(home+"/slow", []byte(slow), 0o600))
	runShell(t, home, "install slow mv", "")

	s := newSession(t, `{ echo $$; cat ~/.swactor/*/pid; } >~/seen`)
	require.Equal(t, "started\n", runShell(t, home, "PATH=$HOME:$PATH; "+stdinscript.Shell, s.script("start", s.startVariables())))
	runShell(t, home, "until [ -s .swactor/*/exit ] && [ ! -e .swactor/*/stdout.pipe ] && [ ! -e .swactor/*/stderr.pipe ]; do sleep 0.01; done", "")

	require.FileExists(t, home+"/delayed")
	seen := strings.Fields(runShell(t, home, "cat seen", ""))
	require.Equal(t, []string{seen[0], seen[0]}, seen)
}

// Some SSH servers run all commands in one session. A cancel must not end the others.
func TestCancelSparesTheSessionOfTheServer(t *testing.T) {
	t.Parallel()
	home := t.TempDir()
	s := newSession(t, "sleep 67890")
	require.NoError(t, os.WriteFile(home+"/start", []byte(stdinscript.Input(s.script("start", s.startVariables()))), 0o600))
	require.NoError(t, os.WriteFile(home+"/cancel", []byte(stdinscript.Input(s.script("cancel", nil))+strings.Repeat("\n", 1000)), 0o600))
	// With set -m, each command has a process group of its own.
	require.NoError(t, os.WriteFile(home+"/server", []byte(`set -m; sleep 78901 & other=$!
		(`+stdinscript.Shell+`) <start; while [ ! -s .swactor/*/pid ]; do sleep 0.01; done
		(`+stdinscript.Shell+`) <cancel | grep -v tick
		while kill -0 "$(cat .swactor/*/pid)" 2>/dev/null; do sleep 0.01; done; echo ended
		kill $other && echo spared`), 0o600))
	require.Regexp(t, "^started\ncancelled\nended\nspared\n", runShell(t, home, "exec bash server", ""))
}

// runShell runs a command in a new session, with a script as its input.
func runShell(t *testing.T, home, command, script string) string {
	cmd := exec.CommandContext(t.Context(), "/bin/sh", "-c", command)
	cmd.Env, cmd.Dir = []string{"HOME=" + home, "PATH=" + os.Getenv("PATH")}, home
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.Stdin = strings.NewReader(stdinscript.Input(script))
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, string(out))
	return string(out)
}

// lastExpectation is a Swarm.
type lastExpectation struct{ Expectation }

func (l *lastExpectation) Expect(e Expectation)          { l.Expectation = e }
func (*lastExpectation) Forget(provisioning.ExternalKey) {}

func TestSwarmReportsSilence(t *testing.T) {
	var swarm lastExpectation
	var kinds []provisioning.ObservationKind
	require.NoError(t, newCloud(t).open(Config{Swarm: &swarm}).Follow(t.Context(), provisioning.FollowRequest{Key: keyOf(t), Swactor: "a",
		Sink: provisioning.BootstrapSink{Deliver: func(o provisioning.Observation) { kinds = append(kinds, o.Kind) }}}))
	swarm.Suspected("no heartbeat")
	swarm.Alive()
	swarm.LeaseEnds(time.Minute)
	require.Equal(t, []provisioning.ObservationKind{provisioning.NodeSuspected, provisioning.NodeAlive, provisioning.LeaseEnds}, kinds)
}
