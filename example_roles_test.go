package provisioning_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// Rent two machines with Decide, a ClusterDriver and an Executor, without a Controller.
func Example_threeRoles() {
	check := func(err error) {
		if err != nil {
			log.Fatal(err)
		}
	}
	shape := provisioning.ClusterShape{RunID: "demo", Generation: 1, Groups: []provisioning.NodeGroupSpec{{GroupID: "worker", Count: 2}}}

	// Decide computes the next step for each machine, here for an empty cluster.
	desired, err := provisioning.Expand(shape)
	check(err)
	for _, action := range provisioning.Decide(&provisioning.ClusterState{}, desired, time.Now()).Actions {
		fmt.Println(action.Kind, action.Node)
	}

	// The driver records such steps. The executor calls the provider, and delivers the results.
	driver, err := provisioning.NewClusterDriver(shape, provisioning.Config{})
	check(err)
	executor, err := provisioning.NewExecutor(fakebackend.New(fakebackend.Config{}), provisioning.ExecutorConfig{Deliver: driver.Deliver})
	check(err)
	for !driver.Converged(shape.Generation) {
		_, err := driver.DriveUntilBlocked(time.Now(), executor)
		check(err)
		time.Sleep(time.Millisecond) // a real loop waits for a result, or until driver.RequeueAt
	}
	check(executor.Close(context.Background()))
	fmt.Println(len(driver.Billed()), "machines are running")

	// Output:
	// Insert worker-0
	// Insert worker-1
	// 2 machines are running
}

// Decide needs no driver and no provider, so a test can ask it about any state. Here one
// worker is ready, and two are desired: first with the same image, and then with another.
func ExampleDecide() {
	v1, err := provisioning.Expand(workers(1, 1, "v1"))
	check(err)
	var nodes []provisioning.ManagedNode
	for spec := range v1.All() {
		ready := provisioning.NodeRecord{Spec: spec, Stage: provisioning.StageDormant, Ready: true,
			Lease: "machine-1", Connection: &provisioning.SSHEndpoint{Host: "192.0.2.1", Port: 22}}
		ready.Swactor.JoinedAt, ready.Swactor.HandedOffAt = noon, noon
		nodes = append(nodes, provisioning.ManagedNode{Record: ready})
	}
	state, err := provisioning.NewClusterState(nodes...)
	check(err)

	for _, image := range []string{"v1", "v2"} {
		desired, err := provisioning.Expand(workers(2, 2, image))
		check(err)
		for _, action := range provisioning.Decide(state, desired, noon).Actions {
			fmt.Println(image, action.Node, action.Rule)
		}
	}

	// Output:
	// v1 worker-1 R0 insert
	// v2 worker-0 R4 begin-delete
	// v2 worker-1 R0 insert
}

// An Executor makes each call at most once. If an effect is submitted again, as by a queue
// that delivers it twice, the executor only repeats its result.
func ExampleExecutor() {
	provider := fakebackend.New(fakebackend.Config{})
	executor, err := provisioning.NewExecutor(provider, provisioning.ExecutorConfig{
		Deliver: func(o provisioning.Observation) { fmt.Println(o.Completion.Kind, "returned", o.Completion.Lease) },
		Go:      func(call func()) { call() }, // by default each call gets a goroutine
	})
	check(err)
	create := provisioning.Effect{ // a ClusterDriver makes these
		Kind:      provisioning.CreateLease,
		Operation: provisioning.OperationID{Attempt: 1, Sequence: 1},
		Key:       provisioning.ExternalKey{Run: "demo", Node: "worker-0", Attempt: 1},
	}
	for range 2 {
		_, err := executor.Submit(create)
		check(err)
	}
	check(executor.Close(context.Background()))
	fmt.Println("calls:", provider.Calls("worker-0", provisioning.CreateLease))

	// Output:
	// CreateLease returned lease/demo/worker-0/1
	// CreateLease returned lease/demo/worker-0/1
	// calls: 1
}
