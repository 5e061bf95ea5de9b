package trace

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/sim/invariant"
)

// World is a cluster and its provider in virtual time. Only one goroutine at a
// time works in it.
type World struct {
	Driver   *provisioning.ClusterDriver
	Executor *provisioning.Executor
	Fake     *fakebackend.Backend
	// AfterDrive, if not nil, is called when nothing is left to do now.
	AfterDrive func() error

	config      Config
	lateByLabel bool                        // a late create may happen with class Label
	submits     provisioning.EffectExecutor // the executor of the driver
	work        *fakebackend.Work
	random      *rand.Rand
	goroutines  int           // their number at the start
	start       time.Time     // provider time
	setBack     time.Duration // how far the driver's clock is behind the provider's

	target   target // the current desired state
	working  target // the one that the last pass started with
	halted   bool   // whether the current or last pass was paused
	inPass   bool
	listed   bool      // a list was delivered since the last pass
	agreed   int       // steps that a pass took as Decide had planned them
	folds    int       // number of folds checked
	breaking int       // the executor panics at this call, counted from now; 0: never
	during   [][]Group // updates to make from within Submit

	inbox     []provisioning.Observation // answered, not yet delivered
	delivered map[provisioning.LogicalNodeID][]provisioning.Observation
	heard     map[provisioning.LogicalNodeID][]provisioning.Observation // those of delivered that the tail may repeat
	losing    map[provisioning.LogicalNodeID]int                        // number of stream observations to lose
	told      map[string]bool                                           // reports already delivered
	again     bool                                                      // repeat all reports
	calm      map[provisioning.LogicalNodeID]int                        // number of attempts when the faults stopped; nil: they have not

	leaked  map[provisioning.ProviderLeaseID]bool    // machines of Leak steps
	absent  map[provisioning.NodeAttemptID]time.Time // first list in a row that lacks the machine, in the driver's clock
	retries int                                      // number of Retry steps

	watch watch
	held  heldBack
	seen  map[provisioning.NodeAttemptID]provisioning.ManagedNode // at the last check
	log   []string
	logOf map[provisioning.LogicalNodeID][]string
}

// target is an accepted desired state.
type target struct {
	shape   provisioning.ClusterShape
	groups  []Group
	desired *provisioning.Desired
	specs   map[provisioning.LogicalNodeID]*provisioning.LogicalNodeSpec
}

// New creates the world of a trace. Close it after use.
func New(tr Trace) (*World, error) {
	c := tr.Config
	w := &World{config: c, goroutines: runtime.NumGoroutine(), random: rand.New(rand.NewPCG(c.Seed, 1)), watch: newWatch(),
		told: make(map[string]bool), losing: make(map[provisioning.LogicalNodeID]int),
		heard:     make(map[provisioning.LogicalNodeID][]provisioning.Observation),
		delivered: make(map[provisioning.LogicalNodeID][]provisioning.Observation), logOf: make(map[provisioning.LogicalNodeID][]string),
		leaked: make(map[provisioning.ProviderLeaseID]bool), absent: make(map[provisioning.NodeAttemptID]time.Time)}
	for _, s := range tr.Steps {
		w.lateByLabel = w.lateByLabel || c.Class == fakebackend.Label && strings.HasPrefix(s.Outcome.String(), "late")
	}
	w.Fake = fakebackend.New(fakebackend.Config{
		Class: c.Class, Lag: c.Lag, Settle: c.Settle, ManualBootstrap: c.ManualBootstrap, JoinAfter: c.JoinAfter,
	})
	w.start = w.Fake.Now()
	w.work = w.Fake.NewWork()
	var err error
	w.Executor, err = provisioning.NewExecutor(watchedBackend{w}, provisioning.ExecutorConfig{Deliver: w.take, Go: w.work.Go})
	if err != nil {
		return nil, err
	}
	w.submits = watchedExecutor{w.Fake.Refusing(w.Executor), w}
	shape := Shape(1, tr.First...)
	w.Driver, err = provisioning.NewClusterDriver(shape, provisioning.Config{
		Retry: c.Retry, GroupRetry: c.GroupRetry, MaxInFlight: c.MaxInFlight, FirstAttempt: c.FirstAttempt, OnEvent: w.hook,
		Journal: c.Journal, Drains: c.Drains, Orphans: provisioning.OrphansDestroyed,
	})
	if err != nil {
		return nil, err
	}
	return w, w.accepted(shape, tr.First)
}

// Play plays a trace and returns the world after the last step, or after the
// first step that failed. The world is nil only if the trace cannot start.
func Play(tr Trace, afterDrive func(w *World) error) (*World, error) {
	w, err := New(tr)
	if err != nil {
		return w, err
	}
	if afterDrive != nil {
		w.AfterDrive = func() error { return afterDrive(w) }
	}
	for i, s := range tr.Steps {
		if err := w.Step(s); err != nil {
			return w, fmt.Errorf("after step %d, %v: %w\n%s", i+1, s, err, w.Story(tr))
		}
	}
	return w, nil
}

// Story returns the trace and the end of its log.
func (w *World) Story(tr Trace) string {
	const kept = 120
	return fmt.Sprintf("a trace of %d events:\n%v\n%s", tr.Events(), tr, strings.Join(w.log[max(0, len(w.log)-kept):], "\n"))
}

// Log returns all events and calls, one per line, with the time since the
// start.
func (w *World) Log() []string { return slices.Clone(w.log) }

// Generation returns the current generation.
func (w *World) Generation() uint64 { return w.target.shape.Generation }

// Groups returns the current groups.
func (w *World) Groups() []Group { return slices.Clone(w.target.groups) }

// LogOf returns the lines of the log about one slot.
func (w *World) LogOf(slot provisioning.LogicalNodeID) []string { return slices.Clone(w.logOf[slot]) }

// Delivered returns the observations delivered for a slot, oldest first.
func (w *World) Delivered(slot provisioning.LogicalNodeID) []provisioning.Observation {
	return slices.Clone(w.delivered[slot])
}

// Attempts returns all attempts of a slot, oldest first.
func (w *World) Attempts(slot provisioning.LogicalNodeID) []provisioning.NodeAttemptID {
	return slices.Clone(w.watch.attempts[slot])
}

// Calls returns the calls of an attempt, in order.
func (w *World) Calls(attempt provisioning.NodeAttemptID) []provisioning.OperationKind {
	return slices.Clone(w.watch.calls[attempt])
}

// Effects counts what the provider did for an attempt.
type Effects struct{ Bought, GivenBack, Bootstraps int }

// Effects returns the effects for each attempt of a slot, oldest first.
func (w *World) Effects(slot provisioning.LogicalNodeID) []Effects {
	var all []Effects
	for _, attempt := range w.watch.attempts[slot] {
		key := provisioning.ExternalKey{Run: Run, Node: slot, Attempt: attempt}
		all = append(all, Effects{w.Fake.CreatedKey(key), w.Fake.DestroyedKey(key), w.Fake.StartedKey(key)})
	}
	return all
}

// Folds returns the number of folds that were checked.
func (w *World) Folds() int { return w.folds }

// Agreed returns the number of steps that were compared with a plan of Decide.
func (w *World) Agreed() int { return w.agreed }

// CallCount returns the number of calls that have started.
func (w *World) CallCount() int { return w.watch.started }

// State returns the observed state as JSON.
func (w *World) State() string { return JSON(w.Driver.Snapshot()) }

// Now returns the driver's time: the provider's time minus the total by which
// the clock was set back.
func (w *World) Now() time.Time { return w.Fake.Now().Add(-w.setBack) }

// Elapsed returns the virtual time since the start.
func (w *World) Elapsed() time.Duration { return w.Fake.Now().Sub(w.start) }

func (w *World) say(format string, args ...any) {
	w.log = append(w.log, fmt.Sprintf("%v ", w.Elapsed())+fmt.Sprintf(format, args...))
}

func (w *World) sayOf(slot provisioning.LogicalNodeID, format string, args ...any) {
	w.say(format, args...)
	w.logOf[slot] = append(w.logOf[slot], w.log[len(w.log)-1])
}

// accepted records an accepted shape.
func (w *World) accepted(shape provisioning.ClusterShape, groups []Group) error {
	desired, err := provisioning.Expand(shape)
	if err != nil {
		return fmt.Errorf("the driver accepted what Expand refuses: %w", err)
	}
	w.target = target{shape, groups, desired, make(map[provisioning.LogicalNodeID]*provisioning.LogicalNodeSpec)}
	for spec := range desired.All() {
		w.target.specs[spec.Node] = &spec
	}
	return nil
}

// Update submits a shape under the next generation. It must be accepted.
func (w *World) Update(groups []Group) error {
	shape := Shape(w.target.shape.Generation+1, groups...)
	if err := w.Driver.UpdateDesired(context.Background(), shape); err != nil {
		return err
	}
	if w.calm != nil {
		w.countFromHere()
	}
	return w.accepted(shape, groups)
}

// group returns the desired group, or an empty one.
func (w *target) group(id provisioning.NodeGroupID) Group {
	for _, g := range w.groups {
		if g.ID == id {
			return g
		}
	}
	return Group{ID: id}
}

func (w *World) policyOf(group provisioning.NodeGroupID) provisioning.RetryPolicy {
	if policy, ok := w.config.GroupRetry[group]; ok {
		return policy
	}
	return w.config.Retry
}

// take receives the results and stream observations of the executor.
func (w *World) take(o provisioning.Observation) {
	if id := o.Completion.Operation; w.watch.expired[id] {
		w.problem("%v of %s is answered after it expired", id, o.Node)
	}
	if o.Kind != provisioning.OperationCompleted {
		if o.Kind == provisioning.SwactorJoined {
			w.told[joinOf(o)] = true
		}
		if w.losing[o.Node] > 0 {
			w.losing[o.Node]--
			w.sayOf(o.Node, "   lost on the way: %v of %s#%d", o.Kind, o.Node, o.Attempt)
			return
		}
	}
	if w.config.Order == AtOnce {
		w.Deliver(o)
		return
	}
	w.inbox = append(w.inbox, o)
}

// deliver delivers the observations of a step. With ManualDrive, the next pass
// folds them.
func (w *World) deliver(observations ...provisioning.Observation) error {
	for _, o := range observations {
		w.Deliver(o)
		if w.config.ManualDrive {
			continue
		}
		if err := w.foldAlone(o); err != nil {
			return err
		}
	}
	return nil
}

// foldAlone folds a delivered observation without a pass, if Config.FoldOnly is
// set, and checks the state. A pass follows at the same time.
func (w *World) foldAlone(o provisioning.Observation) error {
	if w.config.FoldOnly == nil || w.inPass {
		return nil
	}
	if err := w.checkFolds(1); err != nil {
		return err
	}
	w.folds++
	if err := errors.Join(w.config.FoldOnly(w.Driver, w.Now()), w.check()); err != nil {
		return fmt.Errorf("folding %v of %s#%d: %w", o.Kind, o.Node, o.Attempt, err)
	}
	return nil
}

// checkFolds checks the state after each fold of the delivered observations,
// except the last ones. These are folded together afterwards.
func (w *World) checkFolds(but int) error {
	if w.config.FoldEach == nil {
		return nil
	}
	return w.config.FoldEach(w.Driver, w.Now(), but, func(state *provisioning.ClusterState) error {
		w.folds++
		return w.checkState(state)
	})
}

// Deliver delivers an observation directly, not through the inbox.
func (w *World) Deliver(o provisioning.Observation) {
	w.Driver.Deliver(o)
	w.listed = w.listed || o.Kind == provisioning.MachinesListed
	w.watch.asks(o.Attempt, o.Completion)
	if o.Kind == provisioning.LeaseEnds { // its time means another one once the clock was set back
		return
	}
	w.delivered[o.Node] = append(w.delivered[o.Node], o)
	if o.Attempt <= w.watch.newest && o.Kind != provisioning.NodeSuspected { // a monitor that repeats it keeps the cluster in doubt
		w.heard[o.Node] = append(w.heard[o.Node], o)
	}
}

// deliverAll delivers all answers. Those of one slot keep their order.
// Config.Order decides the order of the slots.
func (w *World) deliverAll() (bool, error) {
	answered := w.inbox
	w.inbox = nil
	switch w.config.Order {
	case NewestFirst:
		var slots []provisioning.LogicalNodeID
		for _, o := range answered {
			if !slices.Contains(slots, o.Node) {
				slots = append(slots, o.Node)
			}
		}
		slices.SortStableFunc(answered, func(a, b provisioning.Observation) int {
			return slices.Index(slots, b.Node) - slices.Index(slots, a.Node)
		})
	case AnyOrder:
		rank := make(map[provisioning.LogicalNodeID]uint64)
		for _, o := range answered {
			if _, ok := rank[o.Node]; !ok {
				rank[o.Node] = w.random.Uint64()
			}
		}
		slices.SortStableFunc(answered, func(a, b provisioning.Observation) int {
			if rank[a.Node] < rank[b.Node] {
				return -1
			} else if rank[a.Node] > rank[b.Node] {
				return 1
			}
			return 0
		})
	}
	for _, o := range answered {
		w.Deliver(o)
		if err := w.foldAlone(o); err != nil {
			return true, err
		}
	}
	return len(answered) > 0, nil
}

// runWork runs up to n pieces of work, in the order of Config.Order.
func (w *World) runWork(n int) bool {
	ran := 0
	for ; ran < n && w.work.Len() > 0; ran++ {
		i := 0
		switch w.config.Order {
		case NewestFirst:
			i = w.work.Len() - 1
		case AnyOrder:
			i = w.random.IntN(w.work.Len())
		}
		w.work.Run(i)
	}
	return ran > 0
}

// maxRounds limits the rounds at one point in time. No trace comes close to it.
const maxRounds = 5000

// answer runs what is due at the provider and delivers the answers.
func (w *World) answer() (bool, error) {
	w.Fake.AdvanceTo(w.Fake.Now())
	worked := w.runWork(maxRounds)
	delivered, err := w.deliverAll()
	return delivered || worked, err
}

// pass runs one pass if one is queued, and checks the result.
func (w *World) pass() (bool, error) {
	if err := w.checkFolds(0); err != nil {
		return false, err
	}
	w.working = w.target
	before := w.halted
	w.halted = w.Driver.Paused()
	planned := w.planPass()
	ran, broken, err := w.driveNext()
	switch {
	case err != nil || !ran:
		w.halted = before
		return ran, err
	case broken: // the state must be valid even after a broken pass
		w.held.unsure = true
		return true, w.check()
	}
	return true, errors.Join(w.checkSteps(planned), w.checkAfterPass())
}

// errBroken is what the executor panics with.
var errBroken = errors.New("trace: the executor is broken")

// driveNext calls DriveNext and recovers the panic of a BreakPass step.
func (w *World) driveNext() (ran, broken bool, err error) {
	w.inPass = true
	defer func() {
		w.inPass = false
		if cause := recover(); cause == any(errBroken) {
			ran, broken = true, true
			w.say("   the pass broke")
			for node := range w.Driver.Snapshot().All() { // one may have been submitted, and the others are withdrawn
				if node.Pending != nil {
					w.watch.submitted[node.Pending.ID] = true
				}
			}
		} else if cause != nil {
			panic(cause)
		}
	}()
	ran, err = w.Driver.DriveNext(w.Now(), w.submits)
	return ran, false, err
}

// maybeBreak panics if a BreakPass step asks for it. Each call from a pass to
// the executor starts with it.
func (w *World) maybeBreak() {
	if w.breaking > 0 {
		if w.breaking--; w.breaking == 0 {
			panic(errBroken)
		}
	}
}

// Drive runs passes until there is nothing left to do now.
func (w *World) Drive() error {
	for range maxRounds {
		answered, err := w.answer()
		if err != nil {
			return err
		}
		w.Driver.TriggerIfDue(w.Now())
		passes := 0
		for ; passes < maxRounds; passes++ {
			ran, err := w.pass()
			if err != nil {
				return err
			}
			if !ran {
				break
			}
			if w.config.Order == AtOnce {
				answered = true // answers may have come within Submit
			}
		}
		if due, ok := w.Fake.NextDue(); passes == 0 && !answered && w.work.Len() == 0 && (!ok || due.After(w.Fake.Now())) {
			return w.checkAtRest()
		}
	}
	return invariant.Wrong("nothing left to do", fmt.Sprintf("more work after %d rounds at the same time", maxRounds))
}

// nextDue returns the provider time of the next event or stored deadline.
func (w *World) nextDue() (time.Time, bool) {
	due, ok := w.Fake.NextDue()
	if requeue, stored := w.Driver.RequeueAt(); stored {
		if at := requeue.Add(w.setBack); !ok || at.Before(due) {
			due, ok = at, true
		}
	}
	return due, ok
}

// Through moves the time by d. It drives at the start, at the end, and whenever
// something is due in between.
func (w *World) Through(d time.Duration) error {
	if err := w.Drive(); err != nil {
		return err
	}
	target := w.Fake.Now().Add(d)
	for range maxRounds {
		next := target
		if due, ok := w.nextDue(); ok && due.Before(next) {
			next = due
		}
		w.Fake.AdvanceTo(next)
		if err := w.Drive(); err != nil {
			return err
		}
		if !next.Before(target) {
			return nil
		}
	}
	return invariant.Wrong(fmt.Sprintf("%v to pass", d), fmt.Sprintf("%d due moments in them and no end", maxRounds))
}

// Close ends hanging calls and closes the executor. It fails if a goroutine is
// left.
func (w *World) Close() error {
	for {
		w.Fake.Close()
		if !w.runWork(maxRounds) {
			break
		}
	}
	ctx, stop := context.WithTimeout(context.Background(), 10*time.Second)
	defer stop()
	return errors.Join(w.Executor.Close(ctx), invariant.AwaitGoroutines(w.goroutines))
}
