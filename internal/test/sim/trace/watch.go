package trace

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// watch records submissions, calls and events.
type watch struct {
	problems []error
	attempts map[provisioning.LogicalNodeID][]provisioning.NodeAttemptID // of a slot, oldest first
	newest   provisioning.NodeAttemptID
	failures map[provisioning.LogicalNodeID]int  // failed, retired or finished attempts
	spares   map[provisioning.LogicalNodeID]int  // attempts above the count of the group
	moved    map[provisioning.LogicalNodeID]int  // attempts that left for their age or rank, or were stand-ins for such moves
	moves    int                                 // their sum
	wary     map[provisioning.NodeGroupID]bool   // an alternative has been closed or in doubt
	over     map[provisioning.NodeAttemptID]bool // destroyed
	running  map[provisioning.OperationID]call   // calls that have not returned
	calls    map[provisioning.NodeAttemptID][]provisioning.OperationKind
	wasReady map[provisioning.NodeAttemptID]bool
	asked    map[provisioning.NodeAttemptID]time.Duration // the longest RetryAfter
	doomed   map[provisioning.NodeAttemptID]bool          // a loss or replacement was delivered
	// behind holds the pending operations that are queued behind a call of
	// their own attempt. They need no permit.
	behind     map[provisioning.OperationID]bool
	dispatched map[provisioning.OperationID]bool
	submitted  map[provisioning.OperationID]bool
	called     map[provisioning.OperationID]bool
	expired    map[provisioning.OperationID]bool
	started    int // number of calls
	at         map[provisioning.NodeAttemptID]place
	cells      map[Cell]int

	alternatives map[provisioning.NodeAttemptID]string // that each attempt has taken
}

// call is a call of the backend.
type call struct {
	slot provisioning.LogicalNodeID
	kind provisioning.OperationKind
}

func newWatch() watch {
	return watch{
		failures: make(map[provisioning.LogicalNodeID]int), cells: make(map[Cell]int), at: make(map[provisioning.NodeAttemptID]place),
		attempts: make(map[provisioning.LogicalNodeID][]provisioning.NodeAttemptID), spares: make(map[provisioning.LogicalNodeID]int),
		over: make(map[provisioning.NodeAttemptID]bool), running: make(map[provisioning.OperationID]call),
		moved: make(map[provisioning.LogicalNodeID]int), wary: make(map[provisioning.NodeGroupID]bool),
		calls:    make(map[provisioning.NodeAttemptID][]provisioning.OperationKind),
		asked:    make(map[provisioning.NodeAttemptID]time.Duration),
		wasReady: make(map[provisioning.NodeAttemptID]bool), doomed: make(map[provisioning.NodeAttemptID]bool),
		behind: make(map[provisioning.OperationID]bool), dispatched: make(map[provisioning.OperationID]bool),
		submitted: make(map[provisioning.OperationID]bool), called: make(map[provisioning.OperationID]bool),
		expired: make(map[provisioning.OperationID]bool), alternatives: make(map[provisioning.NodeAttemptID]string),
	}
}

func (w *World) problem(format string, args ...any) {
	w.watch.problems = append(w.watch.problems, fmt.Errorf(format, args...))
	w.say("!! "+format, args...)
}

// attemptOf returns an attempt of a slot by age. 0 is the newest.
func (w *watch) attemptOf(slot provisioning.LogicalNodeID, age int) provisioning.NodeAttemptID {
	if age < 0 {
		return w.newest + provisioning.NodeAttemptID(-age)
	}
	if of := w.attempts[slot]; age < len(of) {
		return of[len(of)-1-age]
	}
	return provisioning.NodeAttemptID(age) // may never have existed
}

// watchedExecutor checks every submission against the state.
type watchedExecutor struct {
	provisioning.EffectExecutor
	w *World
}

func (x watchedExecutor) Submit(e provisioning.Effect) (bool, error) {
	w := x.w
	w.maybeBreak()
	node, ok := w.Driver.Node(e.Key.Node)
	what := fmt.Sprintf("%v %v of %s", e.Kind, e.Operation, e.Key.Node)
	w.holdRecorded(what, node, ok, e.Kind, e.Operation, e.Key)
	if !w.watch.dispatched[e.Operation] || w.watch.submitted[e.Operation] {
		w.problem("G3: %s is submitted, dispatched %v, submitted before %v", what, w.watch.dispatched[e.Operation], w.watch.submitted[e.Operation])
	}
	w.watch.submitted[e.Operation] = true
	if ok {
		w.holdEffect(what, node, e)
	}
	if len(w.during) > 0 {
		groups := w.during[0]
		w.during = w.during[1:]
		if err := w.Update(groups); err != nil {
			w.problem("an update from within Submit: %v", err)
		}
	}
	queued, err := x.EffectExecutor.Submit(e)
	if queued {
		w.watch.behind[e.Operation] = true
	}
	w.sayOf(e.Key.Node, "   submit %s: queued %v, refused %v", what, queued, err != nil)
	if w.config.Order == AtOnce {
		w.runWork(maxRounds)
	}
	return queued, err
}

func (x watchedExecutor) Expire(id provisioning.OperationID) provisioning.Completion {
	x.w.maybeBreak()
	x.w.watch.expired[id] = true
	c := x.EffectExecutor.Expire(id)
	x.w.watch.asks(id.Attempt, c)
	return c
}

// asks records the RetryAfter of an answer. The event of its fold may come too
// late, because a broken pass reports it in the next one.
func (w *watch) asks(attempt provisioning.NodeAttemptID, c provisioning.Completion) {
	w.asked[attempt] = max(w.asked[attempt], c.RetryAfter)
}

// holdRecorded verifies that an operation is recorded as the pending one of the
// current attempt (G2, G3).
func (w *World) holdRecorded(what string, node provisioning.ManagedNode, ok bool, kind provisioning.OperationKind, id provisioning.OperationID, key provisioning.ExternalKey) {
	switch {
	case !ok:
		w.problem("G3: %s is of a slot that is not in the state", what)
	case key.Run != Run || key.Attempt != node.Attempt || id.Attempt != node.Attempt:
		w.problem("G2: %s carries key %v, and the node's attempt is %d", what, key, node.Attempt)
	case node.Pending == nil || node.Pending.ID != id || node.Pending.Kind != kind:
		w.problem("G3: %s is not recorded as pending", what)
	}
}

// holdEffect verifies that an effect carries the facts of its node and is
// allowed now.
func (w *World) holdEffect(what string, node provisioning.ManagedNode, e provisioning.Effect) {
	r := &node.Record
	if was, seen := w.seen[node.Attempt]; seen && was.Pending == nil && was.Intent == node.Intent && was.NextSequence == e.Operation.Sequence &&
		was.Retry.NextEffectAt.After(e.DispatchedAt) && was.Retry.DrainBy.Equal(node.Retry.DrainBy) { // a loss ends the wait for its work
		w.problem("G4: %s has to wait until %v", what, was.Retry.NextEffectAt)
	}
	if !e.DispatchedAt.Before(e.Deadline) || node.Pending != nil && !node.Pending.Deadline.Equal(e.Deadline) {
		w.problem("%s has deadline %v, dispatched at %v", what, e.Deadline, e.DispatchedAt)
	}
	deleting := node.Intent == provisioning.Deleting
	if w.halted && !deleting && !r.Ready {
		w.problem("%s on the way up, during a pause", what)
	}
	switch e.Kind {
	case provisioning.CreateLease:
		if r.Lease != "" {
			w.problem("%s is a create beside lease %q", what, r.Lease)
		}
		overdue := !node.Retry.StageDeadline.IsZero() && !node.Retry.StageDeadline.After(e.DispatchedAt)
		if e.AdoptOnly != (deleting || overdue) {
			w.problem("B4: %s has AdoptOnly %v with intent %v", what, e.AdoptOnly, node.Intent)
		}
		if deleting && node.Retry.Ambiguous != provisioning.CreateLease {
			w.problem("R6: %s resolves nothing", what)
		}
		return
	case provisioning.LookupEndpoint, provisioning.BootstrapConvergenceObserved:
		finds := e.Kind == provisioning.LookupEndpoint && !node.Retry.DrainBy.IsZero() && (r.Connection == nil || !r.Loss.AbsentSince.IsZero()) // R21
		if deleting && !finds {
			w.problem("R6 to R9: %s on the way down", what)
		}
	case provisioning.StartBootstrap:
		if deleting && node.Retry.Ambiguous != provisioning.StartBootstrap {
			w.problem("R6: %s resolves nothing", what)
		}
	case provisioning.CancelBootstrap:
		if !deleting || node.Retry.Ambiguous != provisioning.NoOperation || node.ActiveBootstrap == "" || e.Session != node.ActiveBootstrap {
			w.problem("G6: %s of %q with session %q and %v remembered", what, e.Session, node.ActiveBootstrap, node.Retry.Ambiguous)
		}
	case provisioning.DrainNode:
		if !deleting || !r.Leaving.HadWork || !node.Retry.DrainBy.After(e.DispatchedAt) || e.Deadline.After(node.Retry.DrainBy) {
			w.problem("R18: %s until %v, the node may work until %v", what, e.Deadline, node.Retry.DrainBy)
		}
	case provisioning.DestroyLease:
		if w.watch.wasReady[node.Attempt] && !r.Leaving.HadWork && !w.watch.doomed[node.Attempt] {
			w.problem("G16: %s, which was ready, without a drain", what)
		}
		if node.Retry.DrainBy.After(e.DispatchedAt) {
			w.problem("R18: %s while the node may work until %v", what, node.Retry.DrainBy)
		}
		if !deleting || node.Retry.Ambiguous != provisioning.NoOperation || node.ActiveBootstrap != "" {
			w.problem("G5, G6: %s with session %q and %v remembered", what, node.ActiveBootstrap, node.Retry.Ambiguous)
		}
	}
	if r.Lease == "" || e.Lease != r.Lease {
		w.problem("G2: %s carries lease %q, the node has %q", what, e.Lease, r.Lease)
	}
}

// watchedBackend checks the state of the driver during each call.
type watchedBackend struct{ w *World }

// enter records the start of a call. Call the returned function at its end.
func (b watchedBackend) enter(ctx context.Context, kind provisioning.OperationKind, key provisioning.ExternalKey, id provisioning.OperationID) func() {
	w := b.w
	if ctx.Err() != nil {
		return func() {} // the fake does not count such a call (B7)
	}
	node, ok := w.Driver.Node(key.Node)
	what := fmt.Sprintf("%v %v of %s", kind, id, key.Node)
	w.sayOf(key.Node, "   call %s", what)
	if id.Attempt != key.Attempt {
		node, ok = w.orphan(id, key)
		key = provisioning.ExternalKey{Run: Run, Node: node.Record.Node, Attempt: node.Attempt}
	}
	w.holdRecorded("the call "+what, node, ok, kind, id, key)
	for _, other := range slices.SortedFunc(maps.Keys(w.watch.running), compareOperations) {
		if running := w.watch.running[other]; running.slot == key.Node && !w.mayStillRun(other, running.kind, kind, key.Attempt) {
			w.problem("G3: %s is called while %v %v runs", what, running.kind, other)
		}
	}
	if kind == provisioning.DestroyLease && node.Retry.Ambiguous != provisioning.NoOperation {
		w.problem("G5: %s is called while %v is remembered", what, node.Retry.Ambiguous)
	}
	if w.watch.called[id] {
		w.problem("G3: %s is called a second time", what)
	}
	w.watch.called[id] = true
	made := w.watch.calls[key.Attempt]
	if len(made) > 0 && made[len(made)-1] == provisioning.DestroyLease && kind != provisioning.DestroyLease {
		w.problem("G6: %s is called after a destroy", what)
	}
	w.watch.calls[key.Attempt] = append(made, kind)
	w.watch.running[id] = call{key.Node, kind}
	w.watch.started++
	return func() { delete(w.watch.running, id) }
}

// mayStillRun reports whether an earlier call of a slot may still run when
// another one starts. It must have expired and must not be a create or destroy.
// Such a call may run beside a destroy of its attempt, and beside the calls of
// later attempts.
func (w *World) mayStillRun(earlier provisioning.OperationID, was, starts provisioning.OperationKind, attempt provisioning.NodeAttemptID) bool {
	return w.watch.expired[earlier] && was != provisioning.CreateLease && was != provisioning.DestroyLease &&
		(starts == provisioning.DestroyLease || earlier.Attempt < attempt)
}

func compareOperations(a, b provisioning.OperationID) int {
	return cmp.Or(cmp.Compare(a.Attempt, b.Attempt), cmp.Compare(a.Sequence, b.Sequence))
}

// isOfOrphan reports whether a call is about a machine whose create is not on record. The
// second machine of a working attempt has the key of the slot that stands for it.
func (b watchedBackend) isOfOrphan(id provisioning.OperationID, key provisioning.ExternalKey) bool {
	node, _ := b.w.Driver.Node(key.Node)
	return id.Attempt != key.Attempt || node.Record.Orphan != nil
}

// knowsCreates checks what a request says about the creates before it (B3).
func (b watchedBackend) knowsCreates(id provisioning.OperationID, first bool, sent uint32, last, now time.Time) {
	if last.After(now) || last.IsZero() != first || (sent == 0) != first {
		b.w.problem("B3: %v says that %d creates were sent, the last at %v, now %v", id, sent, last, now)
	}
}

func (b watchedBackend) CreateLease(ctx context.Context, r provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	defer b.enter(ctx, provisioning.CreateLease, r.Key, r.Operation)()
	b.knowsCreates(r.Operation, r.CreatesSent == 0, r.CreatesSent, r.LastCreateAt, r.Now)
	return b.w.Fake.CreateLease(ctx, r)
}

func (b watchedBackend) LookupEndpoint(ctx context.Context, r provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	defer b.enter(ctx, provisioning.LookupEndpoint, r.Key, r.Operation)()
	b.knowsCreates(r.Operation, b.isOfOrphan(r.Operation, r.Key), r.CreatesSent, r.LastCreateAt, r.Now)
	return b.w.Fake.LookupEndpoint(ctx, r)
}

func (b watchedBackend) StartBootstrap(ctx context.Context, r provisioning.StartBootstrapRequest) (provisioning.StartBootstrapResult, error) {
	defer b.enter(ctx, provisioning.StartBootstrap, r.Key, r.Operation)()
	b.knowsCreates(r.Operation, false, r.CreatesSent, r.LastCreateAt, r.Now)
	if r.Spec.Shape.Image == BrokenImage && b.w.calm == nil {
		return provisioning.StartBootstrapResult{}, provisioning.Rejected(errors.New("the image is broken"))
	}
	return b.w.Fake.StartBootstrap(ctx, r)
}

func (b watchedBackend) BootstrapConvergenceObserved(ctx context.Context, r provisioning.BootstrapConvergenceObservedRequest) error {
	defer b.enter(ctx, provisioning.BootstrapConvergenceObserved, r.Key, r.Operation)()
	return b.w.Fake.BootstrapConvergenceObserved(ctx, r)
}

func (b watchedBackend) CancelBootstrap(ctx context.Context, r provisioning.CancelBootstrapRequest) error {
	defer b.enter(ctx, provisioning.CancelBootstrap, r.Key, r.Operation)()
	return b.w.Fake.CancelBootstrap(ctx, r)
}

func (b watchedBackend) DestroyLease(ctx context.Context, r provisioning.DestroyLeaseRequest) error {
	defer b.enter(ctx, provisioning.DestroyLease, r.Key, r.Operation)()
	b.knowsCreates(r.Operation, b.isOfOrphan(r.Operation, r.Key), r.CreatesSent, r.LastCreateAt, r.Now)
	return b.w.Fake.DestroyLease(ctx, r)
}

func (b watchedBackend) DrainNode(ctx context.Context, r provisioning.DrainNodeRequest) error {
	defer b.enter(ctx, provisioning.DrainNode, r.Key, r.Operation)()
	return fakebackend.Drainer{Backend: b.w.Fake}.DrainNode(ctx, r)
}

// hook is the OnEvent hook of the driver.
func (w *World) hook(e provisioning.Event) {
	if e.Kind == provisioning.EventPanic && w.config.PanickingHook && e.Attempt == 0 {
		return // caused by this hook
	}
	w.onEvent(e)
	if w.config.PanickingHook {
		panic("trace: the hook is broken")
	}
}

func (w *World) onEvent(e provisioning.Event) {
	if e.Node == "" {
		w.say("   %v", e)
	} else {
		w.sayOf(e.Node, "   %v", e)
	}
	if err := w.watch.locate(e); err != nil {
		w.problem("%v", err)
	}
	switch e.Kind {
	case provisioning.EventAttemptStarted:
		w.attemptStarted(e)
	case provisioning.EventAttemptFailed:
		w.watch.failures[e.Node]++
	case provisioning.EventDispatch:
		w.watch.dispatched[e.OperationID] = true
	case provisioning.EventObserved:
		o := e.Observation
		w.watch.asks(e.Attempt, o.Completion)
		switch o.Kind {
		case provisioning.NodeLost, provisioning.NodeSuspected, provisioning.LeaseEnds, provisioning.ReplaceRequested, provisioning.AgentFailed:
			w.watch.doomed[e.Attempt] = true
		case provisioning.RetireRequested:
			w.watch.failures[e.Node]++
			w.watch.doomed[e.Attempt] = true
		case provisioning.OperationCompleted:
			w.watch.noteDoubt(&e)
			w.watch.doomed[e.Attempt] = w.watch.doomed[e.Attempt] || o.Completion.Class == provisioning.ClassLeaseLost
		}
	case provisioning.EventReady:
		w.watch.wasReady[e.Attempt] = true
	case provisioning.EventAlternativeClosed:
		w.watch.wary[e.Group] = true
	case provisioning.EventDeleting:
		if e.Leaving == "aged" || e.Leaving == "outranked" || e.Leaving == "undesired" && w.working.moves() {
			w.watch.moved[e.Node]++
			w.watch.moves++
		}
		if e.Leaving == "finished" {
			w.watch.failures[e.Node]++
		}
		w.deleting(e)
	case provisioning.EventDestroyed:
		w.watch.over[e.Attempt] = true
		key := provisioning.ExternalKey{Run: Run, Node: e.Node, Attempt: e.Attempt}
		if n := w.Fake.LiveKey(key); n > 0 {
			w.problem("G5: %s#%d is destroyed while %d of its machines live", e.Node, e.Attempt, n)
		}
	case provisioning.EventFault:
		w.problem("a fault: %v", e)
	}
}

// attemptStarted verifies that attempt IDs increase, and that a slot is reused
// only when nothing is left of its last attempt (G2, G6).
func (w *World) attemptStarted(e provisioning.Event) {
	if w.halted && !w.held.unsure { // otherwise it may have begun in the broken pass
		w.problem("attempt %d of %s begins during a pause", e.Attempt, e.Node)
	}
	if e.Attempt <= w.watch.newest || e.Attempt < w.config.FirstAttempt {
		w.problem("G2: attempt %d of %s after attempt %d", e.Attempt, e.Node, w.watch.newest)
	}
	w.watch.newest = e.Attempt
	for _, earlier := range w.watch.attempts[e.Node] {
		if !w.watch.over[earlier] {
			w.problem("G6: attempt %d of %s begins before attempt %d is destroyed", e.Attempt, e.Node, earlier)
		}
	}
	w.checkTogether(e)
	w.watch.attempts[e.Node] = append(w.watch.attempts[e.Node], e.Attempt)
	if w.working.specs[e.Node] == nil {
		w.watch.spares[e.Node]++
	}
}

// deleting verifies that there is a reason to delete an attempt. A ready one is
// deleted only if it is undesired, outdated, lost or replaced on request
// (G8).
func (w *World) deleting(e provisioning.Event) {
	if w.held.unsure { // the event may be of the broken pass
		return
	}
	node, ok := w.Driver.Node(e.Node)
	if !ok || node.Attempt != e.Attempt {
		w.problem("%s#%d is being deleted and not in the state", e.Node, e.Attempt)
		return
	}
	if r := node.Retry; !r.NextEffectAt.IsZero() || !r.StageDeadline.IsZero() || len(node.Early) > 0 {
		w.problem("the cleanup of %s#%d begins with a wait from before: %+v, %d early observations", e.Node, e.Attempt, r, len(node.Early))
	}
	group := w.working.group(node.Record.Group)
	switch {
	case e.Leaving == "finished":
		if l := &node.Record.Leaving; !l.Expected || !l.Exited || node.Record.FailedReason != "" || !node.Retry.DrainBy.IsZero() || node.Retry.FailedAttempts > 0 {
			w.problem("%s#%d has finished, but was not expected to, has failed or drains: %s", e.Node, e.Attempt, JSON(node))
		}
	case e.Leaving == "retired" && w.watch.doomed[e.Attempt]:
	case node.Record.Index >= group.Count: // scaled down: the highest indices go first
	case e.Leaving == "undesired" && group.Market.KeepStandIns: // a stand-in has its seat
	case !group.admits(&node.Record.Spec), e.Leaving == "aged" && group.Health.MaxAgeSeconds > 0, e.Leaving == "outranked" && node.Record.Alternative == "c":
		if !w.watch.wasReady[e.Attempt] || node.Record.FailedReason != "" {
			return
		}
		if w.halted {
			w.problem("%s#%d is ready and outdated and is torn down during a pause", e.Node, e.Attempt)
		}
		if up := w.up(group); gradual(group.Rollout) && up < group.enough() {
			w.problem("L1: %s#%d is torn down for a rollout, and %d of %d nodes are up", e.Node, e.Attempt, up, group.Count)
		}
	case node.Record.Lease == "" && !node.Retry.LastFailureAt.IsZero() && w.steers(group.ID): // it was refused, and gives way
	case node.Record.FailedReason == "":
		w.problem("G8: %s#%d is being deleted without a reason", e.Node, e.Attempt)
	case w.watch.wasReady[e.Attempt] && !w.watch.doomed[e.Attempt]:
		w.problem("%s#%d was ready and is torn down without a loss and without being asked for: %s", e.Node, e.Attempt, node.Record.FailedReason)
	}
}
