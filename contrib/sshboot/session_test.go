//go:build linux

package sshboot

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

// life is a running controller with one slot.
type life struct {
	*provisioning.Controller
	t       *testing.T
	cloud   *cloud
	backend *Backend
	mu      sync.Mutex
	events  []string
}

func live(t *testing.T, spec provisioning.BootSpec, retry provisioning.RetryPolicy) *life {
	t.Parallel()
	l := &life{t: t, cloud: newCloud(t)}
	l.backend = l.cloud.open(Config{})
	retry.MaxDelay, retry.EndpointProbeInterval = 100*time.Millisecond, 50*time.Millisecond
	var err error
	l.Controller, err = provisioning.NewController(provisioning.ControllerConfig{
		Backend: l.backend, Store: provisioning.NoStore, Retry: retry, InventoryInterval: 500 * time.Millisecond, SettleTime: 100 * time.Millisecond,
		Shape: provisioning.ClusterShape{RunID: keyOf(t).Run, Groups: []provisioning.NodeGroupSpec{{GroupID: "w", Count: 1, Boot: spec}}},
		OnEvent: func(e provisioning.Event) {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.events = append(l.events, e.String())
		},
	})
	require.NoError(t, err)
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error)
	go func() { ended <- l.Run(ctx) }()
	t.Cleanup(func() { stop(); <-ended })
	return l
}

// sees waits for an event.
func (l *life) sees(text string) {
	l.t.Helper()
	for range 6000 {
		l.mu.Lock()
		seen := strings.Contains(strings.Join(l.events, "\n"), text)
		l.mu.Unlock()
		if seen {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
	why, _ := l.Explain("w-0")
	l.t.Fatalf("no %q in a minute: %v", text, why)
}

func (l *life) machine() *machine { return l.cloud.find(keyOf(l.t)) }

// file waits for a file in the home directory of the first machine.
func (l *life) file(name string) string {
	l.sees("-> EndpointKnown")
	var text []byte
	require.Eventually(l.t, func() bool {
		text, _ = os.ReadFile(filepath.Join(l.machine().home, name))
		return len(text) > 0
	}, time.Minute, 10*time.Millisecond)
	return strings.TrimSpace(string(text))
}

// cut ends the connections of the first machine.
func (l *life) cut() {
	m := l.machine()
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, conn := range m.conns {
		conn.Close()
	}
}

// A verify command that never ends does not keep its machine for ever. The drain before the destroy
// lists all processes of this computer several times, and has to fit into one call on a busy one.
func TestHangingVerify(t *testing.T) {
	l := live(t, provisioning.BootSpec{VerifyCommands: []string{"sleep 600"}, StartSwactorCommand: agent},
		provisioning.RetryPolicy{OperationTimeout: 5 * time.Second, BootstrapTimeout: 8 * time.Second})
	l.sees("Destroyed w-0#1")
}

// A machine that stops answering during its start is destroyed after BootstrapTimeout and
// DrainTimeout. Its agent may have joined unheard.
func TestSilentDuringStart(t *testing.T) {
	l := live(t, provisioning.BootSpec{VerifyCommands: []string{"echo x >begun; sleep 600"}, StartSwactorCommand: agent},
		provisioning.RetryPolicy{BootstrapTimeout: 5 * time.Second, DrainTimeout: time.Second})
	l.file("begun")
	l.machine().listener.Close()
	l.cut()
	l.sees("Destroyed w-0#1")
}

// A machine that the provider takes away during its start is replaced.
func TestGoneDuringStart(t *testing.T) {
	l := live(t, provisioning.BootSpec{VerifyCommands: []string{"echo x >begun; sleep 600"}, StartSwactorCommand: agent},
		provisioning.RetryPolicy{BootstrapTimeout: 5 * time.Second})
	l.file("begun")
	l.machine().listener.Close()
	l.cut()
	l.machine().destroy()
	l.sees("AttemptStarted w-0#2")
}

// A verify command may take longer than one call. It runs once.
func TestSlowVerify(t *testing.T) {
	l := live(t, provisioning.BootSpec{VerifyCommands: []string{"echo x >>runs; sleep 3"}, StartSwactorCommand: agent},
		provisioning.RetryPolicy{OperationTimeout: 2 * time.Second})
	l.sees("Ready w-0#1")
	require.Equal(t, "x", l.file("runs"))
}

// The agent outlives its connection, so a cut before the join costs no machine.
func TestCutBeforeJoin(t *testing.T) {
	l := live(t, provisioning.BootSpec{StartSwactorCommand: `sh -c 'until [ -e go ]; do sleep 0.1; done; echo joined a; exec sleep 600'`}, provisioning.RetryPolicy{})
	l.sees("-> BootstrapRunning")
	l.cut()
	require.NoError(t, os.WriteFile(l.machine().home+"/go", nil, 0o600))
	l.sees("Ready w-0#1")
}

// A variable of the shape does not change the path of the token.
func TestVariableNamedD(t *testing.T) {
	l := live(t, provisioning.BootSpec{Env: map[string]string{"d": "/data"},
		StartSwactorCommand: `sh -c 'echo $SWACTOR_JOIN_TOKEN_FILE >path; exec sleep 600'`}, provisioning.RetryPolicy{})
	require.FileExists(t, l.file("path"))
}

// A verify command that fails after StartBootstrap has returned is reported with its output.
func TestSlowVerifyFails(t *testing.T) {
	l := live(t, provisioning.BootSpec{VerifyCommands: []string{"until [ -e go ]; do sleep 0.1; done; printf 'no GPU'; exit 137"}, StartSwactorCommand: agent},
		provisioning.RetryPolicy{OperationTimeout: 2 * time.Second})
	l.sees("-> BootstrapRunning")
	require.NoError(t, os.WriteFile(l.machine().home+"/go", nil, 0o600))
	l.sees("verify command 1: exit status 137: no GPU")
}

// The join is found behind the first file of the output, and the files stay small.
func TestOutputIsBounded(t *testing.T) {
	l := live(t, provisioning.BootSpec{StartSwactorCommand: `head -c 5000000 /dev/zero; echo; echo joined a
		until [ -e go ]; do sleep 0.1; done; head -c 50000000 /dev/zero; echo x >flooded; exec sleep 600`}, provisioning.RetryPolicy{})
	l.sees("Ready w-0#1")
	require.NoError(t, os.WriteFile(l.machine().home+"/go", nil, 0o600))
	l.file("flooded")
	runShell(t, l.machine().home, `size=$(cat .swactor/*/stdout.[0-9]* | wc -c); echo $size; [ $size -gt 2000000 ] && [ $size -le 12582912 ]`, "")
}
