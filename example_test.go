package provisioning_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"testing"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// workers returns a shape with one group of equal nodes.
func workers(generation uint64, count int, image string) provisioning.ClusterShape {
	return provisioning.ClusterShape{RunID: "demo", Generation: generation, Groups: []provisioning.NodeGroupSpec{
		{GroupID: "worker", Count: count, Shape: provisioning.NodeShape{Image: image}},
	}}
}

var noon = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

// newCluster returns a driver of one worker and a function that drives it. That
// function also makes the backend's calls, on the same goroutine. Delays are
// exact.
func newCluster(backend provisioning.EffectBackend, onEvent func(provisioning.Event)) (*provisioning.ClusterDriver, func(now time.Time)) {
	driver, err := provisioning.NewClusterDriver(workers(1, 1, "v1"), provisioning.Config{
		OnEvent: onEvent, Retry: provisioning.RetryPolicy{Jitter: -1},
	})
	check(err)
	executor, err := provisioning.NewExecutor(backend, provisioning.ExecutorConfig{
		Deliver: driver.Deliver,
		Go:      func(f func()) { f() },
	})
	check(err)
	return driver, func(now time.Time) {
		_, err := driver.DriveUntilBlocked(now, executor)
		check(err)
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// A Controller keeps a cluster in its desired state, in the background of a service.
func ExampleController() {
	ctx := context.Background()
	controller, err := provisioning.NewController(provisioning.ControllerConfig{
		Backend: fakebackend.New(fakebackend.Config{}), // your provider
		Shape: provisioning.ClusterShape{
			Groups: []provisioning.NodeGroupSpec{{GroupID: "worker", Count: 3, Shape: provisioning.NodeShape{Image: "v1"}}},
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	go func() { log.Println("stopped:", controller.Run(ctx)) }()
	if err := controller.WaitConverged(ctx, 0); err != nil {
		log.Fatal(err)
	}
	fmt.Println(controller.Status().Ready, "machines are ready")

	if err := controller.Teardown(ctx); err != nil { // gives them back
		log.Fatal(err)
	}
	fmt.Println(controller.Status().Billed, "are billed")

	// Output:
	// 3 machines are ready
	// 0 are billed
}

// Drive a cluster from the loop of a service, without a Controller.
func Example_loop() {
	driver, err := provisioning.NewClusterDriver(workers(1, 3, "v1"), provisioning.Config{})
	check(err)
	wake := make(chan struct{}, 1)
	executor, err := provisioning.NewExecutor(fakebackend.New(fakebackend.Config{}), provisioning.ExecutorConfig{
		Deliver: func(o provisioning.Observation) {
			driver.Deliver(o)
			select {
			case wake <- struct{}{}:
			default: // a wake-up is already pending
			}
		},
	})
	check(err)
	for {
		_, err := driver.DriveUntilBlocked(time.Now(), executor)
		check(err)
		if driver.Converged(1) {
			break // a service continues forever
		}
		sleep := 30 * time.Second
		if at, ok := driver.RequeueAt(); ok {
			sleep = min(sleep, time.Until(at))
		}
		select {
		case <-wake:
		case <-time.After(sleep):
		}
	}
	check(executor.Close(context.Background()))
	fmt.Println(len(driver.Billed()), "machines are still billed")

	// Output:
	// 3 machines are still billed
}

// Print what happens to a node until it is ready.
func Example_converge() {
	driver, drive := newCluster(fakebackend.New(fakebackend.Config{Inline: true}), func(e provisioning.Event) {
		if e.Kind == provisioning.EventDispatch || e.Kind == provisioning.EventStage {
			fmt.Println(e)
		}
	})
	drive(noon)
	fmt.Println("converged:", driver.Converged(1))

	// Output:
	// Dispatch worker-0#1 CreateLease 1/1 (R12 create-lease)
	// Stage worker-0#1 New -> LeaseRequested
	// Stage worker-0#1 LeaseRequested -> EndpointKnown
	// Dispatch worker-0#1 StartBootstrap 1/2 (R16 start-bootstrap)
	// Stage worker-0#1 EndpointKnown -> SwactorJoined
	// Dispatch worker-0#1 BootstrapConvergenceObserved 1/3 (R14 observe-convergence)
	// Stage worker-0#1 SwactorJoined -> Dormant
	// converged: true
}

// Make a group smaller. The nodes with the highest indices are destroyed.
func ExampleClusterDriver_UpdateDesired_scaleDown() {
	fake := fakebackend.New(fakebackend.Config{Inline: true})
	driver, drive := newCluster(fake, nil)
	check(driver.UpdateDesired(context.Background(), workers(2, 4, "v1")))
	drive(noon)
	fmt.Println(fake.LiveTotal(), "machines")

	check(driver.UpdateDesired(context.Background(), workers(3, 2, "v1")))
	drive(noon)
	for _, machine := range fake.Machines() {
		fmt.Println(machine.Lease)
	}

	// Output:
	// 4 machines
	// lease/demo/worker-0/1
	// lease/demo/worker-1/2
}

// Change the image. The old machine is destroyed before a new attempt starts. An
// update without a higher generation is refused.
func ExampleClusterDriver_UpdateDesired_replaceOnDrift() {
	fake := fakebackend.New(fakebackend.Config{Inline: true})
	driver, drive := newCluster(fake, func(e provisioning.Event) {
		switch e.Kind {
		case provisioning.EventReady, provisioning.EventDeleting, provisioning.EventDestroyed:
			fmt.Println(e)
		}
	})
	drive(noon)
	err := driver.UpdateDesired(context.Background(), workers(1, 1, "v2"))
	fmt.Println("refused:", errors.Is(err, provisioning.ErrGenerationReused))

	check(driver.UpdateDesired(context.Background(), workers(2, 1, "v2")))
	drive(noon)
	node, _ := driver.Node("worker-0")
	fmt.Println(node.Record.Lease, "runs", node.Record.Spec.Shape.Image)

	// Output:
	// Ready worker-0#1
	// refused: true
	// Deleting worker-0#1: it is outdated: shape.image is v1 and should be v2
	// Destroyed worker-0#1
	// Ready worker-0#2
	// lease/demo/worker-0/2 runs v2
}

// Print what a node waits for, and for how long, while its creates fail.
func ExampleClusterDriver_Explain_backoff() {
	fake := fakebackend.New(fakebackend.Config{Inline: true})
	fake.Script("worker-0", provisioning.CreateLease,
		fakebackend.OutOfCapacity(), fakebackend.Quota(), fakebackend.RetryAfter(30*time.Second))
	driver, drive := newCluster(fake, nil)
	now := noon
	for drive(now); !driver.Converged(1); drive(now) {
		explanation, _ := driver.Explain("worker-0", now)
		fmt.Println(explanation)
		now, _ = driver.RequeueAt() // a controller sleeps until then
	}
	fmt.Println("ready after", now.Sub(noon))

	// Output:
	// worker-0: waiting 1s more to restart after 1 failure: CreateLease: fakebackend: out of capacity [R3 await-restart]
	// worker-0: waiting 2s more after 2 failures in a row, the last: CreateLease: fakebackend: quota reached; the last attempt ended: CreateLease: fakebackend: out of capacity [R10 await-backoff]
	// worker-0: waiting 30s more after 3 failures in a row, the last: CreateLease: fakebackend: scripted throttling; the last attempt ended: CreateLease: fakebackend: out of capacity [R10 await-backoff]
	// ready after 33s
}

// A create succeeds, but its result is lost. The next create finds the machine, so
// there is no second one.
func Example_ambiguousCreate() {
	fake := fakebackend.New(fakebackend.Config{Inline: true})
	fake.Script("worker-0", provisioning.CreateLease, fakebackend.DoneAmbiguous())
	driver, drive := newCluster(fake, nil)
	drive(noon)
	fmt.Println(driver.Billed())

	now, _ := driver.RequeueAt()
	drive(now)
	fmt.Println(driver.Billed())
	fmt.Println(fake.Calls("worker-0", provisioning.CreateLease), "calls,", fake.Created("worker-0"), "machine")

	// Output:
	// [worker-0 attempt 1 may hold a machine: its create is unresolved]
	// [worker-0 attempt 1 holds lease lease/demo/worker-0/1]
	// 2 calls, 1 machine
}

// Print the next steps. Plan changes nothing.
func ExampleClusterDriver_Plan() {
	driver, drive := newCluster(fakebackend.New(fakebackend.Config{Inline: true}), nil)
	drive(noon)
	check(driver.UpdateDesired(context.Background(), workers(2, 2, "v2")))
	for _, action := range driver.Plan(noon).Actions {
		fmt.Println(action.Node, action.Kind, "because", action.Rule.Why)
	}

	// Output:
	// worker-0 BeginDelete because the attempt is not desired, outdated or failed: delete it, even while an operation runs
	// worker-1 Insert because the desired slot has no node yet
}

// Three hours in virtual time, in which a provider is sold out and takes a machine
// back. Each run gives the same result.
func Example_deterministicTest() {
	start := time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	provider := fakebackend.New(fakebackend.Config{Start: start, JoinAfter: 90 * time.Second})
	provider.Script("worker-1", provisioning.CreateLease, fakebackend.OutOfCapacity(), fakebackend.SpotLoss(time.Hour))

	work := provider.NewWork()
	controller, err := provisioning.NewController(provisioning.ControllerConfig{
		Backend: provider, Clock: work.Clock(nil), Go: work.Go,
		Shape: provisioning.ClusterShape{RunID: "test", Groups: []provisioning.NodeGroupSpec{{GroupID: "worker", Count: 2}}},
		OnEvent: func(e provisioning.Event) {
			switch e.Kind {
			case provisioning.EventReady, provisioning.EventAttemptFailed, provisioning.EventReaped:
				fmt.Println(e.At.Format(time.TimeOnly), e)
			}
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	provider.At(start.Add(2*time.Hour), func() { // what your service does
		if err := controller.Update(ctx, func(s *provisioning.ClusterShape) { s.Group("worker").Count = 1 }); err != nil {
			log.Fatal(err)
		}
	})
	provider.At(start.Add(3*time.Hour), stop)
	if err := controller.Run(ctx); err != nil { // on this goroutine; time moves only meanwhile
		log.Fatal(err)
	}
	fmt.Println(provider.LiveTotal(), "machine is left")
	if err := controller.Teardown(context.Background()); err != nil {
		log.Fatal(err)
	}
	fmt.Println(provider.LiveTotal(), "machines are left")

	// Output:
	// 12:00:00 AttemptFailed worker-1#2: CreateLease: fakebackend: out of capacity
	// 12:01:30 Ready worker-0#1
	// 12:01:30 Ready worker-1#3
	// 13:00:00 AttemptFailed worker-1#3: the node was lost: fakebackend: the spot machine was taken back
	// 13:01:31 Ready worker-1#4
	// 14:00:00 Reaped worker-1#4: the count of its group went from 2 to 1
	// 1 machine is left
	// 15:00:00 Reaped worker-0#1: the cluster is being torn down
	// 0 machines are left
}

// The backend of Example_writeABackend follows all rules of the contract. A map
// loses no answers and runs no agents.
func TestBackendOfTheExample(t *testing.T) {
	fakebackend.Check(t, func(t *testing.T) fakebackend.Subject {
		t.Parallel()
		backend := newMemory()
		return fakebackend.Subject{
			Backend: backend,
			Live: func(key provisioning.ExternalKey) (int, error) {
				backend.mu.Lock()
				defer backend.mu.Unlock()
				if _, found := backend.machines[key]; found {
					return 1, nil
				}
				return 0, nil
			},
			Kill: func(key provisioning.ExternalKey) error { // nothing is left of a dead machine
				return backend.DestroyLease(context.Background(), provisioning.DestroyLeaseRequest{Key: key})
			},
			Advance: func(time.Duration) {}, // it does not depend on time
		}
	}, "accepted-then-error", "agents")
}
