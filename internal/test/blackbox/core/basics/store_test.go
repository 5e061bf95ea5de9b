package basics_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"flag"
	"hash/crc32"
	"os"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/sim/trace"
)

// stProcess is a driver with an executor over a fake provider. restart replaces
// both, as a new process does.
type stProcess struct {
	*provisioning.ClusterDriver
	t      testing.TB
	fake   *fakebackend.Backend
	config provisioning.Config
	x      *provisioning.Executor
}

func stStart(t testing.TB, fake *fakebackend.Backend, config provisioning.Config, shape provisioning.ClusterShape) *stProcess {
	p := &stProcess{t: t, fake: fake, config: config}
	p.restart(shape)
	return p
}

func (p *stProcess) restart(shape provisioning.ClusterShape) {
	d, err := provisioning.NewClusterDriver(shape, p.config)
	require.NoError(p.t, err)
	x, err := provisioning.NewExecutor(fakebackend.Drainer{Backend: p.fake}, provisioning.ExecutorConfig{Deliver: d.Deliver, Go: func(f func()) { f() }})
	require.NoError(p.t, err)
	p.ClusterDriver, p.x = d, x
}

// until drives until the fake's time is now plus d.
func (p *stProcess) until(d time.Duration) {
	end := p.fake.Now().Add(d)
	for {
		p.fake.AdvanceTo(p.fake.Now())
		p.TriggerIfDue(p.fake.Now())
		_, err := p.DriveUntilBlocked(p.fake.Now(), p.x)
		require.NoError(p.t, err)
		next := end
		if at, ok := p.RequeueAt(); ok && at.Before(next) {
			next = at
		}
		if at, ok := p.fake.NextDue(); ok && at.Before(next) {
			next = at
		}
		if !next.After(p.fake.Now()) && next.Equal(end) {
			return
		}
		p.fake.AdvanceTo(next)
	}
}

func stShape(generation uint64, count int, image string) provisioning.ClusterShape {
	return trace.Shape(generation, trace.Group{ID: "w", Count: count, Image: image})
}

// A driver continues with the machines of the last process. It buys none and
// destroys none.
func TestRestartKeepsTheMachines(t *testing.T) {
	store := &fakebackend.Store{}
	fake := fakebackend.New(fakebackend.Config{Inline: true, JoinAfter: 10 * time.Second})
	p := stStart(t, fake, provisioning.Config{Store: store}, stShape(1, 3, "a"))
	p.until(time.Minute)
	require.True(t, p.Converged(1))
	before := trace.JSON(p.Snapshot())

	fake.AdvanceTo(fake.Now().Add(72 * time.Hour))
	p.restart(stShape(1, 3, "a"))
	commits := store.Commits()
	p.until(time.Minute)
	require.True(t, p.Converged(1))
	require.Equal(t, before, trace.JSON(p.Snapshot()))
	require.Equal(t, commits, store.Commits(), "a settled cluster writes nothing")
	require.Equal(t, 3, fake.LiveTotal())

	require.NoError(t, p.Teardown(context.Background()))
	p.until(time.Minute)
	require.Zero(t, fake.LiveTotal())
}

// A node that finishes its work has no more time because of a restart. It is
// asked again at once.
func TestRestartKeepsDrainBy(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{Inline: true})
	config := provisioning.Config{Store: &fakebackend.Store{}, Drains: true, Retry: provisioning.RetryPolicy{DrainTimeout: 10 * time.Minute}}
	p := stStart(t, fake, config, stShape(1, 1, "a"))
	p.until(time.Minute)
	fake.Script("w-0", provisioning.DrainNode, fakebackend.Repeat(100, fakebackend.Busy())...)
	require.NoError(t, p.Teardown(t.Context()))
	p.until(4 * time.Minute)
	node, _ := p.Node("w-0")
	calls := fake.Calls("w-0", provisioning.DrainNode)
	require.Greater(t, calls, 3)

	p.restart(stShape(1, 1, "a"))
	p.until(6*time.Minute - time.Second)
	again, _ := p.Node("w-0")
	require.Equal(t, node.Retry.DrainBy, again.Retry.DrainBy)
	require.Greater(t, fake.Calls("w-0", provisioning.DrainNode), calls)
	require.Equal(t, 1, fake.LiveTotal())
	p.until(time.Second)
	require.Zero(t, fake.LiveTotal())
	require.Zero(t, p.Snapshot().Len())
}

// A process with a longer DrainTimeout gives running work more time. One with a shorter
// DrainTimeout takes none away.
func TestRestartWithAnotherDrainTimeout(t *testing.T) {
	for _, c := range []struct{ next, want time.Duration }{{6 * time.Hour, 6 * time.Hour}, {time.Minute, time.Hour}, {-1, time.Hour}} {
		fake := fakebackend.New(fakebackend.Config{Inline: true})
		fake.Script("w-0", provisioning.DrainNode, fakebackend.Repeat(1000, fakebackend.Busy())...)
		config := provisioning.Config{Store: &fakebackend.Store{}, Drains: true, Retry: provisioning.RetryPolicy{DrainTimeout: time.Hour}}
		p := stStart(t, fake, config, stShape(1, 1, "a"))
		p.until(time.Minute)
		require.NoError(t, p.Teardown(t.Context()))
		p.until(50 * time.Minute)

		p.config.Retry.DrainTimeout = c.next
		p.restart(stShape(1, 1, "a"))
		p.until(time.Minute)
		e, _ := p.Explain("w-0", fake.Now())
		require.Equal(t, 51*time.Minute, e.Now.Sub(e.Since))
		p.until(c.want - 51*time.Minute - time.Second)
		require.Equal(t, 1, fake.LiveTotal(), c.next)
		p.until(time.Second)
		require.Zero(t, fake.LiveTotal(), c.next)
	}
}

// The journal of a driver that continues from a store begins with its records, so
// that it can be replayed.
func TestJournalBeginsWithTheRecords(t *testing.T) {
	store := &fakebackend.Store{}
	fake := fakebackend.New(fakebackend.Config{Inline: true, JoinAfter: 10 * time.Second})
	p := stStart(t, fake, provisioning.Config{Store: store}, stShape(1, 3, "a"))
	p.until(5 * time.Second)
	require.False(t, p.Converged(1), "the bootstraps are running")

	var journal bytes.Buffer
	p.config.Journal = &journal
	p.restart(stShape(2, 2, "a"))
	store.Fail(errors.New("disk full"))
	p.until(time.Minute)
	store.Fail(nil)
	p.until(time.Minute)
	require.True(t, p.Converged(2))
	report, err := provisioning.Replay(&journal)
	require.NoError(t, err)
	require.NoError(t, report.Difference)
	require.Equal(t, trace.JSON(p.Snapshot()), trace.JSON(report.Driver.Snapshot()))
}

// While the store fails, nothing is submitted. Everything happens once it works
// again.
func TestNothingIsSubmittedWhileTheStoreFails(t *testing.T) {
	store := &fakebackend.Store{}
	full := errors.New("no space left on device")
	var events []provisioning.Event
	fake := fakebackend.New(fakebackend.Config{Inline: true})
	p := stStart(t, fake, provisioning.Config{Store: store, OnEvent: func(e provisioning.Event) { events = append(events, e) }}, stShape(1, 3, "a"))
	store.Fail(full)
	p.until(10 * time.Minute)
	require.Zero(t, fake.LiveTotal())
	require.NotEmpty(t, events)
	for _, e := range events {
		require.Equal(t, provisioning.EventStoreFailed, e.Kind, "%v", e)
		require.ErrorIs(t, e.Err, full)
		require.ErrorIs(t, e.Err, provisioning.ErrStore)
	}
	require.Less(t, len(events), 20, "commits are retried with a growing delay")
	require.Equal(t, fake.Now().Add(-10*time.Minute), p.Stats().StoreSince)
	e, ok := p.Explain("w-0", fake.Now())
	require.True(t, ok)
	require.Equal(t, "w-0: the call to create the machine waits for the store; in this state for 10m0s"+
		"; the store has confirmed no commit for 10m0s, the last error: no space left on device [R12 create-lease]", e.String())
	cluster := p.ExplainCluster(fake.Now())
	require.Equal(t, e.Since, cluster.Rules[0].Since)
	require.Equal(t, "generation 1: 0 of 3 ready; the store has confirmed no commit for 10m0s, the last error: no space left on device"+
		"; 3 like w-0: the call to create the machine waits for the store; in this state for 10m0s [R12 create-lease]", cluster.String())
	require.Equal(t, full.Error(), p.Stats().StoreError)
	require.Equal(t, "a commit to the store, which is retried", e.WaitingFor())
	require.ErrorIs(t, p.UpdateDesired(context.Background(), stShape(2, 9, "a")), full)
	require.EqualValues(t, 1, p.Generation())

	store.Fail(nil)
	require.NoError(t, p.UpdateDesired(context.Background(), stShape(1, 3, "a"))) // before the pass tries again
	e, _ = p.Explain("w-0", fake.Now())
	require.False(t, e.Since.IsZero())
	p.until(10 * time.Minute)
	require.True(t, p.Converged(1))
	require.Equal(t, 3, fake.LiveTotal())
	require.Zero(t, p.Stats().StoreSince)
	require.Empty(t, p.Stats().StoreError)
}

// OnEvent may update the shape when a commit has failed. It may also wait for a
// lock that another goroutine holds during an update.
func TestHookDuringAStoreFailure(t *testing.T) {
	store := &fakebackend.Store{}
	var d *provisioning.ClusterDriver
	var lock sync.Mutex
	told := 0
	d, err := provisioning.NewClusterDriver(stShape(1, 1, "a"), provisioning.Config{Store: store, OnEvent: func(e provisioning.Event) {
		lock.Lock()
		defer lock.Unlock()
		if e.Kind == provisioning.EventStoreFailed {
			told++
			require.ErrorIs(t, d.UpdateDesired(t.Context(), stShape(2, 1, "a")), provisioning.ErrStore)
		}
	}})
	require.NoError(t, err)
	store.Fail(errors.New("disk full"))
	updated := make(chan error)
	go func() {
		for range 100 {
			lock.Lock()
			if err := d.UpdateDesired(t.Context(), stShape(3, 1, "a")); !errors.Is(err, provisioning.ErrStore) {
				updated <- err
			}
			lock.Unlock()
		}
		close(updated)
	}()
	for i := range 100 {
		_, err := d.DriveUntilBlocked(stNow.Add(time.Duration(i)*time.Minute), stExecutor(func(provisioning.Effect) error { return nil }))
		require.NoError(t, err)
	}
	require.NoError(t, <-updated)
	require.Positive(t, told)
}

// Every operation is in the store before it is submitted. This includes an
// operation that gets the permit of a refused operation.
func TestStoredBeforeSubmitted(t *testing.T) {
	store := &fakebackend.Store{}
	config := provisioning.Config{Store: store, MaxInFlight: 1}
	d, err := provisioning.NewClusterDriver(stShape(1, 3, "a"), config)
	require.NoError(t, err)
	submitted := 0
	x := stExecutor(func(e provisioning.Effect) error {
		submitted++
		next, err := provisioning.NewClusterDriver(provisioning.ClusterShape{}, config)
		require.NoError(t, err)
		n, ok := next.Node(e.Key.Node)
		require.True(t, ok)
		require.Equal(t, e.Operation, n.Pending.ID)
		require.Equal(t, e.Kind, n.Pending.Kind)
		require.Greater(t, next.Snapshot().NextAttemptID, e.Key.Attempt)
		return errors.New("busy")
	})
	_, err = d.DriveUntilBlocked(stNow, x)
	require.NoError(t, err)
	require.Equal(t, 3, submitted)
}

var stNow = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

// stExecutor is an executor that only takes effects.
type stExecutor func(provisioning.Effect) error

func (x stExecutor) Submit(e provisioning.Effect) (bool, error) { return false, x(e) }
func (x stExecutor) Expire(id provisioning.OperationID) provisioning.Completion {
	return provisioning.Completion{Operation: id, Class: provisioning.ClassAmbiguous}
}
func (x stExecutor) Retire(provisioning.NodeAttemptID)   {}
func (x stExecutor) Running() []provisioning.RunningCall { return nil }

// An accepted shape, a pause and a teardown are in force in the next process, even
// if no pass has seen them.
func TestAcceptedIsNotForgotten(t *testing.T) {
	store := &fakebackend.Store{}
	start := func(shape provisioning.ClusterShape) (*provisioning.ClusterDriver, error) {
		return provisioning.NewClusterDriver(shape, provisioning.Config{Store: store})
	}
	first := stShape(1, 1, "a")
	d, err := start(first)
	require.NoError(t, err)
	require.NoError(t, d.UpdateDesired(t.Context(), stShape(3, 2, "b")))
	require.NoError(t, d.Pause(t.Context()))

	d, err = start(first)
	require.NoError(t, err)
	require.EqualValues(t, 3, d.Generation())
	require.True(t, d.Paused())
	require.NoError(t, d.PauseAll(t.Context()))
	d, err = start(first)
	require.NoError(t, err)
	require.True(t, d.Paused())
	require.Contains(t, d.ExplainCluster(stNow).String(), "no ready node is deleted")
	require.NoError(t, d.Pause(t.Context()))
	d, err = start(first)
	require.NoError(t, err)
	require.Contains(t, d.ExplainCluster(stNow).String(), "growth is paused")
	require.NoError(t, d.Resume(t.Context()))

	file := stShape(0, 1, "c") // without a generation
	d, err = start(file)
	require.NoError(t, err)
	require.EqualValues(t, 4, d.Generation())
	require.False(t, d.Paused())
	require.NoError(t, d.UpdateDesired(t.Context(), stShape(0, 5, "c")))
	require.EqualValues(t, 5, d.Generation())
	d, err = start(file)
	require.NoError(t, err)
	require.EqualValues(t, 5, d.Generation(), "an API has updated the shape since the file was read")

	other := stShape(9, 1, "a")
	other.RunID = "another"
	_, err = start(other)
	require.ErrorIs(t, err, provisioning.ErrRunChanged)
	_, err = start(stShape(0, -1, "a"))
	require.ErrorIs(t, err, provisioning.ErrInvalidShape)

	require.NoError(t, d.Teardown(t.Context()))
	require.EqualValues(t, 6, d.Generation())
	require.ErrorIs(t, d.UpdateDesired(t.Context(), stShape(100, 7, "a")), provisioning.ErrTeardown)
	_, err = start(stShape(99, 7, "a"))
	require.ErrorIs(t, err, provisioning.ErrTeardown, "nothing is left to tear down, and nothing would be rented")
	d, err = start(other)
	require.NoError(t, err, "the run is over")
	require.EqualValues(t, 9, d.Generation())
}

// Slots tell since when they have not been ready, over all attempts and processes.
func TestNotReadySince(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{Inline: true, JoinAfter: time.Minute})
	p := stStart(t, fake, provisioning.Config{Store: &fakebackend.Store{}}, stShape(1, 2, "a"))
	down := func(slot provisioning.LogicalNodeID) time.Duration {
		e, ok := p.Explain(slot, fake.Now())
		require.True(t, ok)
		if e.NotReadySince.IsZero() {
			return 0
		}
		return e.Now.Sub(e.NotReadySince)
	}
	p.until(30 * time.Second)
	require.Equal(t, 30*time.Second, down("w-0"), "since the shape was accepted")
	p.until(time.Minute)
	require.Zero(t, down("w-0"))

	fake.Script("w-1", provisioning.CreateLease, fakebackend.Repeat(1000, fakebackend.OutOfCapacity())...)
	p.Deliver(provisioning.Observation{Kind: provisioning.NodeLost, Node: "w-1", Attempt: 2})
	p.until(time.Hour)
	p.restart(stShape(1, 2, "a"))
	p.until(time.Hour)
	node, _ := p.Node("w-1")
	require.Greater(t, node.Retry.EarlierAttempts, uint32(100))
	require.Equal(t, 2*time.Hour, down("w-1"))
	e, _ := p.Explain("w-1", fake.Now())
	require.Regexp(t, `; \d{3} attempts in a row ended this way; not ready for 2h0m0s`, e.String(), "the store keeps that, too")

	// The wait of a slot begins again if it was not desired in between.
	require.NoError(t, p.UpdateDesired(t.Context(), stShape(2, 1, "a")))
	fake.Script("w-1", provisioning.DestroyLease, fakebackend.Repeat(1000, fakebackend.Rejected())...)
	p.until(time.Minute)
	require.NoError(t, p.UpdateDesired(t.Context(), stShape(3, 2, "a")))
	p.until(5 * time.Minute)
	require.Equal(t, 5*time.Minute, down("w-1"))
	fake.ClearScripts()
	p.until(3 * time.Minute)
	require.Zero(t, down("w-1"))

	// A slot that waits for its first attempt waits, too.
	require.NoError(t, p.Pause(t.Context()))
	require.NoError(t, p.UpdateDesired(t.Context(), stShape(4, 3, "a")))
	p.until(time.Hour)
	require.NoError(t, p.UpdateDesired(t.Context(), stShape(5, 4, "b")))
	p.until(time.Minute)
	require.Equal(t, [2]time.Duration{61 * time.Minute, time.Minute}, [2]time.Duration{down("w-2"), down("w-3")})
	require.Zero(t, down("w-0"), "outdated, and works")
	fake.Script("w-2", provisioning.CreateLease, fakebackend.Repeat(1000, fakebackend.OutOfCapacity())...)
	require.NoError(t, p.Resume(t.Context()))
	p.until(time.Minute)
	require.Equal(t, 62*time.Minute, down("w-2"))
}

// A process that is started without a shape keeps the machines. Only a list of no
// groups says that there are none.
func TestRestartWithoutAShape(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{Inline: true, Start: stNow})
	p := stStart(t, fake, provisioning.Config{Store: &fakebackend.Store{}}, stShape(1, 3, "a"))
	p.until(time.Hour)
	require.Equal(t, 3, fake.LiveTotal())
	p.restart(provisioning.ClusterShape{})
	p.until(time.Hour)
	require.Equal(t, 3, fake.LiveTotal())
	p.restart(provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{}})
	p.until(time.Hour)
	require.Zero(t, fake.LiveTotal())
}

// With a new shape, GroupRetry may name a group of that shape or of the stored one. It may
// name any group if the service sets the groups later.
func TestGroupRetryOfAStoredGroup(t *testing.T) {
	config := provisioning.ControllerConfig{Shape: stShape(1, 1, "a"), Store: &fakebackend.Store{}, Backend: fakebackend.New(fakebackend.Config{})}
	c, err := provisioning.NewController(config)
	require.NoError(t, err)
	require.NoError(t, c.Update(t.Context(), func(s *provisioning.ClusterShape) {
		s.Groups = append(s.Groups, provisioning.NodeGroupSpec{GroupID: "later"})
	}))
	config.GroupRetry = map[provisioning.NodeGroupID]provisioning.RetryPolicy{"w": {}, "later": {}}
	_, err = provisioning.NewController(config)
	require.NoError(t, err)
	config.GroupRetry["latr"] = provisioning.RetryPolicy{}
	_, err = provisioning.NewController(config)
	require.NoError(t, err, "a service that has started once must start again")
	config.Shape = stShape(2, 2, "a")
	_, err = provisioning.NewController(config)
	require.ErrorIs(t, err, provisioning.ErrInvalidConfig)
	require.ErrorContains(t, err, `"latr"`)
	replica := config
	replica.Overlap = time.Minute
	_, err = provisioning.NewController(replica)
	require.NoError(t, err)
	config.Shape = provisioning.ClusterShape{}
	_, err = provisioning.NewController(config)
	require.NoError(t, err)
}

// stRun starts a cluster of one node whose bootstrap reports nothing by itself.
func stRun(t *testing.T, policy provisioning.RetryPolicy) *stProcess {
	fake := fakebackend.New(fakebackend.Config{Inline: true, ManualBootstrap: true, Start: stNow})
	return stStart(t, fake, provisioning.Config{Store: &fakebackend.Store{}, Retry: policy}, stShape(1, 1, "a"))
}

func (p *stProcess) node() provisioning.ManagedNode {
	n, ok := p.Node("w-0")
	require.True(p.t, ok)
	return n
}

// The deadline of a bootstrap stands still while no process runs, except for the
// first minute of each gap.
func TestStageDeadlineAcrossRestarts(t *testing.T) {
	policy := provisioning.RetryPolicy{BootstrapTimeout: 10 * time.Minute}
	p := stRun(t, policy)
	p.until(6 * time.Minute)
	require.Equal(t, provisioning.StageBootstrapRunning, p.node().Record.Stage)
	for range 3 { // the process crashes within the first commits after a long time
		p.fake.AdvanceTo(p.fake.Now().Add(time.Hour))
		p.restart(stShape(1, 1, "a"))
		_, err := p.DriveNext(p.fake.Now(), p.x)
		require.NoError(t, err)
	}
	p.until(50 * time.Second)
	require.EqualValues(t, 1, p.node().Attempt)
	p.until(30 * time.Second)
	require.EqualValues(t, 2, p.node().Attempt, "7 minutes of running time and a minute of each gap are over")

	p = stRun(t, policy)
	for range 40 { // a process that is killed every 20 seconds
		p.until(20 * time.Second)
		p.restart(stShape(1, 1, "a"))
	}
	require.EqualValues(t, 2, p.node().Attempt, "the bootstrap was silent for 13 minutes")
}

// The time that a pause has held a node back is not forgotten.
func TestPauseAcrossARestart(t *testing.T) {
	p := stRun(t, provisioning.RetryPolicy{BootstrapTimeout: 10 * time.Minute})
	p.fake.Script("w-0", provisioning.StartBootstrap, fakebackend.Ambiguous())
	p.until(0)
	require.NoError(t, p.Pause(t.Context()))
	p.until(2 * time.Hour) // the next start is held back
	require.EqualValues(t, 1, p.node().Attempt)
	p.restart(stShape(1, 1, "a"))
	require.NoError(t, p.Resume(t.Context()))
	p.until(time.Minute)
	require.EqualValues(t, 1, p.node().Attempt)
	require.Equal(t, provisioning.StageBootstrapRunning, p.node().Record.Stage)
}

// The caller may change its shape after an update. A later commit, such as that of a
// pause, stores the accepted one.
func TestStoredShapeIsACopy(t *testing.T) {
	shape := stShape(1, 3, "a")
	p := stStart(t, fakebackend.New(fakebackend.Config{}), provisioning.Config{Store: &fakebackend.Store{}}, shape)
	changed := func() {
		shape.Groups[0].Count = 0
		require.NoError(t, p.Pause(t.Context()))
		p.restart(stShape(1, 3, "a"))
		require.Len(t, p.Plan(p.fake.Now()).Actions, 3)
		require.NoError(t, p.Resume(t.Context()))
	}
	changed()
	shape = stShape(2, 3, "b")
	require.NoError(t, p.UpdateDesired(t.Context(), shape))
	changed()
}

// A restart is no failure: five deploys during a cancel do not reach CancelLimit.
func TestRestartIsNoFailure(t *testing.T) {
	p := stRun(t, provisioning.RetryPolicy{CancelLimit: 5})
	p.until(time.Minute)
	hang := stExecutor(func(provisioning.Effect) error { return nil })
	require.NoError(t, p.UpdateDesired(t.Context(), stShape(2, 0, "a")))
	for range 9 {
		_, err := p.DriveUntilBlocked(p.fake.Now(), hang)
		require.NoError(t, err)
		n := p.node()
		require.Equal(t, provisioning.CancelBootstrap, n.Pending.Kind)
		require.Zero(t, n.Retry.CancelsFailed)
		require.Zero(t, n.Retry.CleanupFailures)
		p.restart(stShape(2, 0, "a"))
	}
	p.until(time.Minute)
	require.Zero(t, p.fake.LiveTotal())
}

// An adopted bootstrap keeps its position in the output.
func TestOutputPositionsAcrossARestart(t *testing.T) {
	p := stRun(t, provisioning.RetryPolicy{})
	p.until(time.Second)
	session := p.node().ActiveBootstrap
	p.Deliver(provisioning.Observation{Kind: provisioning.BootstrapProgress, Node: "w-0", Attempt: 1, Session: session,
		Stage: provisioning.BootstrapStageSSHReady, StdoutSequence: 7, StderrSequence: 8})
	p.until(time.Second)
	p.restart(stShape(1, 1, "a"))
	p.until(time.Second)
	n := p.node()
	require.Equal(t, session, n.ActiveBootstrap)
	require.EqualValues(t, 7, n.Record.Bootstrap.LastStdoutSequence)
	require.EqualValues(t, 8, n.Record.Bootstrap.LastStderrSequence)
	require.Equal(t, 1, p.fake.Created("w-0"))
}

// If the store fails for longer than a call may take, the create is not lost and
// not sent twice. One whose slot is given up meanwhile is not sent at all.
func TestLongOutageOfTheStore(t *testing.T) {
	for _, count := range []int{1, 0} {
		p := stRun(t, provisioning.RetryPolicy{})
		store := p.config.Store.(*fakebackend.Store)
		store.Fail(errors.New("disk full"))
		p.until(time.Hour)
		require.Zero(t, p.fake.LiveTotal())
		store.Fail(nil)
		require.NoError(t, p.UpdateDesired(t.Context(), stShape(2, count, "a")))
		p.until(5 * time.Minute)
		require.Equal(t, count, p.fake.Created("w-0"))
		require.Equal(t, count, p.fake.LiveTotal())
	}
}

// A template whose commit failed is stored again.
func TestTemplateOfAFailedCommit(t *testing.T) {
	p := stRun(t, provisioning.RetryPolicy{})
	p.until(time.Minute)
	store := p.config.Store.(*fakebackend.Store)
	require.NoError(t, p.UpdateDesired(t.Context(), stShape(2, 2, "b"))) // w-1 begins at once
	store.Fail(errors.New("disk full"))
	p.until(time.Minute)
	store.Fail(nil)
	p.until(10 * time.Minute)
	require.Equal(t, "b", p.node().Record.Spec.Shape.Image)
	p.restart(stShape(2, 2, "b"))
	require.Equal(t, "b", p.node().Record.Spec.Shape.Image)
}

// If the store is broken for good, a teardown still gives every machine back.
func TestVolatile(t *testing.T) {
	p := stRun(t, provisioning.RetryPolicy{})
	p.until(time.Minute)
	store := p.config.Store.(*fakebackend.Store)
	store.Fail(errors.New("i/o error"))
	p.config.Store = provisioning.Volatile(store)
	p.restart(stShape(1, 1, "a"))
	require.NoError(t, p.UpdateDesired(t.Context(), stShape(2, 5, "a")))
	p.until(time.Minute)
	require.Equal(t, 1, p.fake.LiveTotal(), "it rents nothing that it could forget")
	e, _ := p.Explain("w-1", p.fake.Now())
	require.Contains(t, e.String(), "w-1: paused before its first attempt, because the store is volatile")
	require.Equal(t, "a start with a store that is not volatile", e.WaitingFor())
	require.NoError(t, p.Teardown(t.Context()))
	p.until(time.Minute)
	require.Zero(t, p.fake.LiveTotal())
}

// Without a RunID a cluster gets a new one, and keeps it in its store.
func TestNewRunID(t *testing.T) {
	shape := provisioning.ClusterShape{}
	run := func(store provisioning.Store) provisioning.RunID {
		c, err := provisioning.NewController(provisioning.ControllerConfig{Shape: shape, Store: store, Backend: trace.Steady{}})
		require.NoError(t, err)
		return c.Status().RunID
	}
	require.NotEqual(t, run(provisioning.NoStore), run(provisioning.NoStore))
	store := &fakebackend.Store{}
	require.Equal(t, run(store), run(store))
	require.Regexp(t, `^run-[a-z2-7]{26}$`, provisioning.NewRunID())
}

// stGolden has the records of a cluster as the release wrote them. Add a file for
// each release, and never change one.
const stGolden = "../../../../../testdata/store-format-1.json"

var stUpdate = flag.Bool("update-store", false, "write "+stGolden+" again: only before the release of its format")

// A driver opens the stores of all releases. With the same shape it has nothing to
// do.
func TestGoldenStore(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{Inline: true, Start: stNow})
	if *stUpdate {
		p := stStart(t, fake, provisioning.Config{Store: &fakebackend.Store{}}, stShape(1, 3, "a"))
		p.until(time.Minute)
		var records []provisioning.Record
		for r, err := range p.config.Store.Load(t.Context()) {
			require.NoError(t, err)
			records = append(records, r)
		}
		text, err := json.MarshalIndent(records, "", "\t")
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(stGolden, append(text, '\n'), 0o644))
	}
	text, err := os.ReadFile(stGolden)
	require.NoError(t, err)
	var records []provisioning.Record
	require.NoError(t, json.Unmarshal(text, &records))
	store := &fakebackend.Store{}
	require.NoError(t, store.Commit(t.Context(), records))
	d, err := provisioning.NewClusterDriver(stShape(1, 3, "a"), provisioning.Config{Store: store})
	require.NoError(t, err)
	_, err = d.DriveUntilBlocked(stNow.Add(24*time.Hour), stExecutor(func(e provisioning.Effect) error {
		require.Fail(t, "nothing is to be done", "%v", e)
		return nil
	}))
	require.NoError(t, err)
	require.True(t, d.Converged(1))
	require.Equal(t, 2, store.Commits(), "the first pass only raises the format")
}

// stRich has the records of a cluster in which much goes on, and the state that a driver
// reads from them.
const stRich = "../../../../../testdata/store-format-1-rich.json"

// Each field of a record keeps its number.
func TestGoldenStoreOfABusyCluster(t *testing.T) {
	var golden struct {
		Records []provisioning.Record
		State   json.RawMessage
	}
	read := func() []byte {
		store := &fakebackend.Store{}
		require.NoError(t, store.Commit(t.Context(), golden.Records))
		d, err := provisioning.NewClusterDriver(provisioning.ClusterShape{RunID: "r"}, provisioning.Config{Store: store})
		require.NoError(t, err)
		state, err := json.MarshalIndent(d.Snapshot(), "\t", "\t")
		require.NoError(t, err)
		return state
	}
	if *stUpdate {
		golden.Records = stBusyCluster(t)
		golden.State = read()
		text, err := json.MarshalIndent(golden, "", "\t")
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(stRich, append(text, '\n'), 0o644))
	}
	text, err := os.ReadFile(stRich)
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(text, &golden))
	for _, part := range []string{`"drainBy"`, `"loss"`, `"leaseEndsAt"`, `"orphan"`, `"halted": 1`, `"reason"`, `"readyAt"`, `"ambiguous"`, `"restartAt"`,
		`"stageDeadline"`, `"failedReason"`} {
		require.Contains(t, string(golden.State), part)
	}
	require.Equal(t, string(golden.State), string(read()))
}

// stBusyCluster returns the records of a cluster with a halted rollout and a pause. One
// node finishes its work, another seems lost, and a third loses its machine soon. Other
// slots have an orphan, a create with an unknown outcome, a failure and a bootstrap.
func stBusyCluster(t *testing.T) (records []provisioning.Record) {
	fake := fakebackend.New(fakebackend.Config{Class: fakebackend.Label, JoinAfter: time.Minute, OnCall: func(c fakebackend.Call) fakebackend.Outcome {
		switch {
		case c.Kind == provisioning.StartBootstrap && c.Spec.Shape.Image == "bad":
			return fakebackend.Rejected()
		case c.Kind == provisioning.DrainNode:
			return fakebackend.Busy()
		case c.Kind == provisioning.DestroyLease && c.Key.Node == "w-9", c.Kind == provisioning.CreateLease && c.Key.Node == "x-0":
			return fakebackend.Ambiguous()
		case c.Kind == provisioning.CreateLease && c.Key.Node == "x-1":
			return fakebackend.OutOfCapacity()
		case c.Kind == provisioning.StartBootstrap && c.Key.Node == "x-2":
			return fakebackend.NoJoin()
		}
		return c.Outcome
	}})
	store := &fakebackend.Store{}
	p := ltStart(t, fake, provisioning.ControllerConfig{Store: store, Backend: fakebackend.Drainer{Backend: fake}}, 4)
	require.NoError(t, p.run(time.Hour))
	fake.Add(ltKey("w-9", 2)) // an attempt that is over
	change := func(f func(*provisioning.ClusterShape)) {
		require.NoError(t, p.Update(t.Context(), f))
		require.NoError(t, p.run(20*time.Minute))
	}
	change(func(s *provisioning.ClusterShape) {
		s.Groups[0].Shape.Image, s.Groups[0].Rollout = "bad", provisioning.Rollout{Surge: 1, HaltAfter: 1}
	})
	change(func(s *provisioning.ClusterShape) {
		s.Groups[0].Count = 3
		s.Groups = append(s.Groups, provisioning.NodeGroupSpec{GroupID: "x", Provider: "fake", Count: 3})
	})
	require.NoError(t, p.Pause(t.Context()))
	p.Deliver(provisioning.Observation{Kind: provisioning.NodeSuspected, Node: "w-0", Attempt: 1, Reason: "no heartbeat"})
	p.Deliver(provisioning.Observation{Kind: provisioning.LeaseEnds, Node: "w-1", Attempt: 2, At: fake.Now().Add(time.Hour)})
	require.NoError(t, p.run(time.Second))
	for record, err := range store.Load(t.Context()) {
		require.NoError(t, err)
		records = append(records, record)
	}
	return records
}

// The first stores do not say since when a slot has not been ready. It counts from the
// start of the process that reads them.
func TestNotReadySinceOfAnOldStore(t *testing.T) {
	text, err := os.ReadFile("../../../../../testdata/store-format-1-unready.json")
	require.NoError(t, err)
	var records []provisioning.Record
	require.NoError(t, json.Unmarshal(text, &records))
	store := &fakebackend.Store{}
	require.NoError(t, store.Commit(t.Context(), records))
	d, err := provisioning.NewClusterDriver(stShape(1, 4, "a"), provisioning.Config{Store: store})
	require.NoError(t, err)
	start := stNow.Add(24 * time.Hour)
	for _, now := range []time.Time{start, start.Add(time.Second)} {
		_, err = d.DriveUntilBlocked(now, stExecutor(func(provisioning.Effect) error { return nil }))
		require.NoError(t, err)
	}
	down := 0
	for n := range d.Snapshot().All() {
		e, ok := d.Explain(n.Record.Node, start.Add(time.Hour))
		require.True(t, ok)
		if n.Record.Ready {
			require.Zero(t, e.NotReadySince)
			continue
		}
		down++
		require.Equal(t, start, e.NotReadySince, "%v", e)
		require.NotContains(t, e.String(), "attempt ended", "%v", e)
	}
	require.Equal(t, 3, down)
}

// stSealed returns a record with the checksum that a driver expects.
func stSealed(key string, value []byte) provisioning.Record {
	sum := crc32.Checksum(append([]byte(key), value...), crc32.MakeTable(crc32.Castagnoli))
	return provisioning.Record{Key: key, Value: binary.BigEndian.AppendUint32(slices.Clone(value), sum)}
}

// A later format is refused, and nothing is written.
func TestLaterFormat(t *testing.T) {
	text, err := os.ReadFile(stGolden)
	require.NoError(t, err)
	var records []provisioning.Record
	require.NoError(t, json.Unmarshal(text, &records))
	for i, r := range records {
		if r.Key == "format" {
			records[i] = stSealed(r.Key, []byte{2, 7}) // field 1 is the number 7
		}
	}
	store := &fakebackend.Store{}
	require.NoError(t, store.Commit(t.Context(), records))
	_, err = provisioning.NewClusterDriver(stShape(1, 3, "a"), provisioning.Config{Store: store})
	require.ErrorIs(t, err, provisioning.ErrStoreVersion)
	require.Equal(t, 1, store.Commits())
}

// A damaged record gives a typed error, whatever byte is changed, lost or added.
func TestDamagedRecords(t *testing.T) {
	p := stRun(t, provisioning.RetryPolicy{})
	p.until(time.Minute)
	var records []provisioning.Record
	for r, err := range p.config.Store.Load(t.Context()) {
		require.NoError(t, err)
		records = append(records, r)
	}
	require.Greater(t, len(records), 4)
	open := func(changed []provisioning.Record) error {
		store := &fakebackend.Store{}
		require.NoError(t, store.Commit(t.Context(), changed))
		_, err := provisioning.NewClusterDriver(stShape(1, 1, "a"), provisioning.Config{Store: store})
		return err
	}
	require.NoError(t, open(records))
	for i, r := range records {
		for at := range r.Value {
			for _, value := range [][]byte{
				slices.Concat(r.Value[:at], []byte{r.Value[at] ^ 1<<(at%8)}, r.Value[at+1:]),
				append([]byte{}, r.Value[:at]...),
				slices.Concat(r.Value[:at], []byte{0}, r.Value[at:]),
			} {
				changed := slices.Clone(records)
				changed[i].Value = value
				require.ErrorIs(t, open(changed), provisioning.ErrStoreCorrupt, "%s, byte %d", r.Key, at)
			}
		}
	}
}

// stFollower is a backend that is asked to report again.
type stFollower struct {
	trace.Steady
	follow func(provisioning.FollowRequest) error
}

func (b stFollower) Follow(_ context.Context, req provisioning.FollowRequest) error {
	return b.follow(req)
}

// After a restart, the backend is asked once to report on each ready node, and again
// if it fails. It may say that the machine is lost.
func TestFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		calls := map[provisioning.ExternalKey]int{}
		backend := stFollower{follow: func(req provisioning.FollowRequest) error {
			mu.Lock()
			defer mu.Unlock()
			calls[req.Key]++
			switch {
			case req.Key.Node == "w-0" && calls[req.Key] < 3:
				return errors.New("not now")
			case req.Key.Node == "w-1":
				return provisioning.LeaseLost(errors.New("gone"))
			}
			return nil
		}}
		config := provisioning.ControllerConfig{Shape: stShape(1, 3, "a"), Store: &fakebackend.Store{}, Backend: provisioning.ByProvider{"fake": backend}}
		live := func() {
			c, err := provisioning.NewController(config)
			require.NoError(t, err)
			ctx, stop := context.WithTimeout(t.Context(), time.Hour)
			defer stop()
			require.NoError(t, c.Run(ctx))
			require.True(t, c.Status().Converged)
			_, err = c.Close(t.Context())
			require.NoError(t, err)
		}
		live()
		require.Empty(t, calls, "their bootstraps report themselves")
		live()
		require.Len(t, calls, 3)
		key := func(slot provisioning.LogicalNodeID, attempt provisioning.NodeAttemptID) provisioning.ExternalKey {
			return provisioning.ExternalKey{Run: trace.Run, Node: slot, Attempt: attempt}
		}
		require.Greater(t, calls[key("w-1", 2)], 1, "asked again until it is replaced")
		delete(calls, key("w-1", 2))
		require.Equal(t, map[provisioning.ExternalKey]int{key("w-0", 1): 3, key("w-2", 3): 1}, calls)
	})
}

// A stored shape that the backend does not accept any more does not keep the service
// from starting with a better one.
func TestStoredShapeIsNotValidatedAgain(t *testing.T) {
	store := &fakebackend.Store{}
	refused := ""
	config := provisioning.Config{Store: store, ValidateGroup: func(g provisioning.NodeGroupSpec) []provisioning.ShapeFault {
		if g.Shape.Image == refused {
			return []provisioning.ShapeFault{{Field: "shape.image", Problem: "is gone"}}
		}
		return nil
	}}
	_, err := provisioning.NewClusterDriver(stShape(1, 1, "a"), config)
	require.NoError(t, err)
	refused = "a"
	_, err = provisioning.NewClusterDriver(stShape(2, 1, "a"), config)
	require.ErrorIs(t, err, provisioning.ErrInvalidShape)
	d, err := provisioning.NewClusterDriver(stShape(2, 1, "b"), config)
	require.NoError(t, err)
	require.EqualValues(t, 2, d.Generation())
	require.ErrorIs(t, d.UpdateDesired(t.Context(), stShape(3, 1, "a")), provisioning.ErrInvalidShape)
}

// stHanging is a Follower whose calls hang until their ctx is done.
type stHanging struct {
	trace.Steady
	follow func(ctx context.Context, req provisioning.FollowRequest) error
}

func (b stHanging) Follow(ctx context.Context, req provisioning.FollowRequest) error {
	return b.follow(ctx, req)
}

// At most 64 calls of Follow run at once. Calls that hang end at their deadline, so that
// every node is followed.
func TestFollowHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		running, most, nodes := 0, 0, map[provisioning.LogicalNodeID]bool{}
		config := provisioning.ControllerConfig{Shape: stShape(1, 100, "a"), Store: &fakebackend.Store{}}
		for _, config.Backend = range []provisioning.EffectBackend{trace.Steady{}, stHanging{follow: func(ctx context.Context, req provisioning.FollowRequest) error {
			mu.Lock()
			running++
			most, nodes[req.Key.Node] = max(most, running), true
			mu.Unlock()
			<-ctx.Done()
			mu.Lock()
			defer mu.Unlock()
			running--
			return ctx.Err()
		}}} {
			c, err := provisioning.NewController(config)
			require.NoError(t, err)
			ctx, stop := context.WithTimeout(t.Context(), time.Hour)
			defer stop()
			require.NoError(t, c.Run(ctx))
			_, err = c.Close(t.Context())
			require.NoError(t, err)
		}
		require.Len(t, nodes, 100)
		require.Equal(t, 64, most)
	})
}

// The summary counts the machines of the last process before the first pass.
func TestStatusAfterARestart(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{Inline: true, JoinAfter: 10 * time.Second})
	fake.Script("w-1", provisioning.StartBootstrap, fakebackend.NoJoin())
	p := stStart(t, fake, provisioning.Config{Store: &fakebackend.Store{}}, stShape(1, 2, "a"))
	p.until(time.Minute)
	c, err := provisioning.NewController(provisioning.ControllerConfig{Shape: stShape(1, 2, "a"), Store: p.config.Store, Backend: fake})
	require.NoError(t, err)
	require.Len(t, c.Billed(), 2)
	s := c.Status()
	require.Equal(t, []int{1, 2, 2}, []int{s.Ready, s.Desired, s.Billed})
}

// The journal of a driver under Volatile can be replayed.
func TestJournalUnderVolatile(t *testing.T) {
	p := stRun(t, provisioning.RetryPolicy{})
	p.until(time.Minute)
	var journal bytes.Buffer
	p.config.Journal, p.config.Store = &journal, provisioning.Volatile(p.config.Store)
	p.restart(stShape(1, 1, "a"))
	require.NoError(t, p.UpdateDesired(t.Context(), stShape(2, 4, "b")))
	p.until(time.Minute)
	report, err := provisioning.Replay(&journal)
	require.NoError(t, err)
	require.NoError(t, report.Difference)
	require.Equal(t, trace.JSON(p.Snapshot()), trace.JSON(report.Driver.Snapshot()))
}

// Nodes are read while they are stored. The race detector watches this.
func TestStatusDuringCommits(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{Start: time.Now()})
	go fake.Run(t.Context())
	controller, err := provisioning.NewController(provisioning.ControllerConfig{Backend: fake, Store: new(fakebackend.Store), Shape: stShape(1, 300, "v1")})
	require.NoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- controller.Run(ctx) }()
	for !controller.Status().Converged {
		controller.Explain("w-7")
	}
	stop()
	require.NoError(t, <-ended)
}
