//go:build linux

package backend

import (
	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/examples/localfleet/agent"
	"github.com/swactor/provisioning/examples/localfleet/doccheck"
	"github.com/swactor/provisioning/examples/localfleet/join"
	"github.com/swactor/provisioning/examples/localfleet/leftover"
	"github.com/swactor/provisioning/examples/sshfleet/internal/inventory"
	"github.com/swactor/provisioning/examples/sshfleet/internal/sshd"
	"github.com/swactor/provisioning/fakebackend"
)

// lifetime is when agents exit by themselves, in case their test was killed.
const lifetime = 5 * time.Minute

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == agent.Command { // on a host
		ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
		ctx, cancel := context.WithTimeout(ctx, lifetime)
		status := agent.Main(ctx, os.Args[2:], os.Getenv, os.Stdout, os.Stderr)
		cancel()
		stop()
		os.Exit(status)
	}
	os.Exit(leftover.Run(m))
}

func TestBackendReadsAsATutorial(t *testing.T) { doccheck.Backend(t) }

// agentCommand returns the command that runs this test program as an agent.
func agentCommand(t testing.TB) string {
	program, err := os.Executable()
	require.NoError(t, err)
	return program + " " + agent.Command
}

// runOf returns a run ID that is unique to a test, because all tests share the
// process table.
func runOf(t testing.TB) provisioning.RunID {
	return provisioning.RunID(strings.ReplaceAll(t.Name(), "/", "-") + "-" + thisProcess)
}

var thisProcess = rand.Text()

// place is a set of hosts and a directory of secrets.
type place struct {
	t       *testing.T
	servers []*sshd.Server
	secrets string
}

func newPlace(t *testing.T, count int) *place {
	p := &place{t: t, secrets: t.TempDir()}
	for i := range count {
		p.servers = append(p.servers, sshd.Start(t, string(rune('a'+i))))
	}
	require.NoError(t, os.WriteFile(filepath.Join(p.secrets, join.DefaultTokenRef), []byte(rand.Text()), 0o600))
	return p
}

func (p *place) hosts() []*inventory.Host {
	var hosts []*inventory.Host
	for _, s := range p.servers {
		h := *s.Host
		hosts = append(hosts, &h)
	}
	return hosts
}

// config returns a Config for tests. Its heartbeat timeout is long enough for a
// busy computer.
func (p *place) config() Config {
	return Config{Hosts: p.hosts(), Secrets: p.secrets, Record: filepath.Join(p.t.TempDir(), "claims.json"),
		Join: join.Config{Heartbeat: 50 * time.Millisecond, Silence: 20 * time.Second}}
}

func open(t *testing.T, config Config) *Backend {
	t.Helper()
	b, err := Open(config)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, b.Close()) })
	return b
}

// claims returns the host that has a claim, by its token.
func (p *place) claims() map[string]string {
	p.t.Helper()
	found := make(map[string]string)
	for _, s := range p.servers {
		text, err := os.ReadFile(filepath.Join(s.Dir(), "claim"))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		require.NoError(p.t, err)
		token, _, _ := strings.Cut(string(text), " ")
		require.NotContains(p.t, found, token, "two claims of one attempt")
		found[token] = s.Host.Name
	}
	return found
}

// marked counts the processes that were started under each claim, by its token.
// agents excludes the shells that only wait for an agent.
func marked(t testing.TB) (agents, all map[string]int) {
	agents, all = make(map[string]int), make(map[string]int)
	names, err := filepath.Glob("/proc/[0-9]*/environ")
	require.NoError(t, err)
	for _, name := range names {
		environ, _ := os.ReadFile(name) // fails if the process has ended
		_, rest, found := strings.Cut(string(environ), "SWACTOR_CLAIM=")
		if !found {
			continue
		}
		token, _, _ := strings.Cut(rest, "\x00")
		all[token]++
		command, _ := os.ReadFile(filepath.Join(filepath.Dir(name), "cmdline"))
		if strings.Contains(string(command), "\x00"+agent.Command+"\x00") {
			agents[token]++
		}
	}
	return agents, all
}

// live returns 1 if there is a claim of a key, or a process of one.
func (p *place) live(key provisioning.ExternalKey) (int, error) {
	if _, all := marked(p.t); p.claims()[key.Token()] != "" || all[key.Token()] > 0 {
		return 1, nil
	}
	return 0, nil
}

// loseAnswer cuts the connection after a host has executed a create or destroy
// and before it answers.
func (p *place) loseAnswer(_ provisioning.ExternalKey, kind provisioning.OperationKind) {
	command := map[provisioning.OperationKind]string{provisioning.CreateLease: "ln", provisioning.DestroyLease: "rm"}[kind]
	for _, s := range p.servers {
		s.CutAfter(command, filepath.Join(s.Dir(), "claim"))
	}
}

// manyHosts holds the cases that need more than 2 hosts at the same time.
var manyHosts = map[string]int{
	"at-once": 4, "cut-create": 4, "cut-create-then-retry": 4, "late-create-then-adopt": 4, "late-create-then-destroy": 4,
	"list-lag": 11, "list-whole": 4, "name-conflict": 8, "neighbours": 9,
}

// TestBackend runs all cases of the contract but one: a create asks each host for
// one claim, so a crowded account makes no difference. The short form runs about a
// third of the cases that need few hosts.
func TestBackend(t *testing.T) {
	t.Parallel()
	fakebackend.Check(t, func(t *testing.T) fakebackend.Subject {
		name := filepath.Base(t.Name())
		if testing.Short() && (manyHosts[name] > 0 || len(name)%3 != 0) {
			t.Skip("too slow for -short; make e2e ONLY=ssh runs it")
		}
		t.Parallel()
		p := newPlace(t, max(2, manyHosts[name]))
		t.Cleanup(func() { require.Empty(t, p.claims()) })
		return p.subject()
	}, "crowded-account")
}

func (p *place) subject() fakebackend.Subject {
	b := open(p.t, p.config())
	lease := func(key provisioning.ExternalKey) provisioning.ProviderLeaseID {
		return provisioning.ProviderLeaseID(key.Token() + "@" + p.claims()[key.Token()])
	}
	return fakebackend.Subject{
		Strict:  true,
		Backend: b, Live: p.live, LoseAnswer: p.loseAnswer, Settle: 200 * time.Millisecond,
		Agents: func(key provisioning.ExternalKey) (int, error) {
			agents, _ := marked(p.t)
			return agents[key.Token()], nil
		},
		Work: func(key provisioning.ExternalKey) (func(), error) {
			end := filepath.Join(p.t.TempDir(), "end")
			err := b.Work(p.t.Context(), sshboot.Attempt{Key: key, Lease: lease(key)}, "while [ ! -e "+end+" ]; do sleep 0.01; done")
			return func() { require.NoError(p.t, os.WriteFile(end, nil, 0o600)) }, err
		},
		Kill: func(key provisioning.ExternalKey) error { // somebody ends the claim by hand
			h, err := b.provider.hostOf(lease(key))
			if err != nil {
				return err
			}
			return End(p.t.Context(), h, key.Token(), false)
		},
		Group: provisioning.NodeGroupSpec{
			Provider: Kind,
			Shape:    provisioning.NodeShape{ProviderLabels: map[string]string{"disk": "fast", CleanupLabel: "true"}},
			Boot: provisioning.BootSpec{
				VerifyCommands: []string{`test -n "$PROVISIONING_CHECK_SECRET"`}, StartSwactorCommand: agentCommand(p.t),
			},
			SwarmJoin: provisioning.SwarmJoinTemplate{JoinTokenRef: join.DefaultTokenRef},
		},
	}
}
