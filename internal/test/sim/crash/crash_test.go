//go:build proof

// Package crash ends the process of a driver again and again, at every point of a
// pass, and checks that this costs nothing.
package crash

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
)

// crash is the panic that ends a process.
type crash struct{ where string }

// store keeps records in memory. It can refuse commits, and it can end the process
// before, within and after a commit.
type store struct {
	records map[string][]byte
	in      int // commits until the crash; 0: none
	part    int // the number of changes of that commit that take effect; -1: all
	refuse  int // commits to refuse
}

var errFull = errors.New("no space left on device")

func (s *store) Load(context.Context) iter.Seq2[provisioning.Record, error] {
	return func(yield func(provisioning.Record, error) bool) {
		for key, value := range maps.Clone(s.records) { // in any order
			if !yield(provisioning.Record{Key: key, Value: slices.Clone(value)}, nil) {
				return
			}
		}
	}
}

func (s *store) Commit(_ context.Context, changes []provisioning.Record) error {
	if s.refuse > 0 {
		s.refuse--
		return errFull
	}
	crashes := s.in == 1
	s.in = max(s.in-1, 0)
	for i, c := range changes {
		if crashes && i == s.part {
			panic(crash{"within a commit"})
		}
		if c.Value == nil {
			delete(s.records, c.Key)
		} else {
			s.records[c.Key] = slices.Clone(c.Value)
		}
	}
	if crashes {
		panic(crash{"after a commit"})
	}
	return nil
}

// life is a service whose process ends again and again.
type life struct {
	t      testing.TB
	r      *rand.Rand
	seed   int
	fake   *fakebackend.Backend
	lists  *lister // nil: the provider cannot list machines
	store  *store
	config provisioning.Config

	static   provisioning.ClusterShape // in the configuration file of the service
	shape    provisioning.ClusterShape // the latest shape that the service was told is accepted
	process  int
	driver   *provisioning.ClusterDriver
	executor *provisioning.Executor
	work     *fakebackend.Work
	submits  int // submissions until the crash; 0: none
	starts   int // that crashed

	owners map[provisioning.NodeAttemptID]provisioning.LogicalNodeID
	ready  map[provisioning.LogicalNodeID]provisioning.ManagedNode
	lost   map[provisioning.ProviderLeaseID]bool // machines that vanished or died without a report
	places map[string]int                        // crashes by place
	log    []string
}

func (l *life) note(format string, args ...any) {
	l.log = append(l.log, l.fake.Now().Format("02 15:04:05.000 ")+fmt.Sprintf(format, args...))
}

func (l *life) fail(format string, args ...any) {
	l.t.Helper()
	l.t.Fatalf("seed %d: %s\n%s", l.seed, fmt.Sprintf(format, args...), strings.Join(l.log[max(0, len(l.log)-200):], "\n"))
}

func newLife(t testing.TB, seed int, fake fakebackend.Config, config provisioning.Config) *life {
	l := &life{t: t, r: rand.New(rand.NewPCG(verify.Seed(), uint64(seed))), seed: seed, store: &store{records: make(map[string][]byte)}, config: config,
		owners: make(map[provisioning.NodeAttemptID]provisioning.LogicalNodeID), ready: make(map[provisioning.LogicalNodeID]provisioning.ManagedNode),
		lost: make(map[provisioning.ProviderLeaseID]bool), places: make(map[string]int)}
	fake.OnCall = func(call fakebackend.Call) fakebackend.Outcome {
		l.note("process %d calls %v %s#%d.%d, adopt only %v", l.process, call.Kind, call.Key.Node, call.Key.Attempt, call.Operation.Sequence, call.AdoptOnly)
		if owner, used := l.owners[call.Key.Attempt]; used && owner != call.Key.Node {
			l.fail("attempt %d belongs to %s and to %s", call.Key.Attempt, owner, call.Key.Node)
		}
		l.owners[call.Key.Attempt] = call.Key.Node
		return call.Outcome
	}
	l.fake = fakebackend.New(fake)
	l.config.Store = l.store
	l.config.OnEvent = func(e provisioning.Event) {
		switch e.Kind {
		case provisioning.EventPass, provisioning.EventStage, provisioning.EventIgnored:
		default:
			l.note("process %d: %v", l.process, e)
		}
	}
	return l
}

// guarded runs f and reports whether the process crashed in it.
func (l *life) guarded(f func() error) (crashed bool, err error) {
	defer func() {
		if cause := recover(); cause != nil {
			c, ok := cause.(crash)
			if !ok {
				panic(cause)
			}
			l.places[c.where]++
			l.note("--- the process crashes %s", c.where)
			crashed = true
		}
	}()
	return false, f()
}

// start starts a process. It may crash and start again.
func (l *life) start() {
	l.armStart()
	for {
		crashed, err := l.guarded(func() (err error) {
			l.driver, err = provisioning.NewClusterDriver(l.static, l.config)
			return err
		})
		if crashed {
			l.starts++
		} else if err == nil {
			break
		} else if errors.Is(err, provisioning.ErrTeardown) { // nothing is left of the run
			l.static.Groups = nil
		} else if !errors.Is(err, errFull) {
			l.fail("the start: %v", err)
		}
	}
	l.process++
	process, driver := l.process, l.driver
	l.work = l.fake.NewWork()
	var backend provisioning.EffectBackend = fakebackend.Drainer{Backend: l.fake}
	if l.lists != nil {
		backend = l.lists
		l.lists.list(process)
	}
	var err error
	l.executor, err = provisioning.NewExecutor(backend, provisioning.ExecutorConfig{Go: l.work.Go, Deliver: func(o provisioning.Observation) {
		if l.process == process {
			driver.Deliver(o)
		}
	}})
	require.NoError(l.t, err)
	if g := driver.Generation(); g < l.shape.Generation {
		l.fail("generation %d was accepted, and %d is in force after the restart", l.shape.Generation, g)
	}
}

// restart ends the process and starts the next one after a while. Its calls reach
// the provider or do not.
func (l *life) restart() {
	l.process++ // nobody receives the results
	l.store.in, l.submits = 0, 0
	for range l.work.Len() {
		if l.r.IntN(2) == 0 {
			l.work.RunNext()
		}
	}
	over, cancel := context.WithCancel(context.Background())
	cancel()
	_ = l.executor.Close(over)
	for slot := range slots() {
		for kind := provisioning.CreateLease; kind <= provisioning.DestroyLease; kind++ {
			for l.fake.Hanging(slot, kind) > 0 {
				outcome := fakebackend.Ambiguous()
				if l.r.IntN(2) == 0 {
					outcome = fakebackend.DoneAmbiguous()
				}
				require.NoError(l.t, l.fake.Release(slot, kind, outcome))
			}
		}
	}
	down := []time.Duration{0, 0, time.Second, time.Minute, time.Hour, 72 * time.Hour}[l.r.IntN(6)]
	l.fake.AdvanceTo(l.fake.Now().Add(down))
	l.start()
}

// submitter passes calls to the executor, and can end the process before one.
type submitter struct {
	provisioning.EffectExecutor
	l *life
}

func (x submitter) Submit(e provisioning.Effect) (bool, error) {
	if x.l.submits == 1 {
		panic(crash{"before a submission"})
	}
	x.l.submits = max(x.l.submits-1, 0)
	return x.EffectExecutor.Submit(e)
}

// arm has the process crash soon, or not.
func (l *life) arm() {
	l.store.in, l.submits = 0, 0
	switch l.r.IntN(4) {
	case 0:
		l.store.in, l.store.part = 1+l.r.IntN(4), -1
	case 1:
		l.store.in, l.store.part = 1+l.r.IntN(4), l.r.IntN(6)
	case 2:
		l.submits = 1 + l.r.IntN(5)
	}
}

// turn runs one call or one pass. It returns false if there is nothing to do now.
func (l *life) turn() bool {
	if n := l.work.Len(); n > 0 && l.r.IntN(2) == 0 {
		l.work.Run(l.r.IntN(n))
		return true
	}
	ran := false
	crashed, err := l.guarded(func() (err error) {
		l.driver.TriggerIfDue(l.fake.Now())
		ran, err = l.driver.DriveNext(l.fake.Now(), submitter{l.fake.Refusing(l.executor), l})
		return err
	})
	if crashed {
		l.restart()
		return true
	}
	require.NoError(l.t, err)
	if ran {
		if err := l.driver.Snapshot().Check(); err != nil {
			l.fail("%v", err)
		}
	} else if l.work.Len() > 0 {
		l.work.Run(0)
		return true
	}
	return ran
}

// through lets time pass.
func (l *life) through(d time.Duration) {
	until := l.fake.Now().Add(d)
	for turns := 0; ; turns++ {
		if turns > 200_000 {
			l.fail("it does not come to rest")
		}
		l.fake.AdvanceTo(l.fake.Now())
		if l.turn() {
			continue
		}
		if !l.fake.Now().Before(until) {
			return
		}
		next := until
		if at, ok := l.driver.RequeueAt(); ok && at.Before(next) {
			next = at
		}
		if at, ok := l.fake.NextDue(); ok && at.Before(next) {
			next = at
		}
		l.fake.AdvanceTo(next)
	}
}

func slots() iter.Seq[provisioning.LogicalNodeID] {
	return slices.Values([]provisioning.LogicalNodeID{"w-0", "w-1", "w-2", "w-3", "x-0", "x-1"})
}

func shape(generation uint64, w, x int, image string) provisioning.ClusterShape {
	return provisioning.ClusterShape{RunID: "run", Generation: generation, Groups: []provisioning.NodeGroupSpec{
		{GroupID: "w", Count: w, Shape: provisioning.NodeShape{Image: image}}, {GroupID: "x", Count: x, Shape: provisioning.NodeShape{Image: "v1"}}}}
}

// checkReady checks that a node which was ready is still there, if it is desired
// as it is.
func (l *life) checkReady() {
	desired, err := provisioning.Expand(l.shape)
	require.NoError(l.t, err)
	specs := make(map[provisioning.LogicalNodeID]provisioning.LogicalNodeSpec)
	for spec := range desired.All() {
		specs[spec.Node] = spec
	}
	for slot, n := range l.ready {
		if spec, ok := specs[slot]; !ok || !spec.Equal(n.Record.Spec) {
			delete(l.ready, slot)
		} else if l.fake.LiveKey(provisioning.ExternalKey{Run: "run", Node: slot, Attempt: n.Attempt}) != 1 {
			l.fail("%s#%d was ready and is gone", slot, n.Attempt)
		}
	}
	for n := range l.driver.Snapshot().All() {
		if spec, ok := specs[n.Record.Node]; ok && n.Record.Ready && spec.Equal(n.Record.Spec) && !l.lost[n.Record.Lease] {
			l.ready[n.Record.Node] = n
		}
	}
}

// checkEnd checks that exactly the desired machines exist.
func (l *life) checkEnd() {
	want := 0
	for _, g := range l.shape.Groups {
		want += g.Count
		for i := range g.Count {
			if n := l.fake.Live(provisioning.NewLogicalNodeID(g.GroupID, i)); n != 1 {
				l.fail("%s-%d has %d machines", g.GroupID, i, n)
			}
		}
	}
	if n := l.fake.LiveTotal(); n != want {
		l.fail("there are %d machines, and %d are desired", n, want)
	}
	if !l.driver.Converged(l.driver.Generation()) {
		l.fail("the cluster has not converged: %v", l.driver.ExplainCluster(l.fake.Now()))
	}
	for attempt, slot := range l.owners {
		if n := l.fake.CreatedKey(provisioning.ExternalKey{Run: "run", Node: slot, Attempt: attempt}); n > 1 {
			l.fail("%s#%d bought %d machines", slot, attempt, n)
		}
	}
}

// offer calls f until the service knows that it succeeded. After a crash the
// service offers again.
func (l *life) offer(f func() error) {
	for {
		crashed, err := l.guarded(f)
		switch {
		case crashed:
			l.restart()
		case errors.Is(err, provisioning.ErrStore):
		case err != nil:
			l.fail("an offer: %v", err)
		default:
			return
		}
	}
}

// A crash costs nothing: if the provider keeps its word, every slot needs one
// attempt and one machine, however often and wherever the process crashes.
func TestCrashesCostNothing(t *testing.T) {
	runs, crashes := verify.Target(10_000, 300), 0
	places := make(map[string]int)
	for seed := range runs {
		l := newLife(t, seed, fakebackend.Config{Class: fakebackend.Class(seed % 2), JoinAfter: time.Duration(seed%3) * 20 * time.Second},
			provisioning.Config{MaxInFlight: []int{0, 0, 2}[seed%3]})
		l.static = shape(1, 3, 2, "v1")
		l.shape = l.static
		if seed%7 == 0 {
			for slot := range slots() {
				l.fake.Script(slot, provisioning.CreateLease, fakebackend.OKNoEndpoint())
				l.fake.Script(slot, provisioning.LookupEndpoint, fakebackend.NotReady())
			}
		}
		l.start()
		for range 12 {
			l.arm()
			l.through(time.Duration(l.r.IntN(15)) * time.Second)
			l.checkReady()
			if l.r.IntN(3) == 0 {
				l.places["at rest"]++
				l.restart()
			}
		}
		l.store.in, l.submits = 0, 0
		l.through(3 * time.Hour)
		l.checkReady()
		l.checkEnd()
		if len(l.owners) != 5 {
			l.fail("%d attempts were needed for 5 slots", len(l.owners))
		}
		for place, n := range l.places {
			places[place] += n
			crashes += n
		}
	}
	verify.AtLeast(t, "runs whose process crashes", runs, verify.Target(10_000, 300))
	verify.AtLeast(t, "crashes", crashes, 5*runs)
	require.Len(t, places, 4, "%v", places)
}

// troubles are the outcomes that calls may have.
var troubles = map[provisioning.OperationKind][]string{
	provisioning.CreateLease: {"ambiguous", "done-ambiguous", "hang", "done-hang", "done-slow=40s", "late=20s", "definite", "panic", "done-panic",
		"error", "done-error", "capacity", "retry-after=20s", "refuse", "ok-no-endpoint"},
	provisioning.LookupEndpoint:               {"ambiguous", "not-ready", "hang", "definite"},
	provisioning.StartBootstrap:               {"ambiguous", "done-ambiguous", "done-hang", "refuse"},
	provisioning.BootstrapConvergenceObserved: {"ambiguous", "done-ambiguous", "hang"},
	provisioning.CancelBootstrap:              {"ambiguous", "done-ambiguous", "definite"},
	provisioning.DestroyLease:                 {"ambiguous", "done-ambiguous", "definite", "hang", "refuse"},
	provisioning.DrainNode:                    {"ambiguous", "busy", "busy*9", "definite", "hang"},
}

// With faults of the provider and the store, new shapes, replacements, pauses and
// teardowns on the way, the provider ends with exactly the machines of the last
// accepted shape.
func TestCrashesInTrouble(t *testing.T) {
	runs := verify.Target(10_000, 300)
	places := make(map[string]int)
	for seed := range runs {
		class := fakebackend.Class(seed % 3)
		fake := fakebackend.Config{Class: class, JoinAfter: time.Duration(seed%4) * 10 * time.Second}
		if class == fakebackend.Label {
			fake.Lag, fake.Settle = 5*time.Second, 25*time.Second
		}
		l := newLife(t, seed, fake, provisioning.Config{MaxInFlight: []int{0, 0, 2}[seed/3%3], Drains: seed%5 < 3, Retry: provisioning.RetryPolicy{
			DrainTimeout:     2 * time.Minute,
			OperationTimeout: 30 * time.Second, EndpointTimeout: 5 * time.Minute, BootstrapTimeout: 5 * time.Minute}})
		l.static = shape(1, 3, 2, "v1")
		l.shape = l.static
		for slot := range slots() {
			for kind := provisioning.CreateLease; kind <= provisioning.DrainNode; kind++ {
				for range l.r.IntN(3) {
					if l.r.IntN(3) == 0 {
						outcome, err := fakebackend.ParseOutcome(troubles[kind][l.r.IntN(len(troubles[kind]))])
						require.NoError(t, err)
						l.fake.Script(slot, kind, outcome...)
					}
				}
			}
		}
		l.start()
		for range 14 {
			l.arm()
			l.through(time.Duration(l.r.IntN(60)) * time.Second)
			l.checkReady()
			switch l.r.IntN(8) {
			case 0, 1:
				next := shape(l.driver.Generation()+1, l.r.IntN(5), l.r.IntN(3), []string{"v1", "v2"}[l.r.IntN(2)])
				l.offer(func() error { return l.driver.UpdateDesired(context.Background(), next) })
				l.shape = next
			case 2:
				l.places["at rest"]++
				l.restart()
			case 3:
				switch l.r.IntN(4) {
				case 0:
					l.offer(func() error { return l.driver.Pause(t.Context()) })
				case 1:
					l.offer(func() error { return l.driver.PauseAll(t.Context()) })
				default:
					l.offer(func() error { return l.driver.Resume(t.Context()) })
				}
			case 4:
				l.store.refuse = l.r.IntN(5)
			case 5:
				for slot := range slots() {
					if l.r.IntN(3) == 0 {
						delete(l.ready, slot)
						_, _ = l.driver.Replace(slot, "by an operator") // there may be no such slot
					}
				}
			}
		}
		l.store.in, l.store.refuse, l.submits = 0, 0, 0
		l.offer(func() error { return l.driver.Resume(t.Context()) })
		if l.r.IntN(4) == 0 {
			l.offer(func() error { return l.driver.Teardown(t.Context()) })
			l.shape = provisioning.ClusterShape{RunID: "run", Generation: l.driver.Generation()}
			l.arm()
			l.through(time.Minute)
			l.places["in a teardown"]++
			l.restart()
		}
		l.fake.ClearScripts()
		for range 20 {
			for slot := range slots() {
				for kind := provisioning.CreateLease; kind <= provisioning.DrainNode; kind++ {
					for l.fake.Hanging(slot, kind) > 0 {
						require.NoError(t, l.fake.Release(slot, kind, fakebackend.Ambiguous()))
					}
				}
			}
			l.through(10 * time.Minute)
		}
		l.checkReady()
		l.checkEnd()
		for place, n := range l.places {
			places[place] += n
		}
	}
	verify.AtLeast(t, "runs whose process crashes in trouble", runs, verify.Target(10_000, 300))
	require.Len(t, places, 5, "%v", places)
}
