// Package recipes solves common tasks. Each recipe is an example whose output go test
// checks. It runs against a fake provider in virtual time: where a recipe says at or
// every, your service has a request, a queue or a ticker.
//
// Two more recipes are in the tests of package provisioning: ExampleClusterShape_Release
// chooses the nodes that go, and ExampleByProvider uses two providers.
package recipes

import (
	"context"
	"fmt"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// Try a new image on one node for 15 minutes before the others get it. If the first
// node fails, the rollout stops, and the old image stays.
func Example_canary() {
	web := group("web", 3, "v1")
	web.Rollout = provisioning.Rollout{Surge: 1, MinReadySeconds: 15 * 60, HaltAfter: 1}
	c := newCluster(fakebackend.Config{OnCall: func(call fakebackend.Call) fakebackend.Outcome {
		if call.Kind == provisioning.StartBootstrap && call.Spec.Shape.Image == "broken" {
			return fakebackend.Rejected()
		}
		return call.Outcome
	}}, web)

	c.at("13:00", func() { c.change(func(s *provisioning.ClusterShape) { s.Group("web").Shape.Image = "broken" }) })
	c.at("14:00", func() { c.change(func(s *provisioning.ClusterShape) { s.Group("web").Shape.Image = "v2" }) })
	c.runUntil("16:00", provisioning.EventRolloutHalted, provisioning.EventRolloutDone, provisioning.EventReady)

	// Output:
	// 12:02:00 Ready web-0#1
	// 12:02:00 Ready web-1#2
	// 12:02:00 Ready web-2#3
	// 13:00:00 RolloutHalted web: 1 failure with the new spec, the last: could not start the boot: fakebackend: scripted rejection
	// 14:02:00 Ready web-3#5
	// 14:19:00 Ready web-0#6
	// 14:36:00 Ready web-1#7
	// 14:53:00 Ready web-2#8
	// 15:08:00 RolloutDone web
}

// Bring up the new image beside the old one, move the traffic when it is complete, and
// then remove the old nodes.
func Example_blueGreen() {
	c := newCluster(fakebackend.Config{}, group("blue", 3, "v1"))

	c.at("13:00", func() {
		c.change(func(s *provisioning.ClusterShape) { s.Groups = append(s.Groups, group("green", 3, "v2")) })
	})
	traffic := "blue"
	c.every(time.Minute, func() {
		if green := c.group("green"); traffic == "blue" && green.Desired > 0 && green.Ready == green.Desired {
			traffic = "green"
			c.say("the traffic goes to", traffic)
			c.change(func(s *provisioning.ClusterShape) { s.Group("blue").Count = 0 })
		}
	})
	c.runUntil("14:00", provisioning.EventReady, provisioning.EventReaped)

	// Output:
	// 12:02:00 Ready blue-0#1
	// 12:02:00 Ready blue-1#2
	// 12:02:00 Ready blue-2#3
	// 13:02:00 Ready green-0#4
	// 13:02:00 Ready green-1#5
	// 13:02:00 Ready green-2#6
	// 13:03:00 the traffic goes to green
	// 13:03:00 Reaped blue-0#1: the count of its group went from 3 to 0
	// 13:03:00 Reaped blue-1#2: the count of its group went from 3 to 0
	// 13:03:00 Reaped blue-2#3: the count of its group went from 3 to 0
}

// Use spot machines from either of two zones, and others while both are sold out. Never
// spend more than 14 an hour.
func Example_alternatives() {
	gpu := group("gpu", 4, "v1")
	gpu.Rollout.Surge = provisioning.Percent(100)
	gpu.Capacity = provisioning.Capacity{
		Alternatives: []provisioning.Alternative{
			{Name: "spot-a", PricePerHour: 1, Shape: provisioning.NodeShape{Zone: "us-east-1a", Interruptible: true}},
			{Name: "spot-b", PricePerHour: 1, Shape: provisioning.NodeShape{Zone: "us-east-1b", Interruptible: true}},
			{Name: "on-demand", PricePerHour: 3, Rank: 1},
		},
		ReturnAfterSeconds: 600,
		KeepStandIns:       true,
	}
	soldOut := map[string]bool{"us-east-1a": true, "us-east-1b": true}
	c := newCluster(fakebackend.Config{OnCall: func(call fakebackend.Call) fakebackend.Outcome {
		if call.Kind == provisioning.CreateLease && soldOut[call.Spec.Shape.Zone] {
			return fakebackend.OutOfCapacity()
		}
		return call.Outcome
	}}, gpu)
	c.change(func(s *provisioning.ClusterShape) { s.MaxSpendPerHour = 14 })

	report := func() { c.say(c.Status().Ready, "ready for", c.Status().SpendPerHour, "an hour") }
	c.at("12:30", report)
	c.at("13:00", func() { soldOut["us-east-1b"] = false })
	c.at("13:45", report)
	c.runUntil("14:00")

	// Output:
	// 12:30:00 4 ready for 12 an hour
	// 13:45:00 4 ready for 4 an hour
}

// Rent a node for every four jobs in a queue. A node that is not needed any more
// finishes its job first.
func Example_queue() {
	c := newCluster(fakebackend.Config{OnCall: func(call fakebackend.Call) fakebackend.Outcome {
		if call.Kind == provisioning.DrainNode && call.StartedAt.Before(clock("13:20")) { // ask the node
			return fakebackend.Busy()
		}
		return call.Outcome
	}}, group("runner", 1, "v1"))

	queue := 0
	c.at("12:30", func() { queue = 9 })
	c.at("13:00", func() { queue = 0 })
	c.every(time.Minute, func() {
		if nodes := max(1, (queue+3)/4); nodes != c.Shape().Group("runner").Count {
			c.say(queue, "jobs need", nodes, "nodes")
			c.change(func(s *provisioning.ClusterShape) { s.Group("runner").Count = nodes })
		}
	})
	c.runUntil("14:00", provisioning.EventReady, provisioning.EventReaped)

	// Output:
	// 12:02:00 Ready runner-0#1
	// 12:30:00 9 jobs need 3 nodes
	// 12:32:00 Ready runner-1#2
	// 12:32:00 Ready runner-2#3
	// 13:00:00 0 jobs need 1 nodes
	// 13:20:38 Reaped runner-1#2: the count of its group went from 3 to 1
	// 13:20:39 Reaped runner-2#3: the count of its group went from 3 to 1
}

// Change images only between 22:00 and 4:00, and only if the rollout will end by then.
func Example_maintenanceWindow() {
	web := group("web", 10, "v1")
	web.Rollout = provisioning.Rollout{Surge: 1, HaltAfter: 3}
	c := newCluster(fakebackend.Config{}, web)

	wanted := "v1"
	c.at("15:00", func() { wanted = "v2" })
	c.every(time.Hour, func() {
		left := clock("28:00").Sub(c.now())
		next := c.Shape()
		if next.Group("web").Shape.Image == wanted || left > 6*time.Hour {
			return
		}
		next.Group("web").Shape.Image, next.Generation = wanted, 0 // 0: the next free number
		forecast, err := c.Simulate(next, provisioning.Assumptions{Join: 2 * time.Minute})
		check(err)
		if !forecast.Converged || forecast.Takes > left {
			c.say("the rollout would take", forecast.Takes)
			return
		}
		c.say("the rollout begins, and will take", forecast.Takes)
		check(c.UpdateDesired(context.Background(), next))
	})
	c.runUntil("28:00", provisioning.EventRolloutDone)

	// Output:
	// 22:00:00 the rollout begins, and will take 23m6s
	// 22:22:00 RolloutDone web
}

// Live through a day at a provider that takes another number of creates each hour, and
// none from 15:00 to 17:00. Nothing is configured: the backend says Throttled, and the
// library finds out how fast it may go.
func Example_throttledProvider() {
	limits := []float64{300, 300, 900, 0, 0, 100, 600, 600} // creates an hour, from 12:00
	tokens, filled := 5.0, clock("12:00")
	c := newCluster(fakebackend.Config{OnCall: func(call fakebackend.Call) fakebackend.Outcome {
		if call.Kind != provisioning.CreateLease {
			return call.Outcome
		}
		limit := limits[int(call.StartedAt.Sub(clock("12:00")).Hours())]
		tokens = min(5, tokens+limit*call.StartedAt.Sub(filled).Hours())
		filled = call.StartedAt
		if tokens < 1 {
			return fakebackend.Throttled()
		}
		tokens--
		return call.Outcome
	}}, group("worker", 5000, "v1"))

	created := 0
	c.every(time.Hour, func() {
		before := created
		created = c.provider.LiveTotal()
		c.say(created-before, "machines in an hour")
	})
	c.runUntil("20:00")

	// Output:
	// 13:00:00 304 machines in an hour
	// 14:00:00 300 machines in an hour
	// 15:00:00 900 machines in an hour
	// 16:00:00 0 machines in an hour
	// 17:00:00 0 machines in an hour
	// 18:00:00 99 machines in an hour
	// 19:00:00 599 machines in an hour
	// 20:00:00 600 machines in an hour
}

// Rent machines for a test run, and give them back however it ends. The time limit of
// ctx also ends a run that hangs.
func Example_testRun() {
	provider := fakebackend.New(fakebackend.Config{})
	testOnMachines := func() error {
		ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
		defer cancel()
		controller, err := provisioning.NewController(provisioning.ControllerConfig{Backend: provider,
			Shape: provisioning.ClusterShape{RunID: provisioning.NewRunID(), Groups: []provisioning.NodeGroupSpec{group("test", 3, "v1")}}})
		if err != nil {
			return err
		}
		defer func() { check(controller.Teardown(context.Background())) }()
		go controller.Run(ctx)
		if err := controller.WaitConverged(ctx, 0); err != nil {
			return err
		}
		fmt.Println("the tests run on", provider.LiveTotal(), "machines")
		return nil
	}
	check(testOnMachines())
	fmt.Println(provider.LiveTotal(), "machines are left")

	// Output:
	// the tests run on 3 machines
	// 0 machines are left
}
