// This file tests the laws of rollouts, and cites them by number. N is the number of desired slots
// of the group, S is its Surge, and U is its MaxUnavailable.
//
// L1 to L3 and L5 to L8 apply only if S or U is above 0, and L5 to L7 also need a HaltAfter.
// If both are 0, all outdated nodes are replaced at once.
//
//   - L1. A pass that takes a ready node down for a rollout leaves at least N - U nodes up.
//   - L2. A node that is in neither a desired slot nor a surge slot is being deleted.
//   - L3. During a rollout without other changes, the group has at most N + S machines.
//   - L4. Once faults stop, the group converges to exactly N slots with the desired spec.
//   - L5. A spec that never works costs at most HaltAfter - 1 + U + S attempts, if the rollout
//     begins with all slots up.
//   - L6. Such a spec leaves at least N - U nodes up. If the old spec or another one that works is
//     desired afterwards, the group converges to it, and again keeps that many nodes up.
//   - L7. A halted group comes to rest with all of its slots up, and with no other machines.
//   - L8. A rollout does not replace a node that has the desired spec in a desired slot, unless
//     the node has no machine yet and its create has failed.
//   - L10. A driver, which keeps its counts from pass to pass, takes the same steps as one that
//     derives them from the whole state before each pass. Decide plans those steps too.
//   - L11. In a group that has no policy and is not halted, the ladder alone decides.
//   - L12. A driver that is restored from its records has the same state as before, apart from
//     ObservedGeneration.
//
// There is no L9.

package provisioning

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning/internal/test/verify"
)

// rolloutWorld is a driver of one group and a provider. Every call ends after a while, and no
// bootstrap of an image called bad ever works. After each pass it checks the laws of
// rollouts that hold at every moment.
type rolloutWorld struct {
	t      require.TestingT
	d      *ClusterDriver
	x      *scriptedExecutor
	config Config
	store  rolloutStore
	now    time.Time
	shape  ClusterShape
	due    []dueObservation
	took   func(Effect) time.Duration
	fails  func(Effect) bool
	trace  []string

	shrunk   map[NodeAttemptID]bool // whose slots an update has removed
	bad      map[NodeAttemptID]bool // attempts with a bad image
	turns    int                    // working nodes that a rollout took down
	fewest   int                    // nodes up after a pass
	machines int                    // the most at once
}

type dueObservation struct {
	at time.Time
	o  Observation
}

type rolloutStore map[string][]byte

func (s rolloutStore) Load(context.Context) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		for key, value := range s {
			if !yield(Record{key, value}, nil) {
				return
			}
		}
	}
}

func (s rolloutStore) Commit(_ context.Context, changes []Record) error {
	for _, c := range changes {
		if s[c.Key] = c.Value; c.Value == nil {
			delete(s, c.Key)
		}
	}
	return nil
}

func newRolloutWorld(t require.TestingT, count int, r Rollout) *rolloutWorld {
	g := groupWithImage("w", count, "v1")
	g.Rollout = r
	w := &rolloutWorld{t: t, now: driverEpoch, shape: driverShape(1, g), store: rolloutStore{}, shrunk: map[NodeAttemptID]bool{}, bad: map[NodeAttemptID]bool{}}
	w.took = func(e Effect) time.Duration {
		return time.Duration(1+(uint64(e.Operation.Attempt)*7919+uint64(e.Kind)*31)%90) * time.Second
	}
	w.x = &scriptedExecutor{submit: func(e Effect) (bool, error) {
		end, c := w.now.Add(w.took(e)), successOf(e)
		bad := strings.HasPrefix(e.template.spec.Shape.Image, "bad")
		if bad {
			w.bad[e.Operation.Attempt] = true
		}
		if e.Kind == StartBootstrap && bad || w.fails != nil && w.fails(e) {
			c = Completion{Operation: e.Operation, Kind: e.Kind, Class: ClassRejected, Message: "it does not work"}
		} else if e.Kind == StartBootstrap {
			w.due = append(w.due, dueObservation{end.Add(time.Second), Observation{Kind: SwactorJoined, Node: e.Key.Node, Attempt: e.Operation.Attempt,
				Session: c.Session, Swactor: "agent"}})
		}
		w.due = append(w.due, dueObservation{end, completionObserved(e, c)})
		return false, nil
	}}
	w.config = Config{Store: w.store, OnEvent: func(e Event) {
		if e.Kind != EventPass && e.Kind != EventObserved && e.Kind != EventMachineRented && e.Kind != EventMachineGone {
			w.trace = append(w.trace, fmt.Sprintf("%6.0fs %v", w.now.Sub(driverEpoch).Seconds(), e))
		}
	}}
	w.open()
	w.drive()
	return w
}

func (w *rolloutWorld) open() {
	d, err := NewClusterDriver(w.shape, w.config)
	require.NoError(w.t, err)
	w.d = d
}

// restart continues with another driver on the same store. The calls in flight are
// lost.
func (w *rolloutWorld) restart() {
	w.due = nil
	w.trace = append(w.trace, "restart")
	state := func() string {
		s := w.d.Snapshot()
		s.ObservedGeneration = 0 // a pass that changes nothing else does not store it
		return marshaledState(w.t, s)
	}
	before := state()
	w.open()
	require.Equal(w.t, before, state(), "L12: the records hold all that the next steps depend on\n%s", w)
	w.drive()
}

func (w *rolloutWorld) group() *NodeGroupSpec { return &w.shape.Groups[0] }

// size returns N.
func (w *rolloutWorld) size() int { return w.group().Count - len(w.group().Except) }

// uses reports whether a slot may have a node, if only during a rollout.
func (w *rolloutWorld) uses(index int) bool {
	g := w.group()
	top := g.Count
	if nodes := w.d.cluster.state.group("w"); nodes != nil {
		top = max(top, nodes.rolloutState.savedSurgeStart)
	}
	return (index < g.Count || index >= top && index < top+int(g.Rollout.Surge)) && !slices.Contains(g.Except, index)
}

func (w *rolloutWorld) halted() bool {
	return w.d.cluster.state.group("w").rolloutState.haltedAfter > 0
}

// missing returns how many of N nodes a rollout may leave missing.
func (w *rolloutWorld) missing() int {
	r := w.group().Rollout
	if r.Surge == 0 && r.MaxUnavailable == 0 {
		return 1
	}
	return int(r.MaxUnavailable)
}

func (w *rolloutWorld) isUp(m ManagedNode) bool {
	g := w.group()
	ready := m.Record.ReadyAt.Add(time.Duration(g.Rollout.MinReadySeconds) * time.Second)
	return m.Record.Ready && m.Record.Loss.State == NoLoss && w.uses(m.Record.Index) && !w.d.Clock(w.now).Before(ready)
}

// look counts from the state alone.
func (w *rolloutWorld) look() (up, machines int) {
	for m := range w.d.Snapshot().All() {
		if m.Record.Lease != "" || m.Pending != nil && m.Pending.Kind == CreateLease {
			machines++
		}
		if w.isUp(m) {
			up++
		}
	}
	return up, machines
}

// drive runs passes until nothing is left to do now.
func (w *rolloutWorld) drive() {
	for range 64 {
		before := w.d.Snapshot()
		ran, err := w.d.DriveNext(w.now, w.x)
		require.NoError(w.t, err)
		if !ran {
			return
		}
		w.check(before)
	}
	require.Fail(w.t, "the passes do not end", "%s", w)
}

func (w *rolloutWorld) check(before *ClusterState) {
	t, g := w.t, w.group()
	up, machines := w.look()
	w.fewest, w.machines = min(w.fewest, up), max(w.machines, machines)
	if g.Rollout == (Rollout{}) {
		w.checkOff()
		return
	}
	for m := range w.d.Snapshot().All() {
		was, _ := before.Node(m.Record.Node)
		id, base := m.Record.Node, m.Record.Index < g.Count && w.uses(m.Record.Index)
		fits := m.Record.Spec.Shape.Image == g.Shape.Image
		ended := was.Attempt == m.Attempt && was.Intent == Active && m.Intent == Deleting && m.Record.FailedReason == ""
		if ended && was.Record.Ready && !w.shrunk[m.Attempt] && w.uses(m.Record.Index) {
			w.turns++
			require.GreaterOrEqual(t, up, w.size()-w.missing(), "L1: %s was taken down\n%s", id, w)
		}
		if !w.uses(m.Record.Index) {
			require.Equal(t, Deleting, m.Intent, "L2: %s\n%s", id, w)
		}
		refused := m.Record.Lease == "" && !m.Retry.LastFailureAt.IsZero() // it may give way to the fallback
		require.False(t, ended && base && fits && !refused, "L8: %s had the desired spec\n%s", id, w)
		boots := m.Intent == Active && m.Record.Stage < StageSwactorJoined && !m.Record.Leaving.Unheard
		if base && boots && !fits && !w.halted() && !w.d.Paused() {
			n := w.d.cluster.state.find(id)
			require.True(t, w.group().Rollout.Surge > 0 && sameTemplate(n.template, n.group.rolloutState.fallback), "%s boots with a spec that is not the fallback\n%s", id, w)
		}
	}
}

// checkOff checks that the ladder alone decides about a group without a policy, unless it
// is halted.
func (w *rolloutWorld) checkOff() {
	if w.halted() {
		return
	}
	steps := map[LogicalNodeID]ActionKind{}
	for _, a := range w.d.Plan(w.now).Actions {
		steps[a.Node] = a.Kind
	}
	for m := range w.d.Snapshot().All() {
		next := DecideNode(&m, desiredSpecOf(w.d.latest, m.Record.Node), w.d.Clock(w.now))
		require.Equal(w.t, next.Action, steps[m.Record.Node], "L11: %s\n%s", m.Record.Node, w)
		require.False(w.t, m.Intent == Active && next.Action == BeginDelete, "L11: %s waits\n%s", m.Record.Node, w)
	}
}

func (w *rolloutWorld) String() string { return strings.Join(w.trace[max(0, len(w.trace)-60):], "\n") }

// step goes on to the next time at which something is due. It returns false if there is
// none.
func (w *rolloutWorld) step() bool {
	if !w.advance() {
		return false
	}
	w.drive()
	return true
}

// advance is step without the passes.
func (w *rolloutWorld) advance() bool {
	next, some := w.d.RequeueAt()
	for _, d := range w.due {
		if !some || d.at.Before(next) {
			next, some = d.at, true
		}
	}
	if !some {
		return false
	}
	if next.After(w.now) {
		w.now = next
	}
	w.due = slices.DeleteFunc(w.due, func(d dueObservation) bool {
		if d.at.After(w.now) {
			return false
		}
		w.d.Deliver(d.o)
		return true
	})
	w.d.TriggerIfDue(w.now)
	return true
}

func (w *rolloutWorld) update(change func(*NodeGroupSpec)) {
	w.shape.Generation++
	w.shape.Groups = slices.Clone(w.shape.Groups)
	before := w.group().Count
	change(w.group())
	g := w.group()
	for index := range before {
		if m, ok := w.d.Node(NewLogicalNodeID("w", index)); ok && (index >= g.Count || slices.Contains(g.Except, index)) {
			w.shrunk[m.Attempt] = true
		}
	}
	w.trace = append(w.trace, fmt.Sprintf("%6.0fs shape %d: %d of %s without %v, %+v", w.now.Sub(driverEpoch).Seconds(), w.shape.Generation,
		g.Count, g.Shape.Image, g.Except, g.Rollout))
	require.NoError(w.t, w.d.UpdateDesired(context.Background(), w.shape))
	w.drive()
}

func (w *rolloutWorld) use(image string) { w.update(func(g *NodeGroupSpec) { g.Shape.Image = image }) }

// settle runs until the cluster has converged.
func (w *rolloutWorld) settle(law string) {
	for steps := 0; !w.d.Converged(w.shape.Generation); steps++ {
		more := w.step()
		require.True(w.t, more, "%s: nothing is due, and the cluster has not converged\n%s", law, w)
		require.Less(w.t, steps, 4000, "%s: the cluster does not converge\n%s", law, w)
	}
}

// rest runs until nothing is due.
func (w *rolloutWorld) rest(law string) {
	for steps := 0; w.step(); steps++ {
		require.Less(w.t, steps, 800, "%s: there is always something to do\n%s", law, w)
	}
}

func (w *rolloutWorld) lose(index int) { w.report(NodeLost, index) }

func (w *rolloutWorld) report(kind ObservationKind, index int) {
	id := NewLogicalNodeID("w", index)
	if m, ok := w.d.Node(id); ok {
		w.d.Deliver(Observation{Kind: kind, Node: id, Attempt: m.Attempt, Reason: "spot"})
		w.drive()
	}
}

// images returns the images of the nodes that are up.
func (w *rolloutWorld) images() map[LogicalNodeID]string {
	images := map[LogicalNodeID]string{}
	for m := range w.d.Snapshot().All() {
		if w.isUp(m) {
			images[m.Record.Node] = m.Record.Spec.Shape.Image
		}
	}
	return images
}

func drawRollout(t *rapid.T) Rollout {
	r := Rollout{MaxUnavailable: Share(rapid.IntRange(0, 3).Draw(t, "unavailable")), Surge: Share(rapid.IntRange(0, 3).Draw(t, "surge"))}
	if r != (Rollout{}) {
		r.MinReadySeconds, r.HaltAfter = rapid.SampledFrom([]int{0, 30, 300}).Draw(t, "min ready"), rapid.IntRange(0, 4).Draw(t, "halt after")
	}
	return r
}

// isFastSuite is the suite that runs after every edit. It has half of the traces.
func isFastSuite() bool { return !verify.Proof && !verify.Full() && !testing.Short() }

// limitChecks keeps 100 traces in the short form, of which rapid runs a fifth.
func limitChecks(t *testing.T) {
	verify.NotWithRace(t)
	if verify.Full() {
		verify.Checks(t, 2_000)
	} else if testing.Short() {
		verify.Checks(t, 500)
	} else if isFastSuite() {
		verify.Checks(t, 50)
	}
}

func requireAtLeast(t *testing.T, what string, got, target int) {
	if isFastSuite() {
		require.Positive(t, got, what)
		return
	}
	verify.AtLeast(t, what, got, target)
}

// L1, L2, L4, L8, L11 and L12: any updates, losses, failures and restarts.
func TestProp_Rollout(t *testing.T) {
	verify.Slow(t)
	limitChecks(t)
	turns, restarts := 0, 0
	rapid.Check(t, func(t *rapid.T) {
		w := newRolloutWorld(t, rapid.IntRange(0, 7).Draw(t, "count"), drawRollout(t))
		w.settle("the first shape")
		trouble := rapid.IntRange(0, 25).Draw(t, "trouble")
		w.fails = func(e Effect) bool {
			return int(uint64(e.Operation.Attempt)*7919+e.Operation.Sequence*104729)%100 < trouble
		}
		for range rapid.IntRange(1, 200).Draw(t, "steps") {
			switch rapid.IntRange(0, 30).Draw(t, "what") {
			case 0:
				w.use(rapid.SampledFrom([]string{"v1", "v2", "v3", "bad"}).Draw(t, "image"))
			case 1:
				w.update(func(g *NodeGroupSpec) {
					g.Count = rapid.IntRange(0, 7).Draw(t, "new count")
					g.Except = drawExceptedSlots(t, g.Count)
				})
			case 2:
				w.update(func(g *NodeGroupSpec) { g.Rollout = drawRollout(t) })
			case 3:
				w.lose(rapid.IntRange(0, 9).Draw(t, "lost"))
			case 4:
				w.restart()
				restarts++
			case 5:
				w.report(NodeSuspected, rapid.IntRange(0, 9).Draw(t, "suspected"))
			default:
				w.step()
			}
		}
		w.fails = nil
		w.use("last")
		w.settle("L4")
		require.Equal(t, w.size(), w.d.Snapshot().Len(), "L4: exactly the desired slots")
		turns += w.turns
	})
	requireAtLeast(t, "working nodes replaced in turn", turns, verify.Target(2000, 100))
	requireAtLeast(t, "restarts", restarts, verify.Target(1000, 50))
}

// L3: a rollout without other changes never has more than N + S machines.
func TestProp_RolloutMachines(t *testing.T) {
	verify.Slow(t)
	limitChecks(t)
	most := 0
	rapid.Check(t, func(t *rapid.T) {
		r := drawRollout(t)
		if r == (Rollout{}) {
			r.Surge = 1
		}
		w := newRolloutWorld(t, rapid.IntRange(1, 9).Draw(t, "count"), r)
		w.update(func(g *NodeGroupSpec) { g.Except = drawExceptedSlots(t, g.Count-1) })
		w.settle("the first shape")
		w.rest("the first shape")
		w.machines = 0
		w.use("v2")
		w.settle("L4")
		limit := w.size() + int(r.Surge)
		require.LessOrEqual(t, w.machines, limit, "L3\n%s", w)
		if w.machines == limit && r.Surge > 0 {
			most++
		}
	})
	requireAtLeast(t, "rollouts that used all of their surge", most, verify.Target(100, 10))
}

// L5, L6, L7 and L12: after a spec that never works, the group is as large as before. It
// stays so during losses, growth and restarts, and when an operator tries again.
func TestProp_RolloutHalt(t *testing.T) {
	verify.Slow(t)
	limitChecks(t)
	halts := 0
	rapid.Check(t, func(t *rapid.T) {
		r := drawRollout(t)
		if r == (Rollout{}) {
			r.MaxUnavailable = 1
		}
		r.HaltAfter = max(r.HaltAfter, 1)
		w := newRolloutWorld(t, rapid.IntRange(1, 6).Draw(t, "count"), r)
		w.settle("the first shape")
		w.rest("the first shape")
		restarts := rapid.Bool().Draw(t, "restarts")
		rest := func() {
			for steps := 1; w.step(); steps++ {
				if restarts && steps%61 == 0 {
					w.restart()
				}
				require.Less(t, steps, 2000, "L5: there is always something to do\n%s", w)
			}
		}
		halt := func(change func()) {
			before := len(w.bad)
			w.fewest = w.size()
			change()
			rest()
			require.True(t, w.halted(), w)
			halts++
			require.LessOrEqual(t, len(w.bad)-before, r.HaltAfter-1+min(w.missing(), w.size())+int(r.Surge), "L5\n%s", w)
			require.Greater(t, len(w.bad), before)
			require.GreaterOrEqual(t, w.fewest, w.size()-w.missing(), "L6")
		}
		whole := func() {
			up, machines := w.look()
			require.Equal(t, w.size(), up, "L7: all slots are up\n%s", w)
			require.Equal(t, up, machines, "L7: there are no other machines\n%s", w)
			require.False(t, w.d.Converged(w.shape.Generation))
		}
		halt(func() { w.use("bad") })
		whole()
		for range rapid.IntRange(0, 5).Draw(t, "steps") {
			before := len(w.bad)
			switch rapid.IntRange(0, 4).Draw(t, "what") {
			case 0:
				w.lose(rapid.IntRange(0, w.group().Count-1).Draw(t, "lost"))
				rest()
				require.Len(t, w.bad, before, "the halt ends with a loss\n%s", w)
			case 1:
				w.update(func(g *NodeGroupSpec) {
					g.Count = rapid.IntRange(1, 8).Draw(t, "new count")
					g.Except = drawExceptedSlots(t, g.Count-1)
				})
				rest()
				require.Len(t, w.bad, before, "the halt ends with a new count\n%s", w)
			case 2:
				halt(func() {
					require.NoError(t, w.d.Retry("w"))
					w.drive()
				})
			case 3:
				halt(func() { w.use("bad" + w.group().Shape.Image) })
			case 4:
				w.update(func(g *NodeGroupSpec) { g.Rollout.HaltAfter = 0 })
				rest()
				require.Len(t, w.bad, before, "the halt ends without HaltAfter\n%s", w)
				w.update(func(g *NodeGroupSpec) { g.Rollout.HaltAfter = r.HaltAfter })
			}
			whole()
		}
		w.fewest = w.size()
		w.use(rapid.SampledFrom([]string{"v1", "v2"}).Draw(t, "then"))
		w.settle("L6")
		require.GreaterOrEqual(t, w.fewest, w.size()-w.missing(), "L6")
	})
	requireAtLeast(t, "halts", halts, verify.Target(1000, 100))
}

// L6 and L7: the new spec works on some nodes only. During the halt all slots are up, with
// the old spec or the new one. Nodes that are up stay, and a lost node comes back with the
// spec that most nodes had before the rollout.
func TestProp_RolloutHaltsHalfway(t *testing.T) {
	verify.Slow(t)
	limitChecks(t)
	mixed := 0
	rapid.Check(t, func(t *rapid.T) {
		r := drawRollout(t)
		if r == (Rollout{}) {
			r.MaxUnavailable = 1
		}
		r.HaltAfter = max(r.HaltAfter, 1)
		w := newRolloutWorld(t, rapid.IntRange(2, 6).Draw(t, "count"), r)
		w.settle("the first shape")
		works := map[NodeAttemptID]bool{}
		for _, image := range []string{"v2", "v3"} {
			w.rest(image)
			w.now = w.now.Add(time.Hour) // the nodes prove their specs
			before := w.images()
			most, nodes := "v1", 0
			for index := range w.size() { // on a tie, the lowest index decides
				n, is := 0, before[NewLogicalNodeID("w", index)]
				for _, other := range before {
					if other == is {
						n++
					}
				}
				if n > nodes && is != "v2" { // v2 is halted when v3 comes
					most, nodes = is, n
				}
			}
			left := rapid.IntRange(0, w.size()-1).Draw(t, "nodes on which "+image+" works")
			w.fails = func(e Effect) bool {
				if e.Kind != StartBootstrap || e.template.spec.Shape.Image != image {
					return false
				}
				if left > 0 && !works[e.Operation.Attempt] {
					left--
					works[e.Operation.Attempt] = true
				}
				return !works[e.Operation.Attempt]
			}
			w.use(image)
			w.rest("L5")
			require.True(t, w.halted(), w)
			now := w.images()
			require.Len(t, now, w.size(), "L7\n%s", w)
			for id, is := range now {
				require.Contains(t, []string{before[id], most, image}, is, "L7: %s\n%s", id, w)
				if is == image {
					mixed++
				}
			}
			lost := NewLogicalNodeID("w", rapid.IntRange(0, w.size()-1).Draw(t, "lost"))
			w.lose(int(w.d.cluster.state.find(lost).index))
			w.rest("L7")
			now[lost] = most
			require.Equal(t, now, w.images(), "L7: %s was lost, and %s worked before\n%s", lost, most, w)
		}
	})
	requireAtLeast(t, "nodes that have the new spec in a halt", mixed, verify.Target(200, 50))
}

// L8: a rollout is taken back. The nodes that still have the old spec stay.
func TestProp_RolloutTakenBack(t *testing.T) {
	verify.Slow(t)
	limitChecks(t)
	stayed := 0
	rapid.Check(t, func(t *rapid.T) {
		r := drawRollout(t)
		w := newRolloutWorld(t, rapid.IntRange(1, 7).Draw(t, "count"), r)
		w.settle("the first shape")
		w.rest("the first shape")
		w.use("v2")
		for range rapid.IntRange(0, 40).Draw(t, "steps") {
			w.step()
		}
		stay := map[LogicalNodeID]NodeAttemptID{}
		for m := range w.d.Snapshot().All() {
			if m.Intent == Active && m.Record.Spec.Shape.Image == "v1" {
				stay[m.Record.Node] = m.Attempt
			}
		}
		w.use("v1")
		w.settle("L4")
		for id, attempt := range stay {
			require.Equal(t, attempt, mustFindNode(t, w.d, id).Attempt, "L8: %s\n%s", id, w)
			stayed++
		}
	})
	requireAtLeast(t, "nodes that stay", stayed, verify.Target(200, 50))
}

// TestRolloutExplained: Explain, Status and the events say what a rollout waits for.
func TestRolloutExplained(t *testing.T) {
	w := newRolloutWorld(t, 3, Rollout{Surge: 1, HaltAfter: 2})
	w.settle("the first shape")
	explain := func(id LogicalNodeID) string {
		e, ok := w.d.Explain(id, w.now)
		require.True(t, ok)
		return e.String() + " | " + e.WaitingFor()
	}
	plan, err := w.d.PlanUpdate(driverShape(2, func() NodeGroupSpec { g := *w.group(); g.Shape.Image = "bad"; return g }()), w.now)
	require.NoError(t, err)
	require.Equal(t, "generation 2: 0 to insert, 3 to replace, 0 to delete; takes down 3 that are ready, in turn; differs: shape.image", plan.String())
	status := func() GroupStatus { return w.d.groupStatus()[0] }
	require.Zero(t, status().RolloutSince)

	w.use("bad")
	began := w.d.Clock(w.now)
	w.now = w.now.Add(time.Second)
	require.Equal(t, "w-1: ready and outdated, waits for its turn: 3 are up, and 3 of 3 have to stay up, so w-3 comes first; in this state for 1s [R11 steady] | w-3 to be up",
		explain("w-1"))
	require.Equal(t, GroupStatus{Group: "w", Desired: 3, Up: 3, Billed: 4, RolloutSince: began}, status(), "the rollout needs the node above the count")
	w.rest("L5")
	halted := status().RolloutSince
	require.True(t, halted.After(began))
	before := GroupStatus{Group: "w", Desired: 3, Up: 3, Billed: 3, RolloutSince: halted, Halted: 2, HaltReason: "could not start the boot: it does not work"}
	require.Equal(t, before, status())
	const failures = "2 failures with the new spec, the last: could not start the boot: it does not work"
	require.Contains(t, w.String(), "RolloutHalted w: "+failures)
	w.now = w.now.Add(halted.Add(time.Hour).Sub(w.d.Clock(w.now)))
	require.Equal(t, "w-1: ready and outdated, and stays: the rollout is halted after "+failures+"; in this state for 1h0m0s [R11 steady] | "+haltWaitsFor, explain("w-1"))
	require.Equal(t, "generation 2: 0 of 3 ready, 3 up with any spec; w: 0 of 3 slots have the new spec, and 3 nodes are up; the rollout was halted 1h0m0s ago after "+failures+
		"; it waits for "+haltWaitsFor, w.d.ExplainCluster(w.now).String())
	require.ErrorIs(t, w.d.Retry("x"), ErrUnknownGroup)
	w.restart()
	require.Equal(t, before, status())
	w.update(func(g *NodeGroupSpec) { g.Count = 0 })
	require.Equal(t, 2, status().Halted, "a pool at zero must not hide its halt")

	w.update(func(g *NodeGroupSpec) { g.Count, g.Shape.Image = 3, "v2" })
	w.settle("L4")
	w.rest("L4")
	require.Contains(t, w.String(), "RolloutDone w")
	require.Contains(t, w.String(), "the rollout needs it no longer")
	require.Zero(t, status().RolloutSince)
	require.Contains(t, explain("w-1"), "w-1: ready; in this state for ")
}

// The policy of a group changes in the middle of a rollout. The plan says beforehand
// which nodes that takes down.
func TestPlanUpdateOfARolloutPolicy(t *testing.T) {
	begin := func(count int, r Rollout) *rolloutWorld {
		w := newRolloutWorld(t, count, r)
		w.took = func(Effect) time.Duration { return time.Second }
		w.settle("the first shape")
		w.use("v2")
		return w
	}
	plan := func(w *rolloutWorld, r Rollout) string {
		g := *w.group()
		g.Rollout = r
		plan, err := w.d.PlanUpdate(driverShape(3, g), w.now)
		require.NoError(t, err)
		return plan.String()
	}
	w := begin(4, Rollout{MaxUnavailable: 1})
	require.Equal(t, "generation 3: 0 to insert, 0 to replace, 0 to delete", plan(w, Rollout{MaxUnavailable: 1}))
	require.Equal(t, "generation 3: 0 to insert, 3 to replace, 0 to delete; takes down 3 that are ready, in turn; differs: shape.image", plan(w, Rollout{Surge: 1}))
	require.Equal(t, "generation 3: 0 to insert, 3 to replace, 0 to delete; takes down 3 that are ready, all at once; differs: shape.image", plan(w, Rollout{}))
	w.update(func(g *NodeGroupSpec) { g.Rollout = Rollout{} })
	require.Empty(t, w.images())

	w = begin(2, Rollout{Surge: 2})
	for w.images()["w-0"] != "" {
		w.step()
	}
	require.Equal(t, map[LogicalNodeID]string{"w-2": "v2", "w-3": "v2"}, w.images(), "they stand in for w-0 and w-1")
	require.Equal(t, "generation 3: 0 to insert, 0 to replace, 2 to delete; takes down 2 that are ready, all at once", plan(w, Rollout{MaxUnavailable: 1}))
	w.update(func(g *NodeGroupSpec) { g.Rollout = Rollout{MaxUnavailable: 1} })
	require.Empty(t, w.images())
}

// During a halt, Explain says which spec a slot has that is not ready.
func TestExplainNamesTheHalt(t *testing.T) {
	g := groupWithImage("w", 3, "v1")
	g.Rollout = Rollout{MaxUnavailable: 2, HaltAfter: 1}
	w := &inventoryWorld{driverStory: newDriverStory(t, Config{}, g)}
	w.drive()
	w.bringUp()
	g.Shape.Image = "bad"
	w.update(g)
	w.drive()
	answer := func() {
		for n := range w.d.cluster.state.inOrder() {
			if n.pending != NoOperation {
				e := n.effect(nearestInstant(w.now))
				w.d.Deliver(completionObserved(e, successOf(e)))
			}
		}
		w.drive()
	}
	for range 5 {
		answer()
	}
	w.say(Observation{Kind: BootstrapFailed, Reason: "no disk"})
	require.Equal(t, 1, w.d.cluster.state.group("w").rolloutState.haltedAfter)
	explain := func(id LogicalNodeID) string {
		e, ok := w.d.Explain(id, w.now)
		require.True(t, ok)
		return e.String()
	}
	const halted = "; the rollout is halted after 1 failure with the new spec, the last: the bootstrap failed: no disk"
	require.Contains(t, explain("w-1"), "for the bootstrap to report a join"+halted+"; this attempt still has the new spec [R15")
	require.Contains(t, explain("w-0"), halted+"; the next attempt gets the spec that worked [")
	for range 2 {
		answer()
	}
	w.now, _ = w.d.RequeueAt()
	w.drive()
	require.Equal(t, "v1", mustFindNode(t, w.d, "w-0").Record.Spec.Shape.Image)
	require.Contains(t, explain("w-0"), halted+"; this attempt has the spec that worked [")
	require.NotContains(t, explain("w-2"), "attempt has")
	require.Equal(t, 1, strings.Count(w.d.ExplainCluster(w.now).String(), "halted"), w.d.ExplainCluster(w.now))
}

// The store forgets the rollout of a group that has left the shape, even if another
// process finishes this.
func TestRolloutOfARemovedGroupIsForgotten(t *testing.T) {
	store, x := rolloutStore{}, &scriptedExecutor{}
	open := func(shape ClusterShape) *ClusterDriver {
		d, err := NewClusterDriver(shape, Config{Store: store})
		require.NoError(t, err)
		succeedAtOnce(d, x)
		return d
	}
	g := groupWithImage("w", 1, "v1")
	g.Rollout.MaxUnavailable = 1
	d := open(driverShape(1, g))
	mustDrive(t, d, driverEpoch, x)
	require.True(t, d.Converged(1))
	require.Len(t, d.cluster.state.exportRollouts(), 1)

	d = open(driverShape(2))
	mustDrive(t, d, driverEpoch, x)
	require.True(t, d.Converged(2))
	require.Empty(t, open(driverShape(2)).cluster.state.exportRollouts())
}

// L10: the counts of the driver lead to the same steps as a look at the whole state, in
// every pass. The group is up before its new spec breaks, because random traces seldom
// come to a halt.
func TestProp_RolloutCounts(t *testing.T) {
	verify.Slow(t)
	limitChecks(t)
	halts := 0
	rapid.Check(t, func(t *rapid.T) {
		w := drawTwinDrivers(t)
		use := func(image string) {
			g := groupWithImage("a", rapid.IntRange(1, 4).Draw(t, "count"), image)
			if g.Rollout = drawTwinRollout(t); g.Rollout.isRolling() {
				g.Rollout.HaltAfter = rapid.IntRange(1, 3).Draw(t, "halt after")
			}
			w.offer(driverShape(w.shape.Generation+1, g))
		}
		answer := func(e Effect) { // every bootstrap of v2 fails
			if n := w.real.cluster.state.find(e.Key.Node); n == nil || n.pending == NoOperation || n.pendingID() != e.Operation {
				return
			}
			c := successOf(e)
			if e.Kind == StartBootstrap && e.template.spec.Shape.Image == "v2" {
				c = Completion{Operation: e.Operation, Kind: e.Kind, Class: ClassRejected, Message: "it does not work"}
			}
			w.deliver(completionObserved(e, c))
			if e.Kind == StartBootstrap && c.Class == ClassNone {
				w.deliver(Observation{Kind: SwactorJoined, Node: e.Key.Node, Attempt: e.Operation.Attempt, Session: c.Session, Swactor: "agent"})
			}
		}
		run := func(rounds int) (halted bool) {
			for range rounds {
				w.until()
				if g := w.real.cluster.state.group("a"); g != nil && g.rolloutState.haltedAfter > 0 {
					halted = true
				}
				recent := w.started[max(0, len(w.started)-16):]
				for _, e := range recent {
					answer(e)
				}
				if at, ok := w.real.RequeueAt(); ok && len(recent) > 0 && at.After(w.now) && rapid.Bool().Draw(t, "wait") {
					w.now = at
				}
				switch rapid.IntRange(0, 40).Draw(t, "event") {
				case 1:
					w.suspect()
				case 2:
					w.pause()
				case 3:
					w.retry()
				case 4:
					w.replace()
				case 5:
					use("v2")
				}
			}
			return halted
		}
		use("v1")
		run(40)
		use("v2")
		if run(60) {
			halts++
		}
	})
	requireAtLeast(t, "traces with a halt", halts, verify.Target(80, 20))
}

// If a new spec comes in the middle of a rollout, the ready nodes have two others. The fallback
// is the spec that most of them have, and not that of the first node.
func TestFallbackIsTheSpecOfMostNodes(t *testing.T) {
	shape := func(generation uint64, image string) ClusterShape {
		s := benchShape(generation, 7)
		s.Groups[0].Shape.Image, s.Groups[0].Rollout = image, Rollout{MaxUnavailable: 1}
		return s
	}
	d := climb(t, shape(1, "v1"), false)
	g := d.cluster.state.group("w")
	ready := func() (first string, counts map[string]int) {
		counts = make(map[string]int)
		for n := range g.between(0, g.end()) {
			if image := n.template.spec.Shape.Image; n.ready {
				if counts[image]++; first == "" {
					first = image
				}
			}
		}
		return first, counts
	}

	require.NoError(t, d.UpdateDesired(t.Context(), shape(2, "v2")))
	d.drive(t)
	first, counts := ready()
	for ; counts[first] > 1; first, counts = ready() {
		require.Positive(t, d.provider.calls.len(), "the first node never had a spec of its own")
		benchAnswer(d.provider.calls.take(), d.Deliver)
		d.drive(t)
	}
	require.Len(t, counts, 2)

	require.NoError(t, d.UpdateDesired(t.Context(), shape(3, "v3")))
	d.drive(t)
	require.Greater(t, counts[g.rolloutState.fallback.spec.Shape.Image], counts[first])
}

func TestEmptyGroupHasNoSurge(t *testing.T) {
	g := desiredGroup{rollout: Rollout{Surge: 2}}
	require.False(t, g.inUse(0))
}

// The group has three failures on record.
func TestWhichFailuresHalt(t *testing.T) {
	v1, v2 := newTemplate("run", groupWithImage("w", 1, "v1")), newTemplate("run", groupWithImage("w", 1, "v2"))
	g := &desiredGroup{count: 1, size: 1, template: v2, rollout: Rollout{Surge: 1, HaltAfter: 3}}
	for why, row := range map[string]struct {
		before rolloutState
		halted int
	}{
		"of this rollout":        {rolloutState{targetDigest: v2.digest, fallback: v1}, 3},
		"of an earlier rollout":  {rolloutState{targetDigest: v1.digest, fallback: v1}, 0},
		"nothing has worked":     {rolloutState{targetDigest: v2.digest}, 0},
		"of the fallback itself": {rolloutState{targetDigest: v2.digest, fallback: v2}, 0},
	} {
		row.before.failureCount = 3
		next := row.before.next(g, new(nodeGroup), &roleCounts{}, driverFacts{}, nearestInstant(testNow))
		require.Equal(t, row.halted, next.haltedAfter, why)
	}
}

// Slots 2, 4 and 6 are refused, and so is 10, which is above the count.
func TestAsManySlotsRetryAsTheGroupCanDoWithout(t *testing.T) {
	for missable, lowest := range map[Share]int{0: 10, 1: 6, 2: 4, 3: 2, 4: 0} {
		g := desiredGroup{count: 10, size: 10, rollout: Rollout{Surge: 1, MaxUnavailable: missable}}
		require.Equal(t, lowest, g.lowestRetryingSlot(&roleCounts{refused: []int32{2, 4, 6, 10}}))
	}
}

func TestOnlyACreateThatLeftNoMachineIsRefused(t *testing.T) {
	w := newDriverStory(t, Config{}, groupWithImage("w", 1, "v1"))
	for _, class := range []FailureClass{ClassRejected, ClassAmbiguous, ClassNone} {
		w.now = w.now.Add(time.Minute)
		w.drive()
		w.end(CreateLease, class)
		require.Equal(t, class == ClassRejected, w.d.cluster.state.at("w", 0).wasRefused(), class)
	}
}

func TestExplainSaysWhenACanaryCounts(t *testing.T) {
	g := groupWithImage("w", 1, "v1")
	g.Rollout = Rollout{Surge: 1, HaltAfter: 1, MinReadySeconds: 300}
	w := &inventoryWorld{driverStory: newDriverStory(t, Config{}, g)}
	w.bringUp()
	w.now = w.now.Add(5 * time.Minute)
	w.drive()

	g.Shape.Image = "v2"
	w.update(g)
	w.bringUp()
	e, _ := w.d.Explain("w-1", w.now.Add(time.Minute))
	require.Contains(t, e.String(), "counts as up in 4m0s")
}

func TestOnlyAChangedRolloutIsStored(t *testing.T) {
	w := newRolloutWorld(t, 1, Rollout{Surge: 1})
	w.settle("start")
	g := w.d.cluster.state.group("w")
	next := g.rolloutState
	w.d.cluster.setRolloutState(g, next)
	require.Empty(t, w.d.cluster.uncommitted.rollouts)
	next.finished = false
	w.d.cluster.setRolloutState(g, next)
	require.Len(t, w.d.cluster.uncommitted.rollouts, 1)
}

// The group has alternatives at providers a and b. Only a was listed twice.
func TestFallbackWaitsForTheProvidersThatHadNodes(t *testing.T) {
	for had, waits := range map[ProviderKind]bool{"a": false, "b": true} {
		spec := groupWithImage("w", 1, "v1")
		spec.Provider, spec.Rollout = had, Rollout{Surge: 1, HaltAfter: 1}
		w := newDriverStory(t, Config{}, spec)
		w.ready()
		spec.Shape.Image, spec.Capacity.Alternatives = "v2", []Alternative{{Name: "a", Provider: "a"}, {Name: "b", Provider: "b"}}
		w.update(spec)
		w.drive()
		g := w.d.cluster.state.group("w")
		g.rolloutState.fallback = newTemplate("run", groupWithImage("w", 1, "v0"))
		g.tracker.providersAtStart, w.d.cluster.inventory.notListedTwice = []*template{g.at(0).template}, []providers{{"a"}, {"b"}}
		w.d.cluster.promoteAfterSecondList(providers{"a"}, nearestInstant(w.now).Plus(soakTime))
		require.Equal(t, !waits, g.at(0).matchesSpec(g.rolloutState.fallback))
	}
}

func TestCanaryThatRecoversKeepsItsTimeOnTrial(t *testing.T) {
	w := newInventoryWorld(t, Config{}, 1)
	d, lasted := &w.d.cluster.state.group("w").tracker, nearestInstant(w.now).Plus(soakTime)
	w.say(Observation{Kind: NodeSuspected})
	d.firstSoakedAt = lasted.Plus(time.Hour) // that of a younger canary
	w.say(Observation{Kind: NodeAlive})
	require.Equal(t, lasted, d.firstSoakedAt)
}
