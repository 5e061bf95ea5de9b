// The tests of this package run programs that set nothing optional, and check that they lose nothing.
// They count machines and jobs at the provider, and not in the records of the library. Those with a
// manager or with members are in blackbox/clusters/defaults.
package defaults_test

import (
	"context"
	"errors"
	"io"
	"iter"
	"log"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/jobworld"
	_ "github.com/swactor/provisioning/internal/test/seed"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/pool"
	"github.com/swactor/provisioning/service"
)

func TestMain(m *testing.M) {
	log.SetOutput(io.Discard)
	os.Exit(m.Run())
}

const (
	day      = 24 * time.Hour
	bootTime = 4 * time.Minute

	// badImage fails at the end of its boot.
	badImage = "bad"
)

// A kind is a way to keep machines.
type kind string

const (
	fixedGroup kind = "fixed group"
	warmPool   kind = "pool"
	warmScaler kind = "scaler"
)

var (
	allKinds     = []kind{fixedGroup, warmPool, warmScaler}
	fixedAndPool = []kind{fixedGroup, warmPool}
)

// A program has one group "w", which always wants Size machines.
type program struct {
	Kind     kind // a fixed group if it is empty
	Size     int
	IsSafe   bool          // it calls service.Safe
	BootTime time.Duration // of its machines, if that is not bootTime
	Edit     func(*provisioning.NodeGroupSpec)
}

// A sickness says what is wrong with a machine.
type sickness int

const (
	well    sickness = iota
	accused          // it works, but fails its checks
	crashed          // its agent has died; it answers a drain
	hung             // it answers neither a check nor a drain
	cutOff           // it is hung, and its destroy fails too
)

// faults has what is wrong apart from single machines.
type faults struct {
	refuse     func(fakebackend.Call) fakebackend.Outcome // answers the creates unless it is nil
	failsBoot  func(provisioning.ExternalKey) bool        // may be nil
	accusesAll bool                                       // also the machines yet to come

	isOffline bool  // the service reaches neither the machines nor the provider
	hangs     bool  // a call to a silent machine waits until that is back
	silence   error // what it returns otherwise, if not errNoAnswer

	losesDrainAnswers bool // a drain takes effect, and then runs into its deadline

	isInOtherAccount bool // the provider knows none of the machines, which still answer
	listsNothing     bool // it knows them, but does not list them
	failingLists     int  // so many lists are still to fail
}

// world adds faults to a jobworld, whose lock guards the fields.
type world struct {
	*jobworld.World
	program
	faults

	sick     map[provisioning.ExternalKey]sickness
	cordoned map[provisioning.ExternalKey]bool // a drain has reached them, so they take no more work
	isReused map[provisioning.ExternalKey]bool // somebody else answers at their address

	misdirected int // the creates and destroys in the other account
}

// newWorld returns a world whose service has not started.
func newWorld(t *testing.T, p program) *world {
	if p.BootTime == 0 {
		p.BootTime = bootTime
	}
	w := &world{World: jobworld.New(t, jobworld.Options{BootTime: p.BootTime}), program: p,
		sick: map[provisioning.ExternalKey]sickness{}, cordoned: map[provisioning.ExternalKey]bool{}, isReused: map[provisioning.ExternalKey]bool{}}
	w.BadImage = "mute"
	w.CreateTime, w.DestroyTime = 0, 0
	w.Config = provisioning.ControllerConfig{Shape: provisioning.ClusterShape{RunID: "farm"}}
	w.Group = group("w", 0, "v1")
	if p.Edit != nil {
		p.Edit(&w.Group)
	}
	w.resize(p.Size)
	w.OnCall = w.answer
	w.Wrap = func(b jobworld.Backend) jobworld.Backend { return backend{b, w} }
	w.OnProcess = func(s *jobworld.Process) {
		if w.IsSafe {
			s.Config = service.Safe(s.Config)
		}
	}
	return w
}

// resize sets the size for the next process.
func (w *world) resize(size int) {
	switch w.Size = size; w.Kind {
	case warmPool:
		w.Pool = &pool.Config{Max: size, Warm: size, MaxJobTime: time.Hour}
	case warmScaler:
		w.Scaler = &agents.Config{Max: size, Warm: size, MaxJobTime: time.Hour, Interval: time.Minute}
	default:
		w.Group.Count = size
	}
}

// prepare tells a story that starts the service itself.
func prepare(t *testing.T, p program, story func(*testing.T, *world)) {
	synctest.Test(t, func(t *testing.T) { story(t, newWorld(t, p)) })
}

// play tells a story about a group that has been up for an hour.
func play(t *testing.T, p program, story func(*testing.T, *world)) {
	prepare(t, p, func(t *testing.T, w *world) {
		w.Start()
		w.Run(time.Hour)
		require.Equal(t, p.Size, w.working())
		story(t, w)
	})
}

// playEach plays a story with each of the kinds, with and without service.Safe.
func playEach(t *testing.T, kinds []kind, p program, story func(*testing.T, *world)) {
	for _, p.Kind = range kinds {
		for _, p.IsSafe = range []bool{false, true} {
			t.Run(p.name(), func(t *testing.T) { play(t, p, story) })
		}
	}
}

// playLong is playEach for a fixed group and a pool in a story that takes much CPU time. Only its full form uses Safe too.
func playLong(t *testing.T, p program, story func(*testing.T, *world)) {
	verify.Slow(t)
	for _, p.Kind = range fixedAndPool {
		for _, p.IsSafe = range verify.Target([]bool{false, true}, []bool{false}) {
			t.Run(p.name(), func(t *testing.T) { play(t, p, story) })
		}
	}
}

// playFixed is playEach for a fixed group.
func playFixed(t *testing.T, p program, story func(*testing.T, *world)) {
	playEach(t, []kind{fixedGroup}, p, story)
}

func (p program) name() string {
	if p.IsSafe {
		return string(p.Kind) + " with Safe"
	}
	return string(p.Kind)
}

func group(id provisioning.NodeGroupID, count int, image string) provisioning.NodeGroupSpec {
	return provisioning.NodeGroupSpec{GroupID: id, Count: count, Shape: provisioning.NodeShape{Image: image}}
}

func shape(groups ...provisioning.NodeGroupSpec) provisioning.ClusterShape {
	return provisioning.ClusterShape{RunID: "farm", Groups: groups}
}

// deploy starts another process, whose code has this image.
func (w *world) deploy(image string) {
	w.Group.Shape.Image = image
	w.Start()
}

func (w *world) setCount(count int) {
	w.Deploy(func(g *provisioning.NodeGroupSpec) { g.Count = count })
}

func (w *world) answer(c fakebackend.Call) fakebackend.Outcome {
	return jobworld.Read(w.World, func() fakebackend.Outcome {
		switch {
		case w.isOffline && c.Kind == provisioning.LookupEndpoint:
			return fakebackend.Refuse()
		case w.isOffline, c.Kind == provisioning.DestroyLease && w.sick[c.Key] == cutOff:
			return fakebackend.Error()
		case c.Kind == provisioning.CreateLease && w.refuse != nil && !c.AdoptOnly && w.Cloud.LiveKey(c.Key) == 0:
			return w.refuse(c)
		case c.Kind == provisioning.StartBootstrap && w.isDoomed(c.Key, c.Spec):
			return fakebackend.NoJoin()
		}
		return c.Outcome
	})
}

// isDoomed reports whether a boot that begins now is going to fail. It needs the lock.
func (w *world) isDoomed(key provisioning.ExternalKey, spec provisioning.LogicalNodeSpec) bool {
	isRepeated := w.Cloud.StartedKey(key) > 0
	return spec.Shape.Image == badImage || !isRepeated && w.failsBoot != nil && w.failsBoot(key)
}

// refuseWhen lets the creates for which isRefused is true end with outcome.
func (w *world) refuseWhen(outcome fakebackend.Outcome, isRefused func(fakebackend.Call) bool) {
	w.Do(func() {
		w.refuse = func(c fakebackend.Call) fakebackend.Outcome {
			if isRefused(c) {
				return outcome
			}
			return c.Outcome
		}
	})
}

func (w *world) sellOut() {
	w.refuseWhen(fakebackend.OutOfCapacity(), func(fakebackend.Call) bool { return true })
}

func (w *world) sellOutImage(image string) {
	w.refuseWhen(fakebackend.OutOfCapacity(), func(c fakebackend.Call) bool { return c.Spec.Shape.Image == image })
}

// endFaults leaves only the sicknesses of single machines.
func (w *world) endFaults() { w.Do(func() { w.faults = faults{} }) }

// infect gives the n oldest machines that are well a sickness.
func (w *world) infect(n int, s sickness) {
	w.Do(func() {
		for _, h := range w.Hosts {
			if n > 0 && w.works(h) && w.sick[h.Key] == well {
				w.sick[h.Key] = s
				n--
			}
		}
	})
}

func (w *world) heal() { w.Do(func() { clear(w.sick) }) }

// startJobs gives each of the n oldest machines a job that only the machine knows of.
func (w *world) startJobs(n int, takes time.Duration) {
	for _, h := range w.Live()[:n] {
		_, err := w.Cloud.StartJob(h.Key, takes)
		require.NoError(w.T, err)
	}
}

// works reports whether a machine could do a job now. It needs the lock.
func (w *world) works(h *jobworld.Host) bool {
	hasBooted := !h.UpAt.IsZero() && !h.UpAt.After(w.Now())
	return hasBooted && h.GoneAt.IsZero() && !h.Dead && w.sick[h.Key] <= accused
}

func (w *world) countWorking(counts func(*jobworld.Host) bool) (n int) {
	return jobworld.Read(w.World, func() int {
		for _, h := range w.Hosts {
			if w.works(h) && counts(h) {
				n++
			}
		}
		return n
	})
}

func (w *world) working() int { return w.countWorking(func(*jobworld.Host) bool { return true }) }

func (w *world) workingWith(image string) int {
	return w.countWorking(func(h *jobworld.Host) bool { return h.Image == image })
}

// lacks returns by how much fewer machines work than the group wants.
func (w *world) lacks() int { return max(w.Size-w.working(), 0) }

// gone returns how many of these machines the provider no longer has.
func (w *world) gone(hosts []*jobworld.Host) (n int) {
	for _, h := range hosts {
		if !w.Exists(h) {
			n++
		}
	}
	return n
}

// lookTime is the time between two looks at the world.
const lookTime = 30 * time.Second

// fewestWorking lets time pass, and returns the fewest machines that have worked.
func (w *world) fewestWorking(d time.Duration) int {
	fewest := w.working()
	for range d / lookTime {
		w.Run(lookTime)
		fewest = min(fewest, w.working())
	}
	return fewest
}

// minutesShort lets time pass, and returns the sum of the minutes for which machines were lacking.
func (w *world) minutesShort(d time.Duration) (sum int) {
	for range d / time.Minute {
		w.Run(time.Minute)
		sum += w.lacks()
	}
	return sum
}

// minutesUntil lets time pass until isDone returns true. The test fails if that takes longer than limit.
func (w *world) minutesUntil(limit time.Duration, isDone func() bool) int {
	w.T.Helper()
	var took time.Duration
	for ; !isDone(); took += lookTime {
		if took > limit {
			require.FailNow(w.T, "it takes longer than "+limit.String(), "%v", w.Controller().ExplainCluster())
		}
		w.Run(lookTime)
	}
	return int(took.Round(time.Minute).Minutes())
}

var errNoAnswer = errors.New("no answer")

// backend adds the faults that a call of the cloud does not show.
type backend struct {
	jobworld.Backend
	w *world
}

func (b backend) sicknessOf(key provisioning.ExternalKey) sickness {
	return jobworld.Read(b.w.World, func() sickness {
		switch {
		case b.w.isOffline:
			return hung
		case b.w.accusesAll:
			return max(b.w.sick[key], accused)
		}
		return b.w.sick[key]
	})
}

func (b backend) presentFaults() faults {
	return jobworld.Read(b.w.World, func() faults { return b.w.faults })
}

// reach returns an error if the machine is silent.
func (b backend) reach(ctx context.Context, key provisioning.ExternalKey) error {
	for b.sicknessOf(key) >= hung {
		switch f := b.presentFaults(); {
		case f.silence != nil:
			return f.silence
		case !f.hangs:
			return errNoAnswer
		case !jobworld.Sleep(ctx, time.Second):
			return ctx.Err()
		}
	}
	return nil
}

func (b backend) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	f := b.presentFaults()
	b.w.Do(func() { b.w.failingLists = max(b.w.failingLists-1, 0) })
	switch {
	case f.isOffline, f.failingLists > 0:
		return func(yield func(provisioning.Machine, error) bool) { yield(provisioning.Machine{}, errNoAnswer) }
	case f.isInOtherAccount, f.listsNothing:
		return func(func(provisioning.Machine, error) bool) { jobworld.Sleep(ctx, 2*time.Second) } // It takes longer than a drain.
	}
	return b.Backend.ListMachines(ctx, run)
}

// isMisdirected reports whether a call goes to the other account, and counts it.
func (b backend) isMisdirected() bool {
	return jobworld.Read(b.w.World, func() bool {
		if b.w.isInOtherAccount {
			b.w.misdirected++
		}
		return b.w.isInOtherAccount
	})
}

func (b backend) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	if b.isMisdirected() {
		return provisioning.CreateLeaseResult{}, provisioning.ErrCapacity
	}
	return b.Backend.CreateLease(ctx, req)
}

func (b backend) DestroyLease(ctx context.Context, req provisioning.DestroyLeaseRequest) error {
	if b.isMisdirected() {
		return nil
	}
	return b.Backend.DestroyLease(ctx, req)
}

func (b backend) LookupEndpoint(ctx context.Context, req provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	if b.presentFaults().isInOtherAccount {
		return provisioning.LookupEndpointResult{}, provisioning.ErrLeaseLost
	}
	return b.Backend.LookupEndpoint(ctx, req)
}

func (b backend) StartBootstrap(ctx context.Context, req provisioning.StartBootstrapRequest) (provisioning.StartBootstrapResult, error) {
	result, err := b.Backend.StartBootstrap(ctx, req)
	h := b.w.Host(req.Key)
	if err == nil && jobworld.Read(b.w.World, func() bool { return h.UpAt.IsZero() && h.Image != b.w.BadImage }) {
		time.AfterFunc(b.w.BootTime, func() { req.Sink.Failed(result.Session, "the agent has exited") })
	}
	return result, err
}

func (b backend) CheckNode(ctx context.Context, req provisioning.CheckNodeRequest) error {
	if jobworld.Read(b.w.World, func() bool { return b.w.isReused[req.Key] }) {
		return nil
	}
	if err := b.reach(ctx, req.Key); err != nil {
		return err
	}
	if b.sicknessOf(req.Key) != well {
		return errors.New("the check fails")
	}
	return b.Backend.CheckNode(ctx, req)
}

func (b backend) DrainNode(ctx context.Context, req provisioning.DrainNodeRequest) error {
	if err := b.reach(ctx, req.Key); err != nil {
		return err
	}
	b.w.Do(func() { b.w.cordoned[req.Key] = true })
	if b.presentFaults().losesDrainAnswers {
		return context.DeadlineExceeded
	}
	return b.Backend.DrainNode(ctx, req)
}
