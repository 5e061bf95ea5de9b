// The tests of this package play mishaps of one or two steps. They set nothing optional, use only the public API, and count
// machines, jobs and minutes at the provider. Many come in pairs: one shows what a rule protects, and one what it must not delay.
package mishaps_test

import (
	"context"
	"errors"
	"io"
	"iter"
	"log"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/cryptotest"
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
	"github.com/swactor/provisioning/service"
)

func TestMain(m *testing.M) {
	log.SetOutput(io.Discard)
	os.Exit(m.Run())
}

type key = provisioning.ExternalKey

const (
	minute   = time.Minute
	hour     = time.Hour
	bootTime = 2 * minute // under a backend that calls its machines
)

type host struct {
	spec     provisioning.LogicalNodeSpec
	rentedAt time.Time
	upAt     time.Time // of its agent, or of the first start of its command
	jobEnd   time.Time // of a job that only its agent knows of
	serves   bool      // its command runs
	isHung   bool
	isTold   bool // it has got SIGTERM, and takes no more work
}

// A world has either a Controller whose backend calls its machines, or a manager whose machines phone home.
type world struct {
	t     *testing.T
	cloud *fakebackend.Backend
	store *fakebackend.Store
	stop  func()

	controller *provisioning.Controller
	manager    *clusters.Manager
	machines   *memberstest.Provider
	connect    func()

	mu         sync.Mutex // guards the rest
	hosts      map[key]*host
	other      *fakebackend.Backend                       // the account of a wrong token, or nil
	answer     func(fakebackend.Call) fakebackend.Outcome // may be nil
	crashes    func(*host) bool                           // says whether a command exits now; may be nil
	isHealthy  func() bool                                // may be nil
	isOffline  bool                                       // no machine can be called
	neverExits bool                                       // the agents ignore SIGTERM
	lastCreate provisioning.CreateLeaseRequest
}

func play(t *testing.T, story func(*world)) {
	verify.Slow(t)
	cryptotest.SetGlobalRandom(t, 1)
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, store: new(fakebackend.Store), stop: func() {}, hosts: map[key]*host{}}
		defer func() {
			w.stop()
			if w.machines != nil {
				w.machines.Close()
			}
		}()
		story(w)
	})
}

func (w *world) do(f func()) { w.mu.Lock(); defer w.mu.Unlock(); f() }

func (w *world) onCall(c fakebackend.Call) fakebackend.Outcome {
	w.mu.Lock()
	defer w.mu.Unlock()
	h := w.hosts[c.Key]
	switch {
	case c.Kind == provisioning.CreateLease && h == nil:
		w.hosts[c.Key] = &host{spec: c.Spec, rentedAt: time.Now()}
	case c.Kind == provisioning.StartBootstrap && c.Spec.Shape.Image == "hangs":
		return fakebackend.NoJoin()
	case c.Kind == provisioning.StartBootstrap && h.upAt.IsZero():
		h.upAt = time.Now().Add(bootTime)
	}
	if w.answer != nil {
		return w.answer(c)
	}
	return c.Outcome
}

// sellOut refuses the creates for which isSoldOut is true. nil ends the shortage.
func (w *world) sellOut(isSoldOut func(provisioning.NodeShape) bool) {
	w.do(func() {
		w.answer = func(c fakebackend.Call) fakebackend.Outcome {
			if c.Kind == provisioning.CreateLease && isSoldOut != nil && isSoldOut(c.Spec.Shape) {
				return fakebackend.OutOfCapacity()
			}
			return c.Outcome
		}
	})
}

func everything(provisioning.NodeShape) bool { return true }

// account sends the calls to the account of the present token.
type account struct {
	phonehome.Provider
	w *world
}

func (a account) pick() (p phonehome.Provider, isOther bool) {
	a.w.mu.Lock()
	defer a.w.mu.Unlock()
	if a.w.other != nil {
		return fakebackend.Lister{Backend: a.w.other}, true
	}
	return a.Provider, false
}

func (a account) CreateLease(ctx context.Context, r provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	a.w.do(func() { a.w.lastCreate = r })
	p, _ := a.pick()
	return p.CreateLease(ctx, r)
}

func (a account) DestroyLease(ctx context.Context, r provisioning.DestroyLeaseRequest) error {
	p, _ := a.pick()
	return p.DestroyLease(ctx, r)
}

func (a account) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	p, _ := a.pick()
	return p.ListMachines(ctx, run)
}

func (a account) LookupEndpoint(ctx context.Context, r provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	p, isOther := a.pick()
	if isOther && p.(fakebackend.Lister).LiveKey(r.Key) == 0 {
		return provisioning.LookupEndpointResult{}, provisioning.ErrLeaseLost
	}
	return p.LookupEndpoint(ctx, r)
}

func (w *world) useWrongToken() *fakebackend.Backend {
	other := fakebackend.New(fakebackend.Config{})
	go other.Run(w.t.Context())
	w.do(func() { w.other = other })
	return other
}

// caller is a backend that calls its machines, and whose agents finish their job at SIGTERM, as under sshboot.
type caller struct {
	account
	calls
}

type calls struct{ fakebackend.Checker } // one level deeper, so that the methods of account win

func (c caller) reach(k key) (err error) {
	c.w.do(func() {
		if h := c.w.hosts[k]; c.w.isOffline || h == nil || h.isHung {
			err = errors.New("no answer")
		}
	})
	return err
}

func (c caller) CheckNode(ctx context.Context, r provisioning.CheckNodeRequest) error {
	return errors.Join(c.reach(r.Key), c.Checker.CheckNode(ctx, r))
}

func (c caller) DrainNode(ctx context.Context, r provisioning.DrainNodeRequest) error {
	if err := c.reach(r.Key); err != nil {
		return err
	}
	var lives bool
	c.w.do(func() { c.w.hosts[r.Key].isTold = true })
	c.w.do(func() { lives = c.w.neverExits || c.w.hosts[r.Key].jobEnd.After(time.Now()) })
	if lives {
		return provisioning.ErrNotExited
	}
	return c.Checker.DrainNode(ctx, r)
}

func group(id provisioning.NodeGroupID, count int, image string) provisioning.NodeGroupSpec {
	return provisioning.NodeGroupSpec{GroupID: id, Count: count, Shape: provisioning.NodeShape{Image: image}}
}

func plain(c provisioning.ControllerConfig) provisioning.ControllerConfig { return c }

var safe = service.Safe

// run starts the next process of a service with one Controller.
func (w *world) run(configure func(provisioning.ControllerConfig) provisioning.ControllerConfig, groups ...provisioning.NodeGroupSpec) {
	w.stop()
	if w.cloud == nil {
		w.cloud = fakebackend.New(fakebackend.Config{JoinAfter: bootTime, OnCall: w.onCall})
		go w.cloud.Run(w.t.Context())
	}
	inner := fakebackend.Checker{Drainer: fakebackend.Drainer{Backend: w.cloud}}
	c, err := provisioning.NewController(configure(provisioning.ControllerConfig{
		Backend: caller{account{inner, w}, calls{inner}}, Store: w.store, Shape: provisioning.ClusterShape{RunID: "run", Groups: groups}}))
	require.NoError(w.t, err)
	w.controller = c
	w.serve(func(ctx context.Context) error {
		defer c.Close(context.Background())
		return c.Run(ctx)
	})
}

func (w *world) serve(run func(context.Context) error) {
	ctx, cancel := context.WithCancel(w.t.Context())
	ended := make(chan error, 1)
	go func() { ended <- run(ctx) }()
	w.stop = sync.OnceFunc(func() { cancel(); <-ended })
}

// deploy changes the shape of the running Controller.
func (w *world) deploy(groups ...provisioning.NodeGroupSpec) {
	shape := w.controller.Shape()
	shape.Groups, shape.Generation = groups, shape.Generation+1
	require.NoError(w.t, w.controller.UpdateDesired(w.t.Context(), shape))
}

// manage starts the next process of a service with a manager.
func (w *world) manage() {
	w.stop()
	home := phonehome.Config{URL: "https://service.test/home", Secret: []byte(strings.Repeat("s", 32))}
	if w.cloud == nil {
		w.cloud = fakebackend.New(fakebackend.Config{DistinctAddresses: true, OnCall: w.onCall})
		w.machines = memberstest.New(memberstest.Config{Cloud: w.cloud, Home: home, Exec: w.exec})
	}
	backend, err := phonehome.New(account{w.machines, w}, home)
	require.NoError(w.t, err)
	w.manager, err = clusters.Open(w.t.Context(), clusters.Config{Backend: backend, Store: w.store})
	require.NoError(w.t, err)
	handler := w.manager.Handler(backend)
	w.connect = func() { w.machines.Connect(handler) }
	w.connect()
	w.serve(w.manager.Run)
}

func (w *world) exec(ctx context.Context, p *memberstest.Process) (status int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	h := w.hosts[p.Key]
	if p.Args[0] == "check" {
		if !h.serves || w.isHealthy != nil && !w.isHealthy() {
			return 1
		}
		return 0
	}
	if h.upAt.IsZero() {
		h.upAt = time.Now()
	}
	defer func() { h.serves = false }()
	for ctx.Err() == nil || h.jobEnd.After(time.Now()) && w.t.Context().Err() == nil {
		if w.crashes != nil && w.crashes(h) {
			return 1
		}
		h.serves = true
		w.mu.Unlock()
		time.Sleep(3 * time.Second)
		w.mu.Lock()
	}
	return 0
}

func servers(count int, image string, kind members.Group) clusters.Group {
	kind.Program = &members.Program{Commands: members.Commands{Command: []string{"serve"}, Health: []string{"check"}}}
	return clusters.Group{Machines: group("", count, image), Members: kind}
}

func web(count int, image string) clusters.Groups {
	return clusters.Groups{"web": servers(count, image, members.Group{})}
}

func (w *world) apply(name string, groups clusters.Groups) {
	require.NoError(w.t, w.manager.Apply(w.t.Context(), name, clusters.Spec{Groups: groups}))
}

// begin lets the cluster "c" of a manager run for long enough to trust its spec.
func (w *world) begin(groups clusters.Groups) {
	w.manage()
	w.apply("c", groups)
	time.Sleep(40 * minute)
}

func (w *world) cluster() clusters.Cluster {
	c, err := w.manager.Get("c")
	require.NoError(w.t, err)
	return c
}

// live returns the machines of the provider, the oldest first.
func (w *world) live() (keys []key) {
	for _, m := range w.cloud.Machines() {
		keys = append(keys, m.Key)
	}
	slices.SortStableFunc(keys, func(a, b key) int { return int(a.Attempt) - int(b.Attempt) })
	return keys
}

func (w *world) gone(keys []key) int {
	return len(slices.DeleteFunc(slices.Clone(keys), func(k key) bool { return w.cloud.LiveKey(k) > 0 }))
}

// working counts the machines that do their work, with one of the images or with any.
func (w *world) working(images ...string) (n int) {
	machines := w.cloud.Machines()
	w.do(func() {
		for _, m := range machines {
			h := w.hosts[m.Key]
			isUp := h.serves || w.machines == nil && !h.upAt.IsZero() && !h.upAt.After(time.Now())
			if isUp && !m.Dead && !h.isHung && (images == nil || slices.Contains(images, h.spec.Shape.Image)) {
				n++
			}
		}
	})
	return n
}

func (w *world) hang(isHung bool, keys ...key) {
	for _, k := range keys {
		w.do(func() { w.hosts[k].isHung = isHung })
		if w.machines != nil {
			w.machines.SetSilent(k, isHung)
		}
	}
}

// watch lets time pass, and returns the fewest machines that have worked, and the machine-minutes below want.
func (w *world) watch(d time.Duration, want int) (fewest, lacking int) {
	fewest = w.working()
	for range d / (5 * time.Second) {
		time.Sleep(5 * time.Second)
		n := w.working()
		fewest, lacking = min(fewest, n), lacking+max(want-n, 0)
	}
	return fewest, lacking / 12
}

// until returns the minutes until isDone holds, or those of limit.
func (w *world) until(limit time.Duration, isDone func() bool) int {
	began := time.Now()
	for !isDone() && time.Since(began) < limit {
		time.Sleep(10 * time.Second)
	}
	return int(time.Since(began).Round(minute).Minutes())
}

func (w *world) untilWorking(limit time.Duration, n int, images ...string) int {
	took := w.until(limit, func() bool { return w.working(images...) >= n })
	w.t.Logf("%d of %d machines work after %d minutes", w.working(images...), n, took)
	return took
}

// rollOut gives the group "web" the image v2, and returns when it has no other.
func (w *world) rollOut(count int) {
	w.apply("c", web(count, "v2"))
	w.until(hour, func() bool { return w.working("v2") == count && w.cloud.LiveTotal() == count })
}

func (w *world) crash(when func(*host) bool) { w.do(func() { w.crashes = when }) }

func always(*host) bool { return true }

type settings = func(provisioning.ControllerConfig) provisioning.ControllerConfig

var both = map[string]settings{"plain": plain, "safe": safe}

// stick makes the present machines deaf to SIGTERM. They go on passing their checks.
func (w *world) stick() {
	for _, k := range w.live() {
		w.do(func() { w.hosts[k].jobEnd = time.Now().Add(1000 * hour) })
	}
}

// takingWork counts the machines that are up, and have not been told to drain.
func (w *world) takingWork() (n int) {
	for _, k := range w.live() {
		w.do(func() {
			if h := w.hosts[k]; !h.isTold && !h.upAt.IsZero() && !h.upAt.After(time.Now()) {
				n++
			}
		})
	}
	return n
}

// bill lets time pass, and returns the machine-hours.
func (w *world) bill(d time.Duration) float64 {
	sum := 0
	for range d / minute {
		time.Sleep(minute)
		sum += w.cloud.LiveTotal()
	}
	return float64(sum) / 60
}

func within(t *testing.T, limit time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	t.Cleanup(cancel)
	return ctx
}
