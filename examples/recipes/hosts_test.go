// This file has two of the hosts in docs/embedding.md, with their tests. The third is examples/host.

package recipes

import (
	"context"
	"errors"
	"io"
	"log"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/service"
)

func serve(ctx context.Context, backend provisioning.EffectBackend, store provisioning.Store, shapes <-chan provisioning.ClusterShape) error {
	controller, err := provisioning.NewController(service.Safe(provisioning.ControllerConfig{
		Backend: backend,
		Store:   store, // there is no Shape, so the stored one stays in force
	}))
	if err != nil {
		return err
	}
	stopped := make(chan error, 1)
	go func() { stopped <- controller.Run(ctx) }()
	for {
		select {
		case shape := <-shapes:
			if err := controller.UpdateDesired(ctx, shape); err != nil {
				log.Println("the old shape stays:", err)
			}
		case runErr := <-stopped: // the machines keep running
			closing, cancel := context.WithTimeout(context.Background(), 10*time.Second)
			defer cancel()
			_, err := controller.Close(closing)
			return errors.Join(runErr, err)
		}
	}
}

func reconcile(ctx context.Context, backend provisioning.EffectBackend, store provisioning.Store, shape provisioning.ClusterShape) (converged bool, billed int, next time.Time, err error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute) // a large cluster may always have a call running
	defer cancel()
	shape.Groups = slices.Clone(shape.Groups) // the caller owns the original
	for i, group := range shape.Groups {
		shape.Groups[i] = service.SafeGroup(group) // a bare driver would give a bad image to all machines at once
	}
	logEvent := provisioning.LogEvents(nil)
	var storeErr error
	driver, err := provisioning.NewClusterDriver(shape, provisioning.Config{
		Store: store,
		Retry: provisioning.RetryPolicy{DrainTimeout: 2 * time.Hour, MaxRestartDelay: time.Hour},
		OnEvent: func(e provisioning.Event) {
			logEvent(e)
			if e.Kind == provisioning.EventStoreFailed { // a pass does not return this error
				storeErr = e.Err
			}
		},
	})
	if err != nil {
		return false, 0, time.Time{}, err
	}
	var calls atomic.Int64 // that have not delivered their results yet
	executor, err := provisioning.NewExecutor(backend, provisioning.ExecutorConfig{Deliver: driver.Deliver, Context: ctx, Go: func(call func()) {
		calls.Add(1)
		go func() { defer calls.Add(-1); call() }() // a call that hangs must not hold up the others
	}})
	if err != nil {
		return false, 0, time.Time{}, err
	}
	for ; ctx.Err() == nil; time.Sleep(50 * time.Millisecond) {
		idle, passes := calls.Load() == 0, 0
		if passes, err = driver.DriveUntilBlocked(time.Now(), executor); err != nil || idle && passes == 0 {
			break
		}
	}
	next, _ = driver.RequeueAt() // zero if nothing is due
	// Close waits for the calls, so that none outlives this function.
	err = errors.Join(err, storeErr, ctx.Err(), executor.Close(context.WithoutCancel(ctx)))
	return driver.Converged(driver.Generation()), len(driver.Billed()), next, err
}

func workers(count int, image string) provisioning.ClusterShape {
	return provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{GroupID: "worker", Count: count, Shape: provisioning.NodeShape{Image: image}}}}
}

func silenceLog(t *testing.T) {
	log.SetOutput(io.Discard)
	t.Cleanup(func() { log.SetOutput(os.Stderr) })
}

func TestServeKeepsMachinesAndSafeSettings(t *testing.T) {
	silenceLog(t)
	synctest.Test(t, func(t *testing.T) {
		provider, store := fakebackend.New(fakebackend.Config{JoinAfter: time.Minute}), &fakebackend.Store{}
		go provider.Run(t.Context())
		process := func(d time.Duration, offers ...provisioning.ClusterShape) {
			shapes := make(chan provisioning.ClusterShape, len(offers))
			for _, shape := range offers {
				shapes <- shape
			}
			ctx, cancel := context.WithTimeout(t.Context(), d)
			defer cancel()
			require.NoError(t, serve(ctx, fakebackend.Drainer{Backend: provider}, store, shapes))
		}
		process(5*time.Minute, workers(3, "v1"))
		process(5*time.Minute, workers(-1, "v1"))
		require.Equal(t, []int{3, 1}, []int{provider.LiveTotal(), provider.Created("worker-0")})

		process(30*time.Second, workers(3, "v2"))
		require.Equal(t, []int{4, 1}, []int{provider.LiveTotal(), provider.Created("worker-0")}, "a stand-in boots first")
		process(5*time.Minute, workers(0, "v2"))
		require.Zero(t, provider.LiveTotal())
	})
}

func TestReconcileRepairsDeploysAndGivesBack(t *testing.T) {
	silenceLog(t)
	synctest.Test(t, func(t *testing.T) {
		provider, store := fakebackend.New(fakebackend.Config{JoinAfter: time.Minute}), &fakebackend.Store{}
		provider.Script("worker-0", provisioning.CreateLease, fakebackend.DoneAmbiguous())
		provider.Script("worker-1", provisioning.StartBootstrap, fakebackend.NoJoin())
		go provider.Run(t.Context())
		converge := func(shape provisioning.ClusterShape) {
			for began := time.Now(); ; {
				converged, _, next, err := reconcile(t.Context(), fakebackend.Drainer{Backend: provider}, store, shape)
				require.NoError(t, err)
				if converged {
					return
				}
				require.True(t, next.After(time.Now()), "the next call is due at %v", next)
				require.Less(t, time.Since(began), time.Hour)
				time.Sleep(time.Until(next))
			}
		}
		converge(workers(2, "v1"))
		require.Equal(t, []int{1, 2, 2}, []int{provider.Created("worker-0"), provider.Created("worker-1"), provider.LiveTotal()})

		job, err := provider.StartJob(provider.Machines()[0].Key, 10*time.Minute)
		require.NoError(t, err)
		converge(workers(2, "v2"))
		require.Equal(t, fakebackend.JobFinished, job.State())
		require.Equal(t, 2, provider.Created("worker-0"))

		converge(workers(0, "v2"))
		require.Zero(t, provider.LiveTotal())
	})
}

func TestReconcileKeepsWorkingMachinesDuringABadRollout(t *testing.T) {
	silenceLog(t)
	synctest.Test(t, func(t *testing.T) {
		provider := fakebackend.New(fakebackend.Config{OnCall: func(c fakebackend.Call) fakebackend.Outcome {
			if c.Kind == provisioning.StartBootstrap && c.Spec.Shape.Image == "bad" {
				return fakebackend.Error()
			}
			return c.Outcome
		}})
		store := new(fakebackend.Store)
		go provider.Run(t.Context())
		reconcileForAWhile := func(shape provisioning.ClusterShape) (converged bool) {
			for range 20 {
				var err error
				converged, _, _, err = reconcile(t.Context(), provider, store, shape)
				require.NoError(t, err)
				time.Sleep(time.Minute)
			}
			return converged
		}
		require.True(t, reconcileForAWhile(workers(3, "v1")))
		working := provider.Machines()

		bad := workers(3, "bad")
		require.False(t, reconcileForAWhile(bad))
		require.Equal(t, working, provider.Machines())
		require.Equal(t, workers(3, "bad"), bad, "the shape of the caller is unchanged")
	})
}
