// The tests of this package start services on stores that were restored, copied, moved or written by an earlier release.
// They set nothing optional.
package oldstores_test

import (
	"context"
	"io"
	"log"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/members/memberstest"
	"github.com/swactor/provisioning/phonehome"
)

func TestMain(m *testing.M) {
	log.SetOutput(io.Discard)
	os.Exit(m.Run())
}

// A world is a provider without phonehome, which outlives the processes of a service.
type world struct {
	*fakebackend.Backend
	t *testing.T
}

func play(t *testing.T, story func(*testing.T, *world)) {
	verify.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		w := &world{fakebackend.New(fakebackend.Config{JoinAfter: 30 * time.Second}), t}
		ctx, cancel := context.WithCancel(context.Background())
		go w.Run(ctx)
		t.Cleanup(func() { cancel(); w.Close() })
		story(t, w)
	})
}

func workers(count int, image string) provisioning.ClusterShape {
	return provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{GroupID: "w", Count: count, Shape: provisioning.NodeShape{Image: image}}}}
}

func (w *world) config(store provisioning.Store, shape provisioning.ClusterShape) provisioning.ControllerConfig {
	return provisioning.ControllerConfig{Backend: fakebackend.Drainer{Backend: w.Backend}, Store: store, Shape: shape}
}

type process struct {
	*provisioning.Controller
	stop func()
}

func (w *world) start(config provisioning.ControllerConfig) process {
	c, err := provisioning.NewController(config)
	require.NoError(w.t, err)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = c.Run(ctx) })
	stop := sync.OnceFunc(func() {
		cancel()
		running.Wait()
		_, _ = c.Close(context.Background())
	})
	w.t.Cleanup(stop)
	return process{c, stop}
}

// run starts a process, and lets it work for a time.
func (w *world) run(store provisioning.Store, shape provisioning.ClusterShape, d time.Duration) process {
	p := w.start(w.config(store, shape))
	time.Sleep(d)
	return p
}

func survivors(cloud *fakebackend.Backend, machines []fakebackend.Machine) (n int) {
	for _, m := range machines {
		n += cloud.LiveKey(m.Key)
	}
	return n
}

func within(t *testing.T, limit time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	t.Cleanup(cancel)
	return ctx
}

var home = phonehome.Config{URL: "https://service.test/home", Secret: []byte(strings.Repeat("s", 32))}

// A homeWorld has machines that phone home, and whose commands run until they are stopped.
type homeWorld struct {
	*memberstest.Provider
	cloud *fakebackend.Backend
	t     *testing.T

	// These are for runController.
	image   string
	program *members.Program

	starts atomic.Int32 // of commands
}

func playHome(t *testing.T, story func(*testing.T, *homeWorld)) {
	verify.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		cloud := fakebackend.New(fakebackend.Config{})
		w := &homeWorld{cloud: cloud, t: t, image: "v1"}
		w.Provider = memberstest.New(memberstest.Config{Cloud: cloud, Home: home,
			Exec: func(ctx context.Context, p *memberstest.Process) int {
				if p.Args[0] == "check" {
					return 0
				}
				w.starts.Add(1)
				<-ctx.Done()
				return 143
			}})
		t.Cleanup(w.Close)
		story(t, w)
	})
}

// manage runs a manager until ctx ends or stop is called. The machines report to it if connects is true.
func (w *homeWorld) manage(ctx context.Context, store provisioning.Store, connects bool) (m *clusters.Manager, connect, stop func()) {
	backend, err := phonehome.New(w.Provider, home)
	require.NoError(w.t, err)
	m, err = clusters.Open(ctx, clusters.Config{Backend: backend, Store: store})
	require.NoError(w.t, err)
	handler := m.Handler(backend)
	if connect = func() { w.Connect(handler) }; connects {
		connect()
	}
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { _ = m.Run(ctx) })
	stop = func() { cancel(); running.Wait() }
	w.t.Cleanup(stop)
	return m, connect, stop
}

func serving(count int, kind members.Group) clusters.Group {
	if kind.Program == nil {
		kind.Program = new(members.Program)
	}
	kind.Program.Commands = members.Commands{Command: []string{"serve"}, Health: []string{"check"}}
	return clusters.Group{Machines: provisioning.NodeGroupSpec{Count: count}, Members: kind}
}

func (w *homeWorld) reach(m *clusters.Manager, name string, groups clusters.Groups) clusters.Cluster {
	require.NoError(w.t, m.Apply(within(w.t, time.Hour), name, clusters.Spec{Groups: groups}))
	c, err := m.Wait(within(w.t, time.Hour), name)
	require.NoError(w.t, err)
	return c
}

// checkout returns a git repository with these files.
func checkout(t *testing.T, files map[string]string) string {
	dir := t.TempDir()
	for name, text := range files {
		require.NoError(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755))
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
	}
	for _, words := range [][]string{{"init", "-q"}, {"add", "--", ".", ":!.env"}} {
		out, err := exec.Command("git", append([]string{"-C", dir}, words...)...).CombinedOutput()
		require.NoError(t, err, "%s", out)
	}
	return dir
}

// runController runs a controller without a manager for a time. The machines report to it.
func (w *homeWorld) runController(store provisioning.Store, count int, d time.Duration) process {
	p := (&world{t: w.t}).start(w.configure(store, count))
	time.Sleep(d)
	return p
}

func (w *homeWorld) configure(store provisioning.Store, count int) provisioning.ControllerConfig {
	backend, err := phonehome.New(w.Provider, home)
	require.NoError(w.t, err)
	shape := workers(count, w.image)
	if w.program == nil {
		shape.Groups[0].Boot = members.Boot(members.Commands{Command: []string{"serve"}})
	}
	keeper, err := members.New(members.Group{ID: "w", Program: w.program})
	require.NoError(w.t, err)
	mux := http.NewServeMux()
	mux.Handle("/home/members", keeper.Handler(backend.Authenticate))
	mux.Handle("/", backend)
	w.Connect(mux)
	return keeper.Configure(provisioning.ControllerConfig{Backend: backend, Store: store, Shape: shape})
}
