package etcdtest_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/replicas"
	"github.com/swactor/provisioning/contrib/replicas/etcdtest"
	"github.com/swactor/provisioning/fakebackend"
)

// service is a provider and the replicas that share it.
type service struct {
	t      *testing.T
	etcd   *etcdtest.Cluster
	fake   *fakebackend.Backend
	config provisioning.ControllerConfig // of every run
	lease  time.Duration
}

func newService(t *testing.T, config fakebackend.Config) *service {
	return newServiceOn(t, startEtcd(t), config)
}

// startEtcd starts a process instead if the build tag proof is set.
var startEtcd = func(t *testing.T) *etcdtest.Cluster { return etcdtest.Start(t, 1) }

func newServiceOn(t *testing.T, etcd *etcdtest.Cluster, config fakebackend.Config) *service {
	config.Start = time.Now()
	s := &service{t: t, etcd: etcd, lease: replicas.MinLease, fake: fakebackend.New(config)}
	s.config.Backend = s.fake
	go s.fake.Run(t.Context())
	return s
}

// process is one replica.
type process struct {
	*replicas.Replica
	t      *testing.T
	client *clientv3.Client
	web    *httptest.Server // with the status page of run a
	stop   func()           // hands all runs over and waits for the end

	mu     sync.Mutex
	events []replicas.Event
	told   chan struct{} // closed at the next event
}

// start starts a replica.
func (s *service) start(options ...grpc.DialOption) *process {
	p := &process{t: s.t, client: s.etcd.Client(s.t, options...), told: make(chan struct{})}
	p.web = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { p.StatusPage("a").ServeHTTP(w, r) }))
	s.t.Cleanup(p.web.Close)
	var err error
	p.Replica, err = replicas.New(replicas.Config{Etcd: p.client, Lease: s.lease, Address: p.web.Listener.Addr().String(),
		OnEvent: func(e replicas.Event) {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.events = append(p.events, e)
			close(p.told)
			p.told = make(chan struct{})
		},
		Controller: func(provisioning.RunID) (provisioning.ControllerConfig, error) {
			return s.config, nil
		}})
	require.NoError(s.t, err)
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- p.Run(ctx) }()
	p.stop = sync.OnceFunc(func() {
		cancel()
		require.NoError(s.t, <-ended)
	})
	s.t.Cleanup(p.stop)
	return p
}

// count returns the number of events of a kind so far.
func (p *process) count(kind replicas.EventKind) (n int, told <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, e := range p.events {
		if e.Kind == kind {
			n++
		}
	}
	return n, p.told
}

// first returns the first event of a kind, which must have come.
func (p *process) first(kind replicas.EventKind) replicas.Event {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.events[slices.IndexFunc(p.events, func(e replicas.Event) bool { return e.Kind == kind })]
}

// await waits until a replica has had so many events of a kind.
func (p *process) await(kind replicas.EventKind, want int) {
	p.t.Helper()
	ctx, stop := context.WithTimeout(p.t.Context(), 20*time.Second)
	defer stop()
	for {
		n, told := p.count(kind)
		if n >= want {
			return
		}
		select {
		case <-told:
		case <-ctx.Done():
			require.Fail(p.t, "too few events", "%d of %d: %v", n, want, p.events)
		}
	}
}

// awaitStatus waits until a replica sees a status.
func (p *process) awaitStatus(run provisioning.RunID, is func(replicas.Status) bool) replicas.Status {
	p.t.Helper()
	ctx, stop := context.WithTimeout(p.t.Context(), 20*time.Second)
	defer stop()
	var last replicas.Status
	for s, err := range p.Watch(ctx, run) {
		require.NoError(p.t, err)
		if last = s; is(s) {
			return s
		}
	}
	require.Fail(p.t, "the status did not come", "%+v", last)
	return last
}

func shape(run provisioning.RunID, generation uint64, count int) provisioning.ClusterShape {
	return provisioning.ClusterShape{RunID: run, Generation: generation, Groups: []provisioning.NodeGroupSpec{
		{GroupID: provisioning.NodeGroupID(run), Count: count, Shape: provisioning.NodeShape{Image: "v1"}}}}
}

func ready(count int) func(replicas.Status) bool {
	return func(s replicas.Status) bool { return s.Cluster.Converged && s.Cluster.Ready == count }
}

func TestEveryMethodWorksFromAnyReplica(t *testing.T) {
	s := newService(t, fakebackend.Config{})
	owner := s.start()
	ctx := t.Context()
	require.NoError(t, owner.Submit(ctx, shape("a", 1, 2)))
	owner.await(replicas.Claimed, 1)

	other, err := replicas.New(replicas.Config{Etcd: s.etcd.Client(t), Controller: func(provisioning.RunID) (provisioning.ControllerConfig, error) {
		panic("this replica drives nothing")
	}})
	require.NoError(t, err)
	watcher := &process{Replica: other, t: t}
	status := watcher.awaitStatus("a", ready(2))
	require.EqualValues(t, 1, status.Cluster.Generation)
	require.Equal(t, owner.web.Listener.Addr().String(), status.Owner)

	require.NoError(t, other.Submit(ctx, shape("a", 2, 3)))
	watcher.awaitStatus("a", ready(3))
	require.NoError(t, other.Pause(ctx, "a"))
	watcher.awaitStatus("a", func(s replicas.Status) bool { return s.Cluster.Paused })
	require.NoError(t, other.Resume(ctx, "a"))
	watcher.awaitStatus("a", func(s replicas.Status) bool { return !s.Cluster.Paused })
	require.NoError(t, other.Replace(ctx, "a", "a-0", "broken"))
	watcher.awaitStatus("a", func(s replicas.Status) bool { return ready(3)(s) && s.Cluster.Driver.Attempts == 4 })
	require.NoError(t, other.Retire(ctx, provisioning.ExternalKey{Run: "a", Node: "a-0", Attempt: 4}, "used up"))
	watcher.awaitStatus("a", func(s replicas.Status) bool { return ready(3)(s) && s.Cluster.Driver.Attempts == 5 })
	require.NoError(t, other.Retry(ctx, "a", "a"))

	require.NoError(t, other.Teardown(ctx, "a"))
	require.Zero(t, s.fake.LiveTotal())
	require.ErrorIs(t, other.Submit(ctx, shape("a", 9, 1)), provisioning.ErrTeardown)
}

// Each replica shows the page of the replica that drives the run.
func TestStatusPage(t *testing.T) {
	s := newService(t, fakebackend.Config{})
	first, second := s.start(), s.start()
	get := func(p *process) (int, string) {
		response, err := http.Get(p.web.URL + "/status.json")
		require.NoError(t, err)
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		require.NoError(t, err)
		return response.StatusCode, string(body)
	}
	code, body := get(first)
	require.Equal(t, http.StatusServiceUnavailable, code)
	require.Contains(t, body, replicas.ErrUnknownRun.Error())
	require.NoError(t, first.Submit(t.Context(), shape("a", 1, 2)))
	first.awaitStatus("a", ready(2))
	for _, p := range []*process{first, second} {
		code, body = get(p)
		require.Equal(t, http.StatusOK, code)
		require.Contains(t, body, `"ready":2`)
	}
	first.stop()
	second.await(replicas.Claimed, 1)
	for _, p := range []*process{first, second} {
		code, _ = get(p)
		require.Equal(t, http.StatusOK, code)
	}
	second.stop()
	code, body = get(first)
	require.Equal(t, http.StatusServiceUnavailable, code)
	require.Contains(t, body, "taken over")
}

// Callers get the errors of the Controller, although another process answers.
func TestRefusals(t *testing.T) {
	s := newService(t, fakebackend.Config{})
	p := s.start()
	ctx := t.Context()
	invalid := shape("a", 1, 1)
	invalid.Groups[0].Rollout.Surge = -1
	for range 2 { // the second time, nothing is left of the first
		var faults *provisioning.ShapeError
		require.ErrorAs(t, p.Submit(ctx, invalid), &faults)
		require.NotEmpty(t, faults.Faults)
	}
	require.ErrorIs(t, p.Submit(ctx, provisioning.ClusterShape{RunID: "a"}), provisioning.ErrInvalidShape, "its groups are nil")
	require.ErrorIs(t, p.Pause(ctx, "a"), replicas.ErrUnknownRun)
	_, err := p.Status(ctx, "a")
	require.ErrorIs(t, err, replicas.ErrUnknownRun)

	require.NoError(t, p.Submit(ctx, shape("a", 5, 1)))
	require.NoError(t, p.Submit(ctx, shape("a", 5, 1)))
	require.ErrorIs(t, p.Submit(ctx, shape("a", 5, 2)), provisioning.ErrGenerationReused)
	require.ErrorIs(t, p.Submit(ctx, shape("a", 4, 1)), provisioning.ErrGenerationRegressed)
	require.ErrorIs(t, p.Teardown(ctx, "a/b"), replicas.ErrUnknownRun)
	require.ErrorIs(t, p.Import(ctx, "a/b", new(fakebackend.Store)), replicas.ErrUnknownRun)
	require.ErrorIs(t, p.Replace(ctx, "a", "a-7", ""), provisioning.ErrUnknownSlot)
	require.ErrorIs(t, p.Retry(ctx, "a", "b"), provisioning.ErrUnknownGroup)
}

func TestAnUpdateMayLeaveNilGroups(t *testing.T) {
	p := newService(t, fakebackend.Config{}).start()
	ctx := t.Context()
	require.NoError(t, p.Update(ctx, "a", func(s *provisioning.ClusterShape) { s.MaxSpendPerHour = 5 }), "it starts the run")
	require.NoError(t, p.Submit(ctx, shape("a", 2, 1)))
	p.awaitStatus("a", ready(1))
	require.NoError(t, p.Update(ctx, "a", func(s *provisioning.ClusterShape) { s.Groups = nil }))
	p.awaitStatus("a", ready(0))
}

// Each update changes what the one before has left, although all begin at once, before
// there is a run, and many lead to the same shape.
func TestUpdateAtOnce(t *testing.T) {
	const updates = 20
	s := newService(t, fakebackend.Config{})
	members := []*process{s.start(), s.start()}
	ctx := t.Context()
	require.ErrorIs(t, members[0].Update(ctx, "a", func(*provisioning.ClusterShape) {}), replicas.ErrUnknownRun)
	var calls atomic.Int32
	var done sync.WaitGroup
	for i := range updates {
		done.Go(func() {
			require.NoError(t, members[i%2].Update(ctx, "a", func(s *provisioning.ClusterShape) {
				calls.Add(1)
				if s.Groups == nil {
					s.Groups = shape("a", 1, 0).Groups
				}
				s.Group("a").Count++
			}))
		})
	}
	done.Wait()
	require.Greater(t, int(calls.Load()), updates, "some began with an old shape")
	require.LessOrEqual(t, int(calls.Load()), updates*len(members), "each process tries one update at a time")
	require.NoError(t, members[0].Update(ctx, "a", func(s *provisioning.ClusterShape) { s.Generation = 99 }))
	status := members[0].awaitStatus("a", ready(updates))
	require.EqualValues(t, updates, status.Cluster.Generation, "an update without a change has no generation")

	require.ErrorIs(t, members[0].Update(ctx, "a", func(s *provisioning.ClusterShape) { s.Group("a").Count = -1 }), provisioning.ErrInvalidShape)
	require.ErrorIs(t, members[0].Update(ctx, "a", func(s *provisioning.ClusterShape) { *s = shape("b", 1, 1) }), provisioning.ErrRunChanged)
	require.NoError(t, members[0].Teardown(ctx, "a"))
	require.ErrorIs(t, members[0].Update(ctx, "a", nil), provisioning.ErrTeardown)
}

// The only shape of a new run is refused, so there is no run to pause.
func TestRunDoesNotBegin(t *testing.T) {
	s := newService(t, fakebackend.Config{})
	s.config.MaxNodes = 1
	client := s.etcd.Client(t)
	caller, err := replicas.New(replicas.Config{Etcd: client, Controller: func(provisioning.RunID) (provisioning.ControllerConfig, error) {
		panic("this replica drives nothing")
	}})
	require.NoError(t, err)
	submitted, paused := make(chan error, 1), make(chan error, 1)
	requests := client.Watch(t.Context(), "provisioning/requests/", clientv3.WithPrefix(), clientv3.WithRev(1))
	go func() { submitted <- caller.Submit(t.Context(), shape("a", 1, 2)) }()
	<-requests
	go func() { paused <- caller.Pause(t.Context(), "a") }()
	<-requests
	s.start()
	require.ErrorIs(t, <-submitted, provisioning.ErrInvalidShape)
	require.ErrorIs(t, <-paused, replicas.ErrUnknownRun)
}

// A new replica takes only its share. A replica hands its runs over when it leaves.
// No machine is bought twice.
func TestRunsMove(t *testing.T) {
	const runs = 24
	s := newService(t, fakebackend.Config{})
	first := s.start()
	var submits sync.WaitGroup
	for i := range runs {
		submits.Go(func() {
			require.NoError(t, first.Submit(t.Context(), shape(provisioning.RunID(fmt.Sprint("run", i)), 1, 1)))
		})
	}
	submits.Wait()
	first.await(replicas.Claimed, runs)
	second := s.start()
	first.await(replicas.HandedOver, 1)
	first.stop()
	second.await(replicas.Claimed, runs)
	moved, _ := first.count(replicas.HandedOver)
	require.Equal(t, runs, moved)
	for i := range runs {
		second.awaitStatus(provisioning.RunID(fmt.Sprint("run", i)), ready(1))
		require.Equal(t, 1, s.fake.Created(provisioning.LogicalNodeID(fmt.Sprintf("run%d-0", i))))
	}
}

// Nothing is left of a run some time after its teardown, except that its name is used up.
func TestTeardownRemovesTheRecords(t *testing.T) {
	s := newService(t, fakebackend.Config{})
	s.config.SettleTime, s.config.InventoryInterval = time.Millisecond, -1
	p := s.start()
	ctx := t.Context()
	require.NoError(t, p.Submit(ctx, shape("a", 1, 1)))
	require.NoError(t, p.Teardown(ctx, "a"))
	p.await(replicas.HandedOver, 1)
	keys, err := p.client.Get(ctx, "provisioning/", clientv3.WithPrefix(), clientv3.WithKeysOnly())
	require.NoError(t, err)
	require.Len(t, keys.Kvs, 2, "gone/a and the member: %v", keys.Kvs)
	require.ErrorIs(t, p.Submit(ctx, shape("a", 9, 1)), provisioning.ErrTeardown)
	require.NoError(t, p.Teardown(ctx, "a"))
	_, err = p.Status(ctx, "a")
	require.ErrorIs(t, err, provisioning.ErrTeardown)
}
