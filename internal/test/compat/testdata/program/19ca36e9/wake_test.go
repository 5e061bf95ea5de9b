// This file upgrades a service whose local machines can be stopped. They keep the CA and the scripts of the release:
//
//   - "stopped" has the script for its next boot from the release,
//   - "running" is stopped only after the upgrade. The script for its next boot is half the release's, half the checkout's.

package compat

import (
	"bytes"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/phonehome/localmachine"
)

// sleeper is a backend with the identity and the machines of the current directory.
type sleeper struct {
	*phonehome.Backend
	t *testing.T

	mu      sync.Mutex
	reports map[string]url.Values // the last one of each machine, by its token
}

func newSleeper(t *testing.T, address string, billed bool) *sleeper {
	listener, err := net.Listen("tcp", address)
	must(t, err)
	s := &sleeper{t: t, reports: map[string]url.Values{}}
	home, tls, err := phonehome.OpenIdentity("identity", "https://"+address+"/home", billed)
	must(t, err)
	home.Interval = 500 * time.Millisecond
	machines, err := localmachine.New(localmachine.Config{Dir: "machines", Script: home.Script})
	must(t, err)
	s.Backend, err = phonehome.New(machines, home)
	must(t, err)
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.HandlerFunc(s.noteReport)}, TLS: tls}
	server.StartTLS()
	t.Cleanup(server.Close)
	return s
}

func (s *sleeper) noteReport(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil { // the machine was stopped during its report
		return
	}
	report, err := url.ParseQuery(string(body))
	if err != nil {
		s.t.Error(err)
	}
	token, _, _ := strings.Cut(strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "), ".")
	s.mu.Lock()
	s.reports[token] = report
	s.mu.Unlock()
	r.Body = io.NopCloser(bytes.NewReader(body))
	s.ServeHTTP(w, r)
}

func (s *sleeper) lastReport(req p.FollowRequest) url.Values {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.reports[req.Key.Token()]
}

// repeat makes a stop or a start.
func (s *sleeper) repeat(what string, call func() error) {
	s.t.Helper()
	await(s.t, what, func() bool {
		err := call()
		if !errors.Is(err, p.ErrStillWorking) {
			must(s.t, err)
		}
		return err == nil
	})
}

func (s *sleeper) stop(req p.FollowRequest) {
	s.repeat(string(req.Key.Node)+" has stopped", func() error { return s.StopMachine(s.t.Context(), req) })
}

// rent returns the request for a machine that is ready.
func (s *sleeper) rent(name p.LogicalNodeID) p.FollowRequest {
	key := p.ExternalKey{Run: "farm", Node: name, Attempt: 1}
	spec := p.LogicalNodeSpec{Boot: p.BootSpec{StartSwactorCommand: "sh", Args: []string{"-c", "touch ready; exec sleep 900"}}}
	created, err := s.CreateLease(s.t.Context(), p.CreateLeaseRequest{Key: key, Spec: spec})
	must(s.t, err)
	sink := p.BootstrapSink{Node: name, Attempt: 1, Deliver: func(p.Observation) {}}
	_, err = s.StartBootstrap(s.t.Context(), p.StartBootstrapRequest{Key: key, Spec: spec, Lease: created.Lease, Sink: sink})
	must(s.t, err)
	req := p.FollowRequest{Key: key, Spec: spec, Lease: created.Lease}
	await(s.t, string(name)+" is ready", func() bool { return s.lastReport(req).Get("state") == "ready" })
	req.Swactor = p.SwactorID(s.lastReport(req).Get("agent"))
	return req
}

type wakeNotes struct {
	Address          string
	Stopped, Running p.FollowRequest
}

func TestWriteWake(t *testing.T) {
	address, _ := twoAddresses(t)
	s := newSleeper(t, address, false)
	n := wakeNotes{address, s.rent("stopped"), s.rent("running")}
	s.stop(n.Stopped)
	save(t, "notes.json", n)
}

// wakeVariables are what the release's loop writes before the part that the service sends.
const wakeVariables = "PHONEHOME PHONEHOME_URL credential ca interval step direct woken_instance woken_agent woken_boot"

func TestReadWake(t *testing.T) {
	var n wakeNotes
	load(t, "notes.json", &n)
	s := newSleeper(t, n.Address, true)
	s.stop(n.Running)
	scripts, err := filepath.Glob("machines/*/per-boot/*")
	if err != nil || len(scripts) != 2 {
		t.Fatalf("the scripts for the next boot are %v, %v; want two", scripts, err)
	}
	for _, file := range scripts {
		script := string(read(t, file))
		for name := range strings.FieldsSeq(wakeVariables) {
			if !regexp.MustCompile(`(?ms)^` + name + `=.*\$\{?` + name + `\b`).MatchString(script) {
				t.Errorf("the script for the next boot does not use the variable %s of the release", name)
			}
		}
	}
	for _, req := range []p.FollowRequest{n.Stopped, n.Running} {
		s.repeat(string(req.Key.Node)+" has started", func() error { return s.StartMachine(t.Context(), req) })
		if report := s.lastReport(req); report.Get("boot") != "2" || report.Get("agent") != string(req.Swactor) {
			t.Errorf("%s does not report as the second boot of the agent %s: %v", req.Key.Node, req.Swactor, report)
		}
	}
}
