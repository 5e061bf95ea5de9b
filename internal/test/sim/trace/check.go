package trace

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/sim/invariant"
)

// check verifies what must hold at any time.
func (w *World) check() error { return w.checkState(w.Driver.Snapshot()) }

func (w *World) checkState(state *provisioning.ClusterState) error {
	if len(w.watch.problems) > 0 {
		return w.watch.problems[0]
	}
	if err := errors.Join(state.Check(), invariant.Machines(w.config.Class, w.ours())); err != nil {
		return err
	}
	for _, check := range []func(*provisioning.ClusterState) error{w.checkBounds, w.checkAttempts, w.checkBought, w.checkKept, w.checkHeld} {
		if err := check(state); err != nil {
			return err
		}
	}
	return nil
}

// checkKept compares each attempt with its state at the last check. Facts that
// were given up or lost must not come back. A stored wait must end as planned
// and must not be longer than allowed (G4). Only the wait for a new attempt
// with another spec, or with one that has just booted elsewhere, may become shorter.
func (w *World) checkKept(state *provisioning.ClusterState) error {
	clock := w.Driver.Clock(w.Now())
	seen := make(map[provisioning.NodeAttemptID]provisioning.ManagedNode, state.Len())
	for now := range state.All() {
		seen[now.Attempt] = now
		was, known := w.seen[now.Attempt]
		if err := w.checkWaits(&was, &now, clock); err != nil {
			return err
		}
		if !known {
			continue
		}
		kept := func(what string, ok bool, before, after any) error {
			if ok {
				return nil
			}
			return invariant.Wrong(fmt.Sprintf("%s of %s#%d to stay %v", what, now.Record.Node, now.Attempt, before), fmt.Sprint(after))
		}
		same := func(a, b time.Time) bool { return a.IsZero() || b.IsZero() || a.Equal(b) }
		spec := w.working.specOf(&now)
		g := w.working.group(now.Record.Group)
		surge := now.Record.Index >= g.Count && g.Rollout.Surge > 0 // such a slot may be desired during a rollout
		cut := now.Retry.RestartAt.Before(was.Retry.RestartAt) && (surge || spec != nil && (!spec.Equal(now.Record.Spec) || w.steers(now.Record.Group)))
		cut = cut || now.Retry.RestartAt.Before(was.Retry.RestartAt) && (now.Retry.Overtaken && !was.Retry.Overtaken ||
			now.Record.Alternative != "" && now.Retry.RestartAt.Equal(now.Record.FailedAt)) // its alternative waits instead
		idle := was.Pending == nil && was.NextSequence == now.NextSequence // no operation ended in between
		err := errors.Join(
			kept("intent", was.Intent <= now.Intent, was.Intent, now.Intent),
			kept("end", was.Record.Stage < provisioning.StageFailed || now.Record.Stage >= was.Record.Stage, was.Record.Stage, now.Record.Stage),
			kept("lease", was.Record.Lease == "" || now.Record.Lease == "" || now.Record.Lease == was.Record.Lease, was.Record.Lease, now.Record.Lease),
			kept("restart", cut || same(was.Retry.RestartAt, now.Retry.RestartAt), was.Retry.RestartAt, now.Retry.RestartAt),
			kept("wait", !idle || same(was.Retry.NextEffectAt, now.Retry.NextEffectAt), was.Retry.NextEffectAt, now.Retry.NextEffectAt),
			kept("stage deadline", !climbs(was) || !climbs(now) || was.Retry.StageDeadline.Equal(now.Retry.StageDeadline) || w.held.maybe(now.Attempt),
				was.Retry.StageDeadline, now.Retry.StageDeadline),
		)
		if err != nil {
			return err
		}
	}
	w.seen = seen
	return nil
}

// checkWaits verifies that a newly stored wait is not longer than the policy
// allows, or than a RetryAfter plus jitter.
func (w *World) checkWaits(was, now *provisioning.ManagedNode, clock time.Time) error {
	p := w.policyOf(now.Record.Group)
	jitter := max(cmp.Or(p.Jitter, provisioning.DefaultJitter), 0)
	spread := max(cmp.Or(p.EndpointProbeInterval, provisioning.DefaultEndpointProbeInterval),
		min(w.watch.asked[now.Attempt], cmp.Or(p.MaxRetryAfter, provisioning.DefaultMaxRetryAfter)))
	longest := max(cmp.Or(p.MaxDelay, provisioning.DefaultMaxDelay), time.Duration(float64(spread)*(1+jitter)))
	check := longest
	if now.Record.Ready && !now.Record.Leaving.SuspectedAt.IsZero() { // its machine runs
		check = max(longest, 5*time.Minute)
	}
	for _, stored := range []struct {
		before, at time.Time
		longest    time.Duration
	}{
		{was.Retry.NextEffectAt, now.Retry.NextEffectAt, check},
		{was.Retry.RestartAt, now.Retry.RestartAt, max(longest, p.MaxRestartDelay)},
	} {
		if !stored.at.Equal(stored.before) && stored.at.Sub(clock) > stored.longest {
			return invariant.Wrong(fmt.Sprintf("%s#%d to wait %v at most (G4)", now.Record.Node, now.Attempt, stored.longest), stored.at.Sub(clock).String())
		}
	}
	return nil
}

// climbs reports whether the bootstrap deadline applies to a node. It moves
// only while the node is held back.
func climbs(n provisioning.ManagedNode) bool {
	return n.Intent == provisioning.Active && n.Record.Stage >= provisioning.StageEndpointKnown && n.Record.Stage <= provisioning.StageSwactorJoined
}

// heldBack records what a pause or MaxInFlight holds back.
type heldBack struct {
	nodes map[provisioning.NodeAttemptID]time.Duration // time left until the stage deadline
	// unsure is true after a broken pass: it is unknown what it held back.
	unsure bool
}

func (h *heldBack) maybe(attempt provisioning.NodeAttemptID) bool {
	_, is := h.nodes[attempt]
	return is || h.unsure
}

// checkHeldBack verifies that the stage deadline of a held-back node keeps its
// distance from now. Call it after a complete pass. holds says whether that
// pass may have held something back.
func (w *World) checkHeldBack(state *provisioning.ClusterState, holds bool) error {
	if !holds && len(w.held.nodes) == 0 {
		w.held.unsure = false
		return nil
	}
	now := w.Now()
	clock, nodes := w.Driver.Clock(now), make(map[provisioning.NodeAttemptID]time.Duration)
	for node := range state.All() {
		left := node.Retry.StageDeadline.Sub(clock)
		if invariant.IsHeld(&node, w.wants(&node), w.halted, w.config.MaxInFlight > 0, clock) {
			e, _ := w.Driver.Explain(node.Record.Node, now)
			left = e.EndsAt.Sub(clock)
			nodes[node.Attempt] = left
		}
		had, before := w.held.nodes[node.Attempt]
		if before && !w.held.unsure && climbs(node) && !node.Retry.StageDeadline.IsZero() && left != had {
			return invariant.Wrong(fmt.Sprintf("%s#%d, which was held back, to have %v left", node.Record.Node, node.Attempt, had), left.String())
		}
	}
	w.held = heldBack{nodes: nodes}
	return nil
}

// checkExplained verifies that there is an explanation for every slot,
// including desired slots that have not started.
func (w *World) checkExplained(state *provisioning.ClusterState) error {
	explain := func(slot provisioning.LogicalNodeID) error {
		e, ok := w.Driver.Explain(slot, w.Now())
		if !ok || e.String() == "" || e.Decision.Err != nil {
			return invariant.Wrong("an explanation of "+string(slot), fmt.Sprintf("%v %q %v", ok, e, e.Decision.Err))
		}
		return nil
	}
	for node := range state.All() {
		if err := explain(node.Record.Node); err != nil {
			return err
		}
	}
	for spec := range w.target.desired.All() {
		if _, begun := state.Node(spec.Node); !begun {
			if err := explain(spec.Node); err != nil {
				return err
			}
		}
	}
	for _, call := range w.Executor.Running() {
		if e, ok := w.Driver.Explain(call.Node, w.Now()); call.Expired && ok && e.Attempt == call.Operation.Attempt && e.StillRunning == nil {
			return invariant.Wrong(fmt.Sprintf("%v %v to be named as still running", call.Kind, call.Operation), e.String())
		}
	}
	return nil
}

// checkHeld verifies that the driver lists every billed machine: its attempt
// has a lease or an unresolved create (G5).
func (w *World) checkHeld(*provisioning.ClusterState) error {
	held := make(map[provisioning.ExternalKey]bool)
	for _, slot := range w.Driver.Billed() {
		held[slot.Key] = true
	}
	for _, m := range w.ours() {
		if !held[m.Key] {
			return invariant.Wrong(fmt.Sprintf("%s among the billed slots (G5)", m.Lease), fmt.Sprint(w.Driver.Billed()))
		}
	}
	return nil
}

// checkBounds verifies that memory is limited by the live nodes (G12), and that
// MaxInFlight is kept (G10).
func (w *World) checkBounds(state *provisioning.ClusterState) error {
	stats := w.Executor.Stats()
	if most := state.Len() + stats.RunningExpired; stats.Attempts > most {
		return invariant.Wrong(fmt.Sprintf("at most %d attempts in the ledger (G12)", most), fmt.Sprint(stats.Attempts))
	}
	if places := w.placesTaken(state); w.config.MaxInFlight > 0 && places > w.config.MaxInFlight {
		return invariant.Wrong(fmt.Sprintf("at most %d operations in flight (G10)", w.config.MaxInFlight), fmt.Sprint(places))
	}
	for node := range state.All() {
		if len(node.Early) > 16 {
			return invariant.Wrong("at most 16 early observations", fmt.Sprint(len(node.Early)))
		}
		limit, failed := w.policyOf(node.Record.Group).CancelLimit, int(node.Retry.CancelsFailed)
		if limit == 0 {
			limit = provisioning.DefaultCancelLimit
		}
		if limit > 0 && failed >= limit || limit < 0 && node.Retry.GivenUp != provisioning.NoOperation {
			return invariant.Wrong(fmt.Sprintf("cancels given up at the limit, %d (G5)", limit), fmt.Sprintf("%d failed, given up: %v", failed, node.Retry.GivenUp))
		}
	}
	return nil
}

// checkAttempts verifies that a slot gets a new attempt only after a failure, an
// update or a Retry, and only a few after the faults have stopped. A slot above
// the count of its group also gets one for each node that is about to go.
func (w *World) checkAttempts(*provisioning.ClusterState) error {
	going := 0
	for _, doomed := range w.watch.doomed {
		if doomed {
			going++
		}
	}
	going += w.watch.moves
	for _, slot := range Slots {
		began, most := len(w.watch.attempts[slot]), w.watch.failures[slot]+int(w.target.shape.Generation)+w.retries+min(going, w.watch.spares[slot])
		most += w.watch.moved[slot]
		if began > most {
			return invariant.Wrong(fmt.Sprintf("at most %d attempts of %s", most, slot), fmt.Sprint(began))
		}
		if w.calm != nil && began-w.calm[slot] > triesInCalm {
			return invariant.Wrong(fmt.Sprintf("at most %d further attempts of %s after the faults have stopped (G7)", triesInCalm, slot), fmt.Sprint(began-w.calm[slot]))
		}
	}
	return nil
}

// checkBought verifies that an attempt makes one machine (B1). It may make
// another one if the first disappeared. With class Label a late create may make
// a second one.
func (w *World) checkBought(state *provisioning.ClusterState) error {
	if w.lateByLabel {
		return nil
	}
	for node := range state.All() {
		if node.Record.Stage == provisioning.StageDestroyed { // a Leak step may have added a machine
			continue
		}
		key := provisioning.ExternalKey{Run: Run, Node: node.Record.Node, Attempt: node.Attempt}
		if bought, owned := w.Fake.CreatedKey(key), w.Fake.DestroyedKey(key)+w.Fake.LiveKey(key); owned > 1 || bought > 1 && owned == bought {
			return invariant.Wrong(fmt.Sprintf("one machine for %s#%d", node.Record.Node, node.Attempt), fmt.Sprintf("%d bought, %d of them live or given back", bought, owned))
		}
	}
	return nil
}

func (w *World) placesTaken(state *provisioning.ClusterState) int {
	taken := 0
	for node := range state.All() {
		if node.Pending != nil && !w.watch.behind[node.Pending.ID] {
			taken++
		}
	}
	return taken
}

// checkAfterPass verifies what must hold after a pass. RequeueAt must lie in
// the future and equal that of Decide for the resulting state, without the
// nodes that a pause or MaxInFlight holds back.
func (w *World) checkAfterPass() error {
	state := w.Driver.Snapshot()
	if err := w.checkState(state); err != nil {
		return err
	}
	for node := range state.All() {
		if node.Pending != nil && !w.watch.submitted[node.Pending.ID] {
			return invariant.Wrong(fmt.Sprintf("%v of %s, which is pending, was submitted (G3)", node.Pending.ID, node.Record.Node), "it was not")
		}
	}
	now := w.Now()
	clock := w.Driver.Clock(now)
	plan := provisioning.Decide(state, w.working.desired, clock)
	capped := w.config.MaxInFlight > 0
	holds := w.halted || capped && len(plan.Actions) > 0 // Decide does not know about them
	if err := errors.Join(w.checkConverged(state), w.checkHeldBack(state, holds)); err != nil {
		return err
	}
	want := plan.RequeueAt
	if holds {
		want = time.Time{}
		for node := range state.All() {
			want = invariant.Earliest(want, invariant.WakeOf(&node, w.working.specOf(&node), w.halted, capped, clock))
		}
	}
	at, stored := w.Driver.RequeueAt()
	steers := holds && slices.ContainsFunc(w.working.groups, func(g Group) bool { return w.steers(g.ID) }) // what a node waits for depends on the others
	chooses := slices.ContainsFunc(w.working.groups, func(g Group) bool { return g.Market.Alternatives > 0 })
	earlier := chooses && stored && (want.IsZero() || at.Sub(now) < want.Sub(clock)) // an alternative may open
	if found, expected := moment(at.Sub(now), stored), moment(want.Sub(clock), !want.IsZero()); found != expected && !steers && !earlier {
		return invariant.Wrong("RequeueAt "+expected, found)
	}
	if stored && !at.After(now) {
		return invariant.Wrong("RequeueAt to lie ahead", moment(at.Sub(now), true))
	}
	return nil
}

// checkConverged computes Converged and Progress from the state and compares.
// It also verifies that the pass observed the generation it started with.
func (w *World) checkConverged(state *provisioning.ClusterState) error {
	wanted, ready, fulfilled := 0, 0, 0
	for spec := range w.working.desired.All() {
		wanted++
		node, there := state.Node(w.serving(&spec))
		if there && node.Record.Ready && node.Record.Loss.State == provisioning.NoLoss && w.working.group(spec.GroupID).admits(&node.Record.Spec) {
			ready++
			if node.Pending == nil {
				fulfilled++
			}
		}
	}
	generation := w.working.shape.Generation
	cluster := w.Driver.ExplainCluster(w.Now())
	if state.ObservedGeneration != generation || cluster.Observed != generation {
		return invariant.Wrong(fmt.Sprintf("generation %d to be observed", generation), fmt.Sprint(state.ObservedGeneration, cluster.Observed))
	}
	latest := generation == w.target.shape.Generation
	converged := latest && fulfilled == wanted && state.Len() == wanted
	if got := w.Driver.Converged(generation); got != converged {
		return invariant.Wrong(fmt.Sprintf("converged %v: %d of %d fulfilled, %d nodes", converged, fulfilled, wanted, state.Len()), fmt.Sprint(got))
	}
	if cluster.Ready != ready || cluster.Desired != wanted {
		return invariant.Wrong(fmt.Sprintf("%d of %d ready", ready, wanted), fmt.Sprintf("%d of %d", cluster.Ready, cluster.Desired))
	}
	return nil
}

func moment(left time.Duration, set bool) string {
	if !set {
		return "none"
	}
	return left.String()
}

// checkAtRest verifies that nothing is left to do now, and that another pass
// does nothing (G1).
func (w *World) checkAtRest() error {
	if err := w.checkExplained(w.Driver.Snapshot()); err != nil {
		return err
	}
	plan := w.Driver.Plan(w.Now())
	plan.Actions = slices.DeleteFunc(plan.Actions, func(a provisioning.Action) bool {
		node, _ := w.Driver.Node(a.Node)
		return w.mayHold(a, &node)
	})
	if err := invariant.NothingLeft(plan, w.config.MaxInFlight); err != nil {
		return err
	}
	if taken := w.placesTaken(w.Driver.Snapshot()); len(plan.Actions) > 0 && taken < w.config.MaxInFlight {
		return invariant.Wrong(fmt.Sprintf("all %d places taken while %v waits (G10)", w.config.MaxInFlight, plan.Actions[0].Node), fmt.Sprint(taken))
	}
	before, calls, events := w.outline(), w.watch.started, len(w.log)
	w.Driver.Trigger()
	if passes, err := w.Driver.DriveUntilBlocked(w.Now(), w.submits); err != nil || passes != 1 {
		return invariant.Wrong("exactly one further pass", fmt.Sprintf("%d, %v", passes, err))
	}
	if after := w.outline(); !reflect.DeepEqual(after, before) {
		return invariant.Wrong("a further pass to change nothing: "+before.String(), after.String())
	}
	if w.work.Len() > 0 || len(w.inbox) > 0 || w.watch.started > calls {
		return invariant.Wrong("a further pass to call nothing", fmt.Sprintf("%d pieces of work", w.work.Len()))
	}
	if more := w.log[events:]; len(more) != 1 {
		return invariant.Wrong("a further pass to tell of nothing but itself", fmt.Sprint(more))
	}
	if w.AfterDrive != nil {
		return w.AfterDrive()
	}
	return nil
}

// outline holds everything that a pass could change.
type outline struct {
	state      *provisioning.ClusterState
	requeue    string
	dispatched uint64
	attempts   uint64
	converged  bool
}

func (w *World) outline() outline {
	at, stored := w.Driver.RequeueAt()
	stats := w.Driver.Stats()
	return outline{w.Driver.Snapshot(), moment(at.Sub(w.Now()), stored), stats.Dispatched, stats.Attempts, w.Driver.Converged(w.target.shape.Generation)}
}

func (o outline) String() string {
	return fmt.Sprintf("%s, requeue %s, %d dispatched, %d attempts, converged %v", JSON(o.state), o.requeue, o.dispatched, o.attempts, o.converged)
}
