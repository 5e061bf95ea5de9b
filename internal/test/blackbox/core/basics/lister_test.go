package basics_test

import (
	"bytes"
	"context"
	"errors"
	"iter"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
)

// ltProcess is a process that drives the run "r" in virtual time.
type ltProcess struct {
	*provisioning.Controller
	t      *testing.T
	fake   *fakebackend.Backend
	events []provisioning.Event
}

func ltStart(t *testing.T, fake *fakebackend.Backend, config provisioning.ControllerConfig, count int) *ltProcess {
	p := &ltProcess{t: t, fake: fake}
	work := fake.NewWork()
	if config.Backend == nil {
		config.Backend = fakebackend.Lister{Backend: fake}
	}
	config.Shape, config.Clock, config.Go = ltShape(1, count), work.Clock(nil), work.Go
	config.OnEvent = func(e provisioning.Event) { p.events = append(p.events, e) }
	var err error
	p.Controller, err = provisioning.NewController(config)
	require.NoError(t, err)
	return p
}

func ltShape(generation uint64, count int) provisioning.ClusterShape {
	return provisioning.ClusterShape{RunID: "r", Generation: generation, Groups: []provisioning.NodeGroupSpec{
		{GroupID: "w", Provider: "fake", Count: count, Shape: provisioning.NodeShape{Image: "a"}}}}
}

// run lets the process work for d.
func (p *ltProcess) run(d time.Duration) error {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	p.fake.At(p.fake.Now().Add(d), stop)
	return p.Run(ctx)
}

// happened returns the number of events of a kind.
func (p *ltProcess) happened(kind provisioning.EventKind) (n int) {
	for _, e := range p.events {
		if e.Kind == kind {
			n++
		}
	}
	return n
}

func ltKey(node provisioning.LogicalNodeID, attempt provisioning.NodeAttemptID) provisioning.ExternalKey {
	return provisioning.ExternalKey{Run: "r", Node: node, Attempt: attempt}
}

// ltOthers adds a machine of another run with the names of this one. It returns a
// check that it still exists.
func ltOthers(t *testing.T, fake *fakebackend.Backend) (untouched func()) {
	key := provisioning.ExternalKey{Run: "another", Node: "w-0", Attempt: 1}
	fake.Add(key)
	return func() { require.Equal(t, 1, fake.LiveKey(key), "the machine of another run") }
}

// A provider carries out a create after the attempt is over.
func TestOrphanOfALateCreate(t *testing.T) {
	for _, stored := range []bool{true, false} {
		fake := fakebackend.New(fakebackend.Config{Class: fakebackend.Label, Lag: time.Minute})
		untouched := ltOthers(t, fake)
		var config provisioning.ControllerConfig
		if stored {
			config.Store = &fakebackend.Store{}
		}
		p := ltStart(t, fake, config, 2)
		_ = p.run(time.Hour)
		_, err := p.Replace("w-0", "a test")
		require.NoError(t, err)
		_ = p.run(time.Hour)
		require.Zero(t, fake.LiveKey(ltKey("w-0", 1)))

		fake.Add(ltKey("w-0", 1))
		_ = p.run(9 * time.Minute)
		require.Equal(t, 1, fake.LiveKey(ltKey("w-0", 1)), "a list may lag behind a destroy")
		_ = p.run(10 * time.Minute)
		require.Equal(t, 1, p.happened(provisioning.EventOrphan))
		if stored {
			require.Zero(t, fake.LiveKey(ltKey("w-0", 1)))
			require.Empty(t, p.Driver().Strangers())
		} else { // nobody knows whose it is
			require.Equal(t, 1, fake.LiveKey(ltKey("w-0", 1)))
			require.Len(t, p.Driver().Strangers(), 1)
		}
		require.True(t, p.Status().Converged)
		require.Equal(t, 1, fake.LiveKey(ltKey("w-0", 3)))
		untouched()
	}
}

// A store is restored from a backup. The run has gone on since then.
func TestOrphansOfARestoredStore(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{JoinAfter: time.Minute})
	untouched := ltOthers(t, fake)
	store, backup := &fakebackend.Store{}, &fakebackend.Store{}
	first := ltStart(t, fake, provisioning.ControllerConfig{Store: store}, 2)
	_ = first.run(time.Hour)
	var records []provisioning.Record
	for record, err := range store.Load(t.Context()) {
		require.NoError(t, err)
		records = append(records, record)
	}
	require.NoError(t, backup.Commit(t.Context(), records))

	_, err := first.Replace("w-0", "a test")
	require.NoError(t, err)
	require.NoError(t, first.UpdateDesired(t.Context(), ltShape(2, 4)))
	_ = first.run(time.Hour)
	require.True(t, first.Status().Converged)
	_, err = first.Close(t.Context())
	require.NoError(t, err)

	var journal bytes.Buffer
	second := ltStart(t, fake, provisioning.ControllerConfig{Store: backup, Journal: &journal}, 2)
	_ = second.run(time.Hour)
	require.True(t, second.Driver().Paused())
	require.Equal(t, 3, second.happened(provisioning.EventOrphan))
	require.Equal(t, 1, fake.Live("w-2"))
	require.Equal(t, 1, fake.Live("w-3"))
	require.Equal(t, 1, fake.LiveKey(ltKey("w-1", 2)))

	require.NoError(t, second.Resume(t.Context()))
	_ = second.run(time.Hour)
	require.True(t, second.Status().Converged)
	require.Zero(t, fake.Live("w-2"))
	require.Zero(t, fake.Live("w-3"))
	require.Equal(t, 1, fake.Live("w-1"))
	require.Equal(t, 2, fake.Live("w-0"), "one is of another run")
	require.Greater(t, second.Driver().Snapshot().NextAttemptID, provisioning.NodeAttemptID(6))
	untouched()

	report, err := provisioning.Replay(&journal)
	require.NoError(t, err)
	require.NoError(t, report.Difference)
	require.Equal(t, second.Driver().Snapshot().NextAttemptID, report.Driver.Snapshot().NextAttemptID)
}

// The store is lost. A service that is then started with OrphansReported keeps the old
// machines, although an earlier start would have had them destroyed at Resume.
func TestMachinesOfALostStoreAreKept(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{JoinAfter: time.Minute})
	var store fakebackend.Store
	start := func(config provisioning.ControllerConfig) *ltProcess {
		p := ltStart(t, fake, config, 2)
		_ = p.run(time.Hour)
		return p
	}
	start(provisioning.ControllerConfig{Store: &fakebackend.Store{}})
	p := start(provisioning.ControllerConfig{Store: &store})
	require.Equal(t, 2, p.Status().Orphans)
	require.Contains(t, p.Status().PauseReason, "resuming the cluster destroys them")

	p = start(provisioning.ControllerConfig{Store: &store, Orphans: provisioning.OrphansReported})
	require.Equal(t, "the provider has machines that the store does not know", p.Status().PauseReason)
	require.NoError(t, p.Resume(t.Context()))
	_ = p.run(time.Hour)
	require.Len(t, p.Driver().Strangers(), 2)
	require.Equal(t, 1, fake.LiveKey(ltKey("w-0", 1)))
	require.Equal(t, 1, fake.LiveKey(ltKey("w-1", 2)))
	require.True(t, p.Status().Converged, p.ExplainCluster())
	require.Zero(t, p.Status().Orphans)

	require.NoError(t, p.UpdateDesired(t.Context(), ltShape(2, 0)))
	_ = p.run(time.Hour)
	e, _ := p.Explain("w-0")
	require.Equal(t, "w-0: there is no such slot: the count of its group is 0; the machine lease/r/w-0/1 of its attempt 1 is still there", e.String())
}

// fencedStore belongs to a process that may lose it to a successor.
type fencedStore struct {
	*fakebackend.Store
	lost atomic.Bool
}

func (s *fencedStore) Commit(ctx context.Context, changes []provisioning.Record) error {
	if s.lost.Load() {
		return provisioning.ErrFenced
	}
	return s.Store.Commit(ctx, changes)
}

// A process freezes inside a create. Its successor has long replaced the attempt
// when the process goes on and the create takes effect.
func TestOrphanOfAFrozenProcess(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{})
	untouched := ltOthers(t, fake)
	store := &fencedStore{Store: &fakebackend.Store{}}
	fake.Script("w-0", provisioning.CreateLease, fakebackend.Hang())
	frozen := ltStart(t, fake, provisioning.ControllerConfig{Store: store}, 2)
	_ = frozen.run(10 * time.Second)
	require.Equal(t, 1, fake.Hanging("w-0", provisioning.CreateLease))
	store.lost.Store(true)

	successor := ltStart(t, fake, provisioning.ControllerConfig{Store: store.Store}, 2)
	_ = successor.run(time.Hour)
	require.True(t, successor.Status().Converged)
	require.Equal(t, 1, fake.LiveKey(ltKey("w-0", 1)))
	_, err := successor.Replace("w-0", "a test")
	require.NoError(t, err)
	_ = successor.run(time.Hour)
	require.Zero(t, fake.LiveKey(ltKey("w-0", 1)))

	require.NoError(t, fake.Release("w-0", provisioning.CreateLease, fakebackend.OK()))
	require.Equal(t, 1, fake.LiveKey(ltKey("w-0", 1)), "nobody remembers it")
	destroyed := fake.Calls("w-0", provisioning.DestroyLease) + fake.Calls("w-1", provisioning.DestroyLease)
	require.ErrorIs(t, frozen.run(time.Hour), provisioning.ErrFenced)
	require.Equal(t, destroyed, fake.Calls("w-0", provisioning.DestroyLease)+fake.Calls("w-1", provisioning.DestroyLease))

	_ = successor.run(time.Hour)
	require.Zero(t, fake.LiveKey(ltKey("w-0", 1)))
	require.True(t, successor.Status().Converged)
	require.Equal(t, 1, fake.LiveKey(ltKey("w-0", 3)))
	require.Equal(t, 1, fake.LiveKey(ltKey("w-1", 2)))
	untouched()
}

// A controller finds the Lister of a wrapped backend.
func TestListersBehindWrappers(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{})
	limiter := opLimiter(func(ctx context.Context) error { return ctx.Err() })
	p := ltStart(t, fake, provisioning.ControllerConfig{Backend: provisioning.RateLimited(provisioning.ByProvider{"fake": fakebackend.Lister{Backend: fake}}, limiter)}, 3)
	_ = p.run(time.Hour)
	require.Equal(t, 1, fake.Remove("w-1"))
	_ = p.run(20 * time.Minute)
	require.True(t, p.Status().Converged)
	require.Equal(t, 1, fake.LiveKey(ltKey("w-1", 4)))
}

func TestDeadMachineInTheFirstList(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{})
	p := ltStart(t, fake, provisioning.ControllerConfig{}, 3)
	_ = p.run(time.Hour)
	require.Equal(t, 1, fake.Kill("w-1"))
	_ = p.run(provisioning.DefaultInventoryInterval + 10*time.Second)
	require.True(t, p.Status().Converged)
	require.Equal(t, 1, fake.Destroyed("w-1"), "it was billed")
	require.Equal(t, 1, fake.LiveKey(ltKey("w-1", 4)))
}

// brokenProvider lists no machine and finds none while it is broken.
type brokenProvider struct {
	fakebackend.Lister
	broken bool
	lists  int
}

func (b *brokenProvider) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	if b.broken {
		b.lists++
		return func(func(provisioning.Machine, error) bool) {}
	}
	return b.Lister.ListMachines(ctx, run)
}

func (b *brokenProvider) LookupEndpoint(ctx context.Context, req provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	if b.broken {
		return provisioning.LookupEndpointResult{}, errors.New("404 not found")
	}
	return b.Lister.LookupEndpoint(ctx, req)
}

// A thousand machines seem to vanish at once, for example because of wrong
// credentials. None is replaced.
func TestThousandMachinesThatSeemLost(t *testing.T) {
	verify.Slow(t)
	t.Parallel()
	fake := fakebackend.New(fakebackend.Config{})
	b := &brokenProvider{Lister: fakebackend.Lister{Backend: fake}}
	p := ltStart(t, fake, provisioning.ControllerConfig{Backend: b}, 1000)
	_ = p.run(time.Minute)
	machines := fake.Machines()
	require.Len(t, machines, 1000)
	b.broken = true
	_ = p.run(25 * time.Minute)
	require.GreaterOrEqual(t, b.lists, 5)
	require.Equal(t, 1000, p.Status().SeemLost)
	require.Equal(t, machines, fake.Machines())
	b.broken = false
	_ = p.run(provisioning.DefaultInventoryInterval + 10*time.Second)
	require.True(t, p.Status().Converged)
	require.Equal(t, machines, fake.Machines())
	require.EqualValues(t, 1001, p.Driver().Snapshot().NextAttemptID)
}

// The first page of the list holds only machines of another run.
func TestFirstPageOfStrangers(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{})
	for i := range 5 {
		fake.Add(provisioning.ExternalKey{Run: "another", Node: provisioning.NewLogicalNodeID("w", i), Attempt: 1})
	}
	p := ltStart(t, fake, provisioning.ControllerConfig{Store: &fakebackend.Store{}}, 3)
	_ = p.run(time.Hour)
	fake.FailLists(errors.New("page 2 is missing"))
	_ = p.run(time.Hour)
	require.GreaterOrEqual(t, p.happened(provisioning.EventListFailed), 12)
	require.True(t, p.Status().Converged, "half a list says nothing")

	fake.FailLists(nil)
	require.NoError(t, fake.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Key: ltKey("w-1", 2)}))
	require.Zero(t, fake.LiveKey(ltKey("w-1", 2)), "it vanishes silently")
	_ = p.run(20 * time.Minute)
	require.True(t, p.Status().Converged)
	require.Equal(t, 1, fake.LiveKey(ltKey("w-1", 4)))
	require.Equal(t, 5+3, fake.LiveTotal())
	require.Empty(t, p.Driver().Strangers())
}

// A provider carries out a create that its backend does not expect any more. The
// cluster is gone by then.
func TestCreateThatLandsAfterTheTeardown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fake := fakebackend.New(fakebackend.Config{Class: fakebackend.Label})
		fake.Script("w-0", provisioning.CreateLease, fakebackend.Ambiguous())
		p := ltStart(t, fake, provisioning.ControllerConfig{}, 1)
		_ = p.run(0)
		require.NoError(t, p.Teardown(t.Context()))
		require.Zero(t, fake.Created("w-0"))
		fake.Add(ltKey("w-0", 1))
		require.NoError(t, provisioning.Reclaim(t.Context(), fakebackend.Lister{Backend: fake}, "r"))
		require.Zero(t, fake.LiveTotal())
	})
}

func TestNoListing(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{})
	p := ltStart(t, fake, provisioning.ControllerConfig{InventoryInterval: -1, Store: &fakebackend.Store{}}, 1)
	_ = p.run(time.Minute)
	fake.Remove("w-0")
	_ = p.run(24 * time.Hour)
	require.True(t, p.Status().Converged, "nobody looks")
	require.Zero(t, fake.LiveTotal())
}

// Listings fail. A controller with a store then creates nothing, and tries again
// with the usual delays.
func TestNoCreateBeforeAListing(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{})
	broken := errors.New("page 2 is missing")
	fake.FailLists(broken)
	p := ltStart(t, fake, provisioning.ControllerConfig{Store: &fakebackend.Store{}}, 2)
	_ = p.run(time.Hour)
	require.Zero(t, fake.Calls("w-0", provisioning.CreateLease))
	failed := p.happened(provisioning.EventListFailed)
	require.GreaterOrEqual(t, failed, 12, "at least every interval")
	require.Less(t, failed, 100)
	for _, e := range p.events {
		if e.Kind == provisioning.EventListFailed {
			require.ErrorIs(t, e.Err, broken)
		}
	}
	fake.FailLists(nil)
	_ = p.run(5 * time.Minute)
	require.True(t, p.Status().Converged)
}

// stuckLister returns no list until its ctx is done.
type stuckLister struct {
	fakebackend.Lister
	stuck atomic.Bool
	lists atomic.Int32
}

func (l *stuckLister) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	l.lists.Add(1)
	if l.stuck.Load() {
		<-ctx.Done() // what follows is the error of ctx
	}
	return l.Lister.ListMachines(ctx, run)
}

// A listing may take one interval. Then it is canceled, and the next one follows.
// Here the calls run on goroutines.
func TestListingThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := &stuckLister{Lister: fakebackend.Lister{Backend: fakebackend.New(fakebackend.Config{})}}
		backend.stuck.Store(true)
		var failed atomic.Int32
		c, err := provisioning.NewController(provisioning.ControllerConfig{Shape: ltShape(1, 2), Backend: backend, Store: &fakebackend.Store{},
			OnEvent: func(e provisioning.Event) {
				if e.Kind == provisioning.EventListFailed && errors.Is(e.Err, context.DeadlineExceeded) {
					failed.Add(1)
				}
			}})
		require.NoError(t, err)
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- c.Run(ctx) }()
		time.Sleep(time.Hour)
		require.Zero(t, backend.LiveTotal())
		require.GreaterOrEqual(t, failed.Load(), int32(10))
		require.Less(t, backend.lists.Load(), int32(15))
		backend.stuck.Store(false)
		require.NoError(t, c.WaitConverged(t.Context(), 1))

		backend.stuck.Store(true) // Close cancels a running listing
		lists := backend.lists.Load()
		time.Sleep(provisioning.DefaultInventoryInterval + time.Second)
		require.Greater(t, backend.lists.Load(), lists)
		stop()
		<-ended
		_, err = c.Close(t.Context())
		require.NoError(t, err)
	})
}

// Reclaim destroys everything of a run that has no store any more.
func TestReclaim(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fake := fakebackend.New(fakebackend.Config{})
		untouched := ltOthers(t, fake)
		for i := range 40 {
			fake.Add(ltKey(provisioning.NewLogicalNodeID("w", i), 7))
		}
		fake.Script("w-3", provisioning.DestroyLease, fakebackend.Ambiguous())
		require.NoError(t, provisioning.Reclaim(t.Context(), provisioning.ByProvider{"fake": fakebackend.Lister{Backend: fake}}, "r"))
		require.Equal(t, 1, fake.LiveTotal())
		untouched()

		fake.Add(ltKey("w-0", 8))
		broken := errors.New("page 2 is missing")
		fake.FailLists(broken)
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		err := provisioning.Reclaim(ctx, fakebackend.Lister{Backend: fake}, "r")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorIs(t, err, broken)
		require.ErrorIs(t, provisioning.Reclaim(t.Context(), fake, "r"), provisioning.ErrNoLister)
	})
}

// A store is restored from a backup. Nothing is destroyed at either provider before
// Resume.
func TestRestoredStoreWithTwoProviders(t *testing.T) {
	a, b := fakebackend.New(fakebackend.Config{}), fakebackend.New(fakebackend.Config{})
	for i := range 3 {
		a.Add(ltKey(provisioning.NewLogicalNodeID("a", i), provisioning.NodeAttemptID(20+i)))
		b.Add(ltKey(provisioning.NewLogicalNodeID("b", i), provisioning.NodeAttemptID(10+i)))
	}
	p := ltStart(t, a, provisioning.ControllerConfig{Store: &fakebackend.Store{},
		Backend: provisioning.ByProvider{"fake": fakebackend.Lister{Backend: a}, "other": fakebackend.Lister{Backend: b}}}, 1)
	_ = p.run(time.Hour)
	require.True(t, p.Driver().Paused())
	require.Equal(t, 3, a.LiveTotal())
	require.Equal(t, 3, b.LiveTotal())
}

// A machine without a key may belong to somebody else.
func TestReclaimKeepsMachinesWithoutAKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fake := fakebackend.New(fakebackend.Config{})
		fake.Add(ltKey("w-0", 1))
		fake.Add(provisioning.ExternalKey{})
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		err := provisioning.Reclaim(ctx, fakebackend.Lister{Backend: fake}, "r")
		require.ErrorContains(t, err, "1 machines have no key")
		require.Equal(t, 1, fake.LiveTotal())
	})
}

// A node whose loss was refuted is followed again.
func TestFollowAfterAFalseAlarm(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{JoinAfter: time.Minute})
	store := &fakebackend.Store{}
	first := ltStart(t, fake, provisioning.ControllerConfig{Store: store, Backend: fake}, 4)
	_ = first.run(time.Hour)
	_, err := first.Close(t.Context())
	require.NoError(t, err)
	b := &falseFollower{Backend: fake}
	second := ltStart(t, fake, provisioning.ControllerConfig{Store: store, Backend: b}, 4)
	_ = second.run(24 * time.Hour)
	require.True(t, second.Status().Converged)
	require.Equal(t, 4, fake.LiveTotal())
	for i := range 4 {
		require.Equal(t, 1, fake.LiveKey(ltKey(provisioning.NewLogicalNodeID("w", i), provisioning.NodeAttemptID(i+1))))
	}
	require.Greater(t, b.follows.Load(), int32(4))
}

// A list that never ends is reported.
func TestListThatIgnoresItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &deafLister{Lister: fakebackend.Lister{Backend: fakebackend.New(fakebackend.Config{})}, end: make(chan struct{})}
		var failed atomic.Int32
		c, err := provisioning.NewController(provisioning.ControllerConfig{Shape: ltShape(1, 2), Backend: b, Store: &fakebackend.Store{},
			OnEvent: func(e provisioning.Event) {
				if e.Kind == provisioning.EventListFailed {
					failed.Add(1)
				}
			}})
		require.NoError(t, err)
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- c.Run(ctx) }()
		time.Sleep(24 * time.Hour)
		ok := failed.Load() > 0
		close(b.end)
		stop()
		<-ended
		_, _ = c.Close(t.Context())
		require.True(t, ok)
	})
}

type deafLister struct {
	fakebackend.Lister
	lists atomic.Int32
	end   chan struct{}
}

func (l *deafLister) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	if l.lists.Add(1) == 1 {
		<-l.end
	}
	return l.Lister.ListMachines(ctx, run)
}

type falseFollower struct {
	*fakebackend.Backend
	follows atomic.Int32
}

func (f *falseFollower) Follow(context.Context, provisioning.FollowRequest) error {
	if f.follows.Add(1) <= 4 {
		return provisioning.LeaseLost(context.DeadlineExceeded)
	}
	return nil
}

// copyOf returns a backup of a store.
func copyOf(t *testing.T, store *fakebackend.Store) *fakebackend.Store {
	backup := new(fakebackend.Store)
	for record, err := range store.Load(t.Context()) {
		require.NoError(t, err)
		require.NoError(t, backup.Commit(t.Context(), []provisioning.Record{record}))
	}
	return backup
}

// A service is deployed with a new image. Nothing can be rented yet, because the lists
// fail or the store was restored from a backup. So the old nodes stay.
func TestNothingIsReplacedBeforeOthersCanBeRented(t *testing.T) {
	for _, restored := range []bool{false, true} {
		fake, store := fakebackend.New(fakebackend.Config{}), new(fakebackend.Store)
		first := ltStart(t, fake, provisioning.ControllerConfig{Store: store}, 5)
		require.NoError(t, first.run(time.Hour))
		if restored {
			backup := copyOf(t, store)
			require.NoError(t, first.UpdateDesired(t.Context(), ltShape(2, 6)))
			require.NoError(t, first.run(time.Hour))
			store = backup
		} else {
			fake.FailLists(errors.New("status 503"))
		}
		before := fake.LiveTotal()
		next := ltStart(t, fake, provisioning.ControllerConfig{Store: store}, 5)
		shape := ltShape(3, 5)
		shape.Groups[0].Shape.Image = "b"
		require.NoError(t, next.UpdateDesired(t.Context(), shape))
		require.NoError(t, next.run(8*time.Hour))
		require.Equal(t, before, fake.LiveTotal(), next.ExplainCluster())
		if restored {
			require.NoError(t, next.Resume(t.Context()))
		} else {
			require.Contains(t, next.ExplainCluster().String(), "the replacement waits for the first complete list of machines")
			fake.FailLists(nil)
		}
		require.NoError(t, next.run(time.Hour))
		require.True(t, next.Status().Converged, next.ExplainCluster())
	}
}

// All machines are gone, and one of them cannot be destroyed. The others are replaced.
func TestOneDestroyHoldsUpNoOther(t *testing.T) {
	refused := 0
	fake := fakebackend.New(fakebackend.Config{OnCall: func(c fakebackend.Call) fakebackend.Outcome {
		if c.Kind == provisioning.DestroyLease && c.Key.Node == "w-0" {
			refused++
			return fakebackend.Error()
		}
		return c.Outcome
	}})
	p := ltStart(t, fake, provisioning.ControllerConfig{}, 10)
	require.NoError(t, p.run(time.Hour))
	for i := range 10 {
		fake.Remove(provisioning.NewLogicalNodeID("w", i))
	}
	require.NoError(t, p.run(3*time.Hour))
	require.Equal(t, 9, p.Status().Ready, p.ExplainCluster())
	require.Positive(t, refused)
}

// All machines seem lost, and the provider does not answer the question about them.
// The explanation has its error.
func TestExplainAFailedCheck(t *testing.T) {
	down := false
	fake := fakebackend.New(fakebackend.Config{OnCall: func(c fakebackend.Call) fakebackend.Outcome {
		if down && c.Kind == provisioning.LookupEndpoint {
			return fakebackend.Error()
		}
		return c.Outcome
	}})
	p := ltStart(t, fake, provisioning.ControllerConfig{}, 2)
	require.NoError(t, p.run(time.Hour))
	down = true
	fake.Remove("w-0")
	fake.Remove("w-1")
	require.NoError(t, p.run(time.Hour))
	explanation, _ := p.Explain("w-0")
	require.Contains(t, explanation.String(), "to ask the provider about the machine again, the last answer: could not look up the machine: fakebackend: scripted error")
	require.NotContains(t, explanation.String(), "failures")
}

// A node dies while it finishes its work. The list shows it, and it is replaced at once.
func TestDeadNodeIsNotDrained(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{})
	fake.Script("w-0", provisioning.DrainNode, fakebackend.Repeat(1000, fakebackend.Busy())...)
	p := ltStart(t, fake, provisioning.ControllerConfig{Backend: fakebackend.Drainer{Backend: fake}}, 1)
	require.NoError(t, p.run(time.Hour))
	_, err := p.Replace("w-0", "a test")
	require.NoError(t, err)
	require.NoError(t, p.run(11*time.Minute))
	require.Equal(t, 1, fake.Created("w-0"), "it still works")
	fake.Kill("w-0")
	require.NoError(t, p.run(6*time.Minute))
	require.Equal(t, []int{2, 1}, []int{fake.Created("w-0"), fake.LiveTotal()})
}

// The provider announces that it will take a machine. With a surge, another node is
// ready by then, and stays until the lost one is replaced.
func TestStandInForAnAnnouncedLoss(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{JoinAfter: 2 * time.Minute})
	p := ltStart(t, fake, provisioning.ControllerConfig{}, 3)
	shape := ltShape(2, 3)
	shape.Groups[0].Rollout.Surge = 1
	require.NoError(t, p.UpdateDesired(t.Context(), shape))
	require.NoError(t, p.run(time.Hour))
	p.Deliver(provisioning.Observation{Kind: provisioning.LeaseEnds, Node: "w-1", Attempt: 2, At: fake.Now().Add(10 * time.Minute)})
	fewest := 3
	for range 20 {
		require.NoError(t, p.run(time.Minute))
		fewest = min(fewest, p.Status().Groups[0].Up)
	}
	require.Equal(t, []int{3, 2, 1, 3}, []int{fewest, fake.Created("w-1"), fake.Created("w-3"), fake.LiveTotal()})
}

// A provider rents out its machines for a month and says so. Nothing else is rented until
// the end is near.
func TestLeaseOfAMonth(t *testing.T) {
	verify.Slow(t)
	fake := fakebackend.New(fakebackend.Config{})
	p := ltStart(t, fake, provisioning.ControllerConfig{}, 3)
	shape := ltShape(2, 3)
	shape.Groups[0].Rollout.Surge = 1
	require.NoError(t, p.UpdateDesired(t.Context(), shape))
	require.NoError(t, p.run(time.Hour))
	const month = 30 * 24 * time.Hour
	p.Deliver(provisioning.Observation{Kind: provisioning.LeaseEnds, Node: "w-1", Attempt: 2, At: fake.Now().Add(month)})
	require.NoError(t, p.run(month-61*time.Minute))
	require.Equal(t, 3, fake.LiveTotal())
	require.True(t, p.Status().Converged)
	require.NoError(t, p.run(2*time.Minute))
	require.Equal(t, 1, fake.Live("w-3"), "the stand-in")
	e, _ := p.Explain("w-3")
	require.Contains(t, e.String(), "ready above the count, because the provider takes the machine of another node soon")
	require.NoError(t, p.run(time.Hour))
	require.Equal(t, []int{2, 3}, []int{fake.Created("w-1"), fake.LiveTotal()})
}

// A provider names the machine that it takes by its token.
func TestLostByToken(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{})
	p := ltStart(t, fake, provisioning.ControllerConfig{}, 2)
	require.NoError(t, p.run(time.Hour))
	require.False(t, p.Lost("unknown", "a notice"))
	require.True(t, p.Lost(ltKey("w-0", 1).Token(), "a notice"))
	require.NoError(t, p.run(time.Hour))
	require.Equal(t, []int{2, 1}, []int{fake.Created("w-0"), fake.Created("w-1")})
	require.False(t, p.Lost(ltKey("w-0", 1).Token(), "a notice that comes again"))
	require.NoError(t, p.run(time.Hour))
	require.Equal(t, []int{2, 1}, []int{fake.Created("w-0"), fake.Created("w-1")})
}

// The store was lost, so growth is paused. Each process says why, until somebody calls
// Resume.
func TestPauseAfterTheStoreWasLostHasAReason(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{})
	first := ltStart(t, fake, provisioning.ControllerConfig{Store: &fakebackend.Store{}}, 2)
	require.NoError(t, first.run(time.Hour))
	require.NoError(t, first.Pause(t.Context()))
	require.Empty(t, first.Status().PauseReason, "somebody called Pause")

	store := &fakebackend.Store{}
	for range 2 {
		next := ltStart(t, fake, provisioning.ControllerConfig{Store: store}, 2)
		require.NoError(t, next.run(20*time.Minute))
		const reason = "the provider has machines that the store does not know, and resuming the cluster destroys them"
		require.Equal(t, reason, next.Status().PauseReason)
		e, _ := next.Explain("w-0")
		require.Contains(t, e.String(), "w-0: paused before its first attempt, because "+reason)
		require.Equal(t, "the controller to run, then the end of the pause, or a start with the old store", e.WaitingFor())
		e, _ = next.Explain("/orphans-0")
		require.Contains(t, e.String(), "the call to destroy the machine waits for the end of the pause, because "+reason)
		require.Equal(t, 1, strings.Count(next.ExplainCluster().String(), reason), next.ExplainCluster())
		require.NoError(t, next.Pause(t.Context()))
	}
	last := ltStart(t, fake, provisioning.ControllerConfig{Store: store}, 2)
	require.NoError(t, last.Resume(t.Context()))
	require.Empty(t, last.Status().PauseReason)
	last = ltStart(t, fake, provisioning.ControllerConfig{Store: store}, 2)
	require.Empty(t, last.Status().PauseReason)
	require.False(t, last.Status().Paused)
}

// ExplainCluster names everything that keeps a controller from its work, and Explain what
// concerns the slot.
func TestExplainNamesWhatTheControllerKnows(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{})
	fake.FailLists(errors.New("500 internal error"))
	store := &fakebackend.Store{}
	p := ltStart(t, fake, provisioning.ControllerConfig{Store: store}, 1)
	explain := func() string {
		e, ok := p.Explain("w-0")
		require.True(t, ok)
		return e.String() + " | " + e.WaitingFor()
	}
	const stopped = "; nothing happens, because the controller does not run"
	require.Equal(t, "w-0: the first attempt waits for the first complete list of machines"+stopped+" [R0 insert] | the controller to run, then a list of the provider's machines, which is retried", explain())
	require.Contains(t, p.ExplainCluster().String(), "generation 1: no pass has run yet"+stopped)

	const fails = "; the machines of the provider cannot be listed: 500 internal error"
	fake.At(fake.Now().Add(time.Hour), func() {
		require.Equal(t, "w-0: the first attempt waits for the first complete list of machines; not ready for 1h0m0s"+fails+
			" [R0 insert] | a list of the provider's machines, which is retried", explain())
		require.Equal(t, 1, strings.Count(p.ExplainCluster().String(), fails))
		fake.FailLists(nil)
	})
	fake.At(fake.Now().Add(2*time.Hour), func() {
		require.Equal(t, "generation 1: 1 of 1 ready, converged", p.ExplainCluster().String())
		fake.Add(provisioning.ExternalKey{})
	})
	require.NoError(t, p.run(3*time.Hour))
	require.Contains(t, p.ExplainCluster().String(), "; machines that no slot holds and nobody destroys: 1")

	require.NoError(t, p.UpdateDesired(t.Context(), ltShape(3, 1)))
	p = ltStart(t, fake, provisioning.ControllerConfig{Store: store}, 2) // offers generation 1
	require.Contains(t, p.ExplainCluster().String(), "generation 3: 1 of 1 ready on record, and no pass has run yet")
	require.Contains(t, p.ExplainCluster().String(), "; the shape that the process was started with is not in force: "+p.Status().NotInForce.Error())
	require.NoError(t, p.Driver().Teardown(t.Context()))
	require.Contains(t, p.ExplainCluster().String(), "; the cluster is being torn down")
	require.NoError(t, p.run(time.Hour))
	require.Contains(t, p.ExplainCluster().String(), "generation 4: 0 of 0 ready, converged; the cluster was torn down")
}

// The store is lost, and the machines still run. A teardown does not claim that nothing
// is left, and leaves the machines to Reclaim.
func TestTeardownAfterTheStoreWasLost(t *testing.T) {
	t.Parallel()
	for _, wait := range []time.Duration{time.Second, 20 * time.Minute} {
		fake := fakebackend.New(fakebackend.Config{})
		first := ltStart(t, fake, provisioning.ControllerConfig{Store: &fakebackend.Store{}}, 3)
		require.NoError(t, first.run(time.Hour))
		next := ltStart(t, fake, provisioning.ControllerConfig{Store: &fakebackend.Store{}}, 3)
		require.NoError(t, next.run(wait))
		require.True(t, next.Status().Paused)
		require.ErrorIs(t, next.Teardown(t.Context()), provisioning.ErrForgottenMachines)
		require.Equal(t, 3, fake.LiveTotal())
		require.NoError(t, provisioning.Reclaim(t.Context(), fakebackend.Lister{Backend: fake}, "r"))
		require.Zero(t, fake.LiveTotal())
	}
}

// The store is lost, and the provider's lists fail. A process that is started only to
// tear the cluster down does not claim that nothing is left.
func TestTeardownWaitsForAList(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{})
	require.NoError(t, ltStart(t, fake, provisioning.ControllerConfig{Store: &fakebackend.Store{}}, 3).run(time.Hour))
	fake.FailLists(errors.New("500 internal error"))
	next := ltStart(t, fake, provisioning.ControllerConfig{Store: &fakebackend.Store{}}, 3)
	ctx, stop := context.WithCancel(t.Context())
	fake.At(fake.Now().Add(time.Hour), stop)
	err := next.Teardown(ctx)
	require.ErrorIs(t, err, context.Canceled)
	const waits = "waits for the first complete list of machines; the machines of the provider cannot be listed: 500 internal error"
	require.ErrorContains(t, err, waits)
	require.Contains(t, next.ExplainCluster().String(), "the cluster is being torn down and "+waits)

	fake.FailLists(nil)
	require.ErrorIs(t, next.Teardown(t.Context()), provisioning.ErrForgottenMachines)
	require.Equal(t, 3, fake.LiveTotal())
}

// A late create has made a machine for an attempt that is over. The service is started
// again and torn down before a second list could show that the machine is an orphan.
func TestTeardownNamesAnOldOrphan(t *testing.T) {
	for _, wait := range []time.Duration{0, time.Minute} {
		fake := fakebackend.New(fakebackend.Config{})
		store := &fakebackend.Store{}
		first := ltStart(t, fake, provisioning.ControllerConfig{Store: store}, 3)
		require.NoError(t, first.run(time.Hour))
		_, err := first.Replace("w-0", "a test")
		require.NoError(t, err)
		require.NoError(t, first.run(time.Hour))
		fake.Add(ltKey("w-0", 1))
		next := ltStart(t, fake, provisioning.ControllerConfig{Store: store}, 3)
		require.NoError(t, next.run(wait))
		require.ErrorIs(t, next.Teardown(t.Context()), provisioning.ErrForgottenMachines)
		require.Equal(t, 1, fake.LiveTotal())
	}
}

// A pause holds back the destroy of an orphan. The service is started again with
// OrphansReported, and torn down at once.
func TestTeardownNamesAnOrphanThatIsOnlyReported(t *testing.T) {
	fake, store := fakebackend.New(fakebackend.Config{}), &fakebackend.Store{}
	first := ltStart(t, fake, provisioning.ControllerConfig{Store: store}, 2)
	require.NoError(t, first.run(time.Hour))
	_, err := first.Replace("w-0", "a test")
	require.NoError(t, err)
	require.NoError(t, first.run(time.Hour))
	require.NoError(t, first.Pause(t.Context()))
	fake.Add(ltKey("w-0", 1))
	require.NoError(t, first.run(time.Hour))
	require.Equal(t, 1, first.Status().Orphans)
	next := ltStart(t, fake, provisioning.ControllerConfig{Store: store, Orphans: provisioning.OrphansReported}, 2)
	require.ErrorIs(t, next.Teardown(t.Context()), provisioning.ErrForgottenMachines)
	require.Equal(t, 1, fake.LiveTotal())
}

// slowLister returns each list a minute after it was read.
type slowLister struct{ fakebackend.Lister }

func (b slowLister) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(yield func(provisioning.Machine, error) bool) {
		var machines []provisioning.Machine
		for m := range b.Lister.ListMachines(ctx, run) {
			machines = append(machines, m)
		}
		time.Sleep(time.Minute)
		for _, m := range machines {
			if !yield(m, nil) {
				return
			}
		}
	}
}

// The first list is older than the destroys of a teardown. Its machines are not forgotten.
func TestTeardownDuringTheFirstList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fake := fakebackend.New(fakebackend.Config{})
		store := &fakebackend.Store{}
		require.NoError(t, ltStart(t, fake, provisioning.ControllerConfig{Store: store}, 3).run(time.Hour))
		next, err := provisioning.NewController(provisioning.ControllerConfig{Store: store, Shape: ltShape(1, 3), Backend: slowLister{fakebackend.Lister{Backend: fake}}})
		require.NoError(t, err)
		require.NoError(t, next.Teardown(t.Context()))
		require.Zero(t, fake.LiveTotal())
	})
}

// nilError is an error that users return by mistake: a nil pointer whose Error panics.
type nilError struct{ text string }

func (e *nilError) Error() string { return e.text }

type nilErrorBackend struct {
	*fakebackend.Backend
	*fakebackend.Store
	commits int
}

func (b *nilErrorBackend) ListMachines(context.Context, provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(yield func(provisioning.Machine, error) bool) { yield(provisioning.Machine{}, (*nilError)(nil)) }
}

func (b *nilErrorBackend) Commit(ctx context.Context, changes []provisioning.Record) error {
	if b.commits++; b.commits%2 == 0 {
		return (*nilError)(nil)
	}
	return b.Store.Commit(ctx, changes)
}

// The text of an error may panic. The controller goes on.
func TestErrorsWithoutAText(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{})
	b := &nilErrorBackend{Backend: fake, Store: &fakebackend.Store{}}
	p := ltStart(t, fake, provisioning.ControllerConfig{Backend: b}, 3)
	require.NoError(t, p.run(time.Hour))
	require.True(t, p.Status().Converged)
	p = ltStart(t, fake, provisioning.ControllerConfig{Store: b}, 3)
	_ = p.run(time.Hour)
	require.Greater(t, b.commits, 2)
}
