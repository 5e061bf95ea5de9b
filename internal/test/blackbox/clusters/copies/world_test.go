// The tests of this package start services on a store that has been copied, moved or restored. They set nothing optional.
package copies_test

import (
	"context"
	"io"
	"iter"
	"log"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/members/memberstest"
	"github.com/swactor/provisioning/phonehome"
)

func TestMain(m *testing.M) {
	log.SetOutput(io.Discard)
	os.Exit(m.Run())
}

// The homes at which no machine of production reports.
var (
	otherURL    = phonehome.Config{URL: "https://staging.test/home", Secret: clusterworld.Home.Secret}
	otherSecret = phonehome.Config{URL: clusterworld.Home.URL, Secret: []byte(strings.Repeat("t", 32))}
)

// world is production. Its machines report to the process that World.Start has begun last.
type world struct {
	*clusterworld.World
	soldOut atomic.Bool
	rentals atomic.Int32
	jobs    atomic.Int32 // how often the command of a task has started
}

// play tells a story whose service does not run yet.
func play(t *testing.T, story func(*testing.T, *world)) {
	verify.Slow(t)
	cryptotest.SetGlobalRandom(t, verify.Seed()) // the jitter of each delay depends on the run ID
	synctest.Test(t, func(t *testing.T) {
		w := new(world)
		w.World = clusterworld.New(t, w.answer)
		w.Exec = w.exec
		story(t, w)
	})
}

func (w *world) answer(c fakebackend.Call) fakebackend.Outcome {
	if c.Kind != provisioning.CreateLease {
		return c.Outcome
	}
	if w.soldOut.Load() {
		return fakebackend.OutOfCapacity()
	}
	w.rentals.Add(1)
	return c.Outcome
}

// exec lets a command that is a duration work for so long.
func (w *world) exec(ctx context.Context, p *memberstest.Process) (status int) {
	if p.Args[0] == "check" {
		return 0
	}
	var end <-chan time.Time
	if length, err := time.ParseDuration(p.Args[0]); err == nil {
		w.jobs.Add(1)
		end = time.After(length)
	}
	select {
	case <-end:
		return 0
	case <-ctx.Done():
		return 143
	}
}

func servers(count int) clusters.Groups {
	return clusters.Groups{"app": clusterworld.Group(count, "serve", clusterworld.Plain)}
}

func database(count int) clusters.Groups {
	return clusters.Groups{"db": clusterworld.Group(count, "db", clusterworld.Quorum)}
}

func job(count int, length string) clusters.Groups {
	return clusters.Groups{"job": clusterworld.Group(count, length, clusterworld.Task)}
}

func headAndWorkers(workers int) clusters.Groups {
	return clusters.Groups{
		"head":   clusterworld.Group(1, "serve", clusterworld.Plain),
		"worker": clusterworld.Group(workers, "serve", members.Group{Needs: []provisioning.NodeGroupID{"head"}}),
	}
}

// begin starts production, and gives its clusters the time to come up.
func (w *world) begin(all map[string]clusters.Groups) {
	w.Start()
	for name, groups := range all {
		w.put(name, groups)
	}
	time.Sleep(10 * time.Minute)
}

func (w *world) put(name string, groups clusters.Groups) { require.NoError(w.T, w.Put(name, groups)) }

func (w *world) store() *fakebackend.Store { return w.Disk.Store.(*fakebackend.Store) }

// stop ends production. Its machines reach nobody then.
func (w *world) stop() {
	require.NoError(w.T, w.Stop())
	w.Machines.Connect(nil)
}

// restartOn begins another process of production, on another store.
func (w *world) restartOn(store *fakebackend.Store) {
	w.stop()
	w.Disk.Store = store
	w.Start()
}

// exists reports whether the provider still has all of the machines.
func (w *world) exists(machines ...fakebackend.Machine) bool {
	for _, m := range machines {
		if w.Cloud.LiveKey(m.Key) == 0 {
			return false
		}
	}
	return true
}

// service is a manager beside production, on the same account. No machine reaches its handler unless a test connects it.
type service struct {
	*clusters.Manager
	handler http.Handler
	run     func()
	stop    func()
}

// open returns a service that does not run yet. wrap may be nil.
func (w *world) open(store provisioning.Store, home phonehome.Config, wrap func(*phonehome.Backend) provisioning.EffectBackend) *service {
	backend, err := phonehome.New(w.Provider, home)
	require.NoError(w.T, err)
	config := clusters.Config{Backend: backend, Store: store}
	if wrap != nil {
		config.Backend = wrap(backend)
	}
	ctx, cancel := context.WithCancel(w.T.Context())
	manager, err := clusters.Open(ctx, config)
	require.NoError(w.T, err)

	s := &service{Manager: manager, handler: manager.Handler(backend)}
	var running sync.WaitGroup
	s.run = func() { running.Go(func() { require.NoError(w.T, manager.Run(ctx)) }) }
	s.stop = func() {
		cancel()
		running.Wait()
	}
	w.T.Cleanup(s.stop)
	return s
}

// serve is open for a service that runs.
func (w *world) serve(store provisioning.Store, home phonehome.Config, wrap func(*phonehome.Backend) provisioning.EffectBackend) *service {
	s := w.open(store, home, wrap)
	s.run()
	return s
}

func get(t *testing.T, m *clusters.Manager, name string) clusters.Cluster {
	c, err := m.Get(name)
	require.NoError(t, err)
	return c
}

func holdOf(t *testing.T, m *clusters.Manager, name string) provisioning.Hold {
	return get(t, m, name).Controller.Status().Hold
}

func requireAllReady(t *testing.T, m *clusters.Manager) {
	t.Helper()
	for name, c := range m.Conditions() {
		require.Equal(t, condition.Ready, c.State, "%s: %s", name, c.Message)
	}
}

// within returns a context that ends after a time.
func within(t *testing.T, limit time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	t.Cleanup(cancel)
	return ctx
}

// laggingList is a provider whose lists are empty until a time.
type laggingList struct {
	phonehome.Provider
	until      time.Time
	emptyLists atomic.Int32
}

func (l *laggingList) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	if time.Now().After(l.until) {
		return l.Provider.ListMachines(ctx, run)
	}
	l.emptyLists.Add(1)
	return func(func(provisioning.Machine, error) bool) {}
}

func (w *world) setSilent(machines []fakebackend.Machine, isSilent bool) {
	for _, m := range machines {
		w.Machines.SetSilent(m.Key, isSilent)
	}
}
