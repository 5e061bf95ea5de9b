// This file runs a manager of package clusters in virtual time, and keeps what a kill leaves of it.
//
// Machines in memory cannot outlive their process. So a snapshot has the last reports of each machine in its place. In the
// next process, a stand-in repeats those reports word for word, whatever it is told. New machines are ordinary ones.

package compat

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/members/memberstest"
	"github.com/swactor/provisioning/phonehome"
)

var managerHome = phonehome.Config{URL: "https://service.test/home", Secret: []byte(strings.Repeat("s", 32))}

const (
	outageGrace = 15 * time.Minute
	formType    = "application/x-www-form-urlencoded"
)

// A snapshot is what a kill leaves of a manager and its machines. Its JSON form is that of a sample, so it must not change.
type snapshot struct {
	At       time.Time
	Records  map[string][]byte
	Machines []keptMachine
	Journals map[string]keptJournal // by the name of the cluster
}

type keptMachine struct {
	Key           p.ExternalKey
	Authorization string
	Reports       map[string]string // the last form for each path; empty if the machine was silent
}

type keptJournal struct {
	Text   string
	Billed any
}

// A managerWorld is what outlives the processes of a manager.
type managerWorld struct {
	*clusters.Manager // of the present process

	t        *testing.T
	ctx      context.Context
	stop     func() // ends the present process
	store    p.Store
	cloud    *fakebackend.Backend
	machines *memberstest.Provider

	restored map[string][]byte // the records of the snapshot, if the world has begun with one

	refusesCreates, refusesDestroys atomic.Bool

	mu       sync.Mutex
	handler  http.Handler                 // nil while the machines cannot reach the service
	reports  map[string]map[string]string // by the header Authorization, and then by the path
	answers  []string                     // all that the stand-ins have been told
	starts   []*memberstest.Process       // of commands, but not of hooks
	journals map[string]*bytes.Buffer
	broken   string // a command whose checks have begun to fail
}

// newManagerWorld has to be called in a bubble. No manager runs yet.
func newManagerWorld(t *testing.T) *managerWorld {
	w := &managerWorld{
		t:        t,
		stop:     func() {},
		store:    new(fakebackend.Store),
		reports:  map[string]map[string]string{},
		journals: map[string]*bytes.Buffer{},
	}
	w.cloud = fakebackend.New(fakebackend.Config{DistinctAddresses: true, OnCall: w.outcomeOf})
	w.machines = memberstest.New(memberstest.Config{Cloud: w.cloud, Home: managerHome, Exec: w.exec})
	w.machines.Connect(http.HandlerFunc(w.serveMachine))
	t.Cleanup(func() {
		w.stop()
		w.machines.Close()
	})
	return w
}

func (w *managerWorld) outcomeOf(call fakebackend.Call) fakebackend.Outcome {
	if call.Kind == p.CreateLease && w.refusesCreates.Load() || call.Kind == p.DestroyLease && w.refusesDestroys.Load() {
		return fakebackend.Rejected()
	}
	return fakebackend.OK()
}

// The commands of the machines. Any other runs until it is stopped, and passes its checks.
const (
	healthCheck        = "check"
	failsChecks        = "fail-checks"
	failsWhenRestarted = "fail-checks-when-restarted"
	killsMachine       = "kill-machine"
	stopsSlowly        = "stop-slowly"
	succeeds           = "succeed"
	succeedsOnce       = "succeed-once"
	fails              = "fail"
)

func (w *managerWorld) exec(ctx context.Context, process *memberstest.Process) int {
	switch process.Args[0] {
	case healthCheck:
		return w.checkHealth(process.Key)
	case succeeds:
		return 0
	case fails:
		return 1
	}
	w.mu.Lock()
	w.starts = append(w.starts, process)
	w.mu.Unlock()
	switch process.Args[0] {
	case succeedsOnce:
		return min(len(w.startsOf(succeedsOnce))-1, 1)
	case killsMachine:
		time.Sleep(8 * time.Second)
		w.cloud.Remove(process.Key.Node)
	case stopsSlowly:
		defer time.Sleep(time.Hour)
	}
	<-ctx.Done()
	return 143
}

// checkHealth returns the exit status of a check on a machine.
func (w *managerWorld) checkHealth(key p.ExternalKey) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	starts := slices.DeleteFunc(slices.Clone(w.starts), func(process *memberstest.Process) bool { return process.Key != key })
	if len(starts) == 0 {
		return 1
	}
	command := starts[len(starts)-1].Args[0]
	if command == failsChecks || command == w.broken || command == failsWhenRestarted && len(starts) > 1 {
		return 1
	}
	return 0
}

func (w *managerWorld) breakChecksOf(command string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.broken = command
}

// startsOf returns each start of a command in this world. The starts before a snapshot are not among them.
func (w *managerWorld) startsOf(command string) []*memberstest.Process {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(w.starts), func(process *memberstest.Process) bool { return process.Args[0] != command })
}

// running returns a group whose machines run one of the commands of exec.
func running(command string, count int, membership members.Membership) clusters.Group {
	program := &members.Program{Commands: members.Commands{Command: []string{command}, Health: []string{healthCheck}}}
	return clusters.Group{
		Machines: p.NodeGroupSpec{Count: count},
		Members:  members.Group{Membership: membership, Program: program},
	}
}

// start ends the present process, and begins another.
func (w *managerWorld) start() {
	w.stop()
	backend, err := phonehome.New(w.machines, managerHome)
	must(w.t, err)
	ctx, cancel := context.WithCancel(w.t.Context())
	manager, err := clusters.Open(ctx, clusters.Config{
		Backend:     backend,
		Store:       w.store,
		Logger:      slog.New(slog.NewTextHandler(io.Discard, &slog.HandlerOptions{ReplaceAttr: w.refuseDecodingError})),
		OutageGrace: outageGrace,
		Configure:   func(name string, config *p.ControllerConfig) { config.Journal = journalWriter{w, name} },
	})
	must(w.t, err)
	ran := make(chan error)
	go func() { ran <- manager.Run(ctx) }()
	w.Manager = manager
	w.ctx = ctx
	w.stop = sync.OnceFunc(func() {
		w.connect(nil)
		cancel()
		must(w.t, <-ran)
	})
	w.connect(manager.Handler(backend))
}

// refuseDecodingError fails the test if a stored field has changed its type. The manager only logs that, and goes on without the record.
func (w *managerWorld) refuseDecodingError(_ []string, attr slog.Attr) slog.Attr {
	if err, isError := attr.Value.Any().(error); isError && strings.Contains(err.Error(), "json: ") {
		w.t.Error("a record cannot be read:", err)
	}
	return attr
}

// stopCommitsAfter lets a snapshot show a state that lasts only for a moment. Once a commit has had the text, all others fail.
func (w *managerWorld) stopCommitsAfter(text string) {
	w.store = &stoppingStore{Store: w.store, last: []byte(text)}
	w.start()
}

type stoppingStore struct {
	p.Store
	last       []byte
	hasStopped atomic.Bool
}

func (s *stoppingStore) Commit(ctx context.Context, changes []p.Record) error {
	if s.hasStopped.Load() {
		return errors.New("the process has died")
	}
	if slices.ContainsFunc(changes, func(r p.Record) bool { return bytes.Contains(r.Value, s.last) }) {
		s.hasStopped.Store(true)
	}
	return s.Store.Commit(ctx, changes)
}

type journalWriter struct {
	world   *managerWorld
	cluster string
}

func (j journalWriter) Write(line []byte) (int, error) {
	w := j.world
	w.mu.Lock()
	defer w.mu.Unlock()
	if bytes.HasPrefix(line, []byte(`{"journal":`)) { // only that of the last controller is kept
		w.journals[j.cluster] = new(bytes.Buffer)
	}
	return w.journals[j.cluster].Write(line)
}

// connect sends the requests of all machines to a handler. With nil, they fall silent.
func (w *managerWorld) connect(handler http.Handler) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.handler = handler
	clear(w.reports)
}

// serveMachine is the network between the machines and the service.
func (w *managerWorld) serveMachine(answer http.ResponseWriter, request *http.Request) {
	w.mu.Lock()
	handler := w.handler
	w.mu.Unlock()
	if handler == nil {
		http.Error(answer, "no route to the service", http.StatusBadGateway)
		return
	}
	if request.Header.Get("Content-Type") == formType && request.URL.RawQuery == "" {
		w.noteReport(request)
	}
	handler.ServeHTTP(answer, request)
}

// noteReport keeps a report if it can be repeated in each interval. The others are for news, or wait for an order.
func (w *managerWorld) noteReport(request *http.Request) {
	body, err := io.ReadAll(request.Body)
	if err != nil {
		w.t.Error(err)
	}
	request.Body = io.NopCloser(bytes.NewReader(body))
	form, err := url.ParseQuery(string(body))
	if err != nil {
		w.t.Error(err)
	}
	if form.Has("script") || form.Has("ticket") || form.Has("repeats") {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	sender := request.Header.Get("Authorization")
	if w.reports[sender] == nil {
		w.reports[sender] = map[string]string{}
	}
	w.reports[sender][request.URL.Path] = string(body)
}

func (w *managerWorld) records() map[string][]byte {
	records := map[string][]byte{}
	for _, record := range recordsOf(w.t, w.store) {
		records[record.Key] = record.Value
	}
	return records
}

func (w *managerWorld) takeSnapshot() snapshot {
	synctest.Wait()
	s := snapshot{At: time.Now(), Records: w.records(), Journals: map[string]keptJournal{}}
	machines := w.cloud.Machines()
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, machine := range machines {
		sender := "Bearer " + managerHome.Credential(machine.Key)
		s.Machines = append(s.Machines, keptMachine{machine.Key, sender, maps.Clone(w.reports[sender])})
	}
	for name, journal := range w.journals {
		billed, err := p.BilledInJournal(bytes.NewReader(journal.Bytes()))
		must(w.t, err)
		s.Journals[name] = keptJournal{journal.String(), plain(w.t, billed)}
	}
	return s
}

// restoreWorld returns the world of a snapshot, a few seconds later. No manager runs yet.
func restoreWorld(t *testing.T, s snapshot) *managerWorld {
	time.Sleep(time.Until(s.At) + 10*time.Second)
	w := newManagerWorld(t)
	w.restored = s.Records
	for _, key := range slices.Sorted(maps.Keys(s.Records)) {
		must(t, w.store.Commit(t.Context(), []p.Record{{Key: key, Value: s.Records[key]}}))
	}
	var standIns sync.WaitGroup
	t.Cleanup(standIns.Wait)
	for _, machine := range s.Machines {
		w.cloud.Add(machine.Key)
		standIns.Go(func() { w.standIn(machine) })
	}
	return w
}

// standIn repeats the reports of a machine until that is destroyed, or the test ends.
func (w *managerWorld) standIn(machine keptMachine) {
	ctx := w.t.Context()
	for ctx.Err() == nil && w.cloud.LiveKey(machine.Key) > 0 {
		for _, path := range slices.Sorted(maps.Keys(machine.Reports)) {
			request := httptest.NewRequestWithContext(ctx, "POST", path, strings.NewReader(machine.Reports[path]))
			request.Header.Set("Authorization", machine.Authorization)
			request.Header.Set("Content-Type", formType)
			answer := httptest.NewRecorder()
			w.serveMachine(answer, request)
			w.mu.Lock()
			w.answers = append(w.answers, answer.Body.String())
			w.mu.Unlock()
		}
		time.Sleep(5 * time.Second)
	}
}

// hasTold reports whether an answer to a stand-in has had a line.
func (w *managerWorld) hasTold(line string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.ContainsFunc(w.answers, func(answer string) bool { return slices.Contains(strings.Split(answer, "\n"), line) })
}

func (w *managerWorld) apply(name string, groups clusters.Groups) {
	w.t.Helper()
	must(w.t, w.Apply(w.ctx, name, clusters.Spec{Groups: groups}))
}

func (w *managerWorld) get(name string) clusters.Cluster {
	w.t.Helper()
	cluster, err := w.Get(name)
	must(w.t, err)
	return cluster
}

// reach applies some groups, and waits until they are ready.
func (w *managerWorld) reach(name string, groups clusters.Groups) {
	w.t.Helper()
	w.apply(name, groups)
	w.await(time.Hour, name+" is ready", func() bool { return w.Conditions()[name].State == "ready" })
}

func (w *managerWorld) awaitReason(limit time.Duration, name, reason string) {
	w.t.Helper()
	w.await(limit, name+" has the reason "+reason, func() bool { return string(w.Conditions()[name].Reason) == reason })
}

func (w *managerWorld) awaitRecord(limit time.Duration, key, text string) {
	w.t.Helper()
	w.await(limit, key+" has "+text, func() bool { return bytes.Contains(w.records()[key], []byte(text)) })
}

// awaitRewrite waits until the checkout has changed a record of the snapshot, and expects that it has carried some texts over.
func (w *managerWorld) awaitRewrite(key string, texts ...string) {
	w.t.Helper()
	w.await(time.Hour, key+" changes", func() bool { return !bytes.Equal(w.restored[key], w.records()[key]) })
	record := string(w.records()[key])
	for _, text := range texts {
		w.assert(strings.Contains(record, text), fmt.Sprintf("%s still has %s: %q", key, text, record))
	}
}

func (w *managerWorld) await(limit time.Duration, what string, holds func() bool) {
	w.t.Helper()
	for began := time.Now(); time.Since(began) < limit; {
		time.Sleep(time.Second)
		synctest.Wait()
		if holds() {
			return
		}
	}
	w.assert(false, fmt.Sprint(what, " within ", limit))
}

func (w *managerWorld) assert(holds bool, what string) {
	w.t.Helper()
	if !holds {
		w.t.Fatalf("it is not true that %s; the conditions are %+v", what, w.Conditions())
	}
}
