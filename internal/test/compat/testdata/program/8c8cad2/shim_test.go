// This file upgrades a scaler whose machines are real processes. They keep the loader, the script and
// the shim of the release. The writer rents four of them, and exits without closing anything:
//
//   - one has a job that only its probe sees,
//   - one is idle,
//   - one waits for its variables,
//   - one has only the loader, so it gets the script of the checkout and starts the stored shim with that.

package compat

import (
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/contrib/boltstore"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/phonehome/localmachine"
)

const (
	shimMachines  = 4
	awkwardSecret = "it's $(a) \"secret\"\n# end\n\\"

	// spoolAgent notes what it has got, and each SIGTERM. It works on the file "job" until the file
	// "finish" exists, and the probe looks for that job. $0 is the directory of the spool.
	spoolAgent = `mine=$0/seen/$AGENT_NAME && mkdir "$mine" && cd "$mine" || exit 9
trap 'echo >>terms; [ -e job ] || exit 0' TERM
printf %s "$TOKEN" >token
echo "$SWACTOR_NODE $no_proxy" >env
echo online >"$0/agents/$AGENT_NAME"
until mv "$0/job" "$HOME/job" 2>/dev/null; do sleep 0.3; done
touch job
until [ -e "$0/finish" ]; do sleep 0.3; done
rm "$0/agents/$AGENT_NAME" job "$HOME/job" && touch done`
	spoolProbe = `test -e "$HOME/job"`
)

// shimNotes is what the reader needs to take the place of the writer.
type shimNotes struct {
	Address string
	Boot    p.BootSpec
	Leases  []p.ProviderLeaseID
}

func eachBackend(t *testing.T, run func(t *testing.T, dir string, overSSH bool)) {
	for name, overSSH := range map[string]bool{"phonehome": false, "ssh": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir, err := filepath.Abs(name)
			must(t, errors.Join(err, os.MkdirAll(dir+"/agents", 0o700), os.MkdirAll(dir+"/seen", 0o700)))
			run(t, dir, overSSH)
		})
	}
}

func TestWriteShim(t *testing.T) {
	eachBackend(t, func(t *testing.T, dir string, overSSH bool) {
		s := &spool{t: t, dir: dir, overSSH: overSSH, holdsBack: true}
		must(t, os.WriteFile(dir+"/job", nil, 0o600))
		address := s.serve("127.0.0.1:0")
		boot := agents.Boot("sh", "-c", spoolAgent, dir)
		boot.Env[agents.ProbeVariable], boot.Env["no_proxy"] = spoolProbe, "127.0.0.1"
		if overSSH {
			boot.Env[agents.URLVariable] = "http://" + address + "/home/agents"
		}
		s.run(boot)
		await(t, "the machines have come as far as they may", func() bool {
			ready := shimMachines - 1
			if overSSH { // there is no loader to hold back
				ready++
			}
			return s.scaler.Stats().Busy == 1 && s.scaler.Stats().Idle == 1 && s.Status().Ready == ready && len(s.leases()) == shimMachines
		})
		must(t, s.SetMemos(t.Context())) // waits for the store
		save(t, dir+"/notes.json", shimNotes{address, boot, s.leases()})
	})
}

func TestReadShim(t *testing.T) {
	eachBackend(t, func(t *testing.T, dir string, overSSH bool) {
		var n shimNotes
		load(t, dir+"/notes.json", &n)
		s := &spool{t: t, dir: dir, overSSH: overSSH}
		t.Cleanup(s.logMachines)
		s.serve(n.Address)
		s.run(n.Boot) // the same shim, as a fallback has it

		await(t, "all agents run", func() bool { return len(s.agentsWith("env")) == shimMachines })
		for _, agent := range s.agentsWith("env") {
			same(t, "the secret", awkwardSecret, string(read(t, agent+"/token")))
			node, proxy, _ := strings.Cut(strings.TrimSpace(string(read(t, agent+"/env"))), " ")
			if node == "" || !strings.HasPrefix(filepath.Base(agent), node+"-") || proxy != "127.0.0.1" {
				t.Errorf("%s has SWACTOR_NODE=%s and no_proxy=%s", agent, node, proxy)
			}
		}
		await(t, "the scaler sees them", func() bool { return s.scaler.Stats().Idle+s.scaler.Stats().Busy == shimMachines })
		if now := s.leases(); !slices.Equal(now, n.Leases) {
			t.Fatalf("the machines are %v, the writer had %v", now, n.Leases)
		}

		s.stop()
		tornDown := make(chan error, 1)
		go func() { tornDown <- s.Teardown(t.Context()) }()
		worker := s.agentsWith("job")[0]
		await(t, "the idle machines go", func() bool { return len(s.leases()) <= 1 || readIfExists(t, worker+"/terms") != "" })
		if len(s.leases()) == 0 || readIfExists(t, worker+"/terms") != "" {
			t.Fatal("the machine is stopped although its probe sees a job")
		}
		if stopped := s.agentsWith("terms"); len(stopped) != shimMachines-1 {
			t.Errorf("only these idle agents got SIGTERM before their machines went: %v", stopped)
		}
		must(t, os.WriteFile(dir+"/finish", nil, 0o600))
		await(t, "the teardown ends", func() bool { return len(tornDown) > 0 })
		_, err := s.Close(t.Context())
		must(t, errors.Join(<-tornDown, err))
		if left := s.glob("agents/*"); len(s.agentsWith("done")) != 1 || len(left)+len(s.leases()) > 0 {
			t.Fatalf("the job is done on %v; left are the machines %v and the registrations %v", s.agentsWith("done"), s.leases(), left)
		}
	})
}

// spool is a service, and its job system in a directory. A registration is a file, which its
// agent fills once it runs. The job system never sees a job.
type spool struct {
	*p.Controller
	t         *testing.T
	dir       string
	overSSH   bool
	holdsBack bool // it enrolls only two agents, and gives only three machines their script
	scaler    *agents.Scaler
	machines  *localmachine.Provider
	stop      func() // ends Run

	mu     sync.Mutex
	loaded map[string]bool // the credentials that have got the script
}

// serve makes the controller, and returns the address of its routes.
func (s *spool) serve(address string) string {
	t, routes := s.t, http.NewServeMux()
	listener, err := net.Listen("tcp", address)
	must(t, err)
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: routes}}
	s.scaler, err = agents.New(agents.Config{Group: "w", System: s, Max: shimMachines, Warm: shimMachines, Interval: 500 * time.Millisecond})
	must(t, err)

	var backend p.EffectBackend
	if s.overSSH {
		server.Start()
		s.machines, err = localmachine.New(localmachine.Config{Dir: s.dir + "/machines", Script: sshScript})
		must(t, err)
		backend = likeSSH{s.machines, s}
		routes.Handle("POST /home/agents", agents.Handler(nil, s.scaler))
	} else {
		server.StartTLS() // both builds have the same certificate
		home := phonehome.Config{URL: server.URL + "/home", Secret: []byte(accountSecret), Interval: time.Second,
			CA: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))}
		s.machines, err = localmachine.New(localmachine.Config{Dir: s.dir + "/machines", Script: home.Script})
		must(t, err)
		phones, err := phonehome.New(s.machines, home)
		must(t, err)
		backend = phones
		routes.Handle("POST /home", s.holdLastLoader(phones))
		routes.Handle("POST /home/agents", agents.Handler(phones.Authenticate, s.scaler))
	}
	store, err := boltstore.Open(s.dir + "/fleet.db")
	must(t, err)
	s.Controller, err = p.NewController(s.scaler.Configure(p.ControllerConfig{Backend: backend, Store: store, Shape: p.ClusterShape{RunID: "farm"},
		Retry: p.RetryPolicy{InitialDelay: 200 * time.Millisecond, MaxDelay: time.Second}}))
	must(t, err)
	return listener.Addr().String()
}

func (s *spool) run(boot p.BootSpec) {
	must(s.t, s.scaler.SetGroup(s.t.Context(), s.Update, p.NodeGroupSpec{GroupID: "w", Boot: boot}))
	ctx, cancel := context.WithCancel(context.Background()) // it outlives the test, so the writer ends as if it were killed
	ended := make(chan error, 1)
	go func() { ended <- s.Run(ctx) }()
	s.stop = func() {
		cancel()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			must(s.t, err)
		}
	}
}

func (s *spool) holdLastLoader(next http.Handler) http.Handler {
	s.loaded = map[string]bool{}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.mu.Lock()
		credential := r.Header.Get("Authorization")
		if !s.holdsBack || len(s.loaded) < shimMachines-1 {
			s.loaded[credential] = true
		}
		admitted := s.loaded[credential]
		s.mu.Unlock()
		if !admitted {
			http.Error(w, "not yet", http.StatusServiceUnavailable)
			return
		}
		next.ServeHTTP(w, r)
	})
}

func (s *spool) leases() (all []p.ProviderLeaseID) {
	for m, err := range s.machines.ListMachines(s.t.Context(), "farm") {
		must(s.t, err)
		all = append(all, m.Lease)
	}
	slices.Sort(all)
	return all
}

func (s *spool) glob(pattern string) []string {
	files, err := filepath.Glob(filepath.Join(s.dir, pattern))
	if err != nil {
		s.t.Error(err)
	}
	return files
}

// agentsWith returns the directories of the agents that have written a file.
func (s *spool) agentsWith(name string) (dirs []string) {
	for _, file := range s.glob("seen/*/" + name) {
		dirs = append(dirs, filepath.Dir(file))
	}
	return dirs
}

func (s *spool) logMachines() {
	if s.t.Failed() {
		for _, file := range slices.Concat(s.glob("machines/*/console"), s.glob("machines/*/*/log")) {
			s.t.Logf("%s:\n%s", file, readIfExists(s.t, file))
		}
	}
}

func (s *spool) Survey(context.Context) (agents.Survey, error) {
	survey := agents.Survey{Agents: map[string]agents.State{}}
	for _, file := range s.glob("agents/*") {
		survey.Agents[filepath.Base(file)] = agents.Offline
		if readIfExists(s.t, file) != "" {
			survey.Agents[filepath.Base(file)] = agents.Idle
		}
	}
	return survey, nil
}

func (s *spool) Enroll(_ context.Context, name string) (map[string]string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.holdsBack && len(s.glob("agents/*")) >= 2 {
		return nil, errors.New("not yet")
	}
	return map[string]string{"TOKEN": awkwardSecret}, os.WriteFile(filepath.Join(s.dir, "agents", name), nil, 0o600)
}

func (*spool) Drain(context.Context, string) error { return nil }

func (s *spool) Remove(_ context.Context, name string) error {
	return os.RemoveAll(filepath.Join(s.dir, "agents", name))
}

// likeSSH is a backend that does for the shim what sshboot does, without SSH. It starts the command
// with the variables of sshboot, and takes the line "joined ID" from its output. It sends no
// signal, so an agent gets SIGTERM only through the order stop.
type likeSSH struct {
	*localmachine.Provider
	spool *spool
}

func sshScript(req p.CreateLeaseRequest) string {
	quote := func(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }
	script := fmt.Sprintf("unset PHONEHOME\nexport SWACTOR_NODE=%s SWACTOR_JOIN_TOKEN_FILE=\"$HOME/token\"\n", req.Key.Node)
	for _, name := range slices.Sorted(maps.Keys(req.Spec.Boot.Env)) {
		script += "export " + quote(name+"="+req.Spec.Boot.Env[name]) + "\n"
	}
	script += req.Spec.Boot.StartSwactorCommand
	for _, argument := range req.Spec.Boot.Args {
		script += " " + quote(argument)
	}
	return script + "\n"
}

func (likeSSH) LookupEndpoint(context.Context, p.LookupEndpointRequest) (p.LookupEndpointResult, error) {
	return p.LookupEndpointResult{Endpoint: &p.SSHEndpoint{Host: "machine.invalid", Port: 22}}, nil
}

func (b likeSSH) StartBootstrap(_ context.Context, req p.StartBootstrapRequest) (p.StartBootstrapResult, error) {
	console := readIfExists(b.spool.t, filepath.Join(b.spool.dir, "machines", req.Key.Label(), "console"))
	_, rest, _ := strings.Cut(console, "joined ")
	id, _, whole := strings.Cut(rest, "\n")
	if !whole {
		return p.StartBootstrapResult{}, p.NotStarted(errors.New("the shim has not joined"))
	}
	session := p.BootstrapSessionID(req.Lease)
	req.Sink.Joined(session, p.SwactorID(id))
	return p.StartBootstrapResult{Session: session}, nil
}

func (likeSSH) BootstrapConvergenceObserved(context.Context, p.BootstrapConvergenceObservedRequest) error {
	return nil
}

func (likeSSH) CancelBootstrap(context.Context, p.CancelBootstrapRequest) error { return nil }
