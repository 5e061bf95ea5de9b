// Package memberworld runs a keeper of package members over package phonehome, with the settings of provisiond, in virtual
// time. Its machines run the model of package memberscript, and a story may break them and their provider at any moment.
//
// A package of tests embeds [World] and [Machine] in types of its own, and adds what the commands do, such as a
// database or a queue.
package memberworld

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/memberscript"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/service"
)

// Home is the configuration of package phonehome.
var Home = phonehome.Config{URL: "https://home.test/home", Secret: []byte(strings.Repeat("s", 32))}

// World has a provider, a service and its machines. Stories change it between two calls of [World.Pass].
type World[M Guest] struct {
	T      *testing.T
	Cloud  *fakebackend.Backend
	Config provisioning.ControllerConfig
	Groups []members.Group
	// Wire may add to each new process.
	Wire func(*Process)

	// The lock guards all that follows, and the machines. It is held while one of the functions below runs.
	sync.Mutex
	Controller *provisioning.Controller // of the last process
	Routes     http.Handler             // nil while the service cannot be reached
	Machines   []M                      // also those that are gone
	Told       []string                 // the errors of tenants
	Script     memberscript.Features    // of all machines
	Commands[M]
	Provider[M]
	// Watch is called after each interval.
	Watch func()

	newMachine func() M
	isOver     bool
}

// Process is a process of the service that has no controller yet.
type Process struct {
	Config  provisioning.ControllerConfig
	Backend *phonehome.Backend
	Keeper  *members.Keeper
	Routes  *http.ServeMux
}

// New returns a world without groups, whose service does not run yet. Call it in a bubble, and close it before that ends.
func New[M Guest](t *testing.T, newMachine func() M) *World[M] {
	w := &World[M]{T: t, newMachine: newMachine, Wire: func(*Process) {}, Watch: func() {}}
	w.Cloud = fakebackend.New(fakebackend.Config{ManualBootstrap: true, DistinctAddresses: true, OnCall: w.onCall})
	w.Config = provisioning.ControllerConfig{Store: new(fakebackend.Store), Shape: provisioning.ClusterShape{RunID: "r"}, OnEvent: w.onEvent}
	w.Commands = Commands[M]{
		Exit:       func(M) (int, bool) { return 0, false },
		Healthy:    func(M) bool { return true },
		IsStranded: func(M) bool { return true },
		Work:       func(M) bool { return false },
		Step:       w.StepMember,
	}
	return w
}

// Close ends the service and the machines.
func (w *World[M]) Close() {
	w.Cloud.Close()
	w.Stop()
	w.Do(func() { w.isOver = true })
	time.Sleep(BootTime + time.Minute)
}

// Do calls f with the lock.
func (w *World[M]) Do(f func()) {
	w.Lock()
	defer w.Unlock()
	f()
}

// Add adds a group of a cluster. The result is valid until the next call.
func (w *World[M]) Add(id provisioning.NodeGroupID, count int, kind members.Membership, needs ...provisioning.NodeGroupID) *provisioning.NodeGroupSpec {
	g := members.Group{ID: id, Membership: kind, Needs: needs}
	if kind == members.Gang {
		g.Count = count
	}
	w.Groups = append(w.Groups, g)
	return w.AddSpec(id, count, members.Boot(members.Commands{Command: []string{"program"}, Health: []string{"check"}}))
}

// AddSpec adds a group only to the shape.
func (w *World[M]) AddSpec(id provisioning.NodeGroupID, count int, boot provisioning.BootSpec) *provisioning.NodeGroupSpec {
	shape := &w.Config.Shape
	shape.Groups = append(shape.Groups, provisioning.NodeGroupSpec{GroupID: id, Count: count, Shape: provisioning.NodeShape{Image: "v1"}, Boot: boot})
	return shape.Group(id)
}

// Prepare makes a process of the service, but does not run its controller. It returns the error of NewController.
func (w *World[M]) Prepare() error {
	backend, err := phonehome.New(cloud[M]{fakebackend.Lister{Backend: w.Cloud}, w}, Home)
	require.NoError(w.T, err)
	keeper, err := members.New(w.Groups...)
	require.NoError(w.T, err)
	p := &Process{w.Config, backend, keeper, http.NewServeMux()}
	p.Config.Backend, p.Config.Shape.Groups = backend, slices.Clone(w.Config.Shape.Groups)
	p.Routes.Handle("/home", backend)
	p.Routes.Handle("/home/members", keeper.Handler(backend.Authenticate))
	w.Wire(p)
	c, err := provisioning.NewController(service.Safe(keeper.Configure(p.Config)))
	if err == nil {
		w.Do(func() { w.Controller, w.Routes = c, p.Routes })
	}
	return err
}

// TryStart is Start for a process that may be refused.
func (w *World[M]) TryStart() error {
	err := w.Prepare()
	if err == nil {
		go w.Controller.Run(w.T.Context())
	}
	return err
}

// Start starts a process of the service.
func (w *World[M]) Start() { require.NoError(w.T, w.TryStart()) }

// Stop ends the process, and waits only a second for its calls.
func (w *World[M]) Stop() {
	w.Do(func() { w.Routes = nil })
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if _, err := w.Controller.Close(ctx); err != nil {
		w.T.Log("the process ends with", err) // as after a crash of its store
	}
}

// Restart takes the present Config and Groups, as provisiond does at each reload.
func (w *World[M]) Restart() {
	w.Stop()
	w.Start()
}

// Settle starts the service, and waits until the commands work.
func (w *World[M]) Settle(want int) {
	w.Start()
	w.Pass(5 * time.Minute)
	require.Equal(w.T, want, w.Working())
}

// Pass lets whole intervals go by.
func (w *World[M]) Pass(d time.Duration) {
	w.Do(func() {}) // shows the race detector that the story's changes come before the next steps of the machines
	for end := time.Now().Add(d); time.Now().Before(end); {
		time.Sleep(memberscript.Interval)
		w.Cloud.AdvanceTo(time.Now())
		synctest.Wait()
		w.Do(w.Watch)
	}
}

// CutFor lets no request reach the service for a time.
func (w *World[M]) CutFor(d time.Duration) {
	routes := w.Routes
	w.Do(func() { w.Routes = nil })
	w.Pass(d)
	w.Do(func() { w.Routes = routes })
}

// BackUp returns a copy of the store.
func (w *World[M]) BackUp() *fakebackend.Store {
	backup := new(fakebackend.Store)
	for record, err := range w.Config.Store.Load(w.T.Context()) {
		require.NoError(w.T, err)
		require.NoError(w.T, backup.Commit(w.T.Context(), []provisioning.Record{record}))
	}
	return backup
}

func (w *World[M]) onEvent(e provisioning.Event) {
	if e.Kind == provisioning.EventTenantFailed {
		w.Do(func() { w.Told = append(w.Told, e.Err.Error()) })
	}
}

// Live returns the machines that exist, and whose slots begin with the prefix.
func (w *World[M]) Live(prefix string) (all []M) {
	for _, guest := range w.Machines {
		if m := guest.machine(); !m.IsGone() && m.Is(prefix) {
			all = append(all, guest)
		}
	}
	return all
}

// In returns the oldest machine of Live.
func (w *World[M]) In(prefix string) M { return w.Live(prefix)[0] }

// Each calls f for the machines of Live, with the lock.
func (w *World[M]) Each(prefix string, f func(M)) {
	w.Do(func() {
		for _, m := range w.Live(prefix) {
			f(m)
		}
	})
}

// Working counts the commands that are healthy, and have not got SIGTERM.
func (w *World[M]) Working() (n int) {
	for _, guest := range w.Machines {
		if m := guest.machine(); m.Alive() && m.Health == memberscript.Passed && m.TermAt.IsZero() {
			n++
		}
	}
	return n
}

// Kept counts those of the machines that have not been destroyed.
func Kept[M Guest](machines []M) (n int) {
	for _, m := range machines {
		if !m.machine().IsGone() {
			n++
		}
	}
	return n
}
