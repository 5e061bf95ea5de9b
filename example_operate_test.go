package provisioning_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// opLogger logs to the standard output, without the time.
func opLogger() *slog.Logger {
	return slog.New(slog.NewTextHandler(os.Stdout, &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.Attr{}
		}
		return a
	}}))
}

// Log the events of a cluster.
func ExampleLogEvents() {
	fake := fakebackend.New(fakebackend.Config{Inline: true, Start: noon})
	fake.Script("worker-0", provisioning.CreateLease, fakebackend.OutOfCapacity())
	driver, drive := newCluster(fake, provisioning.LogEvents(opLogger()))
	drive(noon)
	now, _ := driver.RequeueAt()
	drive(now)

	// Output:
	// level=INFO msg=AttemptStarted node=worker-0 attempt=1
	// level=INFO msg=OperationFailed node=worker-0 attempt=1 operation=CreateLease operation_id=1/1 observation=OperationCompleted class=Rejected cause="out of capacity" error="fakebackend: out of capacity"
	// level=INFO msg=AttemptStarted node=worker-0 attempt=2
	// level=INFO msg=Ready node=worker-0 attempt=2
}

// Give back the machines that have no work, and keep the busy ones. When there is
// more work, rent others.
func ExampleClusterShape_Release() {
	ctx := context.Background()
	controller, err := provisioning.NewController(provisioning.ControllerConfig{
		Backend: fakebackend.New(fakebackend.Config{}), Shape: workers(1, 5, "v1"),
	})
	check(err)
	go func() { check(controller.Run(ctx)) }()
	jobs := map[provisioning.LogicalNodeID]int{"worker-0": 2, "worker-3": 1}

	check(controller.Update(ctx, func(shape *provisioning.ClusterShape) {
		for index := range 5 {
			if slot := provisioning.NewLogicalNodeID("worker", index); jobs[slot] == 0 {
				check(shape.Release(slot))
			}
		}
	}))
	check(controller.WaitConverged(ctx, 0))
	for node := range controller.Snapshot().All() {
		fmt.Println(node.Record.Node, "is busy")
	}

	check(controller.Update(ctx, func(shape *provisioning.ClusterShape) { check(shape.Grow("worker", 1)) }))
	check(controller.WaitConverged(ctx, 0))
	for node := range controller.Snapshot().All() {
		fmt.Println(node.Record.Node)
	}

	// Output:
	// worker-0 is busy
	// worker-3 is busy
	// worker-0
	// worker-1
	// worker-3
}

// Compare how a new image reaches ten nodes, and what a bad one would cost.
func ExampleClusterDriver_Simulate() {
	driver, drive := newCluster(fakebackend.New(fakebackend.Config{Inline: true}), nil)
	check(driver.UpdateDesired(context.Background(), workers(2, 10, "v1")))
	drive(noon)

	assumed := provisioning.Assumptions{
		Took:    map[provisioning.OperationKind]time.Duration{provisioning.CreateLease: time.Minute},
		Join:    3 * time.Minute,
		Horizon: 24 * time.Hour,
		Fails: func(spec provisioning.LogicalNodeSpec, operation provisioning.OperationKind) bool {
			return spec.Shape.Image == "bad" && operation == provisioning.StartBootstrap
		},
	}
	fmt.Println("| rollout | image | result | fewest ready | wasted machines |")
	fmt.Println("|---|---|---|---|---|")
	for _, policy := range []struct {
		name string
		provisioning.Rollout
	}{
		{"all at once", provisioning.Rollout{}},
		{"`MaxUnavailable: 1`", provisioning.Rollout{MaxUnavailable: 1, HaltAfter: 3}},
		{"`Surge: 1`", provisioning.Rollout{Surge: 1, HaltAfter: 3}},
		{"`Surge: 3`", provisioning.Rollout{Surge: 3, HaltAfter: 3}},
	} {
		for _, image := range []string{"good", "bad"} {
			shape := workers(3, 10, image)
			shape.Groups[0].Rollout = policy.Rollout
			forecast, err := driver.Simulate(shape, noon, assumed)
			check(err)
			result := "done after"
			if forecast.Takes == assumed.Horizon {
				result = "still fails after"
			} else if !forecast.Converged {
				result = "halted after"
			}
			fmt.Printf("| %s | %s | %s %v | %d | %d |\n", policy.name, image, result, forecast.Takes, forecast.FewestReady, forecast.Wasted)
		}
	}

	// Output:
	// | rollout | image | result | fewest ready | wasted machines |
	// |---|---|---|---|---|
	// | all at once | good | done after 4m4s | 0 | 0 |
	// | all at once | bad | still fails after 24h0m0s | 0 | 2870 |
	// | `MaxUnavailable: 1` | good | done after 40m40s | 9 | 0 |
	// | `MaxUnavailable: 1` | bad | halted after 16m18s | 9 | 3 |
	// | `Surge: 1` | good | done after 44m44s | 10 | 0 |
	// | `Surge: 1` | bad | halted after 12m12s | 10 | 3 |
	// | `Surge: 3` | good | done after 20m20s | 10 | 0 |
	// | `Surge: 3` | bad | halted after 4m4s | 10 | 3 |
}

// Rent machines from two providers in one cluster.
func ExampleByProvider() {
	aws, gcp := fakebackend.New(fakebackend.Config{Inline: true}), fakebackend.New(fakebackend.Config{Inline: true})
	driver, drive := newCluster(provisioning.ByProvider{"aws": aws, "": gcp}, nil)
	desired := workers(2, 3, "v1")
	drive(noon)
	fmt.Println(aws.LiveTotal(), "of aws,", gcp.LiveTotal(), "of gcp")

	desired.Groups[0].Provider = "aws" // destroys the old machine, then rents new ones
	check(driver.UpdateDesired(context.Background(), desired))
	drive(noon)
	fmt.Println(aws.LiveTotal(), "of aws,", gcp.LiveTotal(), "of gcp")

	_, err := provisioning.NewController(provisioning.ControllerConfig{Backend: provisioning.ByProvider{"gcp": gcp}, Shape: desired})
	fmt.Println(err)

	// Output:
	// 0 of aws, 1 of gcp
	// 3 of aws, 0 of gcp
	// provisioning: invalid shape: group "worker" (groups[0]) provider: is "aws", for which there is no backend; there are "gcp"
}

// Roll out a broken image and then a good one. The rollout of the broken image is
// halted at its first node. That of the good image waits for a node to finish its work.
func ExampleRollout() {
	fake := fakebackend.New(fakebackend.Config{Start: noon, JoinAfter: time.Minute})
	fake.Script("worker-3", provisioning.StartBootstrap, fakebackend.Repeat(3, fakebackend.Rejected())...) // the broken image
	fake.Script("worker-0", provisioning.DrainNode, fakebackend.Repeat(100, fakebackend.Busy())...)
	shape := func(generation uint64, image string) provisioning.ClusterShape {
		shape := workers(generation, 3, image)
		shape.Groups[0].Rollout = provisioning.Rollout{Surge: 1, HaltAfter: 3}
		return shape
	}
	work := fake.NewWork()
	controller, err := provisioning.NewController(provisioning.ControllerConfig{
		Shape: shape(1, "v1"), Backend: fakebackend.Drainer{Backend: fake}, Clock: work.Clock(nil), Go: work.Go,
		OnEvent: func(e provisioning.Event) {
			if e.Kind == provisioning.EventRolloutHalted || e.Kind == provisioning.EventRolloutDone {
				fmt.Println(e)
			}
		},
	})
	check(err)
	ctx, stop := context.WithCancel(context.Background())
	fake.At(noon.Add(time.Hour), func() { check(controller.UpdateDesired(ctx, shape(2, "broken"))) })
	fake.At(noon.Add(2*time.Hour), func() {
		fmt.Println(controller.Status().Groups[0].Up, "nodes are up")
		check(controller.UpdateDesired(ctx, shape(3, "v2")))
	})
	fake.At(noon.Add(2*time.Hour+21*time.Minute), func() {
		for _, node := range []provisioning.LogicalNodeID{"worker-0", "worker-1", "worker-3"} {
			explanation, _ := controller.Explain(node)
			fmt.Println(explanation)
		}
	})
	fake.At(noon.Add(4*time.Hour), stop)
	check(controller.Run(ctx))

	// Output:
	// RolloutHalted worker: 3 failures with the new spec, the last: StartBootstrap: fakebackend: scripted rejection
	// 3 nodes are up
	// worker-0: finishes its work before it is destroyed, at most 40m0s more; in this state for 20m0s; being deleted: it is outdated: shape.image is v1 and should be v2 [R10 await-backoff]
	// worker-1: ready and outdated, waits for its turn: 3 are up, and 3 of 3 have to stay up; in this state for 21m0s [R11 steady]
	// worker-3: ready above the count, and stays until 3 others are up with the desired spec; in this state for 20m0s [R11 steady]
	// RolloutDone worker
}

// Find the machines that may still be billed after the process was killed.
func ExampleBilledInJournal() {
	journal := journalOfAKilledProcess() // use os.Open
	billed, err := provisioning.BilledInJournal(journal)
	for _, slot := range billed {
		fmt.Println(slot, "token", slot.Key.Token())
	}
	if err != nil {
		fmt.Println("there may be others:", err)
	}
	fmt.Println("also check machines with the tag", provisioning.RunToken("demo"))

	// Output:
	// worker-0 attempt 1 holds lease lease/demo/worker-0/1 token kax6us4soqrgy7n4ko6hyjzrfkp
	// worker-1 attempt 2 may hold a machine: its create is unresolved token klneu3zcgs7x4f23cul3xg57pzo
	// also check machines with the tag ktu6q632c3mrqdaamrxvwswec4w
}

// journalOfAKilledProcess drives a cluster of two nodes and stops in the middle.
func journalOfAKilledProcess() io.Reader {
	journal := new(bytes.Buffer)
	fake := fakebackend.New(fakebackend.Config{Inline: true, Start: noon})
	fake.Script("worker-1", provisioning.CreateLease, fakebackend.DoneAmbiguous())
	driver, err := provisioning.NewClusterDriver(workers(1, 2, "v1"), provisioning.Config{Journal: journal})
	check(err)
	executor, err := provisioning.NewExecutor(fake, provisioning.ExecutorConfig{Deliver: driver.Deliver, Go: func(f func()) { f() }})
	check(err)
	_, err = driver.DriveUntilBlocked(noon, executor)
	check(err)
	return journal
}

// Find out from a journal what happened and why.
func ExampleReplay() {
	var journal bytes.Buffer // in a service: a file
	fake := fakebackend.New(fakebackend.Config{Inline: true, Start: noon})
	fake.Script("worker-0", provisioning.CreateLease, fakebackend.OutOfCapacity())
	driver, err := provisioning.NewClusterDriver(workers(1, 1, "v1"), provisioning.Config{
		Journal: &journal, Retry: provisioning.RetryPolicy{Jitter: -1}, // exact delays
	})
	check(err)
	executor, err := provisioning.NewExecutor(fake, provisioning.ExecutorConfig{
		Deliver: driver.Deliver,
		Go:      func(f func()) { f() },
	})
	check(err)
	_, err = driver.DriveUntilBlocked(noon, executor)
	check(err)
	check(driver.JournalErr())

	report, err := provisioning.Replay(&journal)
	check(err)
	if report.Difference != nil { // this version of the library decides differently
		fmt.Println(report.Difference)
	}
	fmt.Println(report.Passes, "passes")
	why, _ := report.Driver.Explain("worker-0", report.Last)
	fmt.Println(why)

	// Output:
	// 4 passes
	// worker-0: waiting 1s more to restart after 1 failure: CreateLease: fakebackend: out of capacity [R3 await-restart]
}

func ExampleParseShape() {
	_, err := provisioning.ParseShape([]byte(`{"groups": [{"groupId": "w", "count": 5, "rollout": {"maxSurge": "25%"}}]}`))
	fmt.Println(err)

	// Output:
	// provisioning: invalid shape: group "w" (groups[0]) rollout.maxSurge: is not a known key; did you mean "surge"?
}

func ExampleParseDocument() {
	var file struct {
		Listen  string                          `json:"listen"`
		Rollout map[string]provisioning.Rollout `json:"rollouts"`
	}
	_, faults := provisioning.ParseDocument([]byte(`{
		"listn": ":8443",
		"rollouts": {"gpu": {"maxSurge": 1}}
	}`), &file)
	for _, f := range faults {
		fmt.Printf("line %d: %s %s\n", f.Line, f.Path, f.Problem)
	}

	// Output:
	// line 2: listn is not a known key; did you mean "listen"?
	// line 3: rollouts.gpu.maxSurge is not a known key; did you mean "surge"?
}
