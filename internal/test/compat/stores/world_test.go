// This file runs a program in virtual time, and keeps what a kill leaves of it.

package stores

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/compat/stores/internal/fixture"
)

// A snapshot is what a kill leaves of a service and its machines. It is the fixture of a scenario, so its JSON form
// must not change.
type snapshot struct {
	At       time.Time
	Records  records
	Machines []machine
	Jobs     jobBoard           `json:",omitzero"`
	Journals map[string]journal // by the name of the cluster

	// Seen is the view of a new process of the writer on these records; see [process].
	Seen json.RawMessage `json:",omitempty"`
	// States has the ClusterState of each controller at the moment of the kill.
	States []json.RawMessage `json:",omitempty"`
}

// records are the content of a store, by their keys.
type records map[string][]byte

func recordsOf(t *testing.T, store p.Store) records {
	all := records{}
	for record, err := range store.Load(t.Context()) {
		fixture.Must(t, err)
		all[record.Key] = slices.Clone(record.Value)
	}
	return all
}

func (r records) commitTo(t *testing.T, store p.Store) {
	var changes []p.Record
	for _, key := range slices.Sorted(maps.Keys(r)) {
		changes = append(changes, p.Record{Key: key, Value: r[key]})
	}
	fixture.Must(t, store.Commit(t.Context(), changes))
}

type journal struct {
	Text   string
	Billed json.RawMessage // as the writer has read it from the text
}

// A jobBoard is what a job system knows.
type jobBoard struct {
	Agents map[string]*registration `json:",omitempty"` // by their names
	Queue  []string                 `json:",omitempty"`
}

type registration struct {
	Online, Closed bool
	Job            string
}

// A program is what a user has written. It is the same before and after an upgrade, unless its scenario has another.
type program struct {
	// install, if not nil, chooses the software of new machines.
	install func(*world)
	// open begins a process on the store of a world.
	open func(*world) process
}

// A process has read its store, but does not run yet.
type process struct {
	run     func(context.Context) error
	handler http.Handler // for the machines; nil if they do not report
	// view returns what the exported API shows of the store.
	view        func() any
	controllers func() []*p.Controller
}

// A world is what outlives the processes of a program. It has to stay in one bubble.
type world struct {
	t        *testing.T
	program  program
	store    p.Store
	restored records // those of the snapshot, if the world has begun with one
	cloud    *cloud
	network  *network
	software any // what program.install has made

	// These belong to the present process.
	process    process
	ctx        context.Context
	stop       func()
	controller *p.Controller // nil under a manager
	service    any           // the pool, scaler or manager

	mu       sync.Mutex
	jobs     jobBoard
	journals map[string]*bytes.Buffer
}

func newWorld(t *testing.T, program program) *world {
	w := &world{
		t:        t,
		program:  program,
		store:    new(fakebackend.Store),
		cloud:    new(cloud),
		network:  &network{reports: map[string]map[string]string{}, told: map[string]bool{}},
		stop:     func() {},
		jobs:     jobBoard{Agents: map[string]*registration{}},
		journals: map[string]*bytes.Buffer{},
	}
	if program.install != nil {
		program.install(w)
	}
	t.Cleanup(func() { w.stop() })
	return w
}

// restore returns the world of a snapshot, ten seconds later. No process runs yet.
func restore(t *testing.T, program program, s snapshot) *world {
	time.Sleep(time.Until(s.At) + 10*time.Second)
	w := newWorld(t, program)
	w.restored = s.Records
	s.Records.commitTo(t, w.store)
	w.jobs.Queue = slices.Clone(s.Jobs.Queue)
	for name, agent := range s.Jobs.Agents {
		w.jobs.Agents[name] = new(*agent)
	}
	for _, m := range s.Machines {
		w.cloud.rented = append(w.cloud.rented, &m)
	}
	var standIns sync.WaitGroup
	t.Cleanup(standIns.Wait)
	for _, m := range s.Machines {
		standIns.Go(func() { w.standIn(m) })
	}
	return w
}

// viewOf returns what a new process shows of some records, before it has acted.
func viewOf(t *testing.T, program program, r records) json.RawMessage {
	w := newWorld(t, program)
	r.commitTo(t, w.store)
	w.ctx = t.Context()
	return fixture.Encode(t, program.open(w).view())
}

// start ends the present process, and begins another.
func (w *world) start() {
	w.stop()
	ctx, cancel := context.WithCancel(w.t.Context())
	w.ctx = ctx
	process := w.program.open(w)
	w.process = process
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if err := process.run(ctx); err != nil && ctx.Err() == nil {
			w.t.Error("the process has ended:", err)
		}
	}()
	w.stop = func() {
		w.network.connect(nil)
		cancel()
		<-ended
	}
	synctest.Wait()
	w.network.connect(process.handler)
}

func (w *world) snapshot() snapshot {
	synctest.Wait()
	s := snapshot{At: time.Now(), Records: w.records(), Journals: map[string]journal{}}
	for _, m := range w.cloud.machines() {
		m.Reports = w.network.lastReports(m)
		s.Machines = append(s.Machines, m)
	}
	for _, controller := range w.process.controllers() {
		s.States = append(s.States, fixture.Encode(w.t, controller.Snapshot()))
	}
	s.Seen = viewOf(w.t, w.program, s.Records)

	defer w.lock()()
	s.Jobs = w.jobs
	for name, text := range w.journals {
		billed, err := p.BilledInJournal(bytes.NewReader(text.Bytes()))
		w.must(err)
		s.Journals[name] = journal{text.String(), fixture.Encode(w.t, billed)}
	}
	return fixture.Decode[snapshot](w.t, fixture.Encode(w.t, s))
}

func (w *world) lock() (unlock func()) {
	w.mu.Lock()
	return w.mu.Unlock
}

func (w *world) records() records { return recordsOf(w.t, w.store) }

// A journalWriter keeps the journal of the last controller of a cluster.
type journalWriter struct {
	world   *world
	cluster string
}

func (j journalWriter) Write(line []byte) (int, error) {
	defer j.world.lock()()
	if bytes.HasPrefix(line, []byte(`{"journal":`)) {
		j.world.journals[j.cluster] = new(bytes.Buffer)
	}
	return j.world.journals[j.cluster].Write(line)
}

// logger fails the test if a stored field has changed its type. The library only logs that, and goes on without the record.
func (w *world) logger() *slog.Logger {
	check := func(_ []string, attr slog.Attr) slog.Attr {
		if err, isError := attr.Value.Any().(error); isError && strings.Contains(err.Error(), "json: ") {
			w.t.Error("a record cannot be read:", err)
		}
		return attr
	}
	return slog.New(slog.NewTextHandler(io.Discard, &slog.HandlerOptions{ReplaceAttr: check}))
}

func (w *world) wait(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (w *world) await(limit time.Duration, what string, holds func() bool) {
	w.t.Helper()
	for began := time.Now(); time.Since(began) < limit; {
		if w.wait(time.Second); holds() {
			return
		}
	}
	w.assert(false, what+" within "+limit.String())
}

func (w *world) awaitRecord(limit time.Duration, key, text string) {
	w.t.Helper()
	w.await(limit, key+" has "+text, func() bool { return bytes.Contains(w.records()[key], []byte(text)) })
}

func (w *world) assert(holds bool, what string) {
	w.t.Helper()
	if holds {
		return
	}
	for _, controller := range w.process.controllers() {
		w.t.Log(controller.ExplainCluster())
	}
	w.t.Fatalf("it is not true that %s; the changes so far are %q", what, w.cloud.noted())
}

func (w *world) must(err error) {
	w.t.Helper()
	fixture.Must(w.t, err)
}
