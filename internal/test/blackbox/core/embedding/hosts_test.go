package embedding_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	_ "github.com/swactor/provisioning/internal/test/seed"
	"pgregory.net/rapid"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
)

var policy = p.RetryPolicy{BootstrapTimeout: 5 * time.Minute, EndpointTimeout: 5 * time.Minute, DrainTimeout: 2 * time.Hour}

// host is a way to run the library. It works in the background until its ctx ends.
type host struct {
	update    func(p.ClusterShape)
	converged func() bool
}

// stage is what a host is started with.
type stage struct {
	t       *rapid.T
	ctx     context.Context
	running *sync.WaitGroup
	backend p.EffectBackend
	every   time.Duration // between two calls of a reconcile function
}

func (s *stage) controller() host {
	c, err := p.NewController(p.ControllerConfig{Backend: s.backend, Store: &fakebackend.Store{}, Shape: workers("r", 0, ""), Retry: policy})
	require.NoError(s.t, err)
	s.running.Go(func() { assert.NoError(s.t, c.Run(s.ctx)) })
	return host{
		update:    func(shape p.ClusterShape) { require.NoError(s.t, c.UpdateDesired(s.ctx, shape)) },
		converged: func() bool { return isConverged(c.Driver()) },
	}
}

// loop follows the comment of ClusterDriver.
func (s *stage) loop() host {
	driver, wake := newDriver(s.t, workers("r", 0, ""), p.Config{Retry: policy}), make(chan struct{}, 1)
	rouse := func() {
		select {
		case wake <- struct{}{}:
		default:
		}
	}
	executor, err := p.NewExecutor(s.backend, p.ExecutorConfig{Deliver: func(o p.Observation) { driver.Deliver(o); rouse() }})
	require.NoError(s.t, err)
	s.running.Go(func() {
		for s.ctx.Err() == nil {
			_, err := driver.DriveUntilBlocked(time.Now(), executor)
			assert.NoError(s.t, err)
			var due <-chan time.Time
			if at, ok := driver.RequeueAt(); ok {
				due = time.After(time.Until(at))
			}
			select {
			case <-due:
			case <-wake:
			case <-s.ctx.Done():
			}
		}
	})
	return host{
		update:    func(shape p.ClusterShape) { require.NoError(s.t, driver.UpdateDesired(s.ctx, shape)); rouse() },
		converged: func() bool { return isConverged(driver) },
	}
}

// reconcileFunction keeps nothing but the store between two calls, and sends its effects through JSON. It is called
// when the shape changes, and then for as long as it asks for another call.
func (s *stage) reconcileFunction() host {
	store, shapes := &fakebackend.Store{}, make(chan p.ClusterShape)
	var last *p.ClusterDriver
	reconcile := func(shape p.ClusterShape) (due <-chan time.Time) {
		driver, err := p.NewClusterDriver(shape, p.Config{Store: store, Retry: policy, Drains: true})
		if !assert.NoError(s.t, err) {
			return nil
		}
		_, err = driver.DriveUntilBlocked(time.Now(), queue{inline(s.t, s.backend, driver.Deliver)})
		assert.NoError(s.t, err)
		last = driver
		if at, ok := driver.RequeueAt(); ok {
			return time.After(max(time.Until(at), s.every))
		}
		return nil
	}
	s.running.Go(func() {
		var shape p.ClusterShape
		for due := (<-chan time.Time)(nil); ; due = reconcile(shape) {
			select {
			case <-due:
			case shape = <-shapes:
			case <-s.ctx.Done():
				return
			}
		}
	})
	return host{update: func(shape p.ClusterShape) { shapes <- shape }, converged: func() bool { return isConverged(last) }}
}

func isConverged(d *p.ClusterDriver) bool { return d.Converged(d.Generation()) }

// story is a trace that does not depend on its host.
type story struct {
	Class     fakebackend.Class
	JoinAfter time.Duration
	Every     time.Duration
	Surge     int
	Steps     []step
}

// step scripts faults, offers a shape, waits, and then gives each agent a job.
type step struct {
	Faults []fault
	Count  int
	Image  string
	Wait   time.Duration
	Job    time.Duration // 0 for none
}

type fault struct {
	Slot    p.LogicalNodeID
	Kind    p.OperationKind
	Outcome fakebackend.Outcome
}

var faults = []fault{
	{Kind: p.CreateLease, Outcome: fakebackend.OutOfCapacity()},
	{Kind: p.CreateLease, Outcome: fakebackend.Ambiguous()},
	{Kind: p.CreateLease, Outcome: fakebackend.DoneAmbiguous()},
	{Kind: p.CreateLease, Outcome: fakebackend.Late(40 * time.Second)},
	{Kind: p.CreateLease, Outcome: fakebackend.OKNoEndpoint()},
	{Kind: p.CreateLease, Outcome: fakebackend.Dead()},
	{Kind: p.LookupEndpoint, Outcome: fakebackend.NotReady()},
	{Kind: p.StartBootstrap, Outcome: fakebackend.NoJoin()},
	{Kind: p.StartBootstrap, Outcome: fakebackend.DoneAmbiguous()},
	{Kind: p.CancelBootstrap, Outcome: fakebackend.Ambiguous()},
	{Kind: p.DrainNode, Outcome: fakebackend.Ambiguous()},
	{Kind: p.DestroyLease, Outcome: fakebackend.Ambiguous()},
	{Kind: p.DestroyLease, Outcome: fakebackend.DoneAmbiguous()},
}

func oneOf[T any](t *rapid.T, label string, values ...T) T {
	return rapid.SampledFrom(values).Draw(t, label)
}

func drawStory(t *rapid.T) story {
	aFault := rapid.Custom(func(t *rapid.T) fault {
		f := oneOf(t, "fault", faults...)
		f.Slot = p.NewLogicalNodeID("w", rapid.IntRange(0, 3).Draw(t, "slot"))
		return f
	})
	aStep := rapid.Custom(func(t *rapid.T) step {
		return step{Faults: rapid.SliceOfN(aFault, 0, 4).Draw(t, "faults"), Count: oneOf(t, "count", 2, 3, 1, 0), Image: oneOf(t, "image", "v1", "v2", "v3"),
			Wait: oneOf(t, "wait", 3*time.Minute, 20*time.Second, 0, 15*time.Minute), Job: oneOf(t, "job", 20*time.Minute, time.Minute, 0)}
	})
	return story{Class: oneOf(t, "class", fakebackend.Token, fakebackend.Name, fakebackend.Label), JoinAfter: oneOf(t, "join", 0, 90*time.Second),
		Every: oneOf(t, "every", 30*time.Second, 10*time.Second, 3*time.Minute), Surge: rapid.IntRange(0, 1).Draw(t, "surge"),
		Steps: rapid.SliceOfN(aStep, 1, 6).Draw(t, "steps")}
}

// play runs a story, and judges by what the provider and the jobs saw. It returns the number of jobs.
func (s story) play(t *rapid.T, startHost func(*stage) host) (jobs int) {
	var mu sync.Mutex
	images := make(map[p.ExternalKey]string)
	fake := fakebackend.New(fakebackend.Config{Class: s.Class, Settle: time.Minute, JoinAfter: s.JoinAfter, OnCall: func(c fakebackend.Call) fakebackend.Outcome {
		mu.Lock()
		defer mu.Unlock()
		if c.Kind == p.CreateLease {
			images[c.Key] = c.Spec.Shape.Image
		}
		return c.Outcome
	}})
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	h := startHost(&stage{t: t, ctx: ctx, running: &running, backend: fakebackend.Drainer{Backend: fake}, every: s.Every})

	wait := func(d time.Duration) {
		synctest.Wait()
		for end := time.Now().Add(d); time.Now().Before(end); synctest.Wait() {
			time.Sleep(10 * time.Second)
			synctest.Wait()
			fake.AdvanceTo(time.Now())
		}
	}
	offer := func(count int, image string) {
		shape := workers("r", count, image)
		shape.Groups[0].Rollout.Surge = p.Share(s.Surge)
		h.update(shape)
	}
	converge := func() {
		deadline := time.Now().Add(12 * time.Hour)
		for wait(time.Minute); !h.converged(); wait(time.Minute) {
			require.True(t, time.Now().Before(deadline), "the cluster does not converge, and has %v", fake.Machines())
		}
		wait(2 * time.Minute) // for late creates
	}

	for _, step := range s.Steps {
		for _, f := range step.Faults {
			fake.Script(f.Slot, f.Kind, f.Outcome)
		}
		offer(step.Count, step.Image)
		wait(step.Wait)
		for _, m := range fake.Machines() {
			if step.Job == 0 {
				break
			}
			if _, err := fake.StartJob(m.Key, step.Job); err == nil { // otherwise it boots or drains
				jobs++
			}
		}
	}
	converge()
	last := s.Steps[len(s.Steps)-1]
	require.Len(t, fake.Machines(), last.Count)
	for _, m := range fake.Machines() {
		require.Equal(t, last.Image, images[m.Key], "the image of %v", m.Key)
		_, err := fake.StartJob(m.Key, 5*time.Minute)
		require.NoError(t, err, "%v takes no work", m.Key)
		jobs++
	}

	offer(0, last.Image)
	converge()
	require.Empty(t, fake.Machines(), "machines have leaked")
	require.Len(t, fake.Jobs(fakebackend.JobFinished), jobs, "%d jobs were killed", len(fake.Jobs(fakebackend.JobKilled)))
	return jobs
}

// The same story goes through all three hosts. Each converges, kills no job and leaks no machine.
func TestProp_EachHostIsSafe(t *testing.T) {
	verify.Slow(t)
	verify.Checks(t, 100)
	hosts := []struct {
		name  string
		start func(*stage) host
		jobs  int
	}{{name: "Controller", start: (*stage).controller}, {name: "loop", start: (*stage).loop}, {name: "reconcile function", start: (*stage).reconcileFunction}}
	rapid.Check(t, func(t *rapid.T) {
		s := drawStory(t)
		for i, h := range hosts {
			t.Log("host:", h.name)
			rapid.SyncTest(t, func(t *rapid.T) { hosts[i].jobs += s.play(t, h.start) })
		}
	})
	for _, h := range hosts {
		verify.AtLeast(t, fmt.Sprint("jobs under a ", h.name), h.jobs, 100)
	}
}
