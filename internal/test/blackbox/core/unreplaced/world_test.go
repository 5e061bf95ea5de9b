// The tests of this package check Health.MaxUnreplaced for fixed groups, pools and scalers. They count
// machines by the calls that have reached the provider, and not by the records of the library. The
// tests of the limit on canaries are in blackbox/clusters/deploys.
package unreplaced_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"math/bits"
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
	"github.com/swactor/provisioning/pool"
)

func TestMain(m *testing.M) {
	log.SetOutput(io.Discard)
	os.Exit(m.Run())
}

// A kind is a way to keep machines.
type kind string

const (
	fixedGroup kind = "fixed group"
	warmPool   kind = "pool"
	warmScaler kind = "scaler"
)

var allKinds = []kind{fixedGroup, warmPool, warmScaler}

// A setting describes a group that always wants Size machines.
type setting struct {
	Kind         kind
	Size         int
	Room         int // how far the Max of a pool or a scaler is above Size
	Limit        provisioning.Share
	Surge        provisioning.Share
	KeepStandIns bool
}

// world adds faults to a jobworld, and notes which machines the service gives up. The lock of the
// jobworld guards its fields.
type world struct {
	*jobworld.World
	setting

	accused       map[provisioning.ExternalKey]bool // they work, but fail their checks
	accusesAll    bool                              // that includes the machines yet to come
	isSoldOut     bool
	failsDestroys bool

	givenUp map[provisioning.ExternalKey]bool // the service has tried to drain or destroy them
	taken   int                               // machines that the provider has taken since the group was last complete
	missed  int                               // the most machines that the group has lacked apart from those
	excess  int                               // the same, less the leeway at that time
	jobs    int

	beganAt   time.Time
	successes int // machines that have come up since then
}

// play tells a story about a group that has been up for long enough to trust its spec.
func play(t *testing.T, s setting, story func(*testing.T, *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{World: jobworld.New(t, jobworld.Options{}), setting: s,
			accused: map[provisioning.ExternalKey]bool{}, givenUp: map[provisioning.ExternalKey]bool{}}
		w.MayKill = true // A drain that gets no answer runs out.
		w.Wrap = func(b jobworld.Backend) jobworld.Backend { return backend{b, w} }
		w.OnCall = w.answer
		w.Group.Health = provisioning.Health{ToleranceSeconds: 600, MaxUnreplaced: s.Limit}
		w.Group.Rollout = provisioning.Rollout{Surge: s.Surge, MaxUnavailable: 1, HaltAfter: 3}
		w.Group.Capacity.KeepStandIns = s.KeepStandIns
		switch s.Kind {
		case fixedGroup:
			w.Group.Count = s.Size
		case warmPool:
			w.Pool = &pool.Config{Max: s.Size + s.Room, Warm: s.Size}
		case warmScaler:
			w.Scaler = &agents.Config{Max: s.Size + s.Room, Warm: s.Size, Interval: time.Minute}
		}
		w.Start()
		w.Run(40 * time.Minute)
		require.Equal(t, s.Size, w.inService())
		w.Do(func() { w.beganAt, w.OnUp = w.Now(), func(*jobworld.Host) { w.successes++ } })
		story(t, w)
	})
}

// forEachKind plays a story with each kind of group.
func forEachKind(t *testing.T, s setting, story func(*testing.T, *world)) {
	for _, s.Kind = range allKinds {
		t.Run(string(s.Kind), func(t *testing.T) { play(t, s, story) })
	}
}

type backend struct {
	jobworld.Backend
	w *world
}

func (b backend) CheckNode(ctx context.Context, req provisioning.CheckNodeRequest) error {
	if jobworld.Read(b.w.World, func() bool { return b.w.accusesAll || b.w.accused[req.Key] }) {
		return errors.New("the probe gets no answer")
	}
	return b.Backend.CheckNode(ctx, req)
}

func (b backend) DrainNode(ctx context.Context, req provisioning.DrainNodeRequest) error {
	if h := b.w.Host(req.Key); jobworld.Read(b.w.World, func() bool { return !h.Cut || b.w.Kind != fixedGroup }) { // Otherwise it may return.
		b.w.noteGivenUp(req.Key)
	}
	return b.Backend.DrainNode(ctx, req)
}

func (b backend) DestroyLease(ctx context.Context, req provisioning.DestroyLeaseRequest) error {
	b.w.noteGivenUp(req.Key)
	return b.Backend.DestroyLease(ctx, req)
}

func (w *world) answer(c fakebackend.Call) fakebackend.Outcome {
	return jobworld.Read(w.World, func() fakebackend.Outcome {
		switch {
		case c.Kind == provisioning.CreateLease && w.isSoldOut:
			return fakebackend.OutOfCapacity()
		case c.Kind == provisioning.DestroyLease && w.failsDestroys:
			return fakebackend.Error()
		}
		return c.Outcome
	})
}

func (w *world) noteGivenUp(key provisioning.ExternalKey) {
	w.Do(func() {
		if len(w.working()) >= w.Size {
			w.taken = 0
		}
		w.givenUp[key] = true
		lacks := w.Size - w.taken - len(w.working())
		probes := bits.Len(uint(w.Now().Sub(w.beganAt).Hours())+1) - 1
		const newTrouble = 1
		w.missed, w.excess = max(w.missed, lacks), max(w.excess, lacks-probes-w.successes-newTrouble)
	})
}

// working returns the machines that have booted, and that nobody has taken or given up. It needs the lock.
func (w *world) working() (hosts []*jobworld.Host) {
	for _, h := range w.Hosts {
		hasBooted := !h.UpAt.IsZero() && !h.UpAt.After(w.Now())
		if hasBooted && w.Exists(h) && !w.givenUp[h.Key] {
			hosts = append(hosts, h)
		}
	}
	return hosts
}

func (w *world) inService() int {
	return jobworld.Read(w.World, func() int { return len(w.working()) })
}

// afflict calls fault for the first n working machines that have no fault yet.
func (w *world) afflict(n int, fault func(*jobworld.Host)) {
	w.Do(func() {
		for _, h := range w.working() {
			if isSound := !w.accused[h.Key] && !h.Cut && !h.Hung; isSound && n > 0 {
				fault(h)
				n--
			}
		}
	})
}

func (w *world) accuse(n int) { w.afflict(n, func(h *jobworld.Host) { w.accused[h.Key] = true }) }

// cutOff lets machines answer neither their checks nor their drains.
func (w *world) cutOff(n int) { w.afflict(n, func(h *jobworld.Host) { h.Cut = true }) }

// hang lets the job system list agents as offline. Only a scaler has one.
func (w *world) hang(n int) { w.afflict(n, func(h *jobworld.Host) { h.Hung = w.Kind == warmScaler }) }

// kill lets the provider take the newest working machine.
func (w *world) kill() {
	var key provisioning.ExternalKey
	w.Do(func() {
		hosts := w.working()
		if len(hosts) >= w.Size {
			w.taken = 0
		}
		if len(hosts) > 0 {
			key = hosts[len(hosts)-1].Key
			w.taken++
		}
	})
	w.Take(key)
}

// submit gives a pool or a scaler short jobs. Those of a pool end with its process.
func (w *world) submit(n int) {
	const takes = 3 * time.Minute
	if w.Kind == warmScaler {
		w.Submit(n, takes)
	}
	for s := w.Process(); w.Kind == warmPool && n > 0; n-- {
		w.jobs++
		go func(id string) {
			if claim, err := s.Pool.Acquire(s.Context, id); err == nil && jobworld.Sleep(s.Context, takes) {
				_ = claim.Done(s.Context) // If the process ends first, the next one ends the claim.
			}
		}(fmt.Sprint(w.jobs))
	}
}

// restart begins another process, which ends the claims that the last one has left. They would otherwise expire, and a pool
// gives the machine of an expired claim back whatever the limit, because its job may still be running.
func (w *world) restart() {
	s := w.Start()
	if w.Kind != warmPool {
		return
	}
	claims, err := s.Pool.Claims(s.Context)
	require.NoError(w.T, err)
	for _, claim := range claims {
		require.NoError(w.T, claim.Done(s.Context))
	}
}

// endFaults ends the faults of the provider and of the check. Machines that are cut off stay so, and need successors.
func (w *world) endFaults() {
	w.Do(func() {
		clear(w.accused)
		w.accusesAll, w.isSoldOut, w.failsDestroys = false, false, false
	})
}

// isComplete reports whether the provider has exactly the desired machines, and all of them work.
func (w *world) isComplete() bool {
	live := w.Live()
	return jobworld.Read(w.World, func() bool {
		for _, h := range live {
			if h.Cut || h.Hung || w.accused[h.Key] {
				return false
			}
		}
		return len(live) == w.Size && len(w.working()) == w.Size
	})
}

// becomesComplete gives the group so long to be complete.
func (w *world) becomesComplete(within time.Duration) bool {
	for end := w.Now().Add(within); !w.isComplete() && w.Now().Before(end); {
		w.Run(5 * time.Minute)
	}
	return w.isComplete()
}

func (w *world) requireComplete(within time.Duration) {
	w.T.Helper()
	isComplete := w.becomesComplete(within)
	require.True(w.T, isComplete, "%v", w.Controller().ExplainCluster())
}
