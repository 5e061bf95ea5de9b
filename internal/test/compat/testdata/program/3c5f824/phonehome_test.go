// This file checks that machines which a release has rented keep working with a later
// phonehome. It does not compare the text of the script, which may change.

package compat

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sort"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/phonehome"
)

var (
	// The reader replaces the URL in the script with that of its server.
	home    = phonehome.Config{URL: "https://home.invalid/home", Secret: []byte("0123456789abcdef0123456789abcdef"), Interval: 300 * time.Millisecond}
	homeKey = p.ExternalKey{Run: "Färm 2", Node: "GPU_é-1-17", Attempt: 4711}
	// The agent notes its process ID and each SIGTERM, and works until the file "finish" exists.
	agentSpec = p.LogicalNodeSpec{Boot: p.BootSpec{StartSwactorCommand: "sh -c",
		Args: []string{`trap 'echo >>terms' TERM; echo $$ >pid; until [ -e finish ]; do sleep 0.1; done; exit 7`}}}
)

// onstartLimit is the length of the longest script that vast.ai takes.
const onstartLimit = 4048

// homeNotes is what a release leaves on machines and at providers, and what it accepts.
type homeNotes struct {
	Credential, Script string
	Fetched            string // what Script fetches if it is a loader, and otherwise empty
	Create             string // the form that EC2 has received
	// The sizes of the largest groups that ValidateGroup and vast.ai accept; see paddedBoot.
	ValidPadding, OnstartPadding int
}

// paddedBoot returns a boot spec that is n bytes longer than the smallest one.
func paddedBoot(n int) p.BootSpec {
	return p.BootSpec{StartSwactorCommand: "agent", Env: map[string]string{"PADDING": strings.Repeat("x", n)}}
}

func faultsOf(t *testing.T, boot p.BootSpec) []p.ShapeFault {
	backend, err := phonehome.New(newCloud(), home)
	must(t, err)
	return backend.ValidateGroup(p.NodeGroupSpec{GroupID: "w", Boot: boot})
}

func scriptOf(boot p.BootSpec) string {
	return home.Script(p.CreateLeaseRequest{Key: homeKey, Spec: p.LogicalNodeSpec{Boot: boot}})
}

const fetchRequest = "script=1"

// fetchedScript returns what a loader gets, or "" in a release without one.
func fetchedScript(t *testing.T) string {
	backend, err := phonehome.New(newCloud(), home)
	must(t, err)
	_, err = backend.CreateLease(t.Context(), p.CreateLeaseRequest{Key: homeKey, Spec: agentSpec})
	must(t, err)
	request, answer := httptest.NewRequest("POST", "/home", strings.NewReader(fetchRequest)), httptest.NewRecorder()
	request.Header.Set("Authorization", "Bearer "+home.Credential(homeKey))
	if backend.ServeHTTP(answer, request); answer.Code != http.StatusOK {
		return ""
	}
	return answer.Body.String()
}

func TestWritePhonehome(t *testing.T) {
	largest := func(fits func(p.BootSpec) bool) int {
		return sort.Search(1<<16, func(n int) bool { return !fits(paddedBoot(n)) }) - 1
	}
	region := new(region)
	_, err := region.create(t, home, 0)
	must(t, err)
	save(t, "phonehome.json", homeNotes{
		Credential: home.Credential(homeKey), Script: scriptOf(agentSpec.Boot), Fetched: fetchedScript(t), Create: region.forms[0],
		ValidPadding:   largest(func(b p.BootSpec) bool { return len(faultsOf(t, b)) == 0 }),
		OnstartPadding: largest(func(b p.BootSpec) bool { return len(scriptOf(b)) <= onstartLimit }),
	})
}

func TestReadPhonehome(t *testing.T) {
	var n homeNotes
	load(t, "phonehome.json", &n)
	t.Run("credential", func(t *testing.T) { same(t, "credential", n.Credential, home.Credential(homeKey)) })
	t.Run("repeated-create", func(t *testing.T) { checkRepeatedCreate(t, n.Create) })
	t.Run("large-groups", func(t *testing.T) {
		if faults := faultsOf(t, paddedBoot(n.ValidPadding)); len(faults) > 0 {
			t.Errorf("a group that the release accepts is refused: %v", faults)
		}
		if length := len(scriptOf(paddedBoot(n.OnstartPadding))); length > onstartLimit {
			t.Errorf("a script that fitted vast.ai has grown to %d bytes, and the limit is %d", length, onstartLimit)
		}
	})
	checkGuests(t, n.Script, "")
	if n.Fetched != "" { // those loaders have got the script of this build, and these get that of the writer
		t.Run("fetched-before", func(t *testing.T) { t.Parallel(); checkGuests(t, n.Script, n.Fetched) })
	}
}

// checkGuests takes machines through their lives.
func checkGuests(t *testing.T, script, fetched string) {
	t.Run("job-notice-drain", func(t *testing.T) {
		g := bootGuest(t, script, fetched)
		g.restartService()
		g.authenticate()
		end := time.Now().Add(time.Hour)
		g.write("ends", fmt.Sprintln(end.Unix()))
		if notice := g.observed(p.LeaseEnds); (notice.In - time.Until(end)).Abs() > time.Minute {
			t.Fatalf("a notice of an hour arrives as %v", notice.In)
		}
		g.beginDrain()
		g.restartService()
		g.beginDrain()
		g.write("finish", "")
		await(t, "the drain ends", func() bool { return g.drain() == nil })
		if terms := g.read("terms"); terms != "\n" {
			t.Fatalf("the agent got %d times SIGTERM, want once", len(terms))
		}
	})
	t.Run("stop", func(t *testing.T) {
		g := bootGuest(t, script, fetched)
		g.beginDrain()
		await(t, "the agent is killed", func() bool {
			return g.backend.Load().CancelBootstrap(g.briefly(), p.CancelBootstrapRequest{Key: homeKey, Spec: agentSpec, Lease: g.lease, Session: g.session}) == nil &&
				errors.Is(syscall.Kill(g.pid, 0), syscall.ESRCH)
		})
	})
	t.Run("exit", func(t *testing.T) {
		g := bootGuest(t, script, fetched)
		g.write("finish", "")
		if loss := g.observed(p.NodeLost); !strings.Contains(loss.Reason, "7") {
			t.Fatalf("the loss lacks the exit status 7: %s", loss.Reason)
		}
	})
}

// guest is a machine that runs the script of the writer, with the service that it reports to.
// The test makes the calls of the controller itself, to choose their order.
type guest struct {
	t       *testing.T
	dir     string // $PHONEHOME
	pid     int    // of the agent
	cloud   *cloud
	lease   p.ProviderLeaseID
	session p.BootstrapSessionID
	agent   p.SwactorID
	backend atomic.Pointer[phonehome.Backend]
	reports atomic.Int64

	mu           sync.Mutex
	observations []p.Observation
}

// bootGuest returns a machine whose agent has joined. Its loader gets fetched, unless that is empty.
func bootGuest(t *testing.T, script, fetched string) *guest {
	t.Parallel()
	g := &guest{t: t, dir: filepath.Join(t.TempDir(), "home"), cloud: newCloud()}
	g.lease = g.cloud.rent(p.CreateLeaseRequest{Key: homeKey})
	g.newBackend()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil { // the machine was killed
			return
		}
		if fetched != "" && string(body) == fetchRequest {
			io.WriteString(w, fetched)
			return
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		g.backend.Load().ServeHTTP(w, r)
		g.reports.Add(1)
	}))
	t.Cleanup(server.Close)
	if !strings.Contains(script, home.URL) {
		t.Fatal("the script does not have its URL as plain text")
	}
	shell := exec.Command("sh", "-c", strings.ReplaceAll(script, home.URL, server.URL+"/home"))
	shell.Env, shell.SysProcAttr = []string{"PHONEHOME=" + g.dir, "PATH=" + os.Getenv("PATH"), "HOME=" + g.dir}, &syscall.SysProcAttr{Setpgid: true}
	must(t, shell.Run())
	t.Cleanup(func() {
		must(t, syscall.Kill(-shell.Process.Pid, syscall.SIGKILL))
		if t.Failed() {
			t.Log("the log of the machine:", g.read("log"))
		}
	})

	await(t, "the machine reports twice", func() bool { return g.reports.Load() >= 2 })
	if g.read("pid") != "" {
		t.Fatal("the agent has started before StartBootstrap")
	}
	started, err := g.backend.Load().StartBootstrap(t.Context(), p.StartBootstrapRequest{Key: homeKey, Spec: agentSpec, Lease: g.lease, Sink: g.sink()})
	must(t, err)
	await(t, "the agent starts", func() bool { g.pid, err = strconv.Atoi(strings.TrimSpace(g.read("pid"))); return err == nil })
	g.write("ready", "")
	g.session, g.agent = started.Session, g.observed(p.SwactorJoined).Swactor
	return g
}

func (g *guest) newBackend() {
	backend, err := phonehome.New(g.cloud, home)
	must(g.t, err)
	g.backend.Store(backend)
}

// restartService lets the machine report to a backend that does not know it yet.
func (g *guest) restartService() {
	g.newBackend()
	before := g.reports.Load()
	await(g.t, "the machine reports twice", func() bool { return g.reports.Load() >= before+2 })
	must(g.t, g.backend.Load().Follow(g.t.Context(), p.FollowRequest{Key: homeKey, Spec: agentSpec, Lease: g.lease, Swactor: g.agent, Sink: g.sink()}))
}

// authenticate asks for a job as an agent does, with the file "header".
func (g *guest) authenticate() {
	request := httptest.NewRequest("GET", "/home/jobs", nil)
	name, value, _ := strings.Cut(strings.TrimSpace(g.read("header")), ": ")
	request.Header.Set(name, value)
	if key, ok := g.backend.Load().Authenticate(request); !ok || key != homeKey {
		g.t.Fatalf("Authenticate returns %v, %v", key, ok)
	}
}

func (g *guest) drain() error {
	return g.backend.Load().DrainNode(g.briefly(), p.DrainNodeRequest{Key: homeKey, Spec: agentSpec, Lease: g.lease, Swactor: g.agent})
}

func (g *guest) beginDrain() {
	await(g.t, "the agent gets SIGTERM", func() bool {
		err := g.drain()
		if err == nil {
			g.t.Fatal("the drain has ended while the agent works")
		}
		return errors.Is(err, p.ErrStillWorking) && g.read("terms") != ""
	})
}

// briefly returns the context of a call that may wait for the machine.
func (g *guest) briefly() context.Context {
	ctx, cancel := context.WithTimeout(g.t.Context(), time.Second)
	g.t.Cleanup(cancel)
	return ctx
}

func (g *guest) sink() p.BootstrapSink {
	return p.BootstrapSink{Node: homeKey.Node, Attempt: homeKey.Attempt, Deliver: func(o p.Observation) {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.observations = append(g.observations, o)
	}}
}

// observed waits for the first observation of a kind.
func (g *guest) observed(kind p.ObservationKind) (found p.Observation) {
	g.t.Helper()
	await(g.t, fmt.Sprint("the backend reports ", kind), func() bool {
		g.mu.Lock()
		defer g.mu.Unlock()
		i := slices.IndexFunc(g.observations, func(o p.Observation) bool { return o.Kind == kind })
		if i >= 0 {
			found = g.observations[i]
		}
		return i >= 0
	})
	return found
}

func (g *guest) read(name string) string { return readIfExists(g.t, filepath.Join(g.dir, name)) }

func (g *guest) write(name, text string) {
	must(g.t, os.WriteFile(filepath.Join(g.dir, name), []byte(text), 0o600))
}
