package scenario

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"strings"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/sim/invariant"
)

// Options change how a scenario runs, but not what must hold.
type Options struct {
	// NewestFirst runs work that is ready at the same time in the opposite
	// order. Independent work may end in any order (G1).
	NewestFirst bool
	// Journal is the Config.Journal of the driver.
	Journal io.Writer
}

// driver is the part of provisioning.ClusterDriver that the runner uses.
type driver interface {
	UpdateDesired(context.Context, provisioning.ClusterShape) error
	Teardown(context.Context) error
	Generation() uint64
	Deliver(provisioning.Observation)
	Trigger()
	Pause(context.Context) error
	PauseAll(context.Context) error
	Resume(context.Context) error
	Paused() bool
	Replace(id provisioning.LogicalNodeID, reason string) (provisioning.NodeAttemptID, error)
	Retry(group provisioning.NodeGroupID) error
	TriggerIfDue(now time.Time) bool
	DriveNext(now time.Time, executor provisioning.EffectExecutor) (bool, error)
	DriveUntilBlocked(now time.Time, executor provisioning.EffectExecutor) (int, error)
	RequeueAt() (time.Time, bool)
	Converged(generation uint64) bool
	ExplainCluster(now time.Time) provisioning.ClusterExplanation
	Plan(now time.Time) provisioning.Plan
	Snapshot() *provisioning.ClusterState
	Node(provisioning.LogicalNodeID) (provisioning.ManagedNode, bool)
	Clock(now time.Time) time.Time
	Stats() provisioning.DriverStats
	Strangers() []provisioning.Machine
}

// runner runs one scenario. Only one goroutine works at a time: that of Run, or
// the piece of work that Run waits for.
type runner struct {
	options Options
	config  config
	begun   bool // the configuration is final

	fake     *fakebackend.Backend
	work     *fakebackend.Work
	inner    *provisioning.Executor
	executor provisioning.EffectExecutor // inner, plus the scripted refusals
	driver   driver                      // nil before the first shape
	inbox    []provisioning.Observation  // from the executor, not yet delivered
	shape    provisioning.ClusterShape   // the accepted shape
	desired  *provisioning.Desired
	start    time.Time // provider time at the beginning
	// strangers are the machines that no call made.
	strangers map[provisioning.ProviderLeaseID]bool
	frozen    bool          // by pause all
	setBack   time.Duration // how far the driver's clock is behind the provider's
	problems  []error       // problems of calls, reported by the next check
	notKept   []error       // what keep lines ask for and events contradict, likewise
	rollouts  map[provisioning.NodeGroupID]provisioning.Rollout
	broken    map[string]bool                         // images
	up        map[provisioning.LogicalNodeID]struct{} // ready nodes, as the events say
	keepUp    int
	keepLive  int // 0: no limit
	trace     trace
}

// Run runs the scenario source. The name of its file appears in the error,
// which is a [*Failure].
func Run(file, source string, options Options) error {
	goroutines := runtime.NumGoroutine()
	r := &runner{options: options, config: defaults()}
	last, text := 0, ""
	fail := func(err error) error {
		if err == nil {
			return nil
		}
		f := &Failure{File: file, Line: last, Text: text, Expected: "no error", Found: err.Error(), Trace: r.trace.entries, LeftOut: r.trace.leftOut}
		if m, ok := errors.AsType[*invariant.Mismatch](err); ok {
			f.Expected, f.Found = m.Expected, m.Found
		}
		return f
	}
	for line := range strings.Lines(source) {
		last++
		text = strings.TrimSpace(line)
		command, _, _ := strings.Cut(line, "#")
		words := strings.Fields(command)
		if len(words) == 0 {
			continue
		}
		r.trace.add("%d: %s", last, strings.Join(words, " "))
		if err := r.play(words); err != nil {
			return errors.Join(fail(err), r.close())
		}
	}
	if !r.begun {
		return fail(wrong("at least one command", "none"))
	}
	if err := r.close(); err != nil {
		return fail(err)
	}
	return fail(invariant.AwaitGoroutines(goroutines))
}

// play runs one line and checks what must hold after it.
func (r *runner) play(words []string) error {
	name, arguments := words[0], words[1:]
	if name == "config" {
		if r.begun {
			return wrong("config in the first line only", "it after other commands")
		}
		var err error
		r.config, err = parseConfig(arguments)
		r.begin()
		return err
	}
	r.begin()
	c, known := commands[name]
	if !known {
		return wrong("a command", quoted(name))
	}
	if c.needsDriver && r.driver == nil {
		return wrong("a shape before "+name, "none")
	}
	if err := c.run(r, arguments); err != nil {
		return err
	}
	if c.quiet || r.driver == nil {
		return nil
	}
	if !r.config.manualDrive {
		if err := r.drive(); err != nil {
			return err
		}
	}
	if err := r.check(); err != nil {
		return err
	}
	driven := !r.config.manualDrive || name == "drive"
	if driven || name == "pass" {
		if err := r.checkRequeue(); err != nil {
			return err
		}
	}
	if driven {
		return r.takeFurtherPass()
	}
	return nil
}

// begin creates the world before the first command.
func (r *runner) begin() {
	if r.begun {
		return
	}
	r.begun = true
	r.strangers = make(map[provisioning.ProviderLeaseID]bool)
	r.rollouts = make(map[provisioning.NodeGroupID]provisioning.Rollout)
	r.broken = make(map[string]bool)
	r.up = make(map[provisioning.LogicalNodeID]struct{})
	r.fake = fakebackend.New(fakebackend.Config{
		Class: r.config.class, Lag: r.config.lag, Settle: r.config.settle, ManualBootstrap: r.config.manualBoot, OnCall: r.watchCall,
	})
	r.start = r.fake.Now()
	r.work = r.fake.NewWork()
	var err error
	r.inner, err = provisioning.NewExecutor(fakebackend.Drainer{Backend: r.fake}, provisioning.ExecutorConfig{
		Deliver: func(o provisioning.Observation) { r.inbox = append(r.inbox, o) }, Go: r.work.Go,
	})
	if err != nil {
		panic(err) // cannot happen: the configuration is complete
	}
	r.executor = r.fake.Refusing(r.inner)
}

// now returns the driver's time: the provider's time minus the total by which
// the clock was set back.
func (r *runner) now() time.Time { return r.fake.Now().Add(-r.setBack) }

// moment formats the provider's time for the trace.
func (r *runner) moment() string { return momentWord(r.fake.Now().Sub(r.start), true) }

// update submits a shape. The first shape creates the driver.
func (r *runner) update(shape provisioning.ClusterShape) error {
	shape.RunID = r.config.run
	if r.driver != nil {
		if err := r.driver.UpdateDesired(context.Background(), shape); err != nil {
			return err
		}
	} else {
		d, err := provisioning.NewClusterDriver(shape, provisioning.Config{
			Retry: r.config.retry, MaxInFlight: r.config.maxInFlight, OnEvent: r.watchEvent, Journal: r.options.Journal,
			Orphans: r.config.orphans, Drains: r.config.retry.DrainTimeout != 0,
		})
		if err != nil {
			return err
		}
		r.driver = d
	}
	return r.updated(shape)
}

// updated records the accepted shape.
func (r *runner) updated(shape provisioning.ClusterShape) error {
	desired, err := provisioning.Expand(shape)
	if err != nil {
		return fmt.Errorf("the driver accepted what Expand refuses: %w", err)
	}
	r.shape, r.desired = shape, desired
	return nil
}

// wanted returns the desired spec of a slot, or nil.
func (r *runner) wanted(id provisioning.LogicalNodeID) *provisioning.LogicalNodeSpec {
	for spec := range r.desired.All() {
		if spec.Node == id {
			return &spec
		}
	}
	return nil
}

// answer runs what is due at the provider and delivers the observations. It
// reports whether there was anything.
func (r *runner) answer() bool {
	r.fake.AdvanceTo(r.fake.Now())
	any := false
	for r.work.Len() > 0 {
		any = true
		if r.options.NewestFirst {
			r.work.RunLast()
		} else {
			r.work.RunNext()
		}
	}
	any = any || len(r.inbox) > 0
	for _, o := range r.inbox {
		r.driver.Deliver(o)
	}
	r.inbox = r.inbox[:0]
	return any
}

// maxRounds limits the rounds at one point in time. No scenario comes close to
// it.
const maxRounds = 10_000

// drive runs passes until there is nothing left to do now.
func (r *runner) drive() error {
	for range maxRounds {
		answered := r.answer()
		now := r.now()
		r.driver.TriggerIfDue(now)
		passes, err := r.driver.DriveUntilBlocked(now, r.executor)
		if err != nil {
			return err
		}
		if due, ok := r.fake.NextDue(); !answered && passes == 0 && r.work.Len() == 0 && (!ok || due.After(r.fake.Now())) {
			return nil
		}
	}
	return wrong("nothing left to do", fmt.Sprintf("more work after %d rounds at the same time", maxRounds))
}

// pass delivers what is due and runs one pass if one is queued.
func (r *runner) pass() error {
	r.answer()
	r.driver.TriggerIfDue(r.now())
	_, err := r.driver.DriveNext(r.now(), r.executor)
	return err
}

// advance moves the time and stops whenever something is due.
func (r *runner) advance(d time.Duration) error {
	drives := r.driver != nil && !r.config.manualDrive
	target := r.fake.Now().Add(d)
	for {
		next := target
		if due, ok := r.fake.NextDue(); ok && due.Before(next) {
			next = due
		}
		if drives {
			if requeue, ok := r.driver.RequeueAt(); ok && requeue.Add(r.setBack).Before(next) {
				next = requeue.Add(r.setBack)
			}
		}
		r.fake.AdvanceTo(next)
		if drives {
			if err := r.drive(); err != nil {
				return err
			}
			if err := errors.Join(r.check(), r.checkRequeue()); err != nil {
				return err
			}
		}
		if !next.Before(target) {
			return nil
		}
	}
}

// jump moves the time in one step. A negative d sets back only the driver's
// clock.
func (r *runner) jump(d time.Duration) {
	if d < 0 {
		r.setBack -= d
	} else {
		r.fake.AdvanceTo(r.fake.Now().Add(d))
	}
}

// close releases hanging calls and closes the executor.
func (r *runner) close() error {
	if !r.begun {
		return nil
	}
	for {
		r.fake.Close()
		if r.work.RunAll() == 0 {
			break
		}
	}
	ctx, stop := context.WithTimeout(context.Background(), 10*time.Second)
	defer stop()
	return r.inner.Close(ctx)
}

func (r *runner) watchEvent(e provisioning.Event) {
	switch e.Kind {
	case provisioning.EventReady:
		r.up[e.Node] = struct{}{}
	case provisioning.EventAttemptFailed, provisioning.EventDeleting:
		delete(r.up, e.Node)
	}
	if len(r.up) < r.keepUp {
		r.notKept = append(r.notKept, wrong(fmt.Sprintf("at least %d nodes up", r.keepUp), fmt.Sprintf("%d after %v", len(r.up), e)))
	}
	if live := r.fake.LiveTotal(); r.keepLive > 0 && live > r.keepLive {
		r.notKept = append(r.notKept, wrong(fmt.Sprintf("at most %d machines", r.keepLive), fmt.Sprintf("%d at %v", live, e)))
	}
	if e.Kind != provisioning.EventPass {
		r.trace.add("    %s %v", r.moment(), e)
	}
}

// watchCall records the start of a call and checks G3: the call is recorded as
// pending, and no other call of its attempt runs. As an exception, a destroy
// may start beside an expired call that is neither a create nor a destroy. Every
// start with a broken image is refused.
func (r *runner) watchCall(c fakebackend.Call) fakebackend.Outcome {
	if c.Kind == provisioning.StartBootstrap && r.broken[c.Spec.Shape.Image] {
		c.Outcome = fakebackend.Rejected()
	}
	adopting := ""
	if c.AdoptOnly {
		adopting = ", adopt only"
	}
	r.trace.add("    %s call %s %s#%d %v: %v%s", r.moment(), operationWord(c.Kind), c.Key.Node, c.Key.Attempt, c.Operation, c.Outcome, adopting)
	problem := func(format string, args ...any) { r.problems = append(r.problems, fmt.Errorf(format, args...)) }
	attempt := c.Key.Attempt
	node, ok := r.driver.Node(c.Key.Node)
	if c.Operation.Attempt != c.Key.Attempt { // a slot of its own destroys an orphan
		for n := range r.driver.Snapshot().All() {
			if n.Attempt == c.Operation.Attempt && n.Record.Orphan != nil && *n.Record.Orphan == c.Key {
				attempt, node, ok = n.Attempt, n, true
			}
		}
	}
	if !ok || node.Pending == nil || node.Pending.ID != c.Operation || node.Pending.Kind != c.Kind {
		problem("%s %v of %s started without being recorded as pending", operationWord(c.Kind), c.Operation, c.Key.Node)
	}
	allowed := 0
	for _, other := range r.inner.Running() {
		if other.Operation.Attempt == attempt && other.Expired && !waitsFor(c.Kind, other.Kind) {
			allowed++
		}
	}
	if c.Others > allowed {
		problem("%s %v of %s started beside another call of attempt %d", operationWord(c.Kind), c.Operation, c.Key.Node, c.Key.Attempt)
	}
	return c.Outcome
}
