// The tests of this package use the driver and the controller through the exported API only.
package basics_test

import (
	"errors"
	"log"
	"time"

	"github.com/swactor/provisioning"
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

var errBroken = errors.New("test: it broke")

// shapeOf returns a valid shape of run "r" with these groups.
func shapeOf(generation uint64, groups ...provisioning.NodeGroupSpec) provisioning.ClusterShape {
	return provisioning.ClusterShape{RunID: "r", Generation: generation, Groups: groups}
}

func groupOf(id provisioning.NodeGroupID, count int) provisioning.NodeGroupSpec {
	return provisioning.NodeGroupSpec{GroupID: id, Count: count, Shape: provisioning.NodeShape{Image: "v1"}}
}
