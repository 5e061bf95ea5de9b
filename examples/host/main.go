// Command host drives a cluster without a Controller, in a loop of its own around a ClusterDriver
// and an Executor. It rents two machines, deploys another image, and gives them back after a second.
package main

import (
	"context"
	"errors"
	"log"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/service"
)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	updates := make(chan provisioning.ClusterShape, 1)
	time.AfterFunc(time.Second/2, func() { updates <- workers("v2") })
	backend := fakebackend.Drainer{Backend: fakebackend.New(fakebackend.Config{})} // your provider
	if err := host(ctx, backend, workers("v1"), updates); err != nil {
		log.Fatal(err)
	}
}

func workers(image string) provisioning.ClusterShape {
	group := provisioning.NodeGroupSpec{GroupID: "worker", Count: 2, Shape: provisioning.NodeShape{Image: image}}
	return provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{service.SafeGroup(group)}}
}

// host keeps a cluster in the latest shape until ctx ends. It has no store, so the machines must not
// outlive it: it then gives them back, and returns when they are gone.
func host(ctx context.Context, backend provisioning.EffectBackend, shape provisioning.ClusterShape, updates <-chan provisioning.ClusterShape) error {
	shape.RunID = provisioning.NewRunID() // without a store, a run must not be used twice
	driver, err := provisioning.NewClusterDriver(shape, provisioning.Config{
		Retry:   provisioning.RetryPolicy{DrainTimeout: 2 * time.Hour, MaxRestartDelay: time.Hour},
		OnEvent: provisioning.LogEvents(nil),
	})
	if err != nil {
		return err
	}
	wake := make(chan struct{}, 1)
	executor, err := provisioning.NewExecutor(backend, provisioning.ExecutorConfig{Deliver: func(o provisioning.Observation) {
		driver.Deliver(o)
		select {
		case wake <- struct{}{}:
		default: // the loop will wake up anyway
		}
	}})
	if err != nil {
		return err
	}

	for stop := ctx.Done(); err == nil; {
		_, err = driver.DriveUntilBlocked(time.Now(), executor)
		if tornDown := stop == nil && driver.Converged(driver.Generation()); err != nil || tornDown {
			break
		}
		var due <-chan time.Time
		if at, ok := driver.RequeueAt(); ok {
			due = time.After(time.Until(at))
		}
		select {
		case <-wake:
		case <-due:
		case shape := <-updates: // never close this channel: an empty shape has no machines
			driver.TriggerIfDue(time.Now()) // so that the update is logged with its own time
			if err := driver.UpdateDesired(ctx, shape); err != nil {
				log.Println("the old shape stays:", err)
			}
		case <-stop:
			stop, err = nil, driver.Teardown(context.Background())
		}
	}
	closing, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	return errors.Join(err, executor.Close(closing))
}
