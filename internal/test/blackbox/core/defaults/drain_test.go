package defaults_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/jobworld"
	"github.com/swactor/provisioning/pool"
)

func TestAJobThatIsKnownToRunGetsADay(t *testing.T) {
	playFixed(t, program{Size: 5}, func(t *testing.T, w *world) {
		w.MayKill = true
		for i, takes := range []time.Duration{30 * time.Minute, 90 * time.Minute, 6 * time.Hour, 23 * time.Hour, 25 * time.Hour} {
			_, err := w.Cloud.StartJob(w.Live()[i].Key, takes)
			require.NoError(t, err)
		}
		w.setCount(0)
		w.Run(time.Hour)
		why, _ := w.Controller().Explain(w.Live()[0].Key.Node)
		assert.Regexp(t, `at most 2[23]h\w+ more`, why.String())
		w.Run(day - time.Hour - time.Minute)
		assert.Empty(t, w.Cloud.Jobs(fakebackend.JobKilled))
		w.Run(2 * time.Minute)
		assert.Len(t, w.Cloud.Jobs(fakebackend.JobKilled), 1)
		assert.Empty(t, w.Live())
	})
}

// stubborn has agents that ignore their signal.
type stubborn struct{ jobworld.Backend }

func (stubborn) DrainNode(context.Context, provisioning.DrainNodeRequest) error {
	return provisioning.ErrNotExited
}

func TestADrainWithoutAKnownJobGetsAnHour(t *testing.T) {
	for name, fault := range map[string]func(*world){
		"silence": func(w *world) { w.infect(1, hung) },
		"an agent that does not exit": func(w *world) {
			w.Wrap = func(b jobworld.Backend) jobworld.Backend { return stubborn{b} }
			w.Start()
		},
		"a limit of the user": func(w *world) {
			w.Config.Retry.DrainTimeout, w.MayKill = time.Hour, true
			w.Start()
			w.startJobs(1, 3*time.Hour)
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, program{Size: 1}, func(t *testing.T, w *world) {
				fault(w)
				w.setCount(0)
				assert.InDelta(t, 60, w.minutesUntil(day, func() bool { return len(w.Live()) == 0 }), 2)
			})
		})
	}
}

func TestATeardownWithoutThePoolKillsNoJob(t *testing.T) {
	prepare(t, program{}, func(t *testing.T, w *world) {
		w.Pool = &pool.Config{Max: 4, MaxJobTime: 3 * time.Hour}
		w.Start()
		for i := range 4 {
			w.Acquire(fmt.Sprint(i)) // Only the pool knows of these jobs.
		}
		w.Pool, w.Group = nil, provisioning.NodeGroupSpec{}
		began := w.Now()
		require.NoError(t, w.Start().Controller.Teardown(t.Context()))
		assert.WithinRange(t, w.Now(), began.Add(3*time.Hour), began.Add(4*time.Hour))
		assert.Empty(t, w.Live())
	})
}

func TestSlotsThatAreWantedAgainGetStandInsIfTheGroupHasASurge(t *testing.T) {
	playFixed(t, program{Size: 8}, func(t *testing.T, w *world) {
		w.startJobs(8, 45*time.Minute)
		for _, count := range []int{4, 10} {
			w.setCount(count)
			w.Run(5 * time.Minute)
		}
		assert.Equal(t, map[bool]int{false: 6, true: 10}[w.IsSafe], w.Status().Up)
		w.Run(time.Hour)
		assert.True(t, w.Controller().Status().Converged)
		assert.Len(t, w.Live(), 10)
	})
}

// database holds each machine, except in a teardown or at a count of 0.
type database struct {
	group      provisioning.NodeGroupID
	controller atomic.Pointer[provisioning.Controller]
}

func (d *database) Serve(ctx context.Context, c *provisioning.Controller) {
	d.controller.Store(c)
	<-ctx.Done()
}

func (d *database) DrainNode(context.Context, provisioning.DrainNodeRequest) error {
	if c := d.controller.Load(); c != nil {
		if g := c.Shape().Group(d.group); c.Status().TearingDown || g != nil && g.Count == 0 {
			return nil
		}
	}
	return fmt.Errorf("%w: it has the only copy", provisioning.ErrDrainHeld)
}

func TestARenamedStatefulGroupKeepsItsDisksUntilItsCountIsZero(t *testing.T) {
	prepare(t, program{}, func(t *testing.T, w *world) {
		run := func(name provisioning.NodeGroupID, count int) {
			w.Group = group(name, count, string(name))
			w.Config.Stateful = []provisioning.NodeGroupID{name}
			w.Config.Tenants = map[provisioning.NodeGroupID]provisioning.Tenant{name: &database{group: name}}
			w.Start()
			w.Run(3 * time.Hour)
		}
		run("db", 3)
		run("database", 3)
		assert.Equal(t, 3, w.workingWith("db"))
		run("db", 0)
		assert.Zero(t, w.workingWith("db"))
	})
}
