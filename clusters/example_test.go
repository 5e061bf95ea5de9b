package clusters_test

import (
	"context"
	"fmt"
	"log"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/fakebackend"
)

// A service gives each of two customers a cluster, and then resizes one of them. These machines run
// an agent of the service's own. To have the library supervise a command on them instead, set the
// Members of a group as the package comment shows.
func Example() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	manager, err := clusters.Open(ctx, clusters.Config{
		Backend: fakebackend.New(fakebackend.Config{}), // your provider
		Store:   new(fakebackend.Store),                // your database, such as a boltstore
	})
	if err != nil {
		log.Fatal(err)
	}
	stopped := make(chan error)
	go func() { stopped <- manager.Run(ctx) }()

	// The same call creates a cluster and changes it.
	setWorkers := func(customer string, count int) {
		err := manager.Apply(ctx, customer, clusters.Spec{Groups: clusters.Groups{"worker": {
			Machines: provisioning.NodeGroupSpec{Count: count, Shape: provisioning.NodeShape{Image: "v1"}},
		}}})
		if err != nil {
			log.Fatal(err)
		}
		cluster, err := manager.Wait(ctx, customer)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(customer, "has", cluster.Controller.Status().Ready, "machines")
	}
	setWorkers("acme", 2)
	setWorkers("globex", 3)
	setWorkers("acme", 5)
	fmt.Println("clusters:", manager.Names())

	// The machines keep running, and the next process continues with the same store. To give them
	// back, call Delete.
	stop()
	if err := <-stopped; err != nil {
		log.Fatal(err)
	}

	// Output:
	// acme has 2 machines
	// globex has 3 machines
	// acme has 5 machines
	// clusters: [acme globex]
}
