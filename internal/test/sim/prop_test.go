package sim

import (
	"context"
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	_ "github.com/swactor/provisioning/internal/test/seed"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/sim/trace"
	"github.com/swactor/provisioning/internal/test/verify"
)

// The properties below use internal/test/sim/trace. It draws a trace with faults, plays
// it, and checks the general invariants after every pass. Each property adds its
// own checks.

// check tests a property with 25 traces, or with 200 in its full form. With -short,
// rapid already draws only 20.
func check(t *testing.T, property func(*rapid.T)) {
	t.Helper()
	if !testing.Short() {
		verify.Checks(t, verify.Target(200, 25))
	}
	traces := 0
	rapid.Check(t, func(t *rapid.T) {
		traces++
		property(t)
	})
	verify.Note(t, "traces of "+t.Name(), traces)
}

// G1: the state, the effects and their order depend on the trace alone. Two
// runs give the same events, submissions, calls and final state, byte by byte.
// In the second run the hook panics at every event, which makes no difference.
func TestProp_G1SameTraceTwice(t *testing.T) {
	verify.Slow(t)
	check(t, func(t *rapid.T) {
		tr := trace.Draw(t, trace.Options{})
		first := trace.MustPlay(t, tr, nil, nil)
		tr.Config.PanickingHook = true
		second := trace.MustPlay(t, tr, nil, nil)
		a, b := first.Log(), second.Log()
		for i := range min(len(a), len(b)) {
			if a[i] != b[i] {
				t.Fatalf("line %d: first %q, then %q\n%s", i, a[i], b[i], first.Story(tr))
			}
		}
		if len(a) != len(b) || first.State() != second.State() {
			t.Fatalf("%d lines and %s, then %d and %s", len(a), first.State(), len(b), second.State())
		}
	})
}

// G1: the order in which independent work ends does not matter, as long as work
// that ends at the same time is folded together. The test compares the whole
// state, the machines, and all events, submissions and calls of each slot,
// including attempt IDs and times. Only the interleaving of different slots may
// differ.
func TestProp_G1OrderOfIndependentWorkDoesNotMatter(t *testing.T) {
	verify.Slow(t)
	check(t, func(t *rapid.T) {
		tr := trace.Draw(t, trace.Options{AutoDrive: true, Chapters: 2, Orders: []trace.Order{trace.OldestFirst}})
		keepNoFailedMachine(tr)
		want := trace.MustPlay(t, tr, nil, nil)
		for _, order := range []trace.Order{trace.NewestFirst, trace.AnyOrder} {
			tr.Config.Order = order
			got := trace.MustPlay(t, tr, nil, nil)
			for _, slot := range trace.Slots {
				if a, b := want.LogOf(slot), got.LogOf(slot); !slices.Equal(a, b) {
					t.Fatalf("%s, oldest first:\n%s\n%v:\n%s\n%s", slot, strings.Join(a, "\n"), order, strings.Join(b, "\n"), tr)
				}
			}
			if want.State() != got.State() {
				t.Fatalf("oldest first %s\n%v %s\n%s", want.State(), order, got.State(), tr)
			}
			if a, b := fmt.Sprint(want.Fake.Machines()), fmt.Sprint(got.Fake.Machines()); a != b {
				t.Fatalf("oldest first %s\n%v %s\n%s", a, order, b, tr)
			}
		}
	})
}

// keepNoFailedMachine makes the boots of a group independent of each other. A group keeps only one failed machine,
// so if two boots fail at the same time, the order of their results decides which machine that is.
func keepNoFailedMachine(tr trace.Trace) {
	shapes := [][]trace.Group{tr.First}
	for _, step := range tr.Steps {
		shapes = append(shapes, step.Groups)
	}
	for _, groups := range shapes {
		for i := range groups {
			groups[i].Health.KeepFailedSeconds = 0
		}
	}
}

// G2: observations of other attempts change nothing. Whenever nothing is left
// to do, the test delivers again all observations of ended attempts, every kind
// of observation about ended and future attempts, results of ended operations,
// and reports of sessions that never existed. The state must stay the same,
// byte by byte, and there must be no call.
func TestProp_G2OldNewsChangesNothing(t *testing.T) {
	verify.Slow(t)
	check(t, func(t *rapid.T) {
		tr := trace.Draw(t, trace.Options{AutoDrive: true, Chapters: 1})
		trace.MustPlay(t, tr, func(w *trace.World) error {
			before, calls, attempts := w.State(), w.CallCount(), w.Driver.Stats().Attempts
			news := ptOldNews(w)
			for _, o := range news {
				w.Driver.Deliver(o)
			}
			folded := w.Driver.Stats().Folded
			if _, err := w.Driver.DriveUntilBlocked(w.Now(), ptNoExecutor{w.Executor}); err != nil {
				return err
			}
			if after := w.State(); after != before || w.CallCount() != calls || w.Driver.Stats().Attempts != attempts || w.Driver.Stats().Folded != folded {
				return fmt.Errorf("%d pieces of old news changed\n%s\nto\n%s", len(news), before, after)
			}
			return nil
		}, nil)
	})
}

// ptNoExecutor is for passes that must not submit anything.
type ptNoExecutor struct{ provisioning.EffectExecutor }

func (ptNoExecutor) Submit(e provisioning.Effect) (bool, error) {
	panic(fmt.Sprintf("%v %v was submitted", e.Kind, e.Operation))
}
func (ptNoExecutor) Expire(id provisioning.OperationID) provisioning.Completion {
	panic(fmt.Sprintf("%v was to be expired", id))
}
func (ptNoExecutor) Retire(attempt provisioning.NodeAttemptID) {
	panic(fmt.Sprintf("attempt %d was retired", attempt))
}

func ptOldNews(w *trace.World) []provisioning.Observation {
	var news []provisioning.Observation
	state := w.Driver.Snapshot()
	for _, slot := range trace.Slots {
		node, there := state.Node(slot)
		for _, o := range w.Delivered(slot) {
			ended := o.Kind == provisioning.OperationCompleted && (node.Pending == nil || node.Pending.ID != o.Completion.Operation)
			if !there || o.Attempt != node.Attempt || ended {
				news = append(news, o)
			}
		}
		past := w.Attempts(slot)
		others := append(past[max(0, len(past)-3):], state.NextAttemptID)
		for _, attempt := range others {
			if there && attempt == node.Attempt {
				continue
			}
			key := provisioning.ExternalKey{Run: trace.Run, Node: slot, Attempt: attempt}
			news = append(news, ptNews(slot, attempt, w.Fake.SessionID(key))...)
			if there { // also with the live session and the ID of the pending operation
				news = append(news, ptNews(slot, attempt, node.ActiveBootstrap)...)
				o := provisioning.Observation{Kind: provisioning.OperationCompleted, Node: slot, Attempt: attempt}
				if node.Pending != nil {
					o.Completion = provisioning.Completion{Operation: node.Pending.ID, Kind: node.Pending.Kind, Lease: "a", Session: "b"}
				}
				news = append(news, o)
			}
		}
		mayBegin := node.Pending != nil && node.Pending.Kind == provisioning.StartBootstrap || node.Retry.Ambiguous == provisioning.StartBootstrap
		if there && !mayBegin { // while a start is unresolved, observations are kept as early ones
			for _, o := range ptNews(slot, node.Attempt, "a/session/that/never/was") {
				if o.Kind != provisioning.NodeLost {
					news = append(news, o)
				}
			}
		}
	}
	return news
}

// ptNews returns every kind of observation about one attempt.
func ptNews(slot provisioning.LogicalNodeID, attempt provisioning.NodeAttemptID, session provisioning.BootstrapSessionID) []provisioning.Observation {
	news := []provisioning.Observation{
		{Kind: provisioning.SwactorJoined, Swactor: "agent"}, {Kind: provisioning.BootstrapFailed, Reason: "broken"},
		{Kind: provisioning.BootstrapClosed}, {Kind: provisioning.NodeLost, Reason: "gone"},
	}
	for _, stage := range []provisioning.BootstrapStage{provisioning.BootstrapStageSSHReady, provisioning.BootstrapStageConverged,
		provisioning.BootstrapStageClosed, provisioning.BootstrapStageCancelled, provisioning.BootstrapStageStreamError} {
		news = append(news, provisioning.Observation{Kind: provisioning.BootstrapProgress, Stage: stage, StdoutSequence: 1 << 40})
	}
	for i := range news {
		news[i].Node, news[i].Attempt, news[i].Session = slot, attempt, session
	}
	return news
}

// G3: every call is recorded first, and none is made twice. During each
// submission and call the world checks that it is the pending operation of the
// current attempt, that it was dispatched and submitted once, and that no other
// call of the slot runs. Only the order of work could break this, so answers
// come within Submit, or at the steps of a trace with ManualDrive.
func TestProp_G3NothingUnrecorded(t *testing.T) {
	verify.Slow(t)
	check(t, func(t *rapid.T) {
		tr := trace.Draw(t, trace.Options{
			Orders: []trace.Order{trace.AtOnce, trace.AnyOrder}, Chapters: 6,
			Faults: []string{"hangs", "slowness", "lost answers", "refused submissions", "panics"},
		})
		trace.MustPlay(t, tr, nil, nil)
	})
}

// G4: the time between two tries follows the delay table. The test lets creates
// fail in different ways, then look-ups, and after scaling down the destroys.
// It computes the expected delays independently:
//
//   - The nth delay is InitialDelay * 2^(n-1), at most MaxDelay. Jitter makes it
//     shorter by less than that fraction.
//   - A RetryAfter sets a minimum, up to MaxRetryAfter. Jitter makes it longer.
//   - n continues from the creates to the look-ups and starts again with the
//     destroys.
//   - A look-up without an endpoint is no failure. The next one follows after
//     EndpointProbeInterval, made longer by jitter, and n does not change. After
//     the tenth call the interval grows with the calls and the age of the machine.
//
// A healthy slot beside it is ready at once.
func TestProp_G4GapsFollowTheDelayTable(t *testing.T) {
	type try struct {
		outcome fakebackend.Outcome
		asked   time.Duration
	}
	const probe = 3 * time.Second
	tries := func(more ...try) *rapid.Generator[[]try] {
		return rapid.SliceOfN(rapid.Custom(func(t *rapid.T) try {
			asked := time.Duration(rapid.IntRange(0, 200).Draw(t, "asked")) * time.Second
			return rapid.SampledFrom(append(more, []try{{fakebackend.Rejected(), 0}, {fakebackend.Quota(), 0}, {fakebackend.Ambiguous(), 0},
				{fakebackend.Error(), 0}, {fakebackend.Panic(), 0}, {fakebackend.Refuse(), 0}, {fakebackend.RetryAfter(asked), asked}}...)).Draw(t, "try")
		}), 0, 12)
	}
	check(t, func(t *rapid.T) {
		policy := provisioning.RetryPolicy{
			InitialDelay:  rapid.SampledFrom([]time.Duration{time.Nanosecond, time.Second, 7 * time.Second}).Draw(t, "initial"),
			MaxDelay:      rapid.SampledFrom([]time.Duration{7 * time.Second, time.Minute}).Draw(t, "max"),
			Jitter:        rapid.SampledFrom([]float64{-1, -1, 0.25, 0.9}).Draw(t, "jitter"),
			MaxRetryAfter: 100 * time.Second, EndpointProbeInterval: probe, EndpointTimeout: -1,
		}
		creates, destroys := tries().Draw(t, "creates"), tries().Draw(t, "destroys")
		lookups := tries(try{fakebackend.NotReady(), 0}, try{fakebackend.NotReady(), 0}).Draw(t, "look-ups")
		w, err := trace.New(trace.Trace{
			Config: trace.Config{Retry: policy, Order: trace.AnyOrder, Seed: 1}, First: []trace.Group{{ID: "w", Count: 2, Image: "a"}},
		})
		if err != nil {
			t.Fatal(err)
		}
		script := func(kind provisioning.OperationKind, tries []try) {
			for _, m := range tries {
				w.Fake.Script("w-0", kind, m.outcome)
			}
		}
		check := func(kind provisioning.OperationKind, made []try, failures int) int {
			dispatched := ptDispatches(w, "w-0", kind)
			if len(dispatched) != len(made)+1 {
				t.Fatalf("%v: %d tries, of which %d had to fail", kind, len(dispatched), len(made))
			}
			jitter := max(policy.Jitter, 0)
			longer := func(d time.Duration) time.Duration { return time.Duration(float64(d) * (1 + jitter)) }
			for i, m := range made {
				calls, age := time.Duration(len(creates)+2+i), dispatched[i]-dispatched[0]
				least := max(probe, min(probe*calls/10, age/10, policy.MaxDelay/2))
				most := longer(least)
				if m.outcome != fakebackend.NotReady() {
					most = policy.MaxDelay
					if exact := float64(policy.InitialDelay) * math.Pow(2, float64(failures)); exact < float64(most) {
						most = time.Duration(exact)
					}
					least = max(time.Duration(float64(most)*(1-jitter)), 1)
					failures++
				}
				asked := min(m.asked, policy.MaxRetryAfter)
				if gap := dispatched[i+1] - dispatched[i]; gap < max(least, asked) || gap > max(most, longer(asked)) {
					t.Fatalf("%v: gap %d after %v is %v, not %v to %v and at least %v", kind, i+1, m.outcome, gap, least, most, asked)
				}
			}
			return failures
		}
		run := func(d time.Duration) {
			if err := w.Through(d); err != nil {
				t.Fatalf("%v\n%s", err, strings.Join(w.Log(), "\n"))
			}
		}
		script(provisioning.CreateLease, append(slices.Clone(creates), try{outcome: fakebackend.OKNoEndpoint()}))
		script(provisioning.LookupEndpoint, lookups)
		run(0)
		if node, _ := w.Driver.Node("w-1"); !node.Record.Ready {
			t.Fatal("w-1 waits for w-0")
		}
		run(time.Hour)
		check(provisioning.LookupEndpoint, lookups, check(provisioning.CreateLease, creates, 0))
		script(provisioning.DestroyLease, destroys)
		if err := w.Update(nil); err != nil {
			t.Fatal(err)
		}
		run(time.Hour)
		check(provisioning.DestroyLease, destroys, 0)
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
	})
}

// ptDispatches returns the times, since the start, at which a slot dispatched
// an operation.
func ptDispatches(w *trace.World, slot provisioning.LogicalNodeID, kind provisioning.OperationKind) []time.Duration {
	var at []time.Duration
	for _, line := range w.LogOf(slot) {
		if words := strings.Fields(line); words[1] == "Dispatch" && words[3] == kind.String() {
			d, err := time.ParseDuration(words[0])
			if err != nil {
				panic(err)
			}
			at = append(at, d)
		}
	}
	return at
}

// G5: nothing that costs money is forgotten. Creates hang, take effect late,
// lose their answers and panic while the desired state changes, with every
// class of provider. At each destroy the world checks that no create is
// remembered, and at the end of each attempt that none of its machines exists.
// After the faults have stopped, an empty desired state leaves no machines.
func TestProp_G5NothingThatCostsMoneyIsForgotten(t *testing.T) {
	verify.Slow(t)
	check(t, func(t *rapid.T) {
		tr := trace.Draw(t, trace.Options{Chapters: 3, Faults: []string{"hangs", "slowness", "late effects", "lost answers", "panics", "losses"}})
		trace.MustPlay(t, tr, nil, (*trace.World).Tail)
	})
}

// ptLifeOfAnAttempt matches the calls of an attempt in order: growth, looking for a
// machine that seems lost, resolving an ambiguous create or start, cancel, destroy.
// No step comes back after a later one.
var ptLifeOfAnAttempt = regexp.MustCompile(`^(Create )*(Lookup )*(Start )*(Observe )*(Lookup )*(Create |Start )?(Create )*(Start )*(Cancel )*(Destroy )*$`)

// G6: cleanup is ordered and comes before reuse. The calls of every attempt are
// those of growth, then cancels, then destroys. The world checks that an
// attempt starts only after the previous one of its slot is destroyed, and that
// no older call of the slot is running.
func TestProp_G6CleanupInOrderAndBeforeReuse(t *testing.T) {
	verify.Slow(t)
	words := map[provisioning.OperationKind]string{
		provisioning.CreateLease: "Create ", provisioning.LookupEndpoint: "Lookup ", provisioning.StartBootstrap: "Start ",
		provisioning.BootstrapConvergenceObserved: "Observe ", provisioning.CancelBootstrap: "Cancel ", provisioning.DestroyLease: "Destroy ",
	}
	check(t, func(t *rapid.T) {
		tr := trace.Draw(t, trace.Options{Chapters: 2})
		w := trace.MustPlay(t, tr, nil, (*trace.World).Tail)
		for _, slot := range trace.Slots {
			for _, attempt := range w.Attempts(slot) {
				var life strings.Builder
				for _, kind := range w.Calls(attempt) {
					life.WriteString(words[kind])
				}
				if !ptLifeOfAnAttempt.MatchString(life.String()) {
					t.Fatalf("attempt %d of %s: %s\n%s", attempt, slot, life.String(), w.Story(tr))
				}
			}
		}
	})
}

// G7: after the faults stop, the cluster reaches the latest desired state in
// bounded virtual time and stays there without a call. An empty desired state
// then leaves nothing. After every pass and step the world also checks S1 to S8
// and the visible parts of G1 to G12.
func TestProp_G7ConvergesOnceTroubleStops(t *testing.T) {
	verify.Slow(t)
	check(t, func(t *rapid.T) {
		trace.MustPlay(t, trace.Draw(t, trace.Options{}), nil, (*trace.World).Tail)
	})
}

// G7: the same with faults of the stream. Joins, closes, failures, losses and
// stages come early, late, twice and in any order, while the calls of the
// bootstrap hang, fail or have not returned.
func TestProp_G7ConvergesAfterStreamTrouble(t *testing.T) {
	verify.Slow(t)
	check(t, func(t *rapid.T) {
		trace.MustPlay(t, trace.Draw(t, trace.Options{Stream: true}), nil, (*trace.World).Tail)
	})
}

// G8: scaling down removes only the highest indices and changes nothing else,
// byte by byte. This holds for every state that faults have led to, once it has
// settled, and also for a group that grows at the same time. A stand-in that is
// kept goes with the slot that it covers.
func TestProp_G8ScaleDownRemovesTheHighestIndices(t *testing.T) {
	verify.Slow(t)
	check(t, func(t *rapid.T) {
		tr := trace.Draw(t, trace.Options{Chapters: 1})
		counts := rapid.SliceOfN(rapid.IntRange(0, 4), 3, 3).Draw(t, "counts")
		trace.MustPlay(t, tr, nil, func(w *trace.World) error {
			if err := w.Calm(); err != nil {
				return err
			}
			before := w.Driver.Snapshot()
			groups := w.Groups()
			covered := make(map[provisioning.LogicalNodeID]int)
			for i, g := range groups {
				groups[i].Count = counts[i]
				for _, c := range w.Driver.Covers(g.ID) {
					covered[provisioning.NewLogicalNodeID(g.ID, c.StandIn)] = c.Slot
				}
			}
			if err := errors.Join(w.Update(groups), w.Settle()); err != nil {
				return err
			}
			after := w.Driver.Snapshot()
			for node := range before.All() {
				i := slices.IndexFunc(groups, func(g trace.Group) bool { return g.ID == node.Record.Group })
				now, there := after.Node(node.Record.Node)
				index, covers := covered[node.Record.Node]
				if !covers {
					index = node.Record.Index
				}
				switch stays := index < groups[i].Count; {
				case there != stays:
					return fmt.Errorf("%s exists: %v, desired: %v", node.Record.Node, there, stays)
				case stays && trace.JSON(node) != trace.JSON(now):
					return fmt.Errorf("%s was\n%s\nand is\n%s", node.Record.Node, trace.JSON(node), trace.JSON(now))
				}
			}
			return w.CheckMachines()
		})
	})
}

// G9: an update with another run, a lower generation, an invalid shape, or
// other content under the same generation is refused with its own error. It
// changes nothing: state, RequeueAt, generations, progress and plan stay the
// same, byte by byte.
func TestProp_G9RefusedUpdatesChangeNothing(t *testing.T) {
	verify.Slow(t)
	check(t, func(t *rapid.T) {
		tr := trace.Draw(t, trace.Options{Chapters: 1})
		refuseAll := func(w *trace.World) error {
			for r := trace.OtherRun; r <= trace.SameGeneration; r++ {
				if err := w.Refuse(r, w.Groups()); err != nil {
					return err
				}
			}
			return nil
		}
		var steps []trace.Step // try a refused update between any two steps
		for _, s := range tr.Steps {
			for r := trace.OtherRun; r <= trace.SameGeneration; r++ {
				steps = append(steps, trace.Step{Kind: trace.Refused, Refusal: r, Groups: tr.First})
			}
			steps = append(steps, s)
		}
		tr.Steps = steps
		trace.MustPlay(t, tr, refuseAll, nil)
	})
}

// G10: one slot never holds up another. Some slots fail forever: their calls
// never return, are refused, or never give a clear answer. Without a limit,
// every other slot is ready at the same time as without them. With MaxInFlight,
// it is ready within a bounded virtual time: a hung call returns its permit at
// its deadline, and no slot starves.
func TestProp_G10TheSickHoldUpNobody(t *testing.T) {
	verify.Slow(t)
	const timeout = 30 * time.Second
	type script map[provisioning.OperationKind]fakebackend.Outcome
	sicknesses := []func(*rapid.T) script{
		func(t *rapid.T) script { // one operation that always fails
			outcome := rapid.SampledFrom([]fakebackend.Outcome{fakebackend.Hang(), fakebackend.DoneHang(), fakebackend.Refuse(), fakebackend.Rejected(),
				fakebackend.Ambiguous(), fakebackend.Slow(40 * time.Second), fakebackend.Panic(), fakebackend.Lost()}).Draw(t, "outcome")
			kind := rapid.SampledFrom([]provisioning.OperationKind{provisioning.CreateLease, provisioning.StartBootstrap,
				provisioning.BootstrapConvergenceObserved}).Draw(t, "operation")
			return script{kind: outcome}
		},
		func(*rapid.T) script { // all calls are slow and the last one fails, so the slot never stops needing permits
			slow := fakebackend.Slow(timeout - time.Second)
			return script{provisioning.CreateLease: slow, provisioning.StartBootstrap: slow,
				provisioning.BootstrapConvergenceObserved: fakebackend.Lost(), provisioning.DestroyLease: slow}
		},
	}
	check(t, func(t *rapid.T) {
		count := rapid.IntRange(2, 4).Draw(t, "count")
		config := trace.Config{
			Retry:       provisioning.RetryPolicy{OperationTimeout: timeout, MaxDelay: 8 * time.Second, Jitter: -1},
			MaxInFlight: rapid.IntRange(0, 3).Draw(t, "max in flight"), JoinAfter: rapid.SampledFrom([]time.Duration{0, 7 * time.Second}).Draw(t, "join after"),
			Order: rapid.SampledFrom([]trace.Order{trace.OldestFirst, trace.NewestFirst, trace.AnyOrder, trace.AtOnce}).Draw(t, "order"),
		}
		begin := func() *trace.World {
			w, err := trace.New(trace.Trace{Config: config, First: []trace.Group{{ID: "w", Count: count, Image: "a"}, {ID: "x", Count: count, Image: "a"}}})
			if err != nil {
				t.Fatal(err)
			}
			return w
		}
		var slots []provisioning.LogicalNodeID
		for index := range count {
			slots = append(slots, provisioning.NewLogicalNodeID("w", index), provisioning.NewLogicalNodeID("x", index))
		}
		sick := make(map[provisioning.LogicalNodeID]bool)
		w := begin()
		for range rapid.IntRange(1, len(slots)-1).Draw(t, "sick") {
			slot := rapid.SampledFrom(slots).Draw(t, "slot")
			sick[slot] = true
			for kind, outcome := range rapid.SampledFrom(sicknesses).Draw(t, "sickness")(t) {
				w.Fake.Script(slot, kind, fakebackend.Repeat(2000, outcome)...)
			}
		}
		// A healthy slot needs 3 permits. Every fourth permit goes to the slot
		// that has waited longest, so it waits for at most all slots. A failing
		// slot returns its permit after timeout.
		bound := config.JoinAfter
		if config.MaxInFlight > 0 {
			bound += time.Duration(3*4*len(slots)) * timeout
		}
		ready := func(slot provisioning.LogicalNodeID) bool {
			node, there := w.Driver.Node(slot)
			return there && node.Record.Ready
		}
		waiting := func() bool {
			return slices.ContainsFunc(slots, func(slot provisioning.LogicalNodeID) bool { return !sick[slot] && !ready(slot) })
		}
		if err := w.Through(config.JoinAfter); err != nil {
			t.Fatalf("%v\n%s", err, strings.Join(w.Log(), "\n"))
		}
		for w.Elapsed() < bound && waiting() {
			if err := w.Through(timeout); err != nil {
				t.Fatalf("%v\n%s", err, strings.Join(w.Log(), "\n"))
			}
		}
		well := begin()
		if err := well.Through(w.Elapsed()); err != nil {
			t.Fatal(err)
		}
		for _, slot := range slots {
			if sick[slot] {
				continue
			}
			if !ready(slot) {
				e, _ := w.Driver.Explain(slot, w.Now())
				t.Fatalf("not ready after %v: %v\n%s", bound, e, strings.Join(w.LogOf(slot), "\n"))
			}
			if config.MaxInFlight == 0 && !slices.Equal(w.LogOf(slot), well.LogOf(slot)) {
				t.Fatalf("%s among the well:\n%s\namong the sick:\n%s", slot, strings.Join(well.LogOf(slot), "\n"), strings.Join(w.LogOf(slot), "\n"))
			}
		}
		if err := errors.Join(w.Close(), well.Close()); err != nil {
			t.Fatal(err)
		}
	})
}

// G11: whatever the clock does, no wait is longer than its delay and none ends
// early, measured in elapsed time. A time that the driver's clock cannot
// express gives ErrClockExhausted and changes nothing.
func TestProp_G11ClockTrouble(t *testing.T) {
	check(t, func(t *rapid.T) {
		policy := provisioning.RetryPolicy{InitialDelay: time.Second, MaxDelay: 8 * time.Second, Jitter: -1}
		due := func(call int, at time.Duration) time.Duration {
			return at + min(policy.InitialDelay<<call, policy.MaxDelay)
		}
		fake := fakebackend.New(fakebackend.Config{Inline: true})
		fake.Script("w-0", provisioning.CreateLease, fakebackend.Repeat(1000, fakebackend.Rejected())...)
		driver, err := provisioning.NewClusterDriver(trace.Shape(1, trace.Group{ID: "w", Count: 1, Image: "a"}), provisioning.Config{Retry: policy})
		if err != nil {
			t.Fatal(err)
		}
		executor, err := provisioning.NewExecutor(fake, provisioning.ExecutorConfig{Deliver: driver.Deliver, Go: func(f func()) { f() }})
		if err != nil {
			t.Fatal(err)
		}
		// The driver's clock, and the elapsed time.
		now, ran := fake.Now(), time.Duration(0)
		var dispatched, looks []time.Duration
		drive := func() {
			calls := fake.Calls("w-0", provisioning.CreateLease)
			if _, err := driver.DriveUntilBlocked(now, executor); err != nil {
				t.Fatal(err)
			}
			if fake.Calls("w-0", provisioning.CreateLease) > calls {
				dispatched = append(dispatched, ran)
			}
			if at, stored := driver.RequeueAt(); stored && !at.After(now) {
				t.Fatalf("RequeueAt is due after the drive")
			}
		}
		drive()
		for range rapid.IntRange(0, 60).Draw(t, "steps") {
			switch rapid.SampledFrom([]string{"on", "on", "requeue", "back", "out of range"}).Draw(t, "step") {
			case "on":
				d := time.Duration(rapid.IntRange(0, 1500).Draw(t, "ms")) * time.Millisecond
				now, ran = now.Add(d), ran+d
			case "requeue":
				at, stored := driver.RequeueAt()
				if !stored {
					t.Fatal("nothing is waited for")
				}
				now, ran = at, ran+at.Sub(now)
			case "back":
				now = now.Add(-time.Duration(rapid.Int64Range(0, 1<<40).Draw(t, "ns")))
			case "out of range":
				// Refused without any change.
				before := trace.JSON(driver.Snapshot())
				out := rapid.SampledFrom([]time.Time{{}, time.Date(1899, 12, 31, 0, 0, 0, 0, time.UTC), time.Date(2193, 1, 1, 0, 0, 0, 0, time.UTC),
					time.Unix(1<<62, 0), time.Unix(-1<<62, 0)}).Draw(t, "out of range")
				if _, err := driver.DriveUntilBlocked(out, executor); !errors.Is(err, provisioning.ErrClockExhausted) {
					t.Fatalf("%v: %v", out, err)
				}
				if after := trace.JSON(driver.Snapshot()); after != before {
					t.Fatalf("%v changed %s to %s", out, before, after)
				}
			}
			// A controller may only check whether something is due.
			looks = append(looks, ran)
			if triggered := driver.TriggerIfDue(now); triggered || rapid.Bool().Draw(t, "drive") {
				drive()
			}
			last := len(dispatched) - 1
			if at, _ := driver.RequeueAt(); ran+at.Sub(now) != due(last, dispatched[last]) {
				t.Fatalf("RequeueAt is %v ahead after %v, call %d is due after %v", at.Sub(now), ran, last+2, due(last, dispatched[last]))
			}
		}
		// The next call is made at the first check after the delay.
		for i, at := range dispatched {
			due := due(i, at)
			next := slices.IndexFunc(looks, func(look time.Duration) bool { return look >= due })
			switch made := i+1 < len(dispatched); {
			case made != (next >= 0):
				t.Fatalf("call %d made: %v; it was due at %v, looks at %v", i+2, made, due, looks)
			case made && dispatched[i+1] != looks[next]:
				t.Fatalf("call %d was made at %v, due at %v, looks at %v", i+2, dispatched[i+1], due, looks)
			}
		}
		if n := fake.Calls("w-0", provisioning.CreateLease); n != len(dispatched) {
			t.Fatalf("%d calls in %d drives", n, len(dispatched))
		}
	})
}

// G11: wrong clock readings, of any size and number, do not stop the driver.
// Once readings are right again, every wait takes its delay in elapsed time, to
// the nanosecond, for decades.
func TestProp_G11WrongReadings(t *testing.T) {
	verify.Slow(t)
	verify.Checks(t, verify.Target(200, 100))
	refused := 0
	rapid.Check(t, func(t *rapid.T) {
		policy := provisioning.RetryPolicy{InitialDelay: time.Second, MaxDelay: 8 * time.Second, Jitter: -1,
			MaxRetryAfter: rapid.SampledFrom([]time.Duration{0, 24 * time.Hour, 30 * 24 * time.Hour}).Draw(t, "longest wait")}
		fake := fakebackend.New(fakebackend.Config{Inline: true})
		fake.Script("w-0", provisioning.CreateLease, fakebackend.Repeat(1000, fakebackend.Rejected())...)
		driver, err := provisioning.NewClusterDriver(trace.Shape(1, trace.Group{ID: "w", Count: 1, Image: "a"}), provisioning.Config{Retry: policy})
		if err != nil {
			t.Fatal(err)
		}
		executor, err := provisioning.NewExecutor(fake, provisioning.ExecutorConfig{Deliver: driver.Deliver, Go: func(f func()) { f() }})
		if err != nil {
			t.Fatal(err)
		}
		right := fake.Now()
		wrong := rapid.Custom(func(t *rapid.T) time.Time {
			return time.Date(rapid.OneOf(rapid.IntRange(1, 9999), rapid.IntRange(1900, 2192)).Draw(t, "year"), 5, 6, 7, 8, 9, 0, time.UTC)
		})
		favourite := wrong.Draw(t, "favourite") // broken clocks may flip between two times
		for range rapid.IntRange(1, 60).Draw(t, "readings") {
			right = right.Add(time.Duration(rapid.IntRange(0, 5000).Draw(t, "ms")) * time.Millisecond)
			now := right
			switch rapid.IntRange(0, 4).Draw(t, "reading") {
			case 0:
				now = favourite
			case 1:
				now = wrong.Draw(t, "wrong")
			case 2:
				now = now.Add(time.Duration(rapid.IntRange(-90, 90).Draw(t, "minutes")) * time.Minute)
			}
			driver.Explain("w-0", now)
			driver.Plan(now)
			if rapid.Bool().Draw(t, "only ask") {
				driver.TriggerIfDue(now)
				continue
			}
			before := trace.JSON(driver.Snapshot())
			if _, err := driver.DriveUntilBlocked(now, executor); err != nil {
				refused++
				if now.Equal(right) || !errors.Is(err, provisioning.ErrClockExhausted) || before != trace.JSON(driver.Snapshot()) {
					t.Fatalf("%v at %v", err, now)
				}
			}
		}

		calls := func() int { return fake.Calls("w-0", provisioning.CreateLease) }
		drive := func() {
			if _, err := driver.DriveUntilBlocked(right, executor); err != nil {
				t.Fatalf("%v at %v, which is right", err, right)
			}
		}
		drive()
		// The driver's clock adds up those steps that are shorter than the
		// longest wait.
		for end := right.AddDate(20, 0, 0); right.Before(end); right = right.AddDate(0, 0, 29) {
			drive()
			made := calls()
			delay := min(policy.InitialDelay<<min(made-1, 10), policy.MaxDelay)
			at, stored := driver.RequeueAt()
			if wait := at.Sub(right); !stored || wait <= 0 || wait > delay {
				t.Fatalf("call %d is due in %v, its delay is %v", made+1, wait, delay)
			}
			right = at.Add(-1)
			if drive(); calls() != made {
				t.Fatalf("call %d came early", made+1)
			}
			right = at
			if drive(); calls() != made+1 {
				t.Fatalf("call %d did not come", made+1)
			}
			if next, _ := driver.RequeueAt(); next.Sub(right) != min(policy.InitialDelay<<min(made, 10), policy.MaxDelay) {
				t.Fatalf("after call %d the wait is %v", made+1, next.Sub(right))
			}
		}
	})
	if refused == 0 {
		t.Error("no reading was refused")
	}
}

// G11: when the attempt IDs are exhausted, no ID is used twice. Existing nodes
// go on and can be deleted. A slot that cannot start is listed as a fault with
// its reason, without spinning.
func TestProp_G11AttemptsExhausted(t *testing.T) {
	check(t, func(t *rapid.T) {
		left := rapid.Uint64Range(0, 8).Draw(t, "left")
		fake := fakebackend.New(fakebackend.Config{Inline: true})
		var faults, began int
		driver, err := provisioning.NewClusterDriver(trace.Shape(1), provisioning.Config{
			FirstAttempt: provisioning.NodeAttemptID(math.MaxUint64 - left),
			OnEvent: func(e provisioning.Event) {
				switch e.Kind {
				case provisioning.EventFault:
					faults++
					if !errors.Is(e.Err, provisioning.ErrAttemptsExhausted) {
						panic(e.String())
					}
				case provisioning.EventAttemptStarted:
					began++
				}
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		executor, err := provisioning.NewExecutor(fake, provisioning.ExecutorConfig{Deliver: driver.Deliver, Go: func(f func()) { f() }})
		if err != nil {
			t.Fatal(err)
		}
		shapes := rapid.SliceOfN(rapid.IntRange(0, 4), 1, 8).Draw(t, "counts")
		now, generation, needed := fake.Now(), uint64(1), 0
		for i, count := range append(shapes, 0) {
			generation++
			if err := driver.UpdateDesired(context.Background(), trace.Shape(generation, trace.Group{ID: "w", Count: count, Image: fmt.Sprint(i)})); err != nil {
				t.Fatal(err)
			}
			needed += count // every update changes the image
			faults = 0
			if passes, err := driver.DriveUntilBlocked(now, executor); err != nil || passes > 40 {
				t.Fatalf("%d passes, %v", passes, err)
			}
			if want := min(needed, int(left)); began != want || driver.Stats().Attempts != uint64(want) {
				t.Fatalf("%d attempts began, %d were left and %d needed", began, left, needed)
			}
			if short := needed > int(left) && count > 0; (faults > 0) != short || driver.Converged(generation) == short {
				t.Fatalf("short of attempts: %v, %d faults, converged %v", short, faults, driver.Converged(generation))
			}
			if _, stored := driver.RequeueAt(); stored {
				t.Fatal("a spent allocator is waited for")
			}
			now = now.Add(time.Minute)
		}
		if driver.Snapshot().Len() > 0 || fake.LiveTotal() > 0 || driver.Stats().HookPanics > 0 {
			t.Fatalf("left: %s, %v", trace.JSON(driver.Snapshot()), fake.Machines())
		}
	})
}
