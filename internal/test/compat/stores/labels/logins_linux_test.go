// This file lets the checkout log in to machines that a release has set up.

package labels

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/sshlink"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/compat/stores/internal/fixture"
	"github.com/swactor/provisioning/phonehome"
)

// agentSpec has an agent that notes each start, and that runs until it gets SIGTERM or its directory is removed.
var agentSpec = p.LogicalNodeSpec{Boot: p.BootSpec{
	StartSwactorCommand: `sh -c 'echo >>starts; trap "echo >>terms; exit" TERM; echo joined first; while [ -e starts ]; do sleep 0.2; done'`,
}}

func admitAll(string, ssh.PublicKey) error { return nil }

// bootAgent returns a new backend once that has seen the agent of a host join.
func bootAgent(t *testing.T, h *sshHost) *sshboot.Backend {
	backend, err := sshboot.New(h, sshboot.Config{Secret: []byte(secret), IgnoreSetupErrors: true, CloudInitTimeout: -1}) // the cloud-init is that of this computer
	fixture.Must(t, err)
	t.Cleanup(backend.Close)
	joins := make(chan p.SwactorID, 10)
	sink := p.BootstrapSink{Node: keys[0].Node, Attempt: keys[0].Attempt, Deliver: func(o p.Observation) {
		if o.Kind == p.SwactorJoined {
			joins <- o.Swactor
		}
	}}
	_, err = backend.StartBootstrap(t.Context(), p.StartBootstrapRequest{Key: keys[0], Spec: agentSpec, Lease: "host", Endpoint: h.endpoint(), Sink: sink})
	fixture.Must(t, err)
	receive(t, "the join of the agent", joins)
	return backend
}

func (h *sshHost) countLines(name string) int {
	text, err := os.ReadFile(filepath.Join(h.home, name))
	if !errors.Is(err, os.ErrNotExist) {
		fixture.Must(h.t, err)
	}
	return bytes.Count(text, []byte("\n"))
}

// The files in ~/.swactor name the processes of one boot, so a copy of them would show nothing. The fixture is the login with which
// a release has started an agent. The test repeats that, and lets the checkout take the agent over.
func TestSSHAgent(t *testing.T) {
	record := func(t *testing.T) login {
		h := startSSHHost(t, admitAll)
		bootAgent(t, h)
		h.mu.Lock()
		defer h.mu.Unlock()
		for l, output := range h.logins {
			if strings.HasSuffix(output, "\nstarted\n") && strings.Contains(l.Input, "joined first") {
				return l
			}
		}
		t.Fatal("no login has started the agent")
		return login{}
	}
	fixture.Each(t, "sshboot-start.json.gz", record, func(t *testing.T, start login) {
		h := startSSHHost(t, admitAll)
		replay := h.command(start.Command)
		replay.Stdin, replay.Stderr = strings.NewReader(start.Input), t.Output()
		fixture.Must(t, replay.Run())

		backend := bootAgent(t, h)
		fixture.Must(t, backend.CheckNode(t.Context(), p.CheckNodeRequest{Key: keys[0], Spec: agentSpec, Lease: "host", Endpoint: h.endpoint()}))
		drain := p.DrainNodeRequest{Key: keys[0], Spec: agentSpec, Lease: "host", Endpoint: h.endpoint()}
		err := backend.DrainNode(t.Context(), drain)
		for began := time.Now(); errors.Is(err, p.ErrNotExited) && time.Since(began) < patience; time.Sleep(50 * time.Millisecond) {
			err = backend.DrainNode(t.Context(), drain)
		}
		fixture.Must(t, err)
		if starts, terms := h.countLines("starts"), h.countLines("terms"); starts != 1 || terms != 1 {
			t.Errorf("the agent has had %d starts and %d signals, want one of each", starts, terms)
		}
	})
}

// linkAccount finds the user, the forwarded address and the key in the script that creates the account.
var linkAccount = regexp.MustCompile(`(?s)u=([\w-]+);.*permitlisten="([^"]+)".*(ssh-ed25519 [\w+/]+)'`)

// The fixture is the script with which a machine has created its account. The test does not run that, and plays its sshd instead.
func TestSSHLink(t *testing.T) {
	home, _, err := phonehome.OpenIdentity(t.TempDir(), "https://127.0.0.1:8481", false)
	fixture.Must(t, err)
	home.Secret = []byte(secret)
	record := func(t *testing.T) string {
		script, err := sshlink.Script(home, func(p.CreateLeaseRequest) string { return "" })
		fixture.Must(t, err)
		return script(p.CreateLeaseRequest{Key: keys[0]})
	}
	fixture.Each(t, "sshlink.json", record, func(t *testing.T, script string) {
		account := linkAccount.FindStringSubmatch(script)
		if account == nil {
			t.Fatal("the script creates no account:", script)
		}
		verdicts := make(chan error, 100)
		h := startSSHHost(t, func(user string, key ssh.PublicKey) (err error) {
			if offered := strings.TrimSpace(string(ssh.MarshalAuthorizedKey(key))); user != account[1] || offered != account[3] {
				err = fmt.Errorf("the machine refuses the user %s with the key %s", user, offered)
			}
			verdicts <- err
			return err
		})
		runLinks(t, home, h)
		fixture.Must(t, receive(t, "a login", verdicts))
		if asked := receive(t, "a forwarding", h.forwards); asked != account[2] {
			t.Errorf("the service asks for %s, but the account permits only %s", asked, account[2])
		}
	})
}

// runLinks runs a service until the test ends. Its only machine is the host.
func runLinks(t *testing.T, home phonehome.Config, h *sshHost) {
	backend, err := phonehome.New(h, home)
	fixture.Must(t, err)
	links, err := sshlink.New(sshlink.Config{Home: home, Providers: map[p.ProviderKind]phonehome.Provider{"": h}})
	fixture.Must(t, err)
	group := p.NodeGroupSpec{GroupID: "w", Count: 1, Boot: p.BootSpec{StartSwactorCommand: "agent"}}
	controller, err := p.NewController(links.Configure(p.ControllerConfig{
		Backend: backend, Store: new(fakebackend.Store), Logger: slog.New(slog.DiscardHandler),
		Shape: p.ClusterShape{RunID: keys[0].Run, Groups: []p.NodeGroupSpec{group}},
	}))
	fixture.Must(t, err)
	ended := make(chan error)
	go func() { ended <- links.Run(t.Context(), controller) }()
	t.Cleanup(func() {
		fixture.Must(t, <-ended)
		controller.Close(context.Background()) // its error lists the machine that is left
	})
}
