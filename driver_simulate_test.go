package provisioning

import (
	"context"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning/internal/test/verify"
)

// providerDurations are the durations of the calls of a provider.
var providerDurations = map[OperationKind]time.Duration{CreateLease: 40 * time.Second, LookupEndpoint: 5 * time.Second, StartBootstrap: 20 * time.Second,
	BootstrapConvergenceObserved: 2 * time.Second, CancelBootstrap: 3 * time.Second, DestroyLease: 15 * time.Second}

// A forecast that is made while operations are in progress agrees with what the next
// process does, which begins them again.
func TestProp_SimulateWhileBusy(t *testing.T) {
	verify.Slow(t)
	limitChecks(t)
	busy := 0
	rapid.Check(t, func(t *rapid.T) {
		w := newRolloutWorld(t, rapid.IntRange(1, 6).Draw(t, "count"), drawRollout(t))
		w.took = func(e Effect) time.Duration { return providerDurations[e.Kind] }
		w.settle("the first shape")
		w.use("v2")
		for range rapid.IntRange(0, 40).Draw(t, "steps") {
			w.step()
		}
		if len(w.due) > 0 {
			busy++
		}
		w.shape.Generation++
		w.shape.Groups = slices.Clone(w.shape.Groups)
		w.group().Count = rapid.IntRange(0, 6).Draw(t, "new count")
		w.group().Shape.Image = rapid.SampledFrom([]string{"v1", "v2", "v3"}).Draw(t, "image")
		forecast, err := w.d.Simulate(w.shape, w.now, Assumptions{Took: providerDurations, Join: time.Second})
		require.NoError(t, err)

		began := w.now
		w.due, w.machines = nil, 0
		w.open()
		w.drive()
		w.settle("the last shape")
		require.True(t, forecast.Converged)
		require.Equal(t, w.now.Sub(began), forecast.Takes, w)
		require.EqualValues(t, w.d.Stats().Attempts, forecast.Attempts)
		require.Equal(t, w.machines, forecast.PeakMachines)
	})
	require.Positive(t, busy)
}

// During a pause nothing begins. After it, the nodes have as much time left as before.
func TestSimulatePaused(t *testing.T) {
	d, x := newTestDriver(t, Config{}, groupWithImage("w", 2, "v1")), &scriptedExecutor{}
	succeedAtOnce(d, x)
	mustDrive(t, d, driverEpoch, x)
	works := x.submit
	require.NoError(t, d.UpdateDesired(t.Context(), driverShape(2, groupWithImage("w", 3, "v1"))))
	x.submit = nil
	mustDrive(t, d, driverEpoch, x)
	created := requireLastEffect(t, x, CreateLease)
	d.Deliver(completionObserved(created, successOf(created)))
	mustDrive(t, d, driverEpoch, x)
	found := requireLastEffect(t, x, LookupEndpoint)
	require.NoError(t, d.Pause(t.Context()))
	d.Deliver(completionObserved(found, successOf(found)))
	mustDrive(t, d, driverEpoch, x)

	now := driverEpoch.Add(48 * time.Hour)
	next := driverShape(3, groupWithImage("w", 4, "v1"))
	forecast, err := d.Simulate(next, now, Assumptions{})
	require.NoError(t, err)
	require.Equal(t, Forecast{PeakMachines: 3, FewestReady: 2}, forecast)

	require.NoError(t, d.Resume(t.Context()))
	same := driverShape(2, groupWithImage("w", 3, "v1"))
	forecast, err = d.Simulate(same, now, Assumptions{})
	require.NoError(t, err)
	require.True(t, forecast.Converged)
	require.Zero(t, forecast.Attempts, "the pause has used up the time of the third node")
	x.submit = works
	mustDrive(t, d, now, x)
	require.True(t, d.Converged(2))
}

// A service was down for two days while a node was booting. The node has as much time
// left as before.
func TestSimulateBeforeTheFirstPass(t *testing.T) {
	w := newRolloutWorld(t, 1, Rollout{})
	for range 2 {
		w.step()
	}
	require.NotEmpty(t, w.due)
	w.now = w.now.Add(48 * time.Hour)
	w.open()
	forecast, err := w.d.Simulate(w.shape, w.now, Assumptions{Join: time.Minute})
	require.NoError(t, err)
	require.True(t, forecast.Converged)
	require.Zero(t, forecast.Attempts)
}

// With Surge, one more node comes first and goes last.
func TestSimulateOrder(t *testing.T) {
	d, x := newTestDriver(t, Config{}, groupWithImage("w", 3, "v1")), &scriptedExecutor{}
	succeedAtOnce(d, x)
	mustDrive(t, d, driverEpoch, x)
	next := groupWithImage("w", 3, "v2")
	next.Rollout.Surge = 1
	forecast, err := d.Simulate(driverShape(2, next), driverEpoch, Assumptions{})
	require.NoError(t, err)
	require.Equal(t, []LogicalNodeID{"w-0", "w-1", "w-2", "w-3"}, forecast.Order)
	require.Equal(t, 3, forecast.FewestReady)
	require.Equal(t, 4, forecast.PeakMachines)
}

// A node may work for longer than a call may take, but not for longer than DrainTimeout.
func TestSimulateDrains(t *testing.T) {
	d, x := newTestDriver(t, Config{Drains: true}, groupWithImage("w", 1, "v1")), &scriptedExecutor{}
	succeedAtOnce(d, x)
	mustDrive(t, d, driverEpoch, x)
	for works, takes := range map[time.Duration]time.Duration{30 * time.Minute: 30 * time.Minute, 3 * time.Hour: DefaultDrainTimeout} {
		forecast, err := d.Simulate(driverShape(2), driverEpoch, Assumptions{Took: map[OperationKind]time.Duration{DrainNode: works}})
		require.NoError(t, err)
		require.True(t, forecast.Converged)
		require.Equal(t, takes+time.Second, forecast.Takes)
		require.Equal(t, []LogicalNodeID{"w-0"}, forecast.Order)
	}
}

// What always fails is tried until the horizon. Fails gets the slot, its spec and the
// operation.
func TestSimulateFails(t *testing.T) {
	d := newTestDriver(t, Config{GroupRetry: map[NodeGroupID]RetryPolicy{"w": {Jitter: -1, MaxDelay: time.Minute, InitialDelay: time.Minute}}}, groupWithImage("w", 2, "v1"))
	asked := 0
	forecast, err := d.Simulate(driverShape(2, groupWithImage("w", 2, "v2")), driverEpoch, Assumptions{Horizon: time.Hour, Join: 27 * time.Second,
		Fails: func(spec LogicalNodeSpec, operation OperationKind) bool {
			require.Equal(t, "v2", spec.Shape.Image)
			if spec.Node == "w-1" && operation == StartBootstrap {
				asked++
				return true
			}
			return false
		}})
	require.NoError(t, err)
	require.Equal(t, 40, asked, "one every 90 seconds")
	require.Equal(t, Forecast{Takes: time.Hour, PeakMachines: 2, Attempts: 41, Wasted: 40, MachineHours: forecast.MachineHours}, forecast)
}

// A create that is refused wastes no machine.
func TestSimulateWithoutCapacity(t *testing.T) {
	d := newTestDriver(t, Config{}, groupWithImage("w", 2, "v1"))
	forecast, err := d.Simulate(driverShape(2, groupWithImage("w", 2, "v2")), driverEpoch, Assumptions{Fails: func(spec LogicalNodeSpec, operation OperationKind) bool {
		return spec.Index == 1 && operation == CreateLease
	}})
	require.NoError(t, err)
	require.False(t, forecast.Converged)
	require.Equal(t, 2, forecast.Attempts)
	require.Zero(t, forecast.Wasted)
}

// No agent joins if that takes longer than BootstrapTimeout.
func TestSimulateSlowJoin(t *testing.T) {
	d := newTestDriver(t, Config{}, groupWithImage("w", 1, "v1"))
	forecast, err := d.Simulate(driverShape(2, groupWithImage("w", 1, "v2")), driverEpoch, Assumptions{Join: DefaultBootstrapTimeout + time.Minute})
	require.NoError(t, err)
	require.False(t, forecast.Converged)
	require.Equal(t, 46, forecast.Wasted, "one every 31 minutes")
}

func TestSimulateRefuses(t *testing.T) {
	d := newTestDriver(t, Config{}, groupWithImage("w", 2, "v1"))
	for _, assumed := range []Assumptions{{Join: -1}, {Horizon: -1}, {Took: map[OperationKind]time.Duration{DestroyLease: -1}}} {
		_, err := d.Simulate(driverShape(2), driverEpoch, assumed)
		require.ErrorIs(t, err, ErrInvalidConfig)
	}
	_, err := d.Simulate(driverShape(2), driverEpoch.AddDate(1000, 0, 0), Assumptions{})
	require.ErrorIs(t, err, ErrClockExhausted)
	require.NoError(t, d.Teardown(t.Context()))
	_, err = d.Simulate(driverShape(9), driverEpoch, Assumptions{})
	require.Equal(t, ErrTeardown, err)
}

// plannedChanges returns the changes of a plan in short form.
func plannedChanges(p UpdatePlan) []string {
	var lines []string
	add := func(change string, slots []SlotChange) {
		for _, c := range slots {
			line := change + " " + string(c.Node)
			if c.Differs != nil {
				line += " " + strings.Join(c.Differs, ",")
			}
			if c.Ready {
				line += " ready"
			}
			if c.Next.Action != NoAction {
				line += " then " + c.Next.Action.String()
			}
			lines = append(lines, line)
		}
	}
	add("insert", p.Inserts)
	add("replace", p.Replaces)
	add("delete", p.Deletes)
	return lines
}

func mustPlanUpdate(t *testing.T, d *ClusterDriver, shape ClusterShape) UpdatePlan {
	t.Helper()
	plan, err := d.PlanUpdate(shape, driverEpoch)
	require.NoError(t, err)
	return plan
}

func TestPlanUpdate(t *testing.T) {
	d := newTestDriver(t, Config{}, groupWithImage("a", 1, "v1"), groupWithImage("w", 3, "v1"))
	x := &scriptedExecutor{}
	succeedAtOnce(d, x)
	mustDrive(t, d, driverEpoch, x)
	require.True(t, d.Converged(1))
	before := marshaledState(t, d.Snapshot())

	plan := mustPlanUpdate(t, d, driverShape(1, groupWithImage("a", 1, "v1"), groupWithImage("w", 3, "v1")))
	require.Equal(t, UpdatePlan{Generation: 1}, plan, "the same again")
	require.Equal(t, "generation 1: 0 to insert, 0 to replace, 0 to delete", plan.String())

	group := groupWithImage("w", 2, "v2")
	group.Role, group.Boot.Env = "driver", map[string]string{"a": "b"}
	plan = mustPlanUpdate(t, d, driverShape(2, groupWithImage("b", 1, "v1"), group))
	require.Equal(t, []string{
		"insert b-0 then Insert",
		"replace w-0 role,shape.image,boot.env ready then BeginDelete",
		"replace w-1 role,shape.image,boot.env ready then BeginDelete",
		"delete a-0 ready then BeginDelete",
		"delete w-2 ready then BeginDelete",
	}, plannedChanges(plan))
	require.Equal(t, 4, plan.ReadyLost)
	require.Equal(t, "generation 2: 1 to insert, 2 to replace, 2 to delete; takes down 4 that are ready, all at once; "+
		"differs: role, shape.image, boot.env", plan.String())
	require.Equal(t, NodeAttemptID(2), plan.Replaces[0].Attempt)
	require.Zero(t, plan.Inserts[0].Attempt)

	require.Equal(t, before, marshaledState(t, d.Snapshot()), "nothing changed")
	require.Equal(t, uint64(1), d.Generation())
	require.Zero(t, mustDrive(t, d, driverEpoch, x), "no pass is queued")

	// The plan matches what the driver then does.
	d = newTestDriver(t, Config{}, groupWithImage("a", 1, "v1"), groupWithImage("w", 3, "v1"))
	x = &scriptedExecutor{}
	succeedAtOnce(d, x)
	mustDrive(t, d, driverEpoch, x)
	require.NoError(t, d.UpdateDesired(context.Background(), driverShape(2, groupWithImage("b", 1, "v1"), group)))
	changes := slices.Concat(plan.Inserts, plan.Replaces, plan.Deletes)
	slices.SortFunc(changes, func(a, b SlotChange) int { return compareSlots(a.Group, a.Index, b.Group, b.Index) })
	next := d.Plan(driverEpoch)
	require.Len(t, next.Actions, len(changes))
	for i, c := range changes {
		require.Equal(t, next.Actions[i].Node, c.Node)
		require.Equal(t, next.Actions[i].Kind, c.Next.Action)
		require.Equal(t, next.Actions[i].Rule, c.Next.Rule)
	}
}

// TestPlanUpdateOfACorrection: the plan shows that a corrected slot waits at
// most MaxDelay, and changes nothing.
func TestPlanUpdateOfACorrection(t *testing.T) {
	d, x := newTestDriver(t, Config{Retry: RetryPolicy{MaxRestartDelay: time.Hour}}, groupWithImage("w", 1, "bad")), &scriptedExecutor{}
	mustDrive(t, d, driverEpoch, x)
	e := requireLastEffect(t, x, CreateLease)
	d.Deliver(completionObserved(e, failedCompletionOf(e, ClassLeaseLost)))
	mustDrive(t, d, driverEpoch, x)
	n := d.cluster.state.find("w-0") // instead of failing twelve times
	n.failures, n.failedMachines, n.restartAt = 12, 12, nearestInstant(driverEpoch.Add(time.Hour))

	corrected := driverShape(2, groupWithImage("w", 1, "good"))
	plan := mustPlanUpdate(t, d, corrected)
	require.Len(t, plan.Replaces, 1)
	require.True(t, driverEpoch.Add(time.Minute).Equal(plan.Replaces[0].Next.Until))
	require.True(t, driverEpoch.Add(time.Hour).Equal(mustFindNode(t, d, "w-0").Retry.RestartAt))
	require.NoError(t, d.UpdateDesired(context.Background(), corrected))
	mustDrive(t, d, driverEpoch, x)
	require.Equal(t, plan.Replaces[0].Next.Until, mustFindNode(t, d, "w-0").Retry.RestartAt)
}

// TestPlanUpdateOfManySlots: the plan lists each slot once, although it reads
// them in several steps with passes in between.
func TestPlanUpdateOfManySlots(t *testing.T) {
	const count = 3*snapshotBatchSize + 1
	d, x := newTestDriver(t, Config{}, groupWithImage("w", count, "v1")), &scriptedExecutor{}
	succeedAtOnce(d, x)
	mustDrive(t, d, driverEpoch, x)
	plan := mustPlanUpdate(t, d, driverShape(2, groupWithImage("a", snapshotBatchSize, "v1"), groupWithImage("w", count, "v2")))
	require.Equal(t, []int{snapshotBatchSize, count, 0, count}, []int{len(plan.Inserts), len(plan.Replaces), len(plan.Deletes), plan.ReadyLost})
	for i, c := range plan.Inserts {
		require.Equal(t, NewLogicalNodeID("a", i), c.Node)
	}
	for i, c := range plan.Replaces {
		require.Equal(t, NewLogicalNodeID("w", i), c.Node)
	}
}

// The plan compares with the nodes that exist, not only with the last desired
// state.
func TestPlanUpdateLooksAtTheNodes(t *testing.T) {
	d := newTestDriver(t, Config{}, groupWithImage("w", 2, "v1"))
	x := &scriptedExecutor{}
	require.Empty(t, plannedChanges(mustPlanUpdate(t, d, driverShape(2, groupWithImage("w", 2, "v1")))))
	require.Equal(t, []string{"replace w-0 shape.image then Insert", "delete w-1"}, plannedChanges(mustPlanUpdate(t, d, driverShape(2, groupWithImage("w", 1, "v2")))),
		"nothing has begun yet")

	succeedAtOnce(d, x)
	mustDrive(t, d, driverEpoch, x)
	require.NoError(t, d.UpdateDesired(context.Background(), driverShape(2, groupWithImage("w", 1, "v2"))))
	require.Empty(t, plannedChanges(mustPlanUpdate(t, d, driverShape(3, groupWithImage("w", 2, "v1")))), "the shape in between had no effect")

	x.submit = nil
	mustDrive(t, d, driverEpoch, x) // now the driver does it
	require.Equal(t, []string{"insert w-1", "replace w-0 shape.image"}, plannedChanges(mustPlanUpdate(t, d, driverShape(3, groupWithImage("w", 2, "v1")))),
		"both are being deleted and wait for that")
	require.Equal(t, []string{"delete w-0"}, plannedChanges(mustPlanUpdate(t, d, driverShape(3))), "w-1 goes already")
}

// PlanUpdate returns the same errors as the update.
func TestPlanUpdateRefuses(t *testing.T) {
	fault := ShapeFault{Field: "role", Problem: "is not liked"}
	d := newTestDriver(t, Config{MaxNodes: 5, ValidateGroup: func(g NodeGroupSpec) []ShapeFault {
		if g.Role == "bad" {
			return []ShapeFault{fault}
		}
		return nil
	}}, groupWithImage("w", 2, "v1"))
	require.NoError(t, d.UpdateDesired(context.Background(), driverShape(4, groupWithImage("w", 2, "v1"))))
	other, bad := driverShape(5), groupWithImage("w", 1, "v1")
	other.RunID, bad.Role = "other", "bad"
	for _, c := range []struct {
		shape ClusterShape
		want  error
	}{
		{other, ErrRunChanged},
		{driverShape(3), ErrGenerationRegressed},
		{driverShape(5, groupWithImage("w", -1, "v1")), ErrInvalidShape},
		{driverShape(5, groupWithImage("w", 6, "v1")), ErrInvalidShape},
		{driverShape(5, bad), ErrInvalidShape},
		{driverShape(4, groupWithImage("w", 2, "v2")), ErrGenerationReused},
	} {
		plan, err := d.PlanUpdate(c.shape, driverEpoch)
		require.ErrorIs(t, err, c.want)
		require.Equal(t, UpdatePlan{}, plan)
		_, simulated := d.Simulate(c.shape, driverEpoch, Assumptions{})
		require.Equal(t, err, simulated)
		require.Equal(t, d.UpdateDesired(context.Background(), c.shape), err)
	}
	require.Equal(t, uint64(4), d.Generation())
	same := driverShape(0, groupWithImage("w", 2, "v1"))
	same.RunID = ""
	plan, err := d.PlanUpdate(same, driverEpoch)
	require.NoError(t, err, "an empty RunID means that of the cluster")
	require.Equal(t, UpdatePlan{Generation: 4}, plan)
	require.NoError(t, d.Teardown(context.Background()))
	_, err = d.PlanUpdate(driverShape(9), driverEpoch)
	require.Equal(t, ErrTeardown, err)
}

// The plan names every field that causes a replacement, and no other.
func TestEveryDriftIsNamed(t *testing.T) {
	group := filled[NodeGroupSpec](t)
	group.RunID = "r"
	base := newTemplate("r", group)
	visited := 0
	walkLeaves(t, reflect.ValueOf(&group).Elem(), "group", func(path string) {
		changed := newTemplate("r", group)
		if path == "group.Count" || path == "group.RunID" || path == "group.GroupID" ||
			strings.HasPrefix(path, "group.Except") || strings.HasPrefix(path, "group.Rollout.") || strings.HasPrefix(path, "group.Health.") || strings.HasPrefix(path, "group.Capacity.") {
			require.Empty(t, base.differingFields(changed), path)
			return
		}
		visited++
		fields := base.differingFields(changed)
		require.Len(t, fields, 1, path)
		require.Equal(t, fields, changed.differingFields(base))
		require.True(t, strings.HasPrefix(strings.ToLower(path), "group."+strings.ToLower(fields[0])), "%s is called %s", path, fields[0])
	})
	require.Greater(t, visited, 20)
	require.Empty(t, base.differingFields(newTemplate("r", group)), "the walk puts everything back")
}
