//go:build linux

package backend

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/ssh"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/contrib/sshboot/remote"
	"github.com/swactor/provisioning/examples/sshfleet/internal/inventory"
	"github.com/swactor/provisioning/examples/sshfleet/internal/sshd"
	"github.com/swactor/provisioning/fakebackend"
)

var impatient = provisioning.RetryPolicy{
	InitialDelay: 20 * time.Millisecond, MaxDelay: 500 * time.Millisecond, Jitter: 0.5,
	EndpointProbeInterval: 10 * time.Millisecond, OperationTimeout: 20 * time.Second,
}

func soon(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// eventually polls until holds returns true.
func eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for ctx := soon(t); !holds(); {
		require.NoError(t, ctx.Err(), what)
		time.Sleep(5 * time.Millisecond)
	}
}

// fleet is a controller that drives a backend. When the test ends, it is torn
// down, and the test fails if anything is left.
type fleet struct {
	t     *testing.T
	place *place
	*provisioning.Controller
	backend *Backend
	desired provisioning.ClusterShape
	events  chan provisioning.Event // failed attempts
}

func (p *place) fleet(config Config, run provisioning.RunID, group provisioning.NodeGroupSpec) *fleet {
	t := p.t
	t.Helper()
	f := &fleet{t: t, place: p, events: make(chan provisioning.Event, 1000)}
	config.Billed = func() []provisioning.BilledSlot { return f.Billed() }
	f.backend = open(t, config)
	group.GroupID, group.Provider = "w", Kind
	f.desired = provisioning.ClusterShape{RunID: run, Generation: 1, Groups: []provisioning.NodeGroupSpec{group}}
	var err error
	f.Controller, err = provisioning.NewController(provisioning.ControllerConfig{
		Shape: f.desired, Backend: f.backend, Retry: impatient,
		Store: new(fakebackend.Store),
		OnEvent: func(e provisioning.Event) {
			if e.Kind == provisioning.EventAttemptFailed {
				f.events <- e
			}
		},
	})
	require.NoError(t, err)
	var running sync.WaitGroup
	running.Go(func() { f.Run(context.Background()) })
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		require.NoError(t, f.Teardown(ctx))
		billed, err := f.Close(ctx)
		require.NoError(t, err)
		require.Empty(t, billed)
		running.Wait()
		f.settled()
	})
	return f
}

// change submits a changed group and waits until the fleet has converged.
func (f *fleet) change(how func(*provisioning.NodeGroupSpec)) {
	f.t.Helper()
	group := f.desired.Groups[0]
	how(&group)
	f.desired.Groups, f.desired.Generation = []provisioning.NodeGroupSpec{group}, f.desired.Generation+1
	require.NoError(f.t, f.UpdateDesired(context.Background(), f.desired))
	f.converged()
}

// converged waits until the fleet has converged and returns the result of
// settled.
func (f *fleet) converged() []string {
	f.t.Helper()
	require.NoError(f.t, f.WaitConverged(soon(f.t), f.desired.Generation))
	return f.settled()
}

// settled checks that the hosts have exactly the claims and agents that the
// driver knows for this run. It returns their tokens.
func (f *fleet) settled() []string {
	f.t.Helper()
	var tokens []string
	wanted := make(map[string]bool)
	for node := range f.Driver().Snapshot().All() {
		if node.Record.Lease != "" {
			token := provisioning.ExternalKey{Run: f.desired.RunID, Node: node.Record.Node, Attempt: node.Attempt}.Token()
			wanted[token] = true
			tokens = append(tokens, token)
		}
	}
	claims := f.place.claims()
	agents, all := marked(f.t)
	for attempt := range provisioning.NodeAttemptID(50) {
		for slot := range 6 {
			token := provisioning.ExternalKey{Run: f.desired.RunID, Node: provisioning.NewLogicalNodeID("w", slot), Attempt: attempt}.Token()
			if wanted[token] {
				require.NotEmpty(f.t, claims[token])
				require.Equal(f.t, 1, agents[token])
			} else {
				require.Empty(f.t, claims[token])
				require.Zero(f.t, all[token])
			}
		}
	}
	return tokens
}

func (p *place) group(count int) provisioning.NodeGroupSpec {
	return provisioning.NodeGroupSpec{Count: count, Shape: provisioning.NodeShape{Image: "v1", ProviderLabels: map[string]string{"disk": "fast"}},
		Boot: provisioning.BootSpec{StartSwactorCommand: agentCommand(p.t)}}
}

// The fleet starts on three of four hosts, replaces the nodes when the image
// changes, grows to four and shrinks to one.
func TestFleetLives(t *testing.T) {
	t.Parallel()
	p := newPlace(t, 4)
	group := p.group(3)
	group.Shape.ProviderLabels[CleanupLabel] = `echo "$PWD" >>~/cleaned`
	f := p.fleet(p.config(), runOf(t), group)
	first := f.converged()
	require.Len(t, first, 3)
	f.change(func(g *provisioning.NodeGroupSpec) { g.Shape.Image = "v2" })
	second := f.settled()
	require.Len(t, second, 3)
	for _, token := range first {
		require.NotContains(t, second, token)
	}
	f.change(func(g *provisioning.NodeGroupSpec) { g.Count = 4 })
	require.Len(t, f.settled(), 4)
	f.change(func(g *provisioning.NodeGroupSpec) { g.Count = 1 })
	require.Equal(t, second[:1], f.settled(), "the lowest stays")
	require.Empty(t, f.events, "nothing has failed")
	cleaned := 0
	for _, s := range p.servers {
		text, err := os.ReadFile(filepath.Join(s.Home(), "cleaned"))
		if !errors.Is(err, os.ErrNotExist) {
			require.NoError(t, err)
		}
		cleaned += strings.Count(string(text), "\n")
	}
	require.Equal(t, 6, cleaned, "each claim that has ended was cleaned up after, once")
}

// If an agent exits early, the reason of the failed attempt contains its last
// output.
func TestAgentEndsEarly(t *testing.T) {
	t.Parallel()
	p := newPlace(t, 1)
	b := open(t, p.config())
	for i, c := range []struct{ command, reason string }{
		{"sh -c 'echo oops >&2; exit 4'", "StartFailed: the agent ended with status 4: oops"},
		{"no-such-program", "StartFailed: the agent ended with status 127: "},
		{"sh -c 'kill -9 $$'", "StartFailed: the agent ended with status 137"},
		{"sh -c 'kill -9 $PPID; exit 1'", "StartFailed: the agent has vanished"},
		{"env SWACTOR_JOIN_TOKEN_FILE=/dev/null " + agentCommand(t), "SwactorJoinFailed: the agent ended with status 3: "},
	} {
		group := p.group(1)
		group.Boot.StartSwactorCommand = c.command
		a := newAttempt(t, b, group)
		a.key.Attempt = provisioning.NodeAttemptID(i + 1)
		require.NoError(t, a.create(false))
		require.NoError(t, a.start(), c.command)
		require.Contains(t, a.await(provisioning.BootstrapFailed).Reason, c.reason, c.command)
		require.NoError(t, a.destroy())
	}
}

// Concurrent starts start only one agent.
func TestStartAtOnceIsOneAgent(t *testing.T) {
	t.Parallel()
	p := newPlace(t, 1)
	group := p.group(1)
	group.Boot.StartSwactorCommand = "sh -c 'echo started >>~/starts; exec sleep 300'"
	a := newAttempt(t, open(t, p.config()), group)
	require.NoError(t, a.create(false))
	var starting sync.WaitGroup
	errs := make([]error, 6)
	for i := range errs {
		other := *a
		other.b = open(t, p.config())
		starting.Go(func() { errs[i] = other.start() })
	}
	starting.Wait()
	for _, err := range errs {
		require.NoError(t, err)
	}
	starts := filepath.Join(p.servers[0].Home(), "starts")
	eventually(t, "the agent", func() bool { _, err := os.Stat(starts); return err == nil })
	// Only one agent and its parent are left.
	eventually(t, "the end of the others", func() bool {
		_, all := marked(t)
		return all[a.key.Token()] == 2
	})
	text, err := os.ReadFile(starts)
	require.NoError(t, err)
	require.Equal(t, "started\n", string(text))
	require.NoError(t, a.destroy())
}

// Two controllers compete for the last host. One gets it, and the other waits
// until it is released.
func TestTwoControllersAndOneHost(t *testing.T) {
	t.Parallel()
	p := newPlace(t, 1)
	var fleets []*fleet
	for i := range 2 {
		fleets = append(fleets, p.fleet(p.config(), provisioning.RunID(fmt.Sprintf("%s-%d", runOf(t), i)), p.group(1)))
	}
	var winner, loser *fleet
	eventually(t, "a winner", func() bool {
		for i, f := range fleets {
			if f.Status().Converged {
				winner, loser = f, fleets[1-i]
			}
		}
		return winner != nil
	})
	eventually(t, "the refusal", func() bool {
		node, ok := loser.Driver().Snapshot().Node("w-0")
		return ok && strings.Contains(node.Retry.LastError, ErrNoHost.Error())
	})
	require.False(t, loser.Status().Converged)
	require.Len(t, winner.settled(), 1)
	require.Empty(t, loser.settled())
	require.NoError(t, winner.Teardown(soon(t)))
	require.Len(t, loser.converged(), 1)
	require.Empty(t, winner.settled())
	require.Len(t, p.claims(), 1)
}

// Many controllers compete for fewer hosts. Every host gets exactly one claim.
func TestControllersRace(t *testing.T) {
	t.Parallel()
	p := newPlace(t, 2)
	ctx := soon(t)
	var racing sync.WaitGroup
	var mu sync.Mutex
	var winners []*attempt
	for i := range 6 {
		a := newAttempt(t, open(t, p.config()), p.group(1))
		a.key.Run = provisioning.RunID(fmt.Sprintf("%s-%d", runOf(t), i))
		racing.Go(func() {
			for ctx.Err() == nil {
				err := a.create(false)
				mu.Lock()
				if err == nil {
					winners = append(winners, a)
				}
				full := len(winners) == len(p.servers)
				mu.Unlock()
				if full || err == nil {
					return
				}
				if provisioning.CreateLease.Classify(err) != provisioning.ClassRejected {
					mu.Lock()
					t.Errorf("a create without trouble: %v", err)
					mu.Unlock()
					return
				}
			}
		})
	}
	racing.Wait()
	require.Len(t, winners, 2)
	claims := p.claims()
	require.Len(t, claims, 2)
	require.NotEqual(t, claims[winners[0].key.Token()], claims[winners[1].key.Token()])
	for _, a := range winners {
		require.NoError(t, a.destroy())
	}
	require.Empty(t, p.claims())
}

// A token whose claim has ended cannot be used again (B11), not even by a new
// backend.
func TestSpentTokenStaysSpent(t *testing.T) {
	t.Parallel()
	p := newPlace(t, 2)
	a := newAttempt(t, open(t, p.config()), p.group(1))
	require.NoError(t, a.create(false))
	require.NoError(t, a.destroy())
	for _, a.b = range []*Backend{a.b, open(t, p.config())} {
		err := a.create(false)
		require.ErrorIs(t, err, ErrSpent)
		require.Equal(t, provisioning.ClassLeaseLost, provisioning.CreateLease.Classify(err))
	}
	require.Empty(t, p.claims())
}

// A failed clean-up command keeps the claim and runs again until it succeeds.
func TestCleanUpFails(t *testing.T) {
	t.Parallel()
	p := newPlace(t, 1)
	group := p.group(1)
	group.Shape.ProviderLabels[CleanupLabel] = "[ -e ~/mended ] || { echo it is stuck; exit 7; }"
	a := newAttempt(t, open(t, p.config()), group)
	require.NoError(t, a.create(false))
	require.NoError(t, a.start())
	err := a.destroy()
	require.ErrorContains(t, err, "the clean-up command failed with status 7: it is stuck")
	require.Equal(t, provisioning.ClassAmbiguous, provisioning.DestroyLease.Classify(err))
	require.Len(t, p.claims(), 1)
	_, all := marked(t)
	require.Zero(t, all[a.key.Token()], "the agent was stopped first")
	require.NoError(t, os.WriteFile(filepath.Join(p.servers[0].Home(), "mended"), nil, 0o600))
	require.NoError(t, a.destroy())
	require.Empty(t, p.claims())
}

// A process that has cleared its environment is found by its group, and one
// that has left the group too by its parent. This includes orphans, processes
// of verify and clean-up commands, and processes that ignore SIGTERM.
func TestUnmarkedProcessesEnd(t *testing.T) {
	t.Parallel()
	p := newPlace(t, 1)
	group := p.group(1)
	group.Boot.StartSwactorCommand = `sh -c '
		(env -i sleep 300 & echo $! >~/orphan.pid)
		env -i setsid sleep 300 & echo $! >~/left.pid
		env -i setsid sh -c "trap : TERM; while :; do sleep 0.1; done" & echo $! >~/stubborn.pid
		echo $$ >~/agent.pid
		exec env -i sleep 300'`
	const leave = "env -i sleep 300 >/dev/null 2>&1 & echo $! >~/%s.pid"
	group.Boot.VerifyCommands = []string{fmt.Sprintf(leave, "verify")}
	group.Shape.ProviderLabels[CleanupLabel] = fmt.Sprintf(leave, "cleanup")
	a := newAttempt(t, open(t, p.config()), group)
	require.NoError(t, a.create(false))
	require.NoError(t, a.start())
	home := p.servers[0].Home()
	eventually(t, "the agent", func() bool {
		_, all := marked(t)
		_, err := os.Stat(filepath.Join(home, "agent.pid"))
		return err == nil && all[a.key.Token()] <= 1 // only the shell that waits for the agent
	})
	processes := make(map[string]int)
	read := func(name string) {
		text, err := os.ReadFile(filepath.Join(home, name+".pid"))
		require.NoError(t, err)
		processes[name], err = strconv.Atoi(strings.TrimSpace(string(text)))
		require.NoError(t, err)
	}
	for _, name := range []string{"verify", "agent", "orphan", "left", "stubborn"} {
		read(name)
		require.True(t, runs(processes[name]), name)
	}
	t.Cleanup(func() {
		for _, pid := range processes {
			if t.Failed() && runs(pid) {
				syscall.Kill(pid, syscall.SIGKILL)
			}
		}
	})
	require.NoError(t, a.destroy())
	read("cleanup")
	for name, pid := range processes {
		require.False(t, runs(pid), name)
	}
}

// runs reports whether a process exists and is not a zombie.
func runs(pid int) bool {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	_, rest, _ := strings.Cut(string(stat), ") ")
	return err == nil && !strings.HasPrefix(rest, "Z")
}

// Text that the login shell of a host prints is neither an answer of a script
// nor output of the agent.
func TestHostThatGreets(t *testing.T) {
	t.Parallel()
	p := newPlace(t, 1)
	p.servers[0].Greet("Welcome!\nheld\ngone\nready\nno end of line")
	config := p.config()
	lines := make(chan sshboot.Line, 100)
	config.OnLine = func(l sshboot.Line) { lines <- l }
	group := p.group(1)
	group.Boot.VerifyCommands = []string{"[ -e ~/fit ] || { echo not fit >&2; exit 5; }"}
	group.Boot.StartSwactorCommand = "sh -c 'echo out; echo err >&2; exec sleep 300'"
	a := newAttempt(t, open(t, config), group)
	require.NoError(t, a.create(false))
	require.Len(t, p.claims(), 1)
	err := a.start()
	require.ErrorContains(t, err, "exit status 5: not fit")
	require.NoError(t, os.WriteFile(filepath.Join(p.servers[0].Home(), "fit"), nil, 0o600))
	require.NoError(t, a.start())
	for range 2 {
		select {
		case l := <-lines:
			require.Equal(t, map[bool]string{false: "out", true: "err"}[l.Stderr], l.Text)
			require.EqualValues(t, 1, l.Number)
		case <-soon(t).Done():
			require.Fail(t, "no line")
		}
	}
	claim, err := Look(soon(t), p.servers[0].Host)
	require.NoError(t, err)
	require.Equal(t, a.key, claim.Owner.ExternalKey)
	require.NoError(t, a.destroy())
	require.Empty(t, p.claims())
}

// If nothing can be written on the host, the agent is still stopped, and the
// claim remains.
func TestAgentStopsThoughNothingCanBeWritten(t *testing.T) {
	t.Parallel()
	p := newPlace(t, 1)
	a := newAttempt(t, open(t, p.config()), p.group(1))
	require.NoError(t, a.create(false))
	require.NoError(t, a.start())
	a.await(provisioning.SwactorJoined)
	spent := filepath.Join(p.servers[0].Dir(), "spent")
	require.NoError(t, os.WriteFile(filepath.Join(spent, a.key.Token()), nil, 0o600)) // blocks the directory of that name
	err := a.destroy()
	require.Equal(t, provisioning.ClassAmbiguous, provisioning.DestroyLease.Classify(err), "%v", err)
	require.Empty(t, p.servers[0].Processes())
	require.Len(t, p.claims(), 1)
	require.NoError(t, os.Remove(filepath.Join(spent, a.key.Token())))
	require.NoError(t, a.destroy())
	require.Empty(t, p.claims())
}

// Bad hosts are skipped and do not delay the others: one refuses the login, one shows
// an unknown key, and one accepts connections but stays silent.
func TestFleetPassesBadHosts(t *testing.T) {
	t.Parallel()
	p := newPlace(t, 5)
	config := p.config()
	key, err := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
	require.NoError(t, err)
	config.Hosts[0].SSH.Key = key
	config.Hosts[1].HostKeys = []ssh.PublicKey{key.PublicKey()}
	silent, err := net.Listen("tcp", "127.0.0.1:0") // the kernel accepts connections
	require.NoError(t, err)
	defer silent.Close()
	config.Hosts[2].Endpoint.Port = uint16(silent.Addr().(*net.TCPAddr).Port)
	f := p.fleet(config, runOf(t), p.group(2))
	require.Len(t, f.converged(), 2)
	require.Empty(t, f.events)
	for _, s := range p.servers[:3] {
		require.NoDirExists(t, s.Dir())
	}
	for i, want := range []error{remote.ErrLogin, remote.ErrHostKey} {
		_, err := Look(soon(t), config.Hosts[i])
		require.ErrorIs(t, err, want)
	}
}

// serverOf returns the server of a lease.
func (p *place) serverOf(lease provisioning.ProviderLeaseID) *sshd.Server {
	_, name, _ := strings.Cut(string(lease), "@")
	return p.servers[slices.IndexFunc(p.servers, func(s *sshd.Server) bool { return s.Host.Name == name })]
}

// A host that does not answer stays in the list with its lease. So its node, whose
// agent still sends heartbeats, is kept, and the fleet can grow.
func TestSilentHostIsListed(t *testing.T) {
	t.Parallel()
	p := newPlace(t, 2)
	f := p.fleet(p.config(), runOf(t), p.group(1))
	f.converged()
	node, _ := f.Driver().Node("w-0")
	server := p.serverOf(node.Record.Lease)
	server.Stop()
	list := func() (leases []provisioning.ProviderLeaseID) {
		for m, err := range f.backend.ListMachines(soon(t), f.desired.RunID) {
			require.NoError(t, err)
			require.False(t, m.Dead)
			leases = append(leases, m.Lease)
		}
		return leases
	}
	require.Equal(t, []provisioning.ProviderLeaseID{node.Record.Lease}, list())
	f.change(func(g *provisioning.NodeGroupSpec) { g.Count = 2 })
	require.Len(t, list(), 2)
	require.Empty(t, f.events)

	require.NoError(t, os.Rename(server.Dir(), server.Dir()+".moved"))
	server.Start()
	require.Len(t, list(), 2, "the directory of claims may not be mounted")
	require.NoError(t, os.Rename(server.Dir()+".moved", server.Dir()))
}

// A claim cannot be ended while its host refuses the login, shows another key, or
// is down. It ends once the host is back.
func TestDestroyOfABadHost(t *testing.T) {
	t.Parallel()
	p := newPlace(t, 1)
	config := p.config()
	a := newAttempt(t, open(t, config), p.group(1))
	require.NoError(t, a.create(false))
	h, server := config.Hosts[0], p.servers[0]
	good := *h
	bad, err := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
	require.NoError(t, err)
	for complaint, spoil := range map[string]func(){
		"refuses the login":       func() { h.SSH.Key = bad },
		"another machine answers": func() { h.HostKeys = []ssh.PublicKey{bad.PublicKey()} },
		"host a: ":                server.Stop,
	} {
		spoil()
		err := a.destroy()
		require.ErrorContains(t, err, complaint)
		require.Equal(t, provisioning.ClassAmbiguous, provisioning.DestroyLease.Classify(err), complaint)
		require.Len(t, p.claims(), 1)
		*h = good
		server.Start()
	}

	require.NoError(t, a.destroy())
	require.Empty(t, p.claims())
}

// The keep-alive detects a host that hangs with open connections.
func TestHostHangs(t *testing.T) {
	t.Parallel()
	p := newPlace(t, 1)
	group := p.group(1)
	group.Shape.ProviderLabels[CleanupLabel] = "mkdir ~/once && sleep 300 || true"
	config := p.config()
	config.Hosts[0].SSH.KeepAlive = 500 * time.Millisecond
	a := newAttempt(t, open(t, config), group)
	require.NoError(t, a.create(false))
	ended := make(chan error)
	go func() { ended <- a.destroy() }()
	eventually(t, "the clean-up", func() bool { _, err := os.Stat(filepath.Join(p.servers[0].Home(), "once")); return err == nil })
	p.servers[0].Signal(syscall.SIGSTOP)
	require.ErrorIs(t, <-ended, provisioning.ErrAmbiguous)
	require.Len(t, p.claims(), 1)
	p.servers[0].Signal(syscall.SIGKILL)
	require.NoError(t, a.destroy())
	require.Empty(t, p.claims())
}

// If the connection is cut while the output of the agent is followed, the backend
// connects again and reads it from the first line.
func TestConnectionCutDuringTheStream(t *testing.T) {
	t.Parallel()
	p := newPlace(t, 1)
	group := p.group(1)
	group.Boot.StartSwactorCommand = fmt.Sprintf("sh -c 'echo one; until [ -e ~/go ]; do sleep 0.1; done; exec %s'", agentCommand(t))
	config := p.config()
	lines := make(chan sshboot.Line, 100)
	config.OnLine = func(l sshboot.Line) { lines <- l }
	f := p.fleet(config, runOf(t), group)
	require.Equal(t, "one", (<-lines).Text)
	p.servers[0].Signal(syscall.SIGKILL)
	require.Equal(t, "one", (<-lines).Text)
	require.NoError(t, os.WriteFile(filepath.Join(p.servers[0].Home(), "go"), nil, 0o600))
	require.Len(t, f.converged(), 1)
	require.Empty(t, f.events)
}

// The answer to a create is lost, and the host is unreachable when the create is
// repeated. The other host is not claimed, although it is free. The claim is adopted
// once the first host is back, also after a restart.
func TestLostAnswerIsAdopted(t *testing.T) {
	t.Parallel()
	p := newPlace(t, 2)
	config := p.config()
	a := newAttempt(t, open(t, config), p.group(1))
	p.loseAnswer(a.key, provisioning.CreateLease)
	require.ErrorIs(t, a.create(false), provisioning.ErrAmbiguous)
	claims := p.claims()
	require.Len(t, claims, 1)
	server := p.serverOf(provisioning.ProviderLeaseID("@" + claims[a.key.Token()]))
	for _, a.b = range []*Backend{a.b, open(t, config)} {
		server.Stop()
		for _, adoptOnly := range []bool{false, true} {
			require.ErrorIs(t, a.create(adoptOnly), provisioning.ErrAmbiguous)
		}
		server.Start()
		require.NoError(t, a.create(false))
		require.Equal(t, claims, p.claims())
	}
	require.NoError(t, a.destroy())
	require.Empty(t, p.claims())
}

// A host is not claimed if it cannot be recorded.
func TestNoClaimWithoutARecord(t *testing.T) {
	t.Parallel()
	p := newPlace(t, 1)
	config := p.config()
	config.Record = filepath.Join(t.TempDir(), "missing", "claims.json")
	a := newAttempt(t, open(t, config), p.group(1))
	for range 2 {
		err := a.create(false)
		require.ErrorIs(t, err, provisioning.ErrRejected)
		require.ErrorContains(t, err, "missing")
		require.Empty(t, p.claims())
	}
}

// A claim is not reported as gone if its directory was moved, is not mounted, or
// cannot be read. If the claim is lost, a person can end it.
func TestClaimThatIsHidden(t *testing.T) {
	t.Parallel()
	p := newPlace(t, 1)
	config := p.config()
	a := newAttempt(t, open(t, config), p.group(1))
	require.NoError(t, a.create(false))
	require.NoError(t, a.start())
	dir := p.servers[0].Dir()
	require.NoError(t, os.Rename(dir, dir+".away"))
	for _, hide := range []func() error{
		func() error { return nil },
		func() error { return os.WriteFile(dir, nil, 0o600) },
		func() error { return os.Symlink("nowhere", dir) },
		func() error { return os.MkdirAll(filepath.Join(dir, "spent"), 0o700) },
	} {
		require.NoError(t, hide())
		err := a.destroy()
		require.ErrorContains(t, err, "was moved or is not mounted")
		require.Equal(t, provisioning.ClassAmbiguous, provisioning.DestroyLease.Classify(err))
		if _, err := os.Stat(filepath.Join(dir, "spent")); err != nil {
			require.ErrorIs(t, a.create(false), provisioning.ErrAmbiguous)
		}
		require.NoError(t, os.RemoveAll(dir))
	}
	require.NoError(t, End(soon(t), config.Hosts[0], a.key.Token(), true))
	_, all := marked(t)
	require.Zero(t, all[a.key.Token()])
	require.NoError(t, a.destroy())
}

// A fleet goes on only if the inventory has the hosts with its claims. The claims of a
// host that is gone are lost.
func TestInventoryChanges(t *testing.T) {
	t.Parallel()
	p := newPlace(t, 2)
	config := p.config()
	a := newAttempt(t, open(t, config), p.group(1))
	require.NoError(t, a.create(false))
	i := slices.IndexFunc(config.Hosts, func(h *inventory.Host) bool { return strings.HasSuffix(string(a.lease), h.Name) })
	h := config.Hosts[i]
	good, place := *h, h.Place()
	h.Dir = "elsewhere"
	_, err := Open(config)
	require.ErrorContains(t, err, "the fleet uses host "+place+", which is not in this inventory")
	*h = good
	a.b = open(t, config)
	require.NoError(t, a.create(false))

	h.Gone = true
	a.b = open(t, config)
	require.ErrorIs(t, a.start(), provisioning.ErrLeaseLost)
	require.ErrorIs(t, a.destroy(), provisioning.ErrLeaseLost)
	for range 2 { // only the other host is claimed
		a.key.Attempt++
		if err = a.create(false); err != nil {
			break
		}
	}
	require.ErrorIs(t, err, ErrNoHost)
	a.key.Attempt--
	require.NoError(t, a.create(false))
	require.NoError(t, a.destroy())
	require.NoError(t, End(soon(t), h, provisioning.ExternalKey{Run: a.key.Run, Node: a.key.Node, Attempt: 1}.Token(), false))
}

// ValidateGroup refuses a group that no inventory can satisfy, and names the
// field.
func TestValidateGroup(t *testing.T) {
	t.Parallel()
	p := &provider{config: Config{Hosts: []*inventory.Host{{Name: "a", User: "u", Labels: map[string]string{"zone": "x"}}, {Name: "b", User: "v"}}}}
	good := provisioning.NodeGroupSpec{Count: 2, Boot: provisioning.BootSpec{StartSwactorCommand: "agent"}}
	providertest.Refuses(t, p, good, map[string]any{"provider": "process", "boot.startSwactorCommand": "", "count": 3}, "gpuName")
	for _, few := range []func(*provisioning.NodeGroupSpec){
		func(g *provisioning.NodeGroupSpec) { g.Shape.ProviderLabels = map[string]string{"zone": "x"} },
		func(g *provisioning.NodeGroupSpec) { g.Boot.SSHUser = "v" },
	} {
		group := good
		few(&group)
		require.Len(t, p.ValidateGroup(group), 1)
		group.Count = 1
		require.Empty(t, p.ValidateGroup(group))
	}
}
