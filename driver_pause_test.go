package provisioning

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning/internal/test/verify"
)

// A pause of any length ends no attempt: while the next operation of a node is
// stopped, its stage deadline stands still, and nothing wakes the driver.
func TestPauseStopsTheStageDeadline(t *testing.T) {
	s := newDriverStory(t, Config{}, groupWithImage("w", 1, "v1"))
	s.climb(LookupEndpoint)
	s.d.Pause(context.Background())
	s.d.Pause(context.Background())
	lookup := requireLastEffect(t, s.x, LookupEndpoint)
	s.drive()
	require.Equal(t, lookup.Operation, mustFindNode(t, s.d, "w-0").Pending.ID, "what is in flight goes on")
	s.now = s.now.Add(time.Minute)
	s.d.Deliver(completionObserved(lookup, successOf(lookup)))
	s.drive()
	m := mustFindNode(t, s.d, "w-0")
	require.Equal(t, StageEndpointKnown, m.Record.Stage, "and is folded")
	require.Nil(t, m.Pending)
	require.Len(t, s.x.submitted, 2)
	_, some := s.d.RequeueAt()
	require.False(t, some)
	require.Equal(t, "w-0: paused before the call to start the boot; not ready for 1m0s [R16 start-bootstrap]", explanationOf(t, s.d, "w-0", s.now))

	s.now = s.now.Add(48 * time.Hour)
	require.False(t, s.d.TriggerIfDue(s.now))
	s.d.Trigger()
	require.Equal(t, 1, mustDrive(t, s.d, s.now, s.x), "no spin")
	e, _ := s.d.Explain("w-0", s.now)
	require.True(t, e.Paused)
	require.Equal(t, s.d.Clock(s.now).Add(DefaultBootstrapTimeout), e.EndsAt)
	s.d.Resume(context.Background())
	require.Equal(t, "w-0: will start the boot; not ready for 48h1m0s [R16 start-bootstrap]", explanationOf(t, s.d, "w-0", s.now))
	s.drive()
	requireLastEffect(t, s.x, StartBootstrap)
	require.Equal(t, s.d.Clock(s.now).Add(DefaultBootstrapTimeout), mustFindNode(t, s.d, "w-0").Retry.StageDeadline)
}

// The deadline stands still even if the node gets an observation after it.
func TestPauseStopsTheStageDeadlineOfWhoSpeaks(t *testing.T) {
	s := newDriverStory(t, Config{}, groupWithImage("w", 1, "v1"))
	s.climb(StartBootstrap)
	s.end(StartBootstrap, ClassNone)
	s.d.Pause(context.Background())
	s.say(Observation{Kind: SwactorJoined, Swactor: "agent"})
	require.Equal(t, "w-0: paused before the call to confirm the join [R14 observe-convergence]", explanationOf(t, s.d, "w-0", s.now))
	s.now = s.now.Add(48 * time.Hour)
	s.say(Observation{Kind: BootstrapProgress, Stage: BootstrapStageSSHReady, StdoutSequence: 7})
	m := mustFindNode(t, s.d, "w-0")
	require.Equal(t, uint64(7), m.Record.Bootstrap.LastStdoutSequence)
	require.Equal(t, StageSwactorJoined, m.Record.Stage)
	s.d.Resume(context.Background())
	s.drive()
	s.end(BootstrapConvergenceObserved, ClassNone)
	require.True(t, mustFindNode(t, s.d, "w-0").Record.Ready)
}

// A pause does not stop a running bootstrap, so its deadline runs on.
func TestPauseLeavesARunningBootstrapItsDeadline(t *testing.T) {
	s := newDriverStory(t, Config{}, groupWithImage("w", 1, "v1"))
	s.climb(StartBootstrap)
	s.d.Pause(context.Background())
	s.end(StartBootstrap, ClassNone)
	at, some := s.d.RequeueAt()
	require.True(t, some)
	require.True(t, at.Equal(s.now.Add(DefaultBootstrapTimeout)))
	s.now = at
	s.drive()
	requireLastEffect(t, s.x, CancelBootstrap)
	s.end(CancelBootstrap, ClassNone)
	s.end(DestroyLease, ClassNone) // the cleanup continues
	at, _ = s.d.RequeueAt()
	s.now = at
	s.drive()
	require.Equal(t, "w-0: paused before a fresh attempt; the last attempt ended: the bootstrap did not finish in time; not ready for 30m1s [R2 restart]", explanationOf(t, s.d, "w-0", s.now))
	requireLastEffect(t, s.x, DestroyLease)
	s.d.Resume(context.Background())
	s.drive()
	requireLastEffect(t, s.x, CreateLease)
}

// During a pause, ready nodes are not replaced, undesired nodes are deleted,
// and new nodes wait.
func TestPauseDuringAnUpdate(t *testing.T) {
	d := newTestDriver(t, Config{MaxInFlight: 2}, groupWithImage("w", 3, "v1"))
	x := &scriptedExecutor{}
	succeedAtOnce(d, x)
	mustDrive(t, d, driverEpoch, x)
	takeSubmitted(x)
	d.Pause(context.Background())
	require.NoError(t, d.UpdateDesired(context.Background(), driverShape(2, groupWithImage("a", 1, "v1"), groupWithImage("w", 2, "v2"))))
	mustDrive(t, d, driverEpoch, x)
	require.Equal(t, []string{"w-2 DestroyLease"}, takeSubmitted(x))
	require.True(t, mustFindNode(t, d, "w-0").Record.Ready)
	require.False(t, d.Converged(2))
	require.Equal(t, "a-0: paused before its first attempt [R0 insert]", explanationOf(t, d, "a-0", driverEpoch))
	require.Equal(t, "w-0: paused before it is replaced: it is ready and outdated [R4 begin-delete]", explanationOf(t, d, "w-0", driverEpoch))

	require.NoError(t, d.UpdateDesired(context.Background(), driverShape(3, groupWithImage("w", 2, "v2"))))
	_, err := d.Replace("w-1", "now")
	require.NoError(t, err)
	mustDrive(t, d, driverEpoch, x)
	require.Equal(t, []string{"w-1 DestroyLease"}, takeSubmitted(x), "who says so means it")
	d.Resume(context.Background())
	mustDrive(t, d, driverEpoch.Add(time.Second), x)
	require.True(t, d.Converged(3))
	require.Equal(t, 2, d.Snapshot().Len(), "a-0 is undesired")
	require.Equal(t, "v2", mustFindNode(t, d, "w-1").Record.Spec.Shape.Image)
}

// A ready node whose replacement is stopped may still have a convergence call
// in flight that its hand-off has overtaken. The call ends at its deadline.
func TestPauseEndsAnOvertakenCall(t *testing.T) {
	s := newDriverStory(t, Config{}, groupWithImage("w", 1, "v1"))
	s.climb(BootstrapConvergenceObserved)
	call := requireLastEffect(t, s.x, BootstrapConvergenceObserved)
	s.say(Observation{Kind: BootstrapClosed})
	require.True(t, mustFindNode(t, s.d, "w-0").Record.Ready)
	s.d.Pause(context.Background())
	s.update(groupWithImage("w", 1, "v2"))
	s.drive() // the replacement is stopped
	at, some := s.d.RequeueAt()
	require.True(t, some)
	require.True(t, at.Equal(s.now.Add(DefaultOperationTimeout)))
	s.now = at
	s.drive()
	require.Equal(t, []OperationID{call.Operation}, s.x.expired)
	m := mustFindNode(t, s.d, "w-0")
	require.Nil(t, m.Pending)
	require.True(t, m.Record.Ready)
	_, some = s.d.RequeueAt()
	require.False(t, some)
}

func TestPauseIsTold(t *testing.T) {
	var told []string
	d := newTestDriver(t, Config{OnEvent: func(e Event) { told = append(told, e.String()) }})
	d.Resume(context.Background())
	d.Pause(context.Background())
	d.Pause(context.Background())
	require.True(t, d.Paused())
	d.Resume(context.Background())
	require.False(t, d.Paused())
	mustDrive(t, d, driverEpoch, &scriptedExecutor{})
	require.Equal(t, []string{"Paused", "Resumed", "Pass generation 1"}, told)
}

// A fault is not growth. An attempt without operation numbers could not
// continue after the pause either, so it ends and is cleaned up.
func TestPauseHoldsNoFaultBack(t *testing.T) {
	s := newDriverStory(t, Config{}, groupWithImage("w", 1, "v1"))
	s.climb(LookupEndpoint)
	s.d.Pause(context.Background())
	s.d.cluster.state.find("w-0").nextSequence = math.MaxUint64 - cleanupSequences
	s.end(LookupEndpoint, ClassNone)
	requireLastEffect(t, s.x, DestroyLease)
	require.NotEmpty(t, mustFindNode(t, s.d, "w-0").Record.FailedReason)
}

// The journal has the whole input of each pass, so a replay has the same state
// and the same events.
func TestProp_AJournalWithPausesIsRepeated(t *testing.T) {
	verify.Slow(t)
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		w := drawTwinDrivers(t)
		var live, again []string
		tell := func(to *[]string) func(Event) {
			return func(e Event) { *to = append(*to, fmt.Sprint(e.At, e.Took, e.Expired, e)) }
		}
		w.hook = tell(&live)
		w.wander()
		require.NoError(t, w.real.JournalErr())
		report, err := Replay(bytes.NewReader(w.journal.Bytes()), ReplayOptions{OnEvent: tell(&again)})
		require.NoError(t, err)
		require.NoError(t, report.Difference)
		require.Equal(t, live, again)
		require.Equal(t, marshaledState(t, w.real.Snapshot()), marshaledState(t, report.Driver.Snapshot()))
	})
}

// A pause begins after a wait, it does not end it. Explain shows both, unless
// the next step is not growth or the attempt ends first.
func TestPauseAfterAWait(t *testing.T) {
	for _, c := range []struct {
		why    string
		config Config
		tell   func(*driverStory)
		paused bool
		want   string
	}{
		{"before a fresh attempt", Config{}, func(s *driverStory) { s.climb(CreateLease); s.end(CreateLease, ClassLeaseLost) }, true,
			"w-0: waiting 1s more to restart after 1 failure: could not create the machine: boom; then paused before a fresh attempt [R3 await-restart]"},
		{"before the next try", Config{}, func(s *driverStory) { s.climb(CreateLease); s.end(CreateLease, ClassRejected) }, true,
			"w-0: waiting 1s more after 1 failure in a row, the last: could not create the machine: boom; then paused before the call to create the machine [R10 await-backoff]"},
		{"an attempt that ends before", Config{Retry: RetryPolicy{BootstrapTimeout: time.Second}},
			func(s *driverStory) { s.climb(StartBootstrap); s.end(StartBootstrap, ClassNotStarted) }, false,
			"w-0: waiting 1s more after 1 failure in a row, the last: could not start the boot: boom [R10 await-backoff]"},
		{"cleaning up", Config{}, func(s *driverStory) {
			s.climb(LookupEndpoint)
			s.end(LookupEndpoint, ClassLeaseLost)
			s.end(DestroyLease, ClassRejected)
		}, false, "w-0: waiting 1s more after 1 failure in a row, the last: could not destroy the machine: boom; the last attempt ended: could not look up the machine: boom [R10 await-backoff]"},
	} {
		s := newDriverStory(t, c.config, groupWithImage("w", 1, "v1"))
		c.tell(s)
		s.d.Pause(context.Background())
		s.drive()
		e, ok := s.d.Explain("w-0", s.now)
		require.True(t, ok)
		require.Equal(t, c.want, e.String(), c.why)
		require.Equal(t, c.paused, e.Paused, c.why)

		s.now, _ = s.d.RequeueAt()
		s.x.submitted = nil
		s.drive()
		e, _ = s.d.Explain("w-0", s.now)
		require.Equal(t, c.paused, e.Paused && len(s.x.submitted) == 0 && e.WaitingFor() == "the end of the pause", "%s: and so it is: %v", c.why, e)
	}
}

// A pause may keep nodes that an update would delete.
func TestPlanUpdateWhilePaused(t *testing.T) {
	d := newTestDriver(t, Config{}, groupWithImage("a", 1, "v1"), groupWithImage("w", 2, "v1"))
	x := &scriptedExecutor{}
	succeedAtOnce(d, x)
	mustDrive(t, d, driverEpoch, x)
	d.Pause(context.Background())
	plan := mustPlanUpdate(t, d, driverShape(2, groupWithImage("w", 2, "v2")))
	require.True(t, plan.Paused)
	require.Equal(t, "generation 2: 0 to insert, 2 to replace, 1 to delete; takes down 1 that are ready, all at once; "+
		"paused: no attempt begins until the cluster is resumed, and 2 that are ready stay; differs: shape.image", plan.String())
	require.NoError(t, d.UpdateDesired(context.Background(), driverShape(2, groupWithImage("w", 2, "v2"))))
	mustDrive(t, d, driverEpoch, x)
	require.Equal(t, "w-0: paused before it is replaced: it is ready and outdated [R4 begin-delete]", explanationOf(t, d, "w-0", driverEpoch))
	_, there := d.Explain("a-0", driverEpoch)
	require.False(t, there)

	require.Equal(t, "generation 3: 1 to insert, 0 to replace, 0 to delete; paused: no attempt begins until the cluster is resumed",
		mustPlanUpdate(t, d, driverShape(3, groupWithImage("v", 1, "v1"), groupWithImage("w", 2, "v2"))).String())
	require.Equal(t, "generation 3: 0 to insert, 0 to replace, 2 to delete; takes down 2 that are ready, all at once",
		mustPlanUpdate(t, d, driverShape(3)).String(), "a pause keeps nothing that is unwanted")
}

// PauseAll keeps every ready node, also if it is not desired or the cluster is
// torn down. What does not work is cleaned up, and Pause lets undesired nodes
// go.
func TestPauseAll(t *testing.T) {
	v, w := groupWithImage("v", 1, "v1"), groupWithImage("w", 2, "v1")
	d, x := newTestDriver(t, Config{}, v, w), &scriptedExecutor{}
	succeedAtOnce(d, x)
	mustDrive(t, d, driverEpoch, x)
	require.NoError(t, d.PauseAll(t.Context()))
	require.True(t, d.Paused())
	next := driverShape(2, groupWithImage("v", 2, "v2"))
	require.Equal(t, "generation 2: 1 to insert, 1 to replace, 2 to delete; paused: no attempt begins until the cluster is resumed, and 3 that are ready stay; "+
		"differs: shape.image", mustPlanUpdate(t, d, next).String())
	require.NoError(t, d.UpdateDesired(t.Context(), next))
	before := len(x.submitted)
	mustDrive(t, d, driverEpoch, x)
	require.Len(t, x.submitted, before)
	require.Equal(t, "v-0: paused before it is replaced: it is ready and outdated [R4 begin-delete]", explanationOf(t, d, "v-0", driverEpoch))
	require.Equal(t, "w-0: paused before it is deleted: it is ready and not desired [R4 begin-delete]", explanationOf(t, d, "w-0", driverEpoch))
	require.Contains(t, d.ExplainCluster(driverEpoch).String(), "; paused, and no ready node is deleted;")

	d.Deliver(Observation{Kind: NodeLost, Node: "w-1", Attempt: mustFindNode(t, d, "w-1").Attempt})
	mustDrive(t, d, driverEpoch, x)
	_, there := d.Node("w-1")
	require.False(t, there, "it does not work")
	require.NoError(t, d.Teardown(t.Context()))
	mustDrive(t, d, driverEpoch, x)
	require.True(t, mustFindNode(t, d, "v-0").Record.Ready)
	require.True(t, mustFindNode(t, d, "w-0").Record.Ready)

	require.NoError(t, d.Pause(t.Context()))
	mustDrive(t, d, driverEpoch, x)
	require.Zero(t, d.Snapshot().Len())
}
