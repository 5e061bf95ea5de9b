package basics_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
)

// bill is what a provider has seen of one machine.
type bill struct {
	fakebackend.Machine
	endedAt time.Time // zero while the machine exists
}

// billedRun is a run whose controllers come and go. It records the provider's bills, and the events about machines.
type billedRun struct {
	fakebackend.Lister
	t     require.TestingT
	store fakebackend.Store

	controller *provisioning.Controller
	dead       *atomic.Bool // the process of that controller is killed

	mu     sync.Mutex
	bills  map[provisioning.ProviderLeaseID]*bill
	rented map[provisioning.ProviderLeaseID]int
	gone   map[provisioning.ProviderLeaseID][]provisioning.Event
}

func newBilledRun(t require.TestingT) *billedRun {
	return &billedRun{t: t, Lister: fakebackend.Lister{Backend: fakebackend.New(fakebackend.Config{JoinAfter: time.Minute, DistinctAddresses: true})},
		bills: make(map[provisioning.ProviderLeaseID]*bill), rented: make(map[provisioning.ProviderLeaseID]int),
		gone: make(map[provisioning.ProviderLeaseID][]provisioning.Event)}
}

// keepTime moves the provider's clock once a second. Its method Run would take ten times as many steps.
func (r *billedRun) keepTime(ctx context.Context) {
	for tick := time.Tick(time.Second); ; {
		select {
		case now := <-tick:
			r.AdvanceTo(now)
		case <-ctx.Done():
			return
		}
	}
}

// readBills notes which machines the provider has now.
func (r *billedRun) readBills() {
	r.mu.Lock()
	defer r.mu.Unlock()
	live := make(map[provisioning.ProviderLeaseID]bool)
	for _, m := range r.Machines() {
		if live[m.Lease] = true; r.bills[m.Lease] == nil {
			r.bills[m.Lease] = &bill{Machine: m}
		}
	}
	for lease, b := range r.bills {
		if !live[lease] && b.endedAt.IsZero() {
			b.endedAt = time.Now()
		}
	}
}

func (r *billedRun) DestroyLease(ctx context.Context, req provisioning.DestroyLeaseRequest) error {
	r.readBills()
	defer r.readBills()
	return r.Lister.DestroyLease(ctx, req)
}

// mortalStore takes no commit of a process that is killed.
type mortalStore struct {
	*fakebackend.Store
	dead *atomic.Bool
}

func (s mortalStore) Commit(ctx context.Context, changes []provisioning.Record) error {
	if s.dead.Load() {
		return errors.New("the process is killed")
	}
	return s.Store.Commit(ctx, changes)
}

func (r *billedRun) start(count int) {
	r.dead = new(atomic.Bool)
	var err error
	r.controller, err = provisioning.NewController(provisioning.ControllerConfig{Backend: r, Store: mortalStore{&r.store, r.dead}, OnEvent: r.onEvent,
		Shape: provisioning.ClusterShape{RunID: "run", Groups: []provisioning.NodeGroupSpec{{GroupID: "w", Count: count,
			Shape:    provisioning.NodeShape{Image: "v1", InstanceType: "large"},
			Capacity: provisioning.Capacity{Alternatives: []provisioning.Alternative{{Name: "spot", PricePerHour: 0.5}}}}}}})
	require.NoError(r.t, err)
	go r.controller.Run(context.Background()) // until Close
}

func (r *billedRun) onEvent(e provisioning.Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch e.Kind {
	case provisioning.EventMachineRented:
		r.rented[e.Rental.Lease]++
	case provisioning.EventMachineGone:
		r.gone[e.Rental.Lease] = append(r.gone[e.Rental.Lease], e)
	}
}

// knows reports whether the controller has the ID of a slot's machine.
func (r *billedRun) knows(id provisioning.LogicalNodeID) bool {
	n, _ := r.controller.Driver().Node(id)
	return n.Record.Lease != ""
}

func (r *billedRun) wait(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
	r.readBills()
}

func (r *billedRun) stop(killed bool) {
	r.dead.Store(killed)
	_, err := r.controller.Close(context.Background())
	require.NoError(r.t, err)
}

// finish tears the run down, and requires that each machine of the provider was reported as gone exactly once.
func (r *billedRun) finish() {
	ctx, cancel := context.WithTimeout(context.Background(), 24*time.Hour)
	defer cancel()
	require.NoError(r.t, r.controller.Teardown(ctx))
	r.stop(false)
	require.Zero(r.t, r.LiveTotal())
	require.Len(r.t, r.gone, len(r.bills))
	for lease, b := range r.bills {
		require.Len(r.t, r.gone[lease], 1, lease)
		require.LessOrEqual(r.t, r.rented[lease], 1, lease)
		e := r.gone[lease][0]
		require.Equal(r.t, b.Key, e.Rental.Key)
		require.Equal(r.t, provisioning.NodeGroupID("w"), e.Rental.Group)
		require.NotEmpty(r.t, e.Reason, lease)
		require.WithinDuration(r.t, b.CreatedAt, e.At.Add(-e.Rental.Billed), time.Second, lease)
		require.False(r.t, e.At.Before(b.endedAt), "%s is reported as gone while it exists", lease)
	}
}

func TestAMachineThatIsGoneIsDescribedOnce(t *testing.T) {
	const create, destroy = provisioning.CreateLease, provisioning.DestroyLease
	replace := func(r *billedRun) {
		r.wait(time.Hour)
		r.controller.Deliver(provisioning.Observation{Kind: provisioning.RetireRequested, Node: "w-0", Attempt: 1})
		r.wait(time.Second)
	}
	for _, c := range []struct {
		name   string
		kind   provisioning.OperationKind
		script fakebackend.Outcome
		story  func(*billedRun)
		reason string        // of the first machine
		billed time.Duration // likewise, or 0 if it depends on delays
	}{
		{name: "teardown", story: func(r *billedRun) {}, reason: "torn down", billed: time.Hour},
		{name: "retired", story: replace, reason: "retired", billed: time.Hour},
		{name: "spot loss", kind: create, script: fakebackend.SpotLoss(10 * time.Minute), story: func(r *billedRun) { r.wait(time.Minute) }, reason: "lost"},
		{name: "failed boot", kind: provisioning.StartBootstrap, script: fakebackend.NoJoin(), story: func(r *billedRun) {}, reason: "did not finish", billed: 30 * time.Minute},
		{name: "killed during the create", kind: create, script: fakebackend.DoneSlow(time.Minute), reason: "torn down",
			story: func(r *billedRun) {
				r.wait(time.Second)
				r.stop(true)
				require.Equal(r.t, 1, r.LiveTotal())
				require.Empty(r.t, r.rented)
				r.wait(time.Hour)
				r.start(1)
			}},
		{name: "killed during the destroy", kind: destroy, script: fakebackend.DoneSlow(time.Minute), reason: "retired",
			story: func(r *billedRun) {
				replace(r)
				require.Equal(r.t, 1, r.Destroyed("w-0"))
				require.Empty(r.t, r.gone, "the answer has not come")
				r.stop(true)
				r.start(1)
			}},
		{name: "other events are dropped", kind: destroy, script: fakebackend.Slow(100 * time.Second), reason: "retired",
			story: func(r *billedRun) {
				replace(r)
				r.store.Fail(errors.New("the disk is full"))
				r.wait(90 * time.Second)
				for range 11_000 {
					r.controller.Deliver(provisioning.Observation{Kind: provisioning.NodeLost, Node: "none-0"})
				}
				r.wait(time.Minute)
				require.Positive(r.t, r.controller.Status().Driver.EventsDropped)
				r.store.Fail(nil)
			}},
		{name: "only Close stores the result of the destroy", kind: destroy, script: fakebackend.Slow(10 * time.Second), reason: "retired",
			story: func(r *billedRun) {
				replace(r)
				r.store.Fail(errors.New("the disk is full"))
				r.wait(time.Minute)
				require.Empty(r.t, r.gone, "it is not on record yet")
				r.store.Fail(nil)
				r.stop(false)
				require.Len(r.t, r.gone, 1)
				r.start(1)
			}},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newBilledRun(t)
				go r.keepTime(t.Context())
				if c.kind != provisioning.NoOperation {
					r.Script("w-0", c.kind, c.script)
				}
				r.start(1)
				c.story(r)
				r.wait(time.Hour)
				r.finish()

				first := r.gone["lease/run/w-0/1"]
				require.Len(t, first, 1)
				e, want := first[0], r.bills["lease/run/w-0/1"]
				require.Contains(t, e.Reason, c.reason)
				require.Equal(t, "spot", e.Alternative)
				require.Equal(t, provisioning.Rental{Key: want.Key, Group: "w", Lease: want.Lease, Address: "attempt-1.w-0.test",
					Image: "v1", Type: "large", PricePerHour: 0.5, Billed: e.Rental.Billed}, *e.Rental)
				if c.billed != 0 {
					require.InDelta(t, c.billed, e.Rental.Billed, float64(time.Second))
				}
			})
		})
	}
}

func TestAnOrphanIsReportedUnderItsOwnKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newBilledRun(t)
		go r.keepTime(t.Context())
		r.Script("w-0", provisioning.CreateLease, fakebackend.OutOfCapacity())
		r.start(1)
		r.wait(time.Hour)
		require.Empty(t, r.gone, "an attempt without a machine is not billed")
		orphan := r.Add(provisioning.ExternalKey{Run: "run", Node: "w-0", Attempt: 1})
		r.wait(2 * time.Hour)
		require.Len(t, r.gone[orphan.Lease], 1)
		require.Equal(t, provisioning.LogicalNodeID("w-0"), r.gone[orphan.Lease][0].Node)
		r.finish()
	})
}

func TestProp_EachBilledMachineIsGoneOnce(t *testing.T) {
	verify.Slow(t)
	rapid.Check(t, func(t *rapid.T) {
		rapid.SyncTest(t, func(t *rapid.T) {
			r := newBilledRun(t)
			go r.keepTime(t.Context())
			slot := rapid.SampledFrom([]provisioning.LogicalNodeID{"w-0", "w-1", "w-2"})
			pause := rapid.SampledFrom([]time.Duration{time.Second, time.Minute, 10 * time.Minute})
			r.start(3)
			r.wait(time.Second)
			for range rapid.IntRange(1, 15).Draw(t, "steps") {
				switch id := slot.Draw(t, "slot"); rapid.IntRange(0, 5).Draw(t, "step") {
				case 0:
					r.Script(id, provisioning.CreateLease, rapid.SampledFrom([]fakebackend.Outcome{fakebackend.DoneAmbiguous(), fakebackend.DoneSlow(time.Minute),
						fakebackend.OutOfCapacity(), fakebackend.Quota(), fakebackend.Dead()}).Draw(t, "create"))
					r.Kill(id)
				case 1:
					r.Script(id, provisioning.DestroyLease, rapid.SampledFrom([]fakebackend.Outcome{fakebackend.DoneAmbiguous(), fakebackend.DoneSlow(time.Minute),
						fakebackend.Error(), fakebackend.Slow(time.Minute)}).Draw(t, "destroy"))
					r.Kill(id)
				case 2:
					r.Script(id, provisioning.StartBootstrap, fakebackend.NoJoin())
				case 3:
					if r.knows(id) { // a machine that vanishes before any create has named it cannot be reported
						r.Remove(id)
					}
				default:
					r.stop(rapid.Bool().Draw(t, "killed"))
					r.wait(pause.Draw(t, "downtime"))
					r.start(rapid.IntRange(0, 3).Draw(t, "count"))
				}
				r.wait(pause.Draw(t, "pause"))
			}
			r.finish()
		})
	})
}
