package trace_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	_ "github.com/swactor/provisioning/internal/test/seed"
	"github.com/swactor/provisioning/internal/test/sim/trace"
)

// These tests make sure that the checks find faults. The property tests look for
// faults in the library. Here the tests break the world instead.

func world(t *testing.T, c trace.Config, groups ...trace.Group) *trace.World {
	t.Helper()
	w, err := trace.New(trace.Trace{Config: c, First: groups})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, w.Close()) })
	return w
}

func play(t *testing.T, w *trace.World, steps ...trace.Step) {
	t.Helper()
	for _, s := range steps {
		require.NoError(t, w.Step(s), "%v\n%s", s, strings.Join(w.Log(), "\n"))
	}
}

var (
	oneNode  = trace.Group{ID: "w", Count: 1, Image: "a"}
	aTrigger = trace.Step{Kind: trace.Trigger}
)

func key(attempt provisioning.NodeAttemptID) provisioning.ExternalKey {
	return provisioning.ExternalKey{Run: trace.Run, Node: "w-0", Attempt: attempt}
}

func TestAWellWorldHasAFairTail(t *testing.T) {
	for _, c := range []trace.Config{{}, {ManualBootstrap: true}, {JoinAfter: 7 * time.Second, MaxInFlight: 1}, {Class: fakebackend.Label, Lag: time.Second}} {
		for _, tail := range []func(*trace.World) error{(*trace.World).Tail, (*trace.World).TailAgain} {
			w := world(t, c, oneNode, trace.Group{ID: "x", Count: 2, Image: "b"})
			play(t, w, aTrigger)
			require.NoError(t, tail(w))
		}
	}
}

// The tail finds an unrecorded machine, whatever its attempt.
func TestTailFindsAMachineTooMany(t *testing.T) {
	for _, attempt := range []provisioning.NodeAttemptID{1, 77} {
		w := world(t, trace.Config{}, trace.Group{ID: "x", Count: 1, Image: "a"})
		play(t, w, aTrigger)
		_, err := w.Fake.CreateLease(context.Background(), provisioning.CreateLeaseRequest{Key: key(attempt)})
		require.NoError(t, err)
		require.ErrorContains(t, w.CheckMachines(), "only machines of desired slots")
		require.ErrorContains(t, w.Tail(), "among the billed slots (G5)")
	}
}

// The checks find a call that did not go through the executor.
func TestACallThatIsNotOnRecordIsFound(t *testing.T) {
	w := world(t, trace.Config{}, oneNode)
	play(t, w, aTrigger)
	_, err := w.Executor.Submit(provisioning.Effect{Operation: provisioning.OperationID{Attempt: 1, Sequence: 99}, Kind: provisioning.LookupEndpoint, Key: key(1)})
	require.NoError(t, err)
	require.ErrorContains(t, w.Step(aTrigger), "G3: the call LookupEndpoint 1/99 of w-0 is not recorded as pending")
}

// The tail reports a silently removed machine once, and it is replaced. With
// ManualBootstrap the tail also reports each missing join once.
func TestTailReportsWhatWasNotReported(t *testing.T) {
	w := world(t, trace.Config{}, oneNode)
	play(t, w, aTrigger, trace.Step{Kind: trace.Remove, Slot: "w-0"})
	require.NoError(t, w.Calm())
	require.Len(t, w.Attempts("w-0"), 2)

	w = world(t, trace.Config{ManualBootstrap: true}, oneNode)
	play(t, w, aTrigger)
	require.NoError(t, w.Calm())
	require.Len(t, w.Attempts("w-0"), 1)
}

// The tail does not repeat a lost report. The attempt ends at its deadline.
// Without a deadline the tail names the stuck node.
func TestLostReports(t *testing.T) {
	lose := trace.Step{Kind: trace.LoseReports, Slot: "w-0", N: 1}
	w := world(t, trace.Config{}, oneNode)
	play(t, w, lose)
	require.NoError(t, w.Calm())
	require.Len(t, w.Attempts("w-0"), 2)

	w = world(t, trace.Config{Retry: provisioning.RetryPolicy{BootstrapTimeout: -1}}, oneNode)
	play(t, w, lose)
	require.ErrorContains(t, w.Tail(), "waiting without a limit for the bootstrap to report a join")
}

func TestStayFindsACall(t *testing.T) {
	w := world(t, trace.Config{}, oneNode)
	play(t, w, aTrigger)
	w.Fake.At(w.Fake.Now().Add(time.Minute), func() {
		w.Driver.Deliver(provisioning.Observation{Kind: provisioning.NodeLost, Node: "w-0", Attempt: 1})
	})
	require.ErrorContains(t, w.Stay(time.Hour), "it to stay converged")
}

// At the end of a trace, lists find a killed machine and a forgotten one.
func TestTailListsTheMachines(t *testing.T) {
	w := world(t, trace.Config{Silent: true}, oneNode)
	play(t, w, aTrigger, trace.Step{Kind: trace.Replace, Slot: "w-0"}, trace.Step{Kind: trace.Through, D: time.Minute})
	for leaked := trace.OfPastAttempt; leaked <= trace.WithoutKey; leaked++ {
		play(t, w, trace.Step{Kind: trace.Leak, Slot: "w-0", Leaked: leaked})
	}
	require.Equal(t, 1+3, w.Fake.LiveTotal())
	play(t, w, trace.Step{Kind: trace.Kill, Slot: "w-0"})
	require.NoError(t, w.Calm())
	require.Equal(t, []provisioning.NodeAttemptID{1, 2, 3}, w.Attempts("w-0"))
	require.Zero(t, w.Fake.LiveKey(key(1)))
	require.Equal(t, 1+2, w.Fake.LiveTotal(), "those of others stay")
	require.NoError(t, w.Tail())
}

// A list that takes its time shows what has happened between its pages.
func TestSlowList(t *testing.T) {
	w := world(t, trace.Config{Silent: true}, trace.Group{ID: "w", Count: 4, Image: "a"})
	play(t, w, aTrigger, trace.Step{Kind: trace.Through, D: time.Minute}, trace.Step{Kind: trace.Remove, Slot: "w-3"})
	for range 3 {
		play(t, w, trace.Step{Kind: trace.List, D: 4 * time.Minute}, trace.Step{Kind: trace.Through, D: 2 * time.Minute})
	}
	require.Len(t, w.Attempts("w-3"), 2)
	for range 3 {
		play(t, w, trace.Step{Kind: trace.List, N: 4}, trace.Step{Kind: trace.Through, D: 6 * time.Minute})
	}
	require.Len(t, w.Attempts("w-3"), 2)
	require.Equal(t, 2, w.Fake.Calls("w-3", provisioning.LookupEndpoint), "the provider says that the second machine lives")
}

// A broken image halts its rollout. The tail repairs it and tries again.
func TestBrokenImage(t *testing.T) {
	g := trace.Group{ID: "w", Count: 2, Image: "a", Rollout: provisioning.Rollout{Surge: 1, HaltAfter: 2}}
	w := world(t, trace.Config{}, g)
	play(t, w, aTrigger)
	g.Image = trace.BrokenImage
	play(t, w, trace.Step{Kind: trace.Update, Groups: []trace.Group{g}}, trace.Step{Kind: trace.Through, D: time.Hour})
	require.Equal(t, 2, w.Driver.ExplainCluster(w.Now()).Groups[0].Halted)
	require.Len(t, w.Attempts("w-2"), 2)
	play(t, w, trace.Step{Kind: trace.Retry}, trace.Step{Kind: trace.Through, D: time.Hour})
	require.Len(t, w.Attempts("w-2"), 4)
	require.NoError(t, w.Tail())
}

// TestSteps checks that each step does what it prints.
func TestSteps(t *testing.T) {
	w := world(t, trace.Config{ManualDrive: true}, oneNode)
	script := trace.Step{Kind: trace.Script, Slot: "w-0", Operation: provisioning.CreateLease, Outcome: fakebackend.Hang(), N: 1}
	pass := trace.Step{Kind: trace.Pass}
	play(t, w, script, pass, pass, trace.Step{Kind: trace.Work, N: 1})
	require.Equal(t, 1, w.Fake.Hanging("w-0", provisioning.CreateLease))
	play(t, w, trace.Step{Kind: trace.Release, Slot: "w-0", Operation: provisioning.CreateLease, Outcome: fakebackend.OKNoEndpoint()}, pass)
	node, ok := w.Driver.Node("w-0")
	require.True(t, ok)
	require.Equal(t, provisioning.StageLeaseCreated, node.Record.Stage)
	play(t, w, trace.Step{Kind: trace.Back, D: time.Hour}, trace.Step{Kind: trace.Drive})
	require.Equal(t, time.Hour, w.Fake.Now().Sub(w.Now()))
	require.True(t, w.Driver.Converged(1))
	play(t, w, trace.Step{Kind: trace.Event, Slot: "w-0", Event: trace.EventWord{Kind: provisioning.NodeLost}}, trace.Step{Kind: trace.Drive})
	play(t, w, trace.Step{Kind: trace.Due}, trace.Step{Kind: trace.Drive})
	require.Equal(t, []provisioning.NodeAttemptID{1, 2}, w.Attempts("w-0"))
	past := len(w.Delivered("w-0"))
	play(t, w, trace.Step{Kind: trace.Redeliver, Slot: "w-0", N: 3})
	require.Len(t, w.Delivered("w-0"), past+3)
	play(t, w, trace.Step{Kind: trace.Update}, trace.Step{Kind: trace.Drive}, trace.Step{Kind: trace.Resubmit})
	for r := trace.OtherRun; r <= trace.SameGeneration; r++ {
		play(t, w, trace.Step{Kind: trace.Refused, Refusal: r})
	}
	require.Equal(t, uint64(2), w.Generation())
	require.Equal(t, 0, w.Driver.Snapshot().Len())
}

// During a pause no attempt starts or advances. The tail ends the pause.
func TestAPauseHoldsBack(t *testing.T) {
	for _, fold := range []bool{false, true} {
		c := trace.Config{JoinAfter: 20 * time.Second, Retry: provisioning.RetryPolicy{BootstrapTimeout: time.Minute}}
		if fold {
			c.FoldOnly = nothingToFold
		}
		w := world(t, c, oneNode)
		slow := trace.Step{Kind: trace.Script, Slot: "w-0", Operation: provisioning.CreateLease, Outcome: fakebackend.Slow(5 * time.Second), N: 1}
		play(t, w, slow, trace.Step{Kind: trace.Pause}, trace.Step{Kind: trace.Through, D: time.Hour})
		node, _ := w.Driver.Node("w-0")
		require.Equal(t, provisioning.StageEndpointKnown, node.Record.Stage, "a result is taken, and no more is done")
		play(t, w, trace.Step{Kind: trace.Update, Groups: []trace.Group{{ID: "w", Count: 3, Image: "a"}}})
		require.Equal(t, 1, w.Driver.Snapshot().Len())
		play(t, w, trace.Step{Kind: trace.Resume}, trace.Step{Kind: trace.Through, D: 20 * time.Second})
		require.True(t, w.Driver.Converged(2), "its time stood still")
		require.Len(t, w.Attempts("w-0"), 1)
		play(t, w, trace.Step{Kind: trace.Pause}, trace.Step{Kind: trace.Update, Groups: []trace.Group{{ID: "w", Count: 1, Image: "b"}}})
		require.True(t, node.Attempt == w.Attempts("w-0")[0] && w.Driver.Snapshot().Len() == 1, "what is outdated stays, what is not wanted goes")
		require.NoError(t, w.Calm())
		require.Len(t, w.Attempts("w-0"), 2)
	}
}

func nothingToFold(*provisioning.ClusterDriver, time.Time) error { return nil }

// A replaced slot gets a new attempt. A slot that does not exist gets none.
func TestAReplacementIsMade(t *testing.T) {
	w := world(t, trace.Config{}, oneNode)
	replace := trace.Step{Kind: trace.Replace, Slot: "w-0"}
	play(t, w, aTrigger, replace, trace.Step{Kind: trace.Settle})
	require.Equal(t, []provisioning.NodeAttemptID{1, 2}, w.Attempts("w-0"))
	require.Equal(t, []trace.Effects{{Bought: 1, GivenBack: 1, Bootstraps: 1}, {Bought: 1, Bootstraps: 1}}, w.Effects("w-0"))
	play(t, w, trace.Step{Kind: trace.Update}, replace)
	require.NoError(t, w.Tail())
}

// Settle ends hanging calls, but does not stop the faults.
func TestSettleGoesOnInTrouble(t *testing.T) {
	w := world(t, trace.Config{ManualBootstrap: true}, oneNode)
	script := func(kind provisioning.OperationKind, o fakebackend.Outcome) trace.Step {
		return trace.Step{Kind: trace.Script, Slot: "w-0", Operation: kind, Outcome: o, N: 2}
	}
	play(t, w, script(provisioning.CreateLease, fakebackend.Hang()), script(provisioning.StartBootstrap, fakebackend.Ambiguous()),
		trace.Step{Kind: trace.Pause}, trace.Step{Kind: trace.Settle})
	require.True(t, w.Driver.Converged(1))
	require.Equal(t, 3, w.Fake.Calls("w-0", provisioning.StartBootstrap))
}

// The checks find an attempt that destroyed its machine and made another.
func TestASecondPurchaseIsFound(t *testing.T) {
	w := world(t, trace.Config{}, oneNode)
	play(t, w, aTrigger)
	node, _ := w.Driver.Node("w-0")
	require.NoError(t, w.Fake.DestroyLease(context.Background(), provisioning.DestroyLeaseRequest{Key: key(1), Lease: node.Record.Lease}))
	_, err := w.Fake.CreateLease(context.Background(), provisioning.CreateLeaseRequest{Key: key(1)})
	require.NoError(t, err)
	require.ErrorContains(t, w.Step(aTrigger), "expected one machine for w-0#1, found 2 bought, 2 of them live or given back")
}

// The tail finds a slot that keeps starting attempts after the faults have
// stopped.
func TestTailCountsAttempts(t *testing.T) {
	w := world(t, trace.Config{}, oneNode)
	play(t, w, aTrigger)
	require.NoError(t, w.Calm())
	lose := func() error {
		attempts := w.Attempts("w-0")
		w.Deliver(provisioning.Observation{Kind: provisioning.NodeLost, Node: "w-0", Attempt: attempts[len(attempts)-1]})
		return w.Settle()
	}
	for range 3 {
		require.NoError(t, lose())
	}
	require.ErrorContains(t, lose(), "at most 3 further attempts of w-0 after the faults have stopped (G7), found 4")
}

// TailAgain repeats all reports.
func TestTailAgainRepeats(t *testing.T) {
	w := world(t, trace.Config{ManualBootstrap: true}, oneNode)
	play(t, w, aTrigger)
	require.NoError(t, w.Tail())
	once := w.Driver.Stats().Ignored
	w = world(t, trace.Config{ManualBootstrap: true}, oneNode)
	play(t, w, aTrigger)
	require.NoError(t, w.TailAgain())
	require.Greater(t, w.Driver.Stats().Ignored, once)
	require.Len(t, w.Attempts("w-0"), 2, "the first machine vanishes in the end")
}

// Quiet keeps the updates at their places.
func TestQuiet(t *testing.T) {
	settle, desired := trace.Step{Kind: trace.Settle}, trace.Step{Kind: trace.Update, Groups: []trace.Group{oneNode}}
	tr := trace.Trace{First: []trace.Group{oneNode}, Steps: []trace.Step{aTrigger, settle, desired, {Kind: trace.Aim}, {Kind: trace.Back}}}
	require.Equal(t, trace.Trace{First: tr.First, Steps: []trace.Step{settle, desired}}, tr.Quiet())
	require.Equal(t, 8, tr.Events())
}

func TestATraceReadsLikeAScenario(t *testing.T) {
	tr := trace.Trace{First: []trace.Group{oneNode}, Steps: []trace.Step{
		{Kind: trace.Script, Slot: "w-0", Operation: provisioning.CreateLease, Outcome: fakebackend.Late(time.Minute), N: 2},
		{Kind: trace.Event, Slot: "w-0", Event: trace.EventWord{Kind: provisioning.BootstrapProgress, Stage: provisioning.BootstrapStageSSHReady}},
		{Kind: trace.Through, D: time.Second}, {Kind: trace.Update},
	}}
	_, rest, _ := strings.Cut(tr.String(), "\n")
	require.Equal(t, "shape 1 w:1@a\nscript w-0 create late=1m0s*2\nevent w-0 stage=SSHReady\nadvance 1s\nshape +1\n", rest)
}

// An operation whose submission breaks a pass may run, so it ends at its
// deadline. The next pass submits the others.
func TestABrokenPassIsPickedUp(t *testing.T) {
	w := world(t, trace.Config{}, trace.Group{ID: "w", Count: 2, Image: "a"})
	play(t, w, trace.Step{Kind: trace.BreakPass, N: 1})
	node, _ := w.Driver.Node("w-0")
	require.Equal(t, provisioning.CreateLease, node.Pending.Kind)
	require.Equal(t, 0, w.Fake.Created("w-0"))
	require.Equal(t, 1, w.Fake.Created("w-1"))
	play(t, w, trace.Step{Kind: trace.Due})
	node, _ = w.Driver.Node("w-0")
	require.Equal(t, provisioning.CreateLease, node.Retry.Ambiguous)
	require.NoError(t, w.Calm())
	require.Equal(t, 1, w.Fake.Created("w-0"))
}

// A panicking hook is counted and has no other effect.
func TestAPanickingHookChangesNothing(t *testing.T) {
	calm, broken := world(t, trace.Config{}, oneNode), world(t, trace.Config{PanickingHook: true}, oneNode)
	play(t, calm, aTrigger)
	play(t, broken, aTrigger)
	require.Equal(t, calm.Log(), broken.Log())
	require.NotZero(t, broken.Driver.Stats().HookPanics)
}

// A create that lands after its repetition makes a second machine, which lists find.
func TestSecondMachineOfAWorkingAttemptIsGivenBack(t *testing.T) {
	w, err := trace.Play(trace.Trace{Config: trace.Config{Class: fakebackend.Label, Silent: true}, First: []trace.Group{oneNode}, Steps: []trace.Step{
		{Kind: trace.Script, Slot: "w-0", Operation: provisioning.CreateLease, Outcome: fakebackend.Late(5 * time.Second), N: 1},
		{Kind: trace.Through, D: time.Minute},
	}}, nil)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, w.Close()) })
	require.Equal(t, 2, w.Fake.LiveTotal())
	require.NoError(t, w.Calm())
	require.Equal(t, 1, w.Fake.LiveTotal())
	require.Len(t, w.Attempts("w-0"), 1)
}
