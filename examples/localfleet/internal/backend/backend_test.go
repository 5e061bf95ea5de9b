//go:build linux

package backend

import (
	"context"
	"crypto/rand"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/examples/localfleet/atomicfile"
	"github.com/swactor/provisioning/examples/localfleet/doccheck"
	"github.com/swactor/provisioning/examples/localfleet/join"
	"github.com/swactor/provisioning/examples/localfleet/leftover"
	"github.com/swactor/provisioning/fakebackend"
)

func TestMain(m *testing.M) {
	Main()
	os.Exit(leftover.Run(m))
}

func TestBackendReadsAsATutorial(t *testing.T) { doccheck.Backend(t) }

const patience = time.Minute

func open(t *testing.T, config Config) *Backend {
	t.Helper()
	b, err := Open(config)
	require.NoError(t, err)
	t.Cleanup(func() {
		require.NoError(t, b.Close())
		machines, err := b.Machines()
		require.NoError(t, err)
		for _, m := range machines {
			require.NoError(t, b.provider.DestroyLease(context.Background(), provisioning.DestroyLeaseRequest{Key: m.Key}))
		}
	})
	return b
}

// newKey returns a key that no other test uses.
func newKey() provisioning.ExternalKey {
	return provisioning.ExternalKey{Run: provisioning.RunID(rand.Text()), Node: "w-0", Attempt: 1}
}

// processes returns the processes of a machine, according to the system.
func processes(key provisioning.ExternalKey) (map[int]string, error) {
	return leftover.Processes("environ", "/machines/"+key.Token()+"/home ")
}

// live returns 1 if a process of the machine runs. Of two machines, each would head a
// process group.
func live(key provisioning.ExternalKey) (heads int, err error) {
	found, err := processes(key)
	for pid := range found {
		if group, err := syscall.Getpgid(pid); err == nil && group == pid {
			heads++
		}
	}
	return max(heads, min(len(found), 1)), err
}

func agents(key provisioning.ExternalKey) (n int, err error) {
	found, err := processes(key)
	for pid := range found {
		command, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "cmdline")) // fails if the process has just ended
		if err == nil && strings.Contains(string(command), "localfleet\x00agent\x00") {
			n++
		}
	}
	return n, err
}

// TestBackend checks every rule of the contract. No answer of the operating system
// is lost.
func TestBackend(t *testing.T) {
	t.Parallel()
	fakebackend.Check(t, func(t *testing.T) fakebackend.Subject {
		t.Parallel()
		b := open(t, Config{Dir: t.TempDir(), BootDelay: 20 * time.Millisecond})
		return fakebackend.Subject{
			Strict:  true,
			Backend: b, Live: live, Agents: agents, Settle: SettleTime, Patience: patience,
			Group: provisioning.NodeGroupSpec{Provider: Kind, SwarmJoin: provisioning.SwarmJoinTemplate{JoinTokenRef: join.DefaultTokenRef}},
			Work: func(key provisioning.ExternalKey) (func(), error) {
				end := filepath.Join(t.TempDir(), "end")
				err := b.Work(t.Context(), sshboot.Attempt{Key: key}, "while [ ! -e "+end+" ]; do sleep 0.01; done")
				return func() { require.NoError(t, os.WriteFile(end, nil, 0o600)) }, err
			},
			Kill: func(key provisioning.ExternalKey) error {
				m, err := b.provider.find(key)
				require.NoError(t, err)
				return syscall.Kill(-m.PID, syscall.SIGKILL)
			},
		}
	}, "accepted-then-error")
}

// Machines are killed in every stage, with or without their other processes, or
// stopped. Agents are killed after their join.
func TestKilledAtAnyStage(t *testing.T) {
	t.Parallel()
	b := open(t, Config{Dir: t.TempDir(), Join: join.Config{Silence: 2 * time.Second}})
	all := func(m Machine) int { return -m.PID }
	head := func(m Machine) int { return m.PID }
	agent := func(m Machine) int { pid, _ := m.Agent(); return pid }
	blows := map[provisioning.LogicalNodeID]struct {
		at     provisioning.Stage // or later, because a join may precede the result of the start
		whom   func(Machine) int
		signal syscall.Signal
	}{
		"w-0": {provisioning.StageLeaseCreated, all, syscall.SIGKILL},
		"w-1": {provisioning.StageEndpointKnown, all, syscall.SIGKILL},
		"w-2": {provisioning.StageBootstrapRunning, all, syscall.SIGKILL},
		"w-3": {provisioning.StageBootstrapRunning, head, syscall.SIGKILL},
		"w-4": {provisioning.StageDormant, all, syscall.SIGKILL},
		"w-5": {provisioning.StageDormant, head, syscall.SIGKILL},
		"w-6": {provisioning.StageDormant, all, syscall.SIGSTOP},
		"w-7": {provisioning.StageSwactorJoined, agent, syscall.SIGKILL},
		"w-8": {provisioning.StageDormant, agent, syscall.SIGKILL},
	}
	run := newKey().Run
	hit := make(map[provisioning.LogicalNodeID]provisioning.ExternalKey)
	var suspected atomic.Bool
	failed := make(chan provisioning.LogicalNodeID, 100)
	controller, err := provisioning.NewController(provisioning.ControllerConfig{
		Backend: b, Retry: provisioning.RetryPolicy{InitialDelay: 20 * time.Millisecond, EndpointProbeInterval: 10 * time.Millisecond},
		// Nothing happens to the last node.
		Shape: provisioning.ClusterShape{RunID: run, Generation: 1, Groups: []provisioning.NodeGroupSpec{{GroupID: "w", Count: len(blows) + 1}}},
		OnEvent: func(e provisioning.Event) {
			blow, aimed := blows[e.Node]
			key, done := hit[e.Node]
			switch {
			case e.Kind == provisioning.EventAttemptFailed && done && e.Attempt == key.Attempt:
				failed <- e.Node
			case e.Kind == provisioning.EventSuspected && done && blow.signal == syscall.SIGSTOP:
				suspected.Store(true)
				b.Lost(key, "an operator gives it up") // or it would be drained for an hour
			case e.Kind == provisioning.EventStage && aimed && !done && e.To >= blow.at && e.To <= provisioning.StageDormant:
				hit[e.Node] = provisioning.ExternalKey{Run: run, Node: e.Node, Attempt: e.Attempt}
				m, err := b.provider.find(hit[e.Node])
				pid := blow.whom(m)
				if err != nil || pid == 0 || syscall.Kill(pid, blow.signal) != nil { // 0 would be the group of this test
					t.Errorf("%v: cannot hit process %d: %v", e, pid, err)
				}
			}
		},
	})
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	var running sync.WaitGroup
	running.Go(func() { controller.Run(context.Background()) })
	for range blows {
		select {
		case <-failed:
		case <-ctx.Done():
			require.Fail(t, "a fault was not noticed")
		}
	}
	require.NoError(t, controller.WaitConverged(ctx, 1))
	require.True(t, suspected.Load(), "a machine that hangs is not known to be lost")
	for _, key := range hit {
		n, err := live(key)
		require.NoError(t, err)
		require.Zero(t, n, key)
	}
	machines, err := b.Machines()
	require.NoError(t, err)
	require.Len(t, machines, len(blows)+1)

	require.NoError(t, controller.Teardown(ctx))
	_, err = controller.Close(ctx)
	require.NoError(t, err)
	running.Wait()
	machines, err = b.Machines()
	require.NoError(t, err)
	require.Empty(t, machines)
}

// Concurrent creates, also those of another program, start one machine.
func TestCreateAtOnceIsOneMachine(t *testing.T) {
	t.Parallel()
	config := Config{Dir: t.TempDir()}
	backends, key := []*Backend{open(t, config), open(t, config)}, newKey()
	var creating sync.WaitGroup
	for i := range 8 {
		creating.Go(func() {
			if _, err := backends[i%2].CreateLease(t.Context(), provisioning.CreateLeaseRequest{Key: key}); err != nil {
				t.Error(err)
			}
		})
	}
	creating.Wait()
	found, err := processes(key)
	require.NoError(t, err)
	require.Len(t, found, 1)
}

// A create was interrupted before it started the machine.
func TestInterruptedCreate(t *testing.T) {
	t.Parallel()
	b := open(t, Config{Dir: t.TempDir()})
	key := newKey()
	dir := filepath.Join(b.provider.machines(), key.Token())
	for _, adoptOnly := range []bool{true, false} {
		require.NoError(t, os.Mkdir(dir, 0o700))
		require.NoError(t, atomicfile.WriteJSON(filepath.Join(dir, orderFile), order{Key: key}))
		machines, err := b.Machines()
		require.NoError(t, err)
		require.Empty(t, machines)
		_, err = b.CreateLease(t.Context(), provisioning.CreateLeaseRequest{Key: key, AdoptOnly: adoptOnly})
		if adoptOnly {
			require.ErrorIs(t, err, provisioning.ErrNothingToAdopt)
			require.NoDirExists(t, dir)
		} else {
			require.NoError(t, err)
		}
	}
}

func TestMachineFailsToStart(t *testing.T) {
	t.Parallel()
	b := open(t, Config{Dir: t.TempDir()})
	require.NoError(t, os.Remove(b.provider.program()))
	_, err := b.CreateLease(t.Context(), provisioning.CreateLeaseRequest{Key: newKey()})
	require.ErrorContains(t, err, "not found")
	require.Equal(t, provisioning.ClassRejected, provisioning.CreateLease.Classify(err))
	left, err := os.ReadDir(b.provider.machines())
	require.NoError(t, err)
	require.Empty(t, left)
}

// The ID of a dead machine's process now belongs to another process.
func TestDestroyKillsNoStranger(t *testing.T) {
	t.Parallel()
	b := open(t, Config{Dir: t.TempDir()})
	key := newKey()
	_, err := b.CreateLease(t.Context(), provisioning.CreateLeaseRequest{Key: key})
	require.NoError(t, err)
	m, err := b.provider.find(key)
	require.NoError(t, err)
	require.NoError(t, syscall.Kill(m.PID, syscall.SIGKILL))
	require.Eventually(t, func() bool {
		m, err := b.provider.find(key)
		return err == nil && m.State == Dead
	}, patience, time.Millisecond)

	stranger := exec.Command("sleep", "300")
	stranger.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	require.NoError(t, stranger.Start())
	require.NoError(t, atomicfile.WriteJSON(m.path(recordFile), Record{PID: stranger.Process.Pid}))
	require.NoError(t, b.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Key: key}))
	require.NoDirExists(t, m.Dir)
	require.NoError(t, stranger.Process.Signal(syscall.SIGTERM))
	require.EqualError(t, stranger.Wait(), "signal: terminated", "not killed")
}

// No machine is rented without a join token.
func TestCreateNeedsASecret(t *testing.T) {
	t.Parallel()
	b := open(t, Config{Dir: t.TempDir()})
	require.NoError(t, os.WriteFile(filepath.Join(b.provider.secrets(), "open"), []byte("x"), 0o644))
	require.NoError(t, os.WriteFile(filepath.Join(b.provider.secrets(), "empty"), []byte("\n"), 0o600))
	for ref, problem := range map[string]string{
		"missing": "no such file", "../secret": "not the name", "open": "accessible to others", "empty": "is empty",
	} {
		var spec provisioning.LogicalNodeSpec
		spec.SwarmJoin.JoinTokenRef = ref
		key := newKey()
		_, err := b.CreateLease(t.Context(), provisioning.CreateLeaseRequest{Key: key, Spec: spec})
		require.ErrorContains(t, err, problem)
		require.Equal(t, provisioning.ClassRejected, provisioning.CreateLease.Classify(err))
		n, err := live(key)
		require.NoError(t, err)
		require.Zero(t, n)
	}
}

func TestValidateGroup(t *testing.T) {
	b := open(t, Config{Dir: t.TempDir()})
	require.Empty(t, b.ValidateGroup(provisioning.NodeGroupSpec{}))
	faults := b.ValidateGroup(provisioning.NodeGroupSpec{Provider: "moon", Shape: provisioning.NodeShape{GPUName: "H100"}})
	require.Len(t, faults, 2)
}
