// Package jobworld is the world in which pools, scalers and groups with jobs are tested. It has a
// cloud, a store, a job system, machines that run the shim, and the processes of a service, all in
// virtual time. The world outlives those processes, and knows where jobs really run:
//
//	synctest.Test(t, func(t *testing.T) {
//		w := jobworld.New(t, jobworld.Options{})
//		w.Scaler = &agents.Config{Max: 5} // or w.Pool, or w.Group.Count for a fixed group
//		w.Start()
//		w.Submit(3, time.Hour)
//		w.Run(10 * time.Minute)
//		w.Process().Kill()
//		w.Scaler.Max = 1
//		w.Start()
//		w.Run(2 * time.Hour)
//		require.Equal(t, 3, w.Done)
//	})
//
// A test fails at its end if the service has killed a job, unless it sets [World.MayKill].
//
// One lock guards the fields of the world, of its hosts and of its job system. After [World.Run]
// nothing moves, so a test may read and write them freely until it lets time pass again. At other
// times, use [World.Do]. The hooks are called without the lock, unless their comment says otherwise.
//
// The judge does not use this package, because it must trust nothing that the other tests trust.
package jobworld

import (
	"cmp"
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/pool"
)

// Options has what cannot change during a test.
type Options struct {
	// BootTime is the time from the start of a bootstrap until the machine is up. Zero means 90
	// seconds. To delay a single boot, let OnCall return [fakebackend.Slow] for its StartBootstrap.
	BootTime time.Duration
	// ListLag is how long lists do not show a new machine.
	ListLag time.Duration
	// Phonehome puts a phonehome.Backend in front of the cloud, and lets each machine play its
	// script. Without it, fakebackend reports the joins.
	Phonehome bool
	// Stepped runs a fixed group without a synctest bubble. Only one call runs at a time, in a fixed
	// order, and time moves only in [World.RunFor]. No call and no commit takes any time, and the
	// only work is Host.BusyUntil.
	Stepped bool
	// Seed is that of [World.UpTo] and [World.IntN].
	Seed uint64
}

// World is what outlives the processes of a service.
type World struct {
	T      *testing.T
	Cloud  *fakebackend.Backend
	System *System

	// These fields configure the next process.

	// Config is completed with a backend, a store and a context. A shape without groups gets Group.
	Config provisioning.ControllerConfig
	Group  provisioning.NodeGroupSpec // none if it has no ID
	// Pool or Scaler sizes the group "w". Their Group, System and MaxJobTime may be left out.
	Pool      *pool.Config
	Scaler    *agents.Config
	Store     *fakebackend.Store
	Can       Ability               // of the backend
	Wrap      func(Backend) Backend // changes or watches calls of the backend, before Can hides some
	BootLogs  bool                  // of phonehome
	OnProcess func(*Process)        // may add tenants, and change the Config of the process

	// How long things take. A create has its effect at once, and a destroy at its end.
	CreateTime, DestroyTime, CommitTime time.Duration
	StopTime, StartTime                 time.Duration // for the next process
	ScriptTime                          time.Duration // from a create until the script of phonehome runs
	ProbeTime                           time.Duration // delays each report of a shim
	ConnectTime                         time.Duration // from the start of an agent until it is online
	Lag                                 time.Duration // until a machine or the job system acts on a change

	// What goes wrong. For an outage of the store, call Store.Fail.
	BadImage        string // its machines never come up; "bad" at first
	OnCall          func(fakebackend.Call) fakebackend.Outcome
	OnUp            func(*Host)       // is called with the lock, when a machine is up for the first time
	OnStop, OnStart func(*Host) error // are called with the lock, and may refuse a stop or a start
	LateStops       time.Duration     // a stop whose process has died may arrive so much later
	LosesCommits    bool              // now and then a commit is stored in part, and loses its answer
	LoseSecrets     int               // so many answers with the variables of an agent are lost
	JoinsAs         string            // the ID of a script; with the prefix shim-, a scaler takes it for sshboot
	Isolated        atomic.Bool       // no machine joins, and none answers a check or a drain
	MayKill         bool              // the test expects killed jobs

	// What has happened.
	Hosts         []*Host         // all that were ever rented, oldest first
	Waits         []time.Duration // of the jobs that have begun
	Done, Lost    int             // jobs that have run to their end, and claims that have heard of a loss
	Killed        []string        // describes each job that the service has ended
	Stops, Starts int             // of machines
	Crashes       int             // processes that [World.Crash] has killed
	TornCommits   int             // commits in the middle of which a process has died
	Commits       atomic.Int64
	Events        []provisioning.Event // of all processes, without EventPass

	options   Options
	process   atomic.Pointer[Process]
	scheduled chan struct{} // the cloud has a new event

	mu      sync.Mutex
	rand    *rand.Rand
	hosts   map[provisioning.ExternalKey]*Host // also those whose create has made no machine
	playing []*Host                            // those that run a script or a shim
}

// New returns a world whose service has not started. Its group "w" has the image "v1" and the
// rollout that the manual recommends. Unless the world is stepped, t must be in a synctest bubble.
func New(t *testing.T, options Options) *World {
	options.BootTime = cmp.Or(options.BootTime, 90*time.Second)
	w := &World{T: t, Store: new(fakebackend.Store), Can: CanStop, ScriptTime: options.BootTime, BadImage: "bad", JoinsAs: "a",
		options: options, scheduled: make(chan struct{}, 1), rand: rand.New(rand.NewPCG(options.Seed, 1)), hosts: map[provisioning.ExternalKey]*Host{}}
	w.System = &System{w: w, Agents: map[string]*Agent{}, Calls: map[string]int{}, labels: map[string][]string{}}
	w.Cloud = fakebackend.New(fakebackend.Config{JoinAfter: options.BootTime, Lag: options.ListLag, OnCall: w.call})
	w.Group = provisioning.NodeGroupSpec{GroupID: "w", Shape: provisioning.NodeShape{Image: "v1"}, Rollout: provisioning.Rollout{Surge: 1, HaltAfter: 3}}
	w.Config = provisioning.ControllerConfig{Shape: provisioning.ClusterShape{RunID: "r"}, OnEvent: w.Record,
		Retry: provisioning.RetryPolicy{MaxRestartDelay: time.Hour, BootstrapTimeout: 5 * time.Minute}}
	if options.Stepped {
		work := w.Cloud.NewWork()
		w.Config.Go, w.Config.Clock = work.Go, work.Clock(nil)
	} else {
		w.CreateTime, w.DestroyTime, w.CommitTime = 2*time.Second, 10*time.Second, 2*time.Millisecond
		w.StopTime, w.StartTime = 30*time.Second, 15*time.Second
		go w.moveCloud()
	}
	t.Cleanup(w.end)
	return w
}

// end runs after the context of the test has ended, and with it every process.
func (w *World) end() {
	if !w.options.Stepped {
		time.Sleep(time.Hour) // for the calls and jobs that are under way
	}
	if !w.MayKill {
		assert.Empty(w.T, Read(w, func() []string { return w.Killed }), "jobs were killed")
		assert.Zero(w.T, len(w.Cloud.Jobs(fakebackend.JobKilled)), "jobs were killed")
	}
	w.Cloud.Close()
}

// moveCloud keeps the clock of the cloud at that of the bubble. It does not poll, so weeks pass quickly.
func (w *World) moveCloud() {
	for w.T.Context().Err() == nil {
		w.Cloud.AdvanceTo(time.Now())
		var due <-chan time.Time
		if at, ok := w.Cloud.NextDue(); ok {
			due = time.After(time.Until(at))
		}
		select {
		case <-due:
		case <-w.scheduled:
		case <-w.T.Context().Done():
		}
	}
}

// updateCloud brings the cloud up to date, and lets moveCloud find its new events.
func (w *World) updateCloud() {
	if !w.options.Stepped {
		w.Cloud.AdvanceTo(time.Now())
		signal(w.scheduled)
	}
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Now returns the virtual time.
func (w *World) Now() time.Time {
	if w.options.Stepped {
		return w.Cloud.Now()
	}
	return time.Now()
}

// Run lets time pass, and returns when nothing moves. It takes a few microseconds longer than d,
// because that is how much later than the service the machines act.
func (w *World) Run(d time.Duration) {
	w.Do(func() {})
	time.Sleep(d + 10*time.Microsecond)
	synctest.Wait()
}

// RunFor calls Run of a controller, and ends it after d.
func (w *World) RunFor(c *provisioning.Controller, d time.Duration) error {
	ctx, stop := context.WithCancel(w.T.Context())
	defer stop()
	w.Cloud.At(w.Now().Add(d), stop)
	w.updateCloud()
	return c.Run(ctx)
}

// Do calls change with the lock. The machines and the job system then act on what has changed.
func (w *World) Do(change func()) {
	w.locked(func() {
		change()
		for _, h := range w.playing {
			h.wake()
		}
		w.System.assignSoon()
	})
}

// After is like Do, but returns at once and calls change after d. It may be called with the lock.
func (w *World) After(d time.Duration, change func()) {
	w.later(d, func() { w.Do(change) })
}

// later calls f after d, without the lock.
func (w *World) later(d time.Duration, f func()) {
	if w.options.Stepped {
		w.Cloud.At(w.Now().Add(d), f)
	} else {
		time.AfterFunc(d, f)
	}
}

func (w *World) locked(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

// Read calls value with the lock, and returns its result.
func Read[T any](w *World, value func() T) T {
	w.mu.Lock()
	defer w.mu.Unlock()
	return value()
}

// UpTo returns a random duration below d.
func (w *World) UpTo(d time.Duration) time.Duration {
	return Read(w, func() time.Duration { return time.Duration(w.rand.Int64N(int64(d))) })
}

// IntN returns a random number below n.
func (w *World) IntN(n int) int { return int(w.UpTo(time.Duration(n))) }

// Record adds an event to Events. It is the OnEvent of Config at first.
func (w *World) Record(e provisioning.Event) {
	if e.Kind != provisioning.EventPass {
		w.locked(func() { w.Events = append(w.Events, e) })
	}
}

// Saw returns the number of events of a kind, in all processes.
func (w *World) Saw(kind provisioning.EventKind) (n int) {
	w.locked(func() {
		for i := range w.Events {
			if w.Events[i].Kind == kind {
				n++
			}
		}
	})
	return n
}

// Log returns what [provisioning.LogEvents] writes for the events so far.
func (w *World) Log() string {
	var text strings.Builder
	log := provisioning.LogEvents(slog.New(slog.NewTextHandler(&text, nil)))
	for _, e := range Read(w, func() []provisioning.Event { return slices.Clone(w.Events) }) {
		log(e)
	}
	return text.String()
}

// Sleep waits for d, and returns false if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) bool {
	if d == 0 {
		return ctx.Err() == nil
	}
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// Buffer collects a log or a journal. It is safe for concurrent use.
type Buffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (b *Buffer) Write(text []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(text)
}

func (b *Buffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}
