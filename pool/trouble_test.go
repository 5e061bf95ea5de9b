// This file gives the world what stories of trouble need: agents that fall silent or exit, a
// provider that refuses, and jobs that give up.

package pool

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// play tells a story with the settings that docs/jobs.md recommends. The story starts the service.
func play(t *testing.T, config Config, tell func(*testing.T, *world)) {
	synctest.Test(t, func(t *testing.T) {
		config.MaxJobTime = cmp.Or(config.MaxJobTime, 6*time.Hour)
		w := newWorld(t, config, 1)
		w.checked, w.group.Health.ToleranceSeconds = true, 600
		tell(t, w)
	})
}

func singleUse(most int) Config { return Config{Max: most, MaxUses: 1} }

var spotOrOnDemand = []p.Alternative{
	{Name: "spot", PricePerHour: 1, Shape: p.NodeShape{Interruptible: true}},
	{Name: "on-demand", PricePerHour: 3, Rank: 1},
}

// regions returns alternatives in the order of their ranks.
func regions(names ...string) (all []p.Alternative) {
	for rank, name := range names {
		all = append(all, p.Alternative{Name: name, Rank: rank, Shape: p.NodeShape{Region: name}})
	}
	return all
}

// agents is a backend that asks the agents of its machines.
type agents struct{ *process }

func (a agents) ask(key p.ExternalKey) (h host, err error) {
	if h = a.w.host(key); h.silent || h.dead || a.w.isolated.Load() {
		err = errors.New("the agent is silent")
	}
	return h, err
}

func (a agents) CheckNode(_ context.Context, req p.CheckNodeRequest) error {
	_, err := a.ask(req.Key)
	return err
}

func (a agents) DrainNode(_ context.Context, req p.DrainNodeRequest) error {
	h, err := a.ask(req.Key)
	if err == nil && h.working {
		return p.ErrStillWorking
	}
	return err
}

func (w *world) host(key p.ExternalKey) (h host) {
	w.with(func() { h = *w.hosts[key] })
	return h
}

// living returns the keys of the machines that are billed.
func (w *world) living() (keys []p.ExternalKey) {
	w.with(func() {
		keys = slices.DeleteFunc(slices.Collect(maps.Keys(w.hosts)), func(key p.ExternalKey) bool { return w.hosts[key].gone })
	})
	return keys
}

// bill returns the time that was paid for, in whole periods unless per is 0. All machines must be gone.
func (w *world) bill(per time.Duration) (sum time.Duration) {
	w.with(func() {
		for _, h := range w.hosts {
			sum += (h.until.Sub(h.since) + max(per-1, 0)).Truncate(per)
		}
	})
	return sum
}

func (w *world) silence(key p.ExternalKey) { w.with(func() { w.hosts[key].silent = true }) }

// exit ends the agent of a machine.
func (w *world) exit(key p.ExternalKey, status string) {
	w.with(func() { w.hosts[key].dead = true })
	p.BootstrapSink{Node: key.Node, Attempt: key.Attempt, Deliver: w.now.Load().c.Deliver}.Exited(status)
}

// exits ends a job as a runner in one-job mode does. The result takes another way, such as a
// webhook, and reaches the service three seconds later.
func (w *world) exits(status string) func(p.ExternalKey) {
	return func(key p.ExternalKey) {
		w.exit(key, status)
		time.Sleep(3 * time.Second)
	}
}

// answerCreates lets creates end so from now on, in the given regions or in all.
func (w *world) answerCreates(outcome fakebackend.Outcome, regions ...string) {
	w.with(func() {
		w.onCreate = func(shape p.NodeShape) fakebackend.Outcome {
			if len(regions) == 0 || slices.Contains(regions, shape.Region) {
				return outcome
			}
			return fakebackend.OK()
		}
	})
}

func (w *world) hang(region string) { w.with(func() { w.hanging = region }) }

func (w *world) hangs(shape p.NodeShape) (is bool) {
	w.with(func() { is = w.hanging != "" && w.hanging == shape.Region })
	return is
}

// breakBoots lets the boots of an image fail if fails returns true for their number, counted from 1.
func (w *world) breakBoots(image string, fails func(boot int) bool) {
	boots := 0
	w.with(func() {
		w.broken = func(shape p.NodeShape) (is bool) {
			w.with(func() {
				if shape.Image == image {
					boots++
					is = fails(boots)
				}
			})
			return is
		}
	})
}

// rateLimit allows one call a second, like that of Hetzner once its reserve is used up.
type rateLimit struct {
	nextAt  time.Time
	refused int
}

func (w *world) throttle() (err error) {
	w.with(func() {
		switch l := w.limit; {
		case l == nil:
		case time.Now().Before(l.nextAt):
			l.refused++
			err = p.Throttled(errors.New("rate limit exceeded"))
		default:
			l.nextAt = time.Now().Add(time.Second)
		}
	})
	return err
}

func (w *world) record(e p.Event) {
	if e.Kind != p.EventPass {
		w.with(func() { w.events = append(w.events, e) })
	}
}

// saw returns the number of events of a kind, in all processes.
func (w *world) saw(kind p.EventKind) (n int) {
	w.with(func() { n = count(w.events, func(e p.Event) bool { return e.Kind == kind }) })
	return n
}

func (w *world) status() p.GroupStatus { return w.now.Load().c.Driver().StatusOf("w") }

// prove makes v1 the fallback, and lets the pool go to zero.
func (w *world) prove() {
	w.job("proves v1", 50*time.Minute, plain)
	time.Sleep(15 * time.Minute)
}

// enqueue lets n jobs wait for as long as it takes. They never end.
func (w *world) enqueue(n int) {
	s := w.now.Load()
	for range n {
		go s.pool.Acquire(s.ctx, w.newID())
	}
	synctest.Wait()
}

func (w *world) newID() string { return fmt.Sprint("job-", w.upTo(1<<62)) }

// claims returns the claims of n new jobs, one after the other. Each must come within ten minutes.
func (w *world) claims(n int) (claims []*Claim) {
	w.t.Helper()
	for range n {
		c, err := w.now.Load().pool.Acquire(within(w.t, 10*time.Minute), w.newID())
		require.NoError(w.t, err)
		claims = append(claims, c)
	}
	return claims
}

// longJobOnEach fills the pool, and then leaves one job on each machine.
func (w *world) longJobOnEach() (long []*Claim) {
	for _, c := range w.claims(w.config.Max * w.config.JobsPerMachine) {
		if slices.ContainsFunc(long, func(other *Claim) bool { return other.Key == c.Key }) {
			require.NoError(w.t, c.Done(w.t.Context()))
		} else {
			long = append(long, c)
		}
	}
	return long
}

func isLeaving(c *Claim) bool { return c.machine.leaving.fired() }

// task is a job that may give up.
type task struct {
	patience, takes time.Duration
	last            func(p.ExternalKey) // if not nil, it is called before Done
}

// outcome is what has become of a task.
type outcome struct {
	waited time.Duration
	served bool
	on     p.NodeShape
}

func served(o outcome) bool { return o.served }

func (w *world) run(job task) outcome {
	began := time.Now()
	c, err := w.now.Load().pool.Acquire(within(w.t, job.patience), w.newID())
	if err != nil {
		return outcome{waited: time.Since(began)}
	}
	o := outcome{waited: time.Since(began), served: true, on: w.host(c.Key).shape}
	w.with(func() { w.hosts[c.Key].running++ })
	sleep(c.Context(), job.takes)
	if job.last != nil {
		job.last(c.Key)
	}
	w.with(func() { w.hosts[c.Key].running-- })
	require.NoError(w.t, c.Done(w.t.Context()))
	return o
}

// stream runs a task n times, starting one in each period, and returns when all have ended.
func (w *world) stream(n int, period time.Duration, job task) []outcome {
	outcomes := make([]outcome, n)
	var all sync.WaitGroup
	for i := range outcomes {
		all.Go(func() { outcomes[i] = w.run(job) })
		time.Sleep(period)
	}
	all.Wait()
	return outcomes
}

func count[T any](all []T, counts func(T) bool) (n int) {
	for _, one := range all {
		if counts(one) {
			n++
		}
	}
	return n
}

func TestATeardownIsNoFailureOfThePool(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, Config{Max: 1, MaxJobTime: time.Hour}, 1)
		w.checked = true
		s := w.start()
		claim := w.acquire("job")
		time.AfterFunc(time.Minute, func() { assert.NoError(t, claim.Done(t.Context())) })
		require.NoError(t, s.c.Teardown(t.Context()))
		assert.Zero(t, w.saw(p.EventTenantFailed))
	})
}
