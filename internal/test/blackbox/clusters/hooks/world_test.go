// Package hooks tests the part that a service has in the life of its clusters. All times are virtual.
package hooks

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/core/wait"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/members/memberstest"
	"github.com/swactor/provisioning/phonehome"
)

const name = "acme"

type key = provisioning.ExternalKey

// world is a service with one cluster. Its machines run the command "serve", which takes five minutes to stop on the image "slow".
type world struct {
	*clusterworld.World
	t      *testing.T
	isSick atomic.Pointer[func(key) bool]

	mu       sync.Mutex
	signaled map[key]time.Time // when a command got SIGTERM
}

// play runs a story. The service does not run yet.
func play(t *testing.T, story func(*world)) {
	clusterworld.Play(t, func(inner *clusterworld.World) {
		w := &world{World: inner, t: inner.T.(*testing.T), signaled: make(map[key]time.Time)}
		w.Config.Logger, w.Exec = slog.New(slog.DiscardHandler), w.exec
		story(w)
	})
}

// each plays a story once for each variant.
func each(t *testing.T, variants []string, story func(w *world, variant string)) {
	for _, variant := range variants {
		t.Run(variant, func(t *testing.T) { play(t, func(w *world) { story(w, variant) }) })
	}
}

func (w *world) exec(ctx context.Context, p *memberstest.Process) int {
	switch p.Args[0] {
	case "check":
		if isSick := w.isSick.Load(); isSick != nil && (*isSick)(p.Key) {
			return 1
		}
	case "serve":
		<-ctx.Done()
		if p.WriteFile("flushed", nil) == nil { // A machine that is destroyed cannot write.
			w.mu.Lock()
			w.signaled[p.Key] = time.Now()
			w.mu.Unlock()
		}
		if p.Spec.Shape.Image == "slow" {
			time.Sleep(5 * time.Minute)
		}
	}
	return 0
}

func (w *world) gotSignal(k key) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return !w.signaled[k].IsZero()
}

func (w *world) makeSick(sick key) { w.isSick.Store(new(func(k key) bool { return k == sick })) }

func group(count int, needs ...provisioning.NodeGroupID) clusters.Group {
	program := &members.Program{Commands: members.Commands{Command: []string{"serve"}, Health: []string{"check"}}}
	return clusters.Group{
		Machines: provisioning.NodeGroupSpec{Count: count, Shape: provisioning.NodeShape{Image: "v1"}},
		Members:  members.Group{Needs: needs, Program: program},
	}
}

// ofKind returns a group that is plain, a quorum, or a quorum with switchover.
func ofKind(kind string, count int) clusters.Group {
	g := group(count)
	if kind == "quorum" || kind == "switchover" {
		g.Members.Membership = members.Quorum
		g.Members.Switchover = kind == "switchover"
	}
	return g
}

// apply gives the cluster the one group "w".
func (w *world) apply(g clusters.Group) {
	w.t.Helper()
	require.NoError(w.t, w.Put(name, clusters.Groups{"w": g}))
}

// reach is apply with a wait. It returns the machines.
func (w *world) reach(g clusters.Group) []key {
	w.t.Helper()
	w.apply(g)
	w.ready()
	return w.keys()
}

func (w *world) ready() clusters.Cluster {
	w.t.Helper()
	c, err := w.Await(name)
	require.NoError(w.t, err)
	return c
}

func (w *world) now() clusters.Cluster {
	w.t.Helper()
	c, err := w.Get(name)
	require.NoError(w.t, err)
	return c
}

func (w *world) keys() (all []key) {
	for _, m := range members.List(w.now().Controller, "w") {
		all = append(all, m.Key)
	}
	return all
}

func (w *world) live(keys ...key) (n int) {
	for _, k := range keys {
		n += w.Cloud.LiveKey(k)
	}
	return n
}

func (w *world) retire(k key) {
	require.NoError(w.t, w.now().Controller.Retire(w.Process, k, "a test"))
}

// until waits for something that has to happen within a limit.
func (w *world) until(limit time.Duration, holds func() bool) {
	w.t.Helper()
	for began := time.Now(); !holds(); time.Sleep(time.Second) {
		if time.Since(began) > limit {
			c, _ := w.Get(name)
			w.t.Fatalf("it has not happened in %v: %s", limit, c.Condition.Message)
		}
	}
}

func (w *world) delete() {
	w.t.Helper()
	require.NoError(w.t, w.Delete(w.Process, name))
}

func (w *world) isGone() bool { return !slices.Contains(w.Names(), name) }

// requireWait requires that the condition of the cluster has a state, and names a wait with some words.
func (w *world) requireWait(state condition.State, r *wait.Reason, words string) condition.Condition {
	w.t.Helper()
	c := w.now().Condition
	require.Equal(w.t, state, c.State, c.Message)
	require.Contains(w.t, c.Message, r.For)
	require.Contains(w.t, c.Message, words)
	if state != condition.Progressing {
		require.EqualValues(w.t, r.Stalls, c.Reason)
		require.EqualValues(w.t, r.Remedies[0], c.Remedies[0].Action)
	}
	return c
}

func (w *world) store() *fakebackend.Store { return w.Disk.Store.(*fakebackend.Store) }

func (w *world) restartOn(store *fakebackend.Store) {
	require.NoError(w.t, w.Stop())
	w.Disk.Store = store
	w.Start()
}

// openCopy runs a second manager on a copy of the store. No machine reports to it.
func (w *world) openCopy(url string, config clusters.Config) *clusters.Manager {
	home := clusterworld.Home
	home.URL = url
	backend, err := phonehome.New(w.Machines, home)
	require.NoError(w.t, err)
	config.Backend, config.Store, config.Logger = backend, w.store().CopyTo("staging"), w.Config.Logger
	m, err := clusters.Open(w.t.Context(), config)
	require.NoError(w.t, err)
	m.Handler(backend)
	var running sync.WaitGroup
	running.Go(func() { require.NoError(w.t, m.Run(w.t.Context())) })
	w.t.Cleanup(running.Wait)
	return m
}

// A hook counts its calls, and does what a test tells it.
type hook struct {
	calls atomic.Int64
	does  atomic.Pointer[func(context.Context) error]
}

func (h *hook) call(ctx context.Context) error {
	h.calls.Add(1)
	if does := h.does.Load(); does != nil {
		return (*does)(ctx)
	}
	return nil
}

func (h *hook) answer(err error) { h.does.Store(new(func(context.Context) error { return err })) }

var errNotNow = errors.New("the zone is locked")

// service has all four hooks. Ensure makes one key for each cluster, and keeps that in Data.
type service struct {
	ensure, finalize, drain, check hook
	minted                         atomic.Int64
	seen                           atomic.Pointer[string] // the Data of the last Ensure
	unhealthy                      atomic.Pointer[map[key]string]
}

func (s *service) calls() int64 {
	return s.ensure.calls.Load() + s.finalize.calls.Load() + s.drain.calls.Load() + s.check.calls.Load()
}

func (s *service) accuse(keys ...key) {
	all := make(map[key]string)
	for _, k := range keys {
		all[k] = "its kubelet is not ready"
	}
	s.unhealthy.Store(&all)
}

func (s *service) config(c clusters.Config) clusters.Config {
	c.Ensure = func(ctx context.Context, _ string, c clusters.Cluster) ([]byte, error) {
		if err := s.ensure.call(ctx); err != nil {
			return nil, err
		}
		if s.seen.Store(new(string(c.Spec.Data))); len(c.Spec.Data) > 0 {
			return nil, nil
		}
		return fmt.Append(nil, "key ", s.minted.Add(1)), nil
	}
	c.Finalize = func(ctx context.Context, _ string, c clusters.Cluster) error {
		if !c.Deleting {
			panic("the cluster is not being deleted")
		}
		return s.finalize.call(ctx)
	}
	c.Drain = func(ctx context.Context, _ string, _ clusters.Cluster, _ members.Member) error {
		return s.drain.call(ctx)
	}
	c.Check = func(ctx context.Context, _ string, _ clusters.Cluster) (all map[key]string, _ error) {
		if unhealthy := s.unhealthy.Load(); unhealthy != nil {
			all = *unhealthy
		}
		return all, s.check.call(ctx)
	}
	return c
}

// serve starts a process that has all hooks.
func (w *world) serve() *service {
	s := new(service)
	w.Config = s.config(w.Config)
	w.Start()
	return s
}

// dropHooks starts a process without hooks, as after a rollback.
func (w *world) dropHooks() {
	w.Config = clusters.Config{Logger: w.Config.Logger}
	w.Start()
}
