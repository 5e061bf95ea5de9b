package pool_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/pool"
)

func Example() {
	ctx := context.Background()
	jobs, err := pool.New(pool.Config{Group: "gpu", Max: 50, MaxJobTime: 6 * time.Hour})
	if err != nil {
		log.Fatal(err)
	}
	controller, err := provisioning.NewController(jobs.Configure(provisioning.ControllerConfig{
		Shape:   provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{GroupID: "gpu"}}},
		Backend: fakebackend.New(fakebackend.Config{}),
	}))
	if err != nil {
		log.Fatal(err)
	}
	go controller.Run(ctx)
	defer controller.Close(ctx)

	for _, job := range []string{"train", "evaluate"} {
		claim, err := jobs.Acquire(ctx, job)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(job, "runs on", claim.Key.Node)
		if err := claim.Done(ctx); err != nil {
			log.Fatal(err)
		}
	}
	// Output:
	// train runs on gpu-0
	// evaluate runs on gpu-0
}
