//go:build linux

// This file takes a machine with the phonehome script of each release through its life, beside the checkout's backend. That
// covers the releases before provisiond, and the reports and orders that no takeover brings about.

package statedirs

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/phonehome/localmachine"
)

// The user data in testdata/phonehome was made for these. Its agent notes its process ID in the file "pid" and each SIGTERM
// in "terms", works until "finish" exists, and then exits with 7.
var (
	guestHome = phonehome.Config{URL: "https://home.invalid/home", Secret: []byte("0123456789abcdef0123456789abcdef"), Interval: 300 * time.Millisecond}
	guestKey  = provisioning.ExternalKey{Run: "Färm 2", Node: "GPU_é-1-17", Attempt: 4711}
	guestSpec = provisioning.LogicalNodeSpec{Boot: provisioning.BootSpec{StartSwactorCommand: "agent"}}
)

// scripts are what a machine runs. The user data of 3c5f824 has the whole loop. Since 8c8cad2 it is a loader that has never
// changed, and that fetches the loop.
type scripts struct {
	userData string
	loop     string // if it is empty, a loader fetches the checkout's, like a machine that boots during an upgrade
}

func TestPhonehome(t *testing.T) {
	t.Parallel()
	read := func(name string) string {
		text, err := os.ReadFile("testdata/phonehome/" + name)
		must(t, err)
		return string(text)
	}
	loader := read("8c8cad2/user-data.txt")
	table := map[string]scripts{
		"3c5f824": {userData: read("3c5f824/user-data.txt")},
		"8c8cad2": {loader, read("8c8cad2/fetched.txt")},
		"loader":  {userData: loader},
	}
	for release, names := range fixtures {
		table[release] = scripts{loader, recordedLoop(t, release+"-"+names[0])}
	}
	for name, s := range table {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			t.Run("notice-and-drain", func(t *testing.T) { bootGuest(t, s).expectNoticeAndDrain() })
			t.Run("stop", func(t *testing.T) { bootGuest(t, s).expectStop() })
			t.Run("exit", func(t *testing.T) { bootGuest(t, s).expectExit() })
		})
	}
}

// recordedLoop returns what the loader of a fixture's first machine has fetched.
func recordedLoop(t *testing.T, fixture string) string {
	text, err := exec.Command("tar", "--extract", "--to-stdout", "--file", "testdata/"+fixture+".tar.xz", "./"+notesFile).Output()
	must(t, err)
	var n notes
	must(t, json.Unmarshal(text, &n))
	loop := n.Tapes.answer(call{machine: slices.Sorted(maps.Keys(n.Tapes))[0], route: "/" + scriptRoute})
	if loop == nil {
		t.Fatal(fixture, "lacks the loop")
	}
	return string(loop)
}

func (g *guest) expectNoticeAndDrain() {
	g.restartService()
	g.authenticate()
	g.write("ends", fmt.Sprintln(time.Now().Add(time.Hour).Unix()))
	if notice := g.observed(provisioning.LeaseEnds); notice.In > time.Hour || notice.In < time.Hour-*patience {
		g.t.Fatalf("a notice of an hour arrives as %v", notice.In)
	}
	g.beginDrain()
	g.restartService()
	g.beginDrain()
	g.write("finish", "")
	g.await("the drain ends", func() bool { return g.drain() == nil })
	if terms := g.read("terms"); terms != "\n" {
		g.t.Fatalf("the agent has got SIGTERM %d times, want once", len(terms))
	}
}

func (g *guest) expectStop() {
	g.beginDrain()
	request := provisioning.CancelBootstrapRequest{Key: guestKey, Spec: guestSpec, Lease: g.lease, Session: g.session}
	g.await("the agent is killed", func() bool {
		return g.backend.Load().CancelBootstrap(g.briefly(), request) == nil && errors.Is(syscall.Kill(g.pid, 0), syscall.ESRCH)
	})
}

func (g *guest) expectExit() {
	g.write("finish", "")
	if loss := g.observed(provisioning.NodeLost); !strings.Contains(loss.Reason, "7") {
		g.t.Fatalf("the loss lacks the exit status 7: %s", loss.Reason)
	}
}

// guest is a machine with the service that it reports to. The test makes the calls of the controller, to choose their order.
type guest struct {
	t        *testing.T
	dir      string // $PHONEHOME
	pid      int    // of the agent
	provider *localmachine.Provider
	lease    provisioning.ProviderLeaseID
	session  provisioning.BootstrapSessionID
	agent    provisioning.SwactorID
	backend  atomic.Pointer[phonehome.Backend]
	reports  atomic.Int64

	mu           sync.Mutex
	observations []provisioning.Observation
}

// bootGuest returns a machine whose agent has joined.
func bootGuest(t *testing.T, s scripts) *guest {
	machines := t.TempDir()
	g := &guest{t: t, dir: filepath.Join(machines, url.PathEscape(guestKey.Label()), "home")}
	server := httptest.NewServer(g.handler(s.loop))
	t.Cleanup(server.Close)
	var err error
	g.provider, err = localmachine.New(localmachine.Config{Dir: machines, Script: func(provisioning.CreateLeaseRequest) string {
		return strings.ReplaceAll(s.userData, guestHome.URL, server.URL+"/home")
	}})
	must(t, err)
	g.newBackend()
	t.Cleanup(func() {
		if t.Failed() {
			t.Log("the log of the machine:", g.read("log"))
		}
		must(t, g.provider.DestroyLease(context.Background(), provisioning.DestroyLeaseRequest{Key: guestKey}))
	})
	rented, err := g.backend.Load().CreateLease(t.Context(), provisioning.CreateLeaseRequest{Key: guestKey, Spec: guestSpec})
	must(t, err)
	g.lease = rented.Lease

	g.awaitReports()
	if g.read("pid") != "" {
		t.Fatal("the agent has started before StartBootstrap")
	}
	started, err := g.backend.Load().StartBootstrap(t.Context(), provisioning.StartBootstrapRequest{Key: guestKey, Spec: guestSpec, Lease: g.lease, Sink: g.sink()})
	must(t, err)
	g.await("the agent starts", func() bool { g.pid, err = strconv.Atoi(strings.TrimSpace(g.read("pid"))); return err == nil })
	g.write("ready", "")
	g.session, g.agent = started.Session, g.observed(provisioning.SwactorJoined).Swactor
	return g
}

func (g *guest) handler(loop string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil { // the machine was killed
			return
		}
		isFetch := string(body) == "script=1"
		if isFetch && loop != "" {
			_, _ = io.WriteString(w, loop) // the loader asks again
			return
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		g.backend.Load().ServeHTTP(w, r)
		if !isFetch {
			g.reports.Add(1)
		}
	}
}

func (g *guest) newBackend() {
	backend, err := phonehome.New(g.provider, guestHome)
	must(g.t, err)
	g.backend.Store(backend)
}

// awaitReports waits for two, because the first may have been under way.
func (g *guest) awaitReports() {
	before := g.reports.Load()
	g.await("the machine reports twice", func() bool { return g.reports.Load() >= before+2 })
}

// restartService lets the machine report to a backend that does not know it yet.
func (g *guest) restartService() {
	g.newBackend()
	g.awaitReports()
	must(g.t, g.backend.Load().Follow(g.t.Context(), provisioning.FollowRequest{Key: guestKey, Spec: guestSpec, Lease: g.lease, Swactor: g.agent, Sink: g.sink()}))
}

// authenticate asks for a job as an agent does, with the file "header".
func (g *guest) authenticate() {
	request := httptest.NewRequest("GET", "/home/jobs", nil)
	name, value, _ := strings.Cut(strings.TrimSpace(g.read("header")), ": ")
	request.Header.Set(name, value)
	if key, ok := g.backend.Load().Authenticate(request); !ok || key != guestKey {
		g.t.Fatalf("Authenticate returns %v, %v", key, ok)
	}
}

func (g *guest) drain() error {
	return g.backend.Load().DrainNode(g.briefly(), provisioning.DrainNodeRequest{Key: guestKey, Spec: guestSpec, Lease: g.lease, Swactor: g.agent})
}

func (g *guest) beginDrain() {
	g.await("the agent gets SIGTERM", func() bool {
		err := g.drain()
		if err == nil {
			g.t.Fatal("the drain has ended while the agent works")
		}
		return errors.Is(err, provisioning.ErrStillWorking) && g.read("terms") != ""
	})
}

// briefly returns the context of a call that may wait for the machine.
func (g *guest) briefly() context.Context {
	ctx, cancel := context.WithTimeout(g.t.Context(), time.Second)
	g.t.Cleanup(cancel)
	return ctx
}

func (g *guest) sink() provisioning.BootstrapSink {
	return provisioning.BootstrapSink{Node: guestKey.Node, Attempt: guestKey.Attempt, Deliver: func(o provisioning.Observation) {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.observations = append(g.observations, o)
	}}
}

// observed waits for the first observation of a kind.
func (g *guest) observed(kind provisioning.ObservationKind) (found provisioning.Observation) {
	g.t.Helper()
	g.await(fmt.Sprint("the backend reports ", kind), func() bool {
		g.mu.Lock()
		defer g.mu.Unlock()
		i := slices.IndexFunc(g.observations, func(o provisioning.Observation) bool { return o.Kind == kind })
		if i >= 0 {
			found = g.observations[i]
		}
		return i >= 0
	})
	return found
}

func (g *guest) await(what string, holds func() bool) {
	g.t.Helper()
	for began := time.Now(); !holds(); time.Sleep(50 * time.Millisecond) {
		if time.Since(began) > *patience {
			g.t.Fatal("gave up waiting until", what)
		}
	}
}

func (g *guest) read(name string) string { return readIfExists(g.t, filepath.Join(g.dir, name)) }

func (g *guest) write(name, text string) {
	must(g.t, os.WriteFile(filepath.Join(g.dir, name), []byte(text), 0o600))
}
