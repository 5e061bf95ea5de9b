package basics_test

import (
	"bytes"
	"context"
	"errors"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/sim/trace"
)

// stStore is a store whose commits can fail after a first part of the changes is
// stored. cut returns the length of that part.
type stStore struct {
	fakebackend.Store
	cut func(changes []provisioning.Record) (int, error) // nil: commits work
}

func (s *stStore) Commit(ctx context.Context, changes []provisioning.Record) error {
	if s.cut == nil {
		return s.Store.Commit(ctx, changes)
	}
	n, err := s.cut(changes)
	return errors.Join(err, s.Store.Commit(ctx, changes[:n]))
}

var errCut = errors.New("i/o error")

func stOpen(t *testing.T, store provisioning.Store, shape provisioning.ClusterShape) *provisioning.ClusterDriver {
	d, err := provisioning.NewClusterDriver(shape, provisioning.Config{Store: store})
	require.NoError(t, err)
	return d
}

// stIdle is an executor whose calls do not return.
var stIdle = stExecutor(func(provisioning.Effect) error { return nil })

// A pause or its end, whose commit failed, is stored when the call is repeated, and
// otherwise with the next commit.
func TestPauseAfterAFailedCommit(t *testing.T) {
	for _, repeated := range []bool{true, false} {
		store, shape := &fakebackend.Store{}, stShape(1, 1, "a")
		d := stOpen(t, store, shape)
		for _, paused := range []bool{true, false} {
			set := d.Resume
			if paused {
				set = d.Pause
			}
			store.Fail(errCut)
			require.ErrorIs(t, set(t.Context()), provisioning.ErrStore)
			require.Equal(t, paused, d.Paused())
			store.Fail(nil)
			require.Equal(t, !paused, stOpen(t, store, shape).Paused())
			if repeated {
				require.NoError(t, set(t.Context()))
			} else {
				_, err := d.DriveNext(stNow, stIdle)
				require.NoError(t, err)
			}
			require.Equal(t, paused, stOpen(t, store, shape).Paused())
		}
	}
}

// An update failed, but the store has it. The old shape stays in force, in the next
// process too.
func TestFailedUpdateIsNotInForceLater(t *testing.T) {
	update := func(d *provisioning.ClusterDriver) error { return d.UpdateDesired(t.Context(), stShape(2, 9, "a")) }
	teardown := func(d *provisioning.ClusterDriver) error { return d.Teardown(t.Context()) }
	for _, change := range []func(*provisioning.ClusterDriver) error{update, teardown} {
		store := &stStore{}
		d := stOpen(t, store, stShape(1, 1, "a"))
		_, err := d.DriveUntilBlocked(stNow, stIdle)
		require.NoError(t, err)

		store.cut = func(changes []provisioning.Record) (int, error) { return len(changes), errCut }
		require.ErrorIs(t, change(d), provisioning.ErrStore)
		require.EqualValues(t, 2, stOpen(t, &store.Store, stShape(1, 1, "a")).Generation())
		store.cut = nil
		_, err = d.DriveUntilBlocked(stNow, stIdle)
		require.NoError(t, err)
		require.EqualValues(t, 1, stOpen(t, store, stShape(1, 1, "a")).Generation())
	}
}

// While the store fails, an update and a teardown are refused. A replay of the journal
// refuses them too, with the same events.
func TestReplayOfAFailedUpdate(t *testing.T) {
	store, events := &fakebackend.Store{}, []string{}
	var journal bytes.Buffer
	note := func(e provisioning.Event) { events = append(events, e.String()) }
	d, err := provisioning.NewClusterDriver(stShape(1, 1, "a"), provisioning.Config{Store: store, Journal: &journal, OnEvent: note})
	require.NoError(t, err)
	store.Fail(errCut)
	require.ErrorIs(t, d.UpdateDesired(t.Context(), stShape(0, 2, "a")), errCut)
	require.ErrorIs(t, d.Teardown(t.Context()), errCut)
	store.Fail(nil)
	require.NoError(t, d.UpdateDesired(t.Context(), stShape(0, 3, "a")))
	_, err = d.DriveUntilBlocked(stNow, stIdle)
	require.NoError(t, err)

	recorded := events
	events = nil
	report, err := provisioning.Replay(&journal, provisioning.ReplayOptions{OnEvent: note})
	require.NoError(t, err)
	require.NoError(t, report.Difference)
	require.Equal(t, recorded, events)
	require.Equal(t, d.Generation(), report.Driver.Generation())
}

// An update that changes nothing needs no store. After a failed one it does: the store
// may have another shape.
func TestUpdateWithoutAChangeWhileTheStoreFails(t *testing.T) {
	store, broken := &fakebackend.Store{}, errors.New("no space left on device")
	stOpen(t, store, stShape(0, 1, "a"))
	store.Fail(broken)
	d := stOpen(t, store, stShape(0, 1, "a"))
	require.NoError(t, d.UpdateDesired(t.Context(), stShape(0, 1, "a")))
	require.ErrorIs(t, d.UpdateDesired(t.Context(), stShape(0, 2, "a")), broken)
	require.ErrorIs(t, d.UpdateDesired(t.Context(), stShape(0, 1, "a")), broken)
	store.Fail(nil)
	require.NoError(t, d.UpdateDesired(t.Context(), stShape(0, 1, "a")))
}

// The stored shape need not fit into the MaxNodes of the next release. While a
// teardown goes on, no offered shape matters.
func TestMaxNodesAcrossARestart(t *testing.T) {
	config := provisioning.Config{Store: &fakebackend.Store{}}
	_, err := provisioning.NewClusterDriver(stShape(1, 3, "a"), config)
	require.NoError(t, err)
	config.MaxNodes = 2
	_, err = provisioning.NewClusterDriver(stShape(1, 3, "a"), config)
	require.ErrorIs(t, err, provisioning.ErrInvalidShape)
	d, err := provisioning.NewClusterDriver(stShape(2, 2, "a"), config)
	require.NoError(t, err)
	require.EqualValues(t, 2, d.Generation())
	require.ErrorIs(t, d.UpdateDesired(t.Context(), stShape(3, 3, "a")), provisioning.ErrInvalidShape)

	_, err = d.DriveNext(stNow, stIdle)
	require.NoError(t, err)
	require.NoError(t, d.Teardown(t.Context()))
	var refused []error
	config.OnEvent = func(e provisioning.Event) { refused = append(refused, e.Err) }
	d, err = provisioning.NewClusterDriver(stShape(4, 3, "a"), config)
	require.NoError(t, err)
	_, err = d.DriveNext(stNow, stIdle)
	require.NoError(t, err)
	require.ErrorIs(t, refused[0], provisioning.ErrTeardown)
}

// Under Volatile some commits fail and others do not. The next process can still read
// the store.
func TestVolatileKeepsTheStoreReadable(t *testing.T) {
	store := &stStore{}
	fake := fakebackend.New(fakebackend.Config{Inline: true, Start: stNow})
	shape := trace.Shape(1, trace.Group{ID: "w", Count: 1, Image: "a"}, trace.Group{ID: "x", Count: 1, Image: "b"})
	p := stStart(t, fake, provisioning.Config{Store: store}, shape)
	p.until(time.Minute)
	p.config.Store = provisioning.Volatile(store)
	p.restart(shape)
	for range 5 { // until the process is killed
		fake.Script("x-0", provisioning.DestroyLease, fakebackend.Ambiguous())
	}
	failed := 0
	store.cut = func(changes []provisioning.Record) (int, error) {
		if slices.ContainsFunc(changes, func(r provisioning.Record) bool { return r.Key == "node/w-0" && r.Value == nil }) {
			failed++
			return 0, errCut
		}
		return len(changes), nil
	}
	require.NoError(t, p.Teardown(t.Context()))
	p.until(10 * time.Second)
	require.Equal(t, 1, failed)
	require.Equal(t, 1, fake.LiveTotal())
	p.restart(shape)
	p.until(time.Hour)
	require.Zero(t, fake.LiveTotal())
}

// Providers with a fixed inventory reuse leases. Wherever the commit is cut off, no
// lease has two slots on record.
func TestReusedLeaseInACutCommit(t *testing.T) {
	store := &stStore{}
	d := stOpen(t, store, stShape(1, 2, "a"))
	last := map[provisioning.LogicalNodeID]provisioning.Effect{}
	x := stExecutor(func(e provisioning.Effect) error { last[e.Key.Node] = e; return nil })
	drive := func() {
		_, err := d.DriveUntilBlocked(stNow, x)
		require.NoError(t, err)
	}
	done := func(slot provisioning.LogicalNodeID, kind provisioning.OperationKind, lease provisioning.ProviderLeaseID) {
		e := last[slot]
		require.Equal(t, kind, e.Kind)
		d.Deliver(provisioning.Observation{Kind: provisioning.OperationCompleted, Node: slot, Attempt: e.Key.Attempt,
			Completion: provisioning.Completion{Operation: e.Operation, Kind: e.Kind, Lease: lease}})
	}
	drive()
	done("w-1", provisioning.CreateLease, "host")
	drive()
	done("w-1", provisioning.LookupEndpoint, "")
	_, err := d.Replace("w-1", "sick")
	require.NoError(t, err)
	drive()
	_, err = d.Replace("w-0", "slow") // so that w-0 changes first
	require.NoError(t, err)
	done("w-1", provisioning.DestroyLease, "")
	done("w-0", provisioning.CreateLease, "host")
	cuts := 0
	store.cut = func(changes []provisioning.Record) (int, error) {
		for n := range changes {
			cuts++
			part := &fakebackend.Store{}
			for r, err := range store.Load(t.Context()) {
				require.NoError(t, err)
				require.NoError(t, part.Commit(t.Context(), []provisioning.Record{r}))
			}
			require.NoError(t, part.Commit(t.Context(), changes[:n]))
			stOpen(t, part, stShape(1, 2, "a"))
		}
		return len(changes), nil
	}
	drive()
	require.Greater(t, cuts, 2)
}

// Wherever the first commit is cut off, the store counts as empty.
func TestFirstCommitIsCutOff(t *testing.T) {
	for stored, whole := 0, false; !whole; stored++ {
		store := &stStore{}
		store.cut = func(changes []provisioning.Record) (int, error) {
			whole = stored == len(changes)-1
			return stored, errCut
		}
		_, err := provisioning.NewClusterDriver(stShape(1, 1, "a"), provisioning.Config{Store: store})
		require.ErrorIs(t, err, provisioning.ErrStore)
		other := stShape(1, 2, "b")
		other.RunID = "another"
		stOpen(t, &store.Store, other)
	}
}

// The file changes from a to b, and the process is killed while it starts. Then the file
// is changed back. Wherever the process was killed, a is in force.
func TestFileIsChangedBack(t *testing.T) {
	for commits := 0; ; commits++ {
		store := &stStore{}
		stOpen(t, store, stShape(0, 1, "a"))
		store.cut = func(changes []provisioning.Record) (int, error) {
			if commits--; commits < 0 {
				return 0, errCut
			}
			return len(changes), nil
		}
		all := commits
		_, killed := provisioning.NewClusterDriver(stShape(0, 9, "b"), provisioning.Config{Store: store})
		d := stOpen(t, &store.Store, stShape(0, 1, "a"))
		_, err := d.DriveNext(stNow, stIdle)
		require.NoError(t, err)
		require.Equal(t, 1, d.ExplainCluster(stNow).Desired)
		if commits = all; killed == nil {
			require.Positive(t, commits)
			return
		}
	}
}

// While the commit of a pass hangs, the methods that need the store return when their
// ctx is done. A pause is in force nevertheless.
func TestChangesDuringAHangingCommit(t *testing.T) {
	store := &stStore{}
	d := stOpen(t, store, stShape(1, 1, "a"))
	hangs, release := make(chan struct{}), make(chan struct{})
	store.cut = func(changes []provisioning.Record) (int, error) {
		close(hangs)
		<-release
		return len(changes), nil
	}
	passed := make(chan error)
	go func() {
		_, err := d.DriveNext(stNow, stIdle)
		passed <- err
	}()
	<-hangs
	over, cancel := context.WithCancel(t.Context())
	cancel()
	for _, err := range []error{d.UpdateDesired(over, stShape(2, 2, "a")), d.Teardown(over), d.Pause(over)} {
		require.ErrorIs(t, err, provisioning.ErrStore)
		require.ErrorIs(t, err, context.Canceled)
	}
	require.True(t, d.Paused())
	require.ErrorIs(t, d.Resume(over), context.Canceled)
	require.False(t, d.Paused())
	require.EqualValues(t, 1, d.Generation())
	close(release)
	require.NoError(t, <-passed)
}

// stReady is a backend that calls then when a node has joined.
type stReady struct {
	trace.Steady
	then func(context.Context)
}

func (b stReady) BootstrapConvergenceObserved(ctx context.Context, req provisioning.BootstrapConvergenceObservedRequest) error {
	b.then(ctx)
	return b.Steady.BootstrapConvergenceObserved(ctx, req)
}

// Close delivers no event about a fact that is not on record.
func TestEventsOfCloseWhileTheStoreFails(t *testing.T) {
	for _, fails := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			store := &fakebackend.Store{}
			ready, stop := 0, context.CancelFunc(nil)
			backend := stReady{then: func(context.Context) {
				if fails {
					store.Fail(errCut)
				}
				stop() // the result is folded by Close
			}}
			c, err := provisioning.NewController(provisioning.ControllerConfig{Shape: stShape(1, 1, "a"), Store: store, Backend: backend,
				OnEvent: func(e provisioning.Event) {
					if e.Kind == provisioning.EventReady {
						ready++
					}
				}})
			require.NoError(t, err)
			ctx, cancel := context.WithCancel(t.Context())
			stop = cancel
			require.NoError(t, c.Run(ctx))
			_, err = c.Close(t.Context())
			require.NoError(t, err)
			n, ok := c.Driver().Node("w-0")
			require.True(t, ok)
			require.True(t, n.Record.Ready)
			require.Equal(t, !fails, ready == 1)
		})
	}
}

// After a restart, a create in doubt counts as sent, and as sent just now: a call that
// was still running may have reached the provider until the process ended.
func TestCreateInDoubtAcrossARestart(t *testing.T) {
	store := &fakebackend.Store{}
	var last provisioning.Effect
	x := stExecutor(func(e provisioning.Effect) error { last = e; return nil })
	for _, now := range []time.Time{stNow, stNow.Add(time.Hour)} {
		_, err := stOpen(t, store, stShape(1, 1, "a")).DriveUntilBlocked(now, x)
		require.NoError(t, err)
		require.Equal(t, provisioning.CreateLease, last.Kind)
	}
	require.EqualValues(t, 1, last.CreatesSent)
	require.Equal(t, stNow.Add(time.Hour), last.LastCreateAt)
}

// stCreate is a backend that hands creates to a function and leaves them in doubt.
type stCreate struct {
	trace.Steady
	create func(provisioning.CreateLeaseRequest)
}

func (b stCreate) CreateLease(_ context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	b.create(req)
	return provisioning.CreateLeaseResult{}, provisioning.ErrAmbiguous
}

// With an Overlap, a create that the process before has left in doubt may still be sent
// for that time, even after creates of the next process.
func TestOverlap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, journal := &fakebackend.Store{}, bytes.Buffer{}
		var requests []provisioning.CreateLeaseRequest
		for _, end := range []int{1, 3} {
			ctx, stop := context.WithCancel(t.Context())
			journal.Reset()
			c, err := provisioning.NewController(provisioning.ControllerConfig{Shape: stShape(1, 1, "a"), Store: store, Overlap: 10 * time.Second, Journal: &journal,
				Backend: stCreate{create: func(req provisioning.CreateLeaseRequest) {
					if requests = append(requests, req); len(requests) == end {
						stop()
					}
				}}})
			require.NoError(t, err)
			require.NoError(t, c.Run(ctx))
		}
		for _, req := range requests[1:] {
			require.Equal(t, requests[1].Now.Add(10*time.Second), req.LastCreateAt)
		}
		report, err := provisioning.Replay(&journal)
		require.NoError(t, err)
		require.NoError(t, report.Difference)
	})
}

// The process ends before it gets the result of a call, and the next one repeats the
// call. An unclassified error of that call does not end the attempt.
func TestRepeatedCallAcrossARestart(t *testing.T) {
	for _, kind := range []provisioning.OperationKind{provisioning.StartBootstrap, provisioning.BootstrapConvergenceObserved} {
		fake := fakebackend.New(fakebackend.Config{Inline: true, Start: stNow})
		p := stStart(t, fake, provisioning.Config{Store: &fakebackend.Store{}}, stShape(1, 1, "a"))
		_, err := p.DriveUntilBlocked(stNow, stExecutor(func(e provisioning.Effect) error {
			if e.Kind == kind {
				return nil
			}
			_, err := p.x.Submit(e)
			return err
		}))
		require.NoError(t, err)
		require.Equal(t, kind, p.node().Pending.Kind)
		p.restart(stShape(1, 1, "a"))
		fake.Script("w-0", kind, fakebackend.Error())
		p.until(time.Minute)
		require.Empty(t, fake.Scripted("w-0", kind))
		require.True(t, p.Converged(1))
		require.Equal(t, 1, fake.Created("w-0"))
	}
}

// A node joins while no process runs. The next one learns of it.
func TestJoinBetweenProcesses(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{Inline: true, Start: stNow, JoinAfter: time.Minute})
	p := stStart(t, fake, provisioning.Config{Store: &fakebackend.Store{}}, stShape(1, 1, "a"))
	p.until(30 * time.Second)
	require.Equal(t, provisioning.StageBootstrapRunning, p.node().Record.Stage)
	fake.AdvanceTo(fake.Now().Add(time.Hour))
	p.restart(stShape(1, 1, "a"))
	p.until(time.Hour)
	require.True(t, p.Converged(1))
	require.Equal(t, 1, fake.Created("w-0"))
}

// Wherever the first commit after a downtime is cut off, each stage deadline stands still
// for the downtime, and no longer.
func TestClockOfACutCommit(t *testing.T) {
	var want time.Time
	for whole, stored := false, -1; stored < 0 || !whole; stored++ {
		store := &stStore{}
		fake := fakebackend.New(fakebackend.Config{Inline: true, Start: stNow, ManualBootstrap: true})
		p := stStart(t, fake, provisioning.Config{Store: store}, stShape(1, 2, "a"))
		p.until(6 * time.Minute)
		deadline := p.node().Retry.StageDeadline
		fake.AdvanceTo(fake.Now().Add(time.Hour))
		if stored >= 0 {
			p.restart(stShape(1, 2, "a"))
			store.cut = func(changes []provisioning.Record) (int, error) {
				whole = stored == len(changes)
				return stored, errCut
			}
			_, err := p.DriveNext(fake.Now(), p.x)
			require.NoError(t, err)
			store.cut = nil
		}
		p.restart(stShape(1, 2, "a"))
		_, err := p.DriveNext(fake.Now(), p.x)
		require.NoError(t, err)
		if stored < 0 {
			want = p.node().Retry.StageDeadline
			require.Equal(t, deadline.Add(59*time.Minute), want, "the first minute of the gap counts")
		}
		for n := range p.Snapshot().All() {
			require.Equal(t, want, n.Retry.StageDeadline, "%s, with %d records stored", n.Record.Node, stored)
		}
	}
}

// Another process has taken over the store: Run returns and cancels its calls.
func TestFenced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &fakebackend.Store{}
		canceled := make(chan struct{})
		c, err := provisioning.NewController(provisioning.ControllerConfig{Shape: stShape(1, 1, "a"), Store: store,
			Backend: stReady{then: func(ctx context.Context) {
				<-ctx.Done()
				close(canceled)
			}}})
		require.NoError(t, err)
		ended := make(chan error)
		go func() { ended <- c.Run(t.Context()) }()
		synctest.Wait()
		require.Equal(t, 1, c.Status().Executor.Running)
		store.Fail(provisioning.ErrFenced)
		require.ErrorIs(t, c.UpdateDesired(t.Context(), stShape(2, 1, "a")), provisioning.ErrFenced)
		require.ErrorIs(t, <-ended, provisioning.ErrFenced)
		<-canceled
	})
}

// A new run begins in the store of an old one only after all its machines are gone.
func TestNewRunDuringATeardown(t *testing.T) {
	p := stRun(t, provisioning.RetryPolicy{})
	p.until(time.Minute)
	require.NoError(t, p.Teardown(t.Context()))
	other := stShape(1, 1, "a")
	other.RunID = "another"
	_, err := provisioning.NewClusterDriver(other, p.config)
	require.ErrorIs(t, err, provisioning.ErrRunChanged)
	p.until(time.Minute)
	require.Zero(t, p.fake.LiveTotal())
	stOpen(t, p.config.Store, other)
}

// While the store fails, 10,000 events are held back. More are only counted.
func TestHeldEvents(t *testing.T) {
	store, ignored := &fakebackend.Store{}, 0
	d, err := provisioning.NewClusterDriver(stShape(1, 1, "a"), provisioning.Config{Store: store, OnEvent: func(e provisioning.Event) {
		if e.Kind == provisioning.EventIgnored {
			ignored++
		}
	}})
	require.NoError(t, err)
	store.Fail(errCut)
	_, err = d.DriveUntilBlocked(stNow, stIdle)
	require.NoError(t, err)
	for range 11_000 {
		d.Deliver(provisioning.Observation{Kind: provisioning.NodeLost, Node: "no-0"})
	}
	_, err = d.DriveUntilBlocked(stNow, stIdle)
	require.NoError(t, err)
	require.Zero(t, ignored)
	store.Fail(nil)
	_, err = d.DriveUntilBlocked(stNow.Add(time.Hour), stIdle)
	require.NoError(t, err)
	dropped := d.Stats().EventsDropped
	require.Greater(t, dropped, uint64(1000))
	require.Less(t, dropped, uint64(1100))
	require.Greater(t, ignored, 9900)
	require.LessOrEqual(t, ignored, 10_000)
}

// countingDriver returns a driver for the given number of nodes, and the number of events of each
// kind that it has delivered.
func countingDriver(t *testing.T, store provisioning.Store, nodes int) (*provisioning.ClusterDriver, map[provisioning.EventKind]int) {
	delivered := make(map[provisioning.EventKind]int)
	d, err := provisioning.NewClusterDriver(stShape(1, nodes, "a"), provisioning.Config{
		Store:   store,
		OnEvent: func(e provisioning.Event) { delivered[e.Kind]++ },
	})
	require.NoError(t, err)
	return d, delivered
}

// Each retry of a commit dispatches the waiting nodes again. The limit applies to those events too,
// but not to the events of the retry that succeeds.
func TestFailedRetriesHoldNoMoreEvents(t *testing.T) {
	const nodes, retries = 500, 40
	store := &fakebackend.Store{}
	d, delivered := countingDriver(t, store, nodes)
	now := stNow
	store.Fail(errCut)
	for range 1 + retries {
		_, err := d.DriveUntilBlocked(now, stIdle)
		require.NoError(t, err)
		now, _ = d.RequeueAt()
	}
	require.Equal(t, 1+retries, delivered[provisioning.EventStoreFailed])
	droppedInOutage := d.Stats().EventsDropped

	store.Fail(nil)
	submitted := 0
	_, err := d.DriveUntilBlocked(now, stExecutor(func(provisioning.Effect) error {
		submitted++
		return nil
	}))
	require.NoError(t, err)
	stats := d.Stats()
	require.Equal(t, nodes, submitted)
	require.Equal(t, nodes, delivered[provisioning.EventAttemptStarted], "the oldest events are kept")
	require.LessOrEqual(t, delivered[provisioning.EventDispatch], 10_000+nodes)
	require.Equal(t, droppedInOutage, stats.EventsDropped, "the last pass has dropped nothing")

	// Each dispatch and each pass has an event, which is either delivered or counted as dropped.
	arrived := delivered[provisioning.EventDispatch] + delivered[provisioning.EventPass]
	require.Equal(t, stats.Dispatched+stats.Passes, uint64(arrived)+stats.EventsDropped)
}

// A large cluster may have more than 10,000 events in one pass. It keeps them if the commit of that
// pass fails, and also if a retry fails.
func TestFirstFailedCommitKeepsItsEvents(t *testing.T) {
	const nodes = 11_000
	store := &fakebackend.Store{}
	d, delivered := countingDriver(t, store, nodes)
	now := stNow
	for _, failure := range []error{errCut, errCut, nil} {
		store.Fail(failure)
		_, err := d.DriveUntilBlocked(now, stIdle)
		require.NoError(t, err)
		now, _ = d.RequeueAt()
	}
	require.Equal(t, 2, delivered[provisioning.EventStoreFailed])
	require.Equal(t, nodes, delivered[provisioning.EventAttemptStarted])
}

// A hook may end its goroutine, as t.FailNow does. If it does so when it learns of a failed commit,
// another goroutine can go on driving.
func TestHookEndsItsGoroutineWhenTheStoreFails(t *testing.T) {
	store := &fakebackend.Store{}
	d, err := provisioning.NewClusterDriver(stShape(1, 1, "a"), provisioning.Config{Store: store, OnEvent: func(e provisioning.Event) {
		if e.Kind == provisioning.EventStoreFailed {
			runtime.Goexit()
		}
	}})
	require.NoError(t, err)
	store.Fail(errCut)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_, err := d.DriveNext(stNow, stIdle)
		t.Errorf("DriveNext has returned %v, although the hook ends its goroutine", err)
	}()
	<-ended
	require.EqualValues(t, 1, d.Stats().HookPanics)

	store.Fail(nil)
	submitted := 0
	_, err = d.DriveUntilBlocked(stNow.Add(time.Minute), stExecutor(func(provisioning.Effect) error {
		submitted++
		return nil
	}))
	require.NoError(t, err)
	require.Equal(t, 1, submitted)
}

// The template of a replaced node is deleted.
func TestUnusedTemplates(t *testing.T) {
	p := stRun(t, provisioning.RetryPolicy{})
	templates := func() (n int) {
		for r, err := range p.config.Store.Load(t.Context()) {
			require.NoError(t, err)
			if strings.HasPrefix(r.Key, "template/") {
				n++
			}
		}
		return n
	}
	for i, image := range []string{"a", "b", "c", "d"} {
		require.NoError(t, p.UpdateDesired(t.Context(), stShape(uint64(i+2), 1, image)))
		p.until(time.Hour)
		require.Equal(t, image, p.node().Record.Spec.Shape.Image)
		require.Equal(t, 1, templates())
		p.restart(stShape(1, 1, "a"))
	}
}

// A crash may leave templates that no record refers to. The next process deletes them in the order
// of their keys, so that its commit is the same in every run.
func TestUnusedTemplatesAreDeletedInOrder(t *testing.T) {
	store := &stStore{}
	stOpen(t, store, stShape(1, 0, "a"))
	var unused []string
	for _, image := range strings.Split("abcdefghijklmnop", "") {
		other := &fakebackend.Store{}
		_, err := stOpen(t, other, stShape(1, 1, image)).DriveUntilBlocked(stNow, stIdle)
		require.NoError(t, err)
		for record, err := range other.Load(t.Context()) {
			require.NoError(t, err)
			if strings.HasPrefix(record.Key, "template/") {
				require.NoError(t, store.Commit(t.Context(), []provisioning.Record{record}))
				unused = append(unused, record.Key)
			}
		}
	}
	require.Len(t, unused, 16)
	slices.Sort(unused)

	var deleted []string
	store.cut = func(changes []provisioning.Record) (int, error) {
		for _, change := range changes {
			if change.Value == nil {
				deleted = append(deleted, change.Key)
			}
		}
		return len(changes), nil
	}
	_, err := stOpen(t, store, stShape(2, 1, "z")).DriveUntilBlocked(stNow, stIdle)
	require.NoError(t, err)
	require.Equal(t, unused, deleted)
}

// Records that are whole but contradict each other are refused: two slots have the same
// attempt.
func TestContradictoryRecords(t *testing.T) {
	p := stRun(t, provisioning.RetryPolicy{})
	p.until(time.Minute)
	for r, err := range p.config.Store.Load(t.Context()) {
		require.NoError(t, err)
		if r.Key == "node/w-0" {
			copied := stSealed("node/w-1", r.Value[:len(r.Value)-4])
			require.NoError(t, p.config.Store.Commit(t.Context(), []provisioning.Record{copied}))
		}
	}
	_, err := provisioning.NewClusterDriver(stShape(1, 1, "a"), p.config)
	require.ErrorIs(t, err, provisioning.ErrStoreCorrupt)
	require.ErrorIs(t, err, provisioning.ErrInvalidState)
}

// An image is taken back, and the count grows. A commit in between was stored, but its
// answer was lost.
func TestTemplateThatComesBack(t *testing.T) {
	store := &stStore{}
	p := stStart(t, fakebackend.New(fakebackend.Config{}), provisioning.Config{Store: store}, stShape(1, 3, "a"))
	p.until(time.Hour)
	require.NoError(t, p.UpdateDesired(t.Context(), stShape(2, 3, "b")))
	p.until(time.Minute)
	require.NoError(t, p.UpdateDesired(t.Context(), stShape(3, 3, "a")))
	lost := false
	store.cut = func(changes []provisioning.Record) (int, error) {
		if !lost && slices.ContainsFunc(changes, func(r provisioning.Record) bool { return r.Value == nil && strings.HasPrefix(r.Key, "template/") }) {
			lost = true
			return len(changes), errCut
		}
		return len(changes), nil
	}
	p.until(100 * time.Millisecond)
	require.True(t, lost)
	require.NoError(t, p.UpdateDesired(t.Context(), stShape(4, 4, "a")))
	p.until(time.Hour)
	p.restart(stShape(4, 4, "a"))
}

// A Teardown is complete only when that is stored. Otherwise the store takes no other run.
func TestTeardownWaitsForTheStore(t *testing.T) {
	fake, store := fakebackend.New(fakebackend.Config{}), &stStore{}
	p := ltStart(t, fake, provisioning.ControllerConfig{Store: store}, 3)
	_ = p.run(time.Hour)
	failures := 0
	store.cut = func(changes []provisioning.Record) (int, error) {
		if failures < 3 && fake.LiveTotal() == 0 {
			failures++
			return 0, errCut
		}
		return len(changes), nil
	}
	require.NoError(t, p.Teardown(t.Context()))
	require.Equal(t, 3, failures)
	other := ltShape(1, 1)
	other.RunID = "another"
	stOpen(t, store, other)
}

// A run is torn down by a process that ends before its next pass. Its rollout had a spec
// that worked. The next run in the store must not fall back to that spec.
func TestNextRunForgetsTheRollouts(t *testing.T) {
	fake, store := fakebackend.New(fakebackend.Config{}), &fakebackend.Store{}
	shape := func(run provisioning.RunID, generation uint64, count int, image string) provisioning.ClusterShape {
		s := stShape(generation, count, image)
		s.RunID, s.Groups[0].Rollout = run, provisioning.Rollout{MaxUnavailable: 1, HaltAfter: 2}
		return s
	}
	p := stStart(t, fake, provisioning.Config{Store: store}, shape("first", 1, 3, "a"))
	p.until(time.Hour)
	require.NoError(t, p.UpdateDesired(t.Context(), shape("first", 2, 0, "a")))
	p.until(time.Hour)
	require.NoError(t, p.Teardown(t.Context()))

	fake.Script("w-0", provisioning.StartBootstrap, fakebackend.Repeat(4, fakebackend.Rejected())...)
	for range 2 {
		p = stStart(t, fake, provisioning.Config{Store: store}, shape("second", 1, 1, "b"))
		p.until(time.Hour)
	}
	for _, m := range fake.Machines() {
		require.Equal(t, provisioning.RunID("second"), m.Key.Run)
	}
	n, _ := p.Node("w-0")
	require.Equal(t, "b", n.Record.Spec.Shape.Image)
}
