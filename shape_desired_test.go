package provisioning

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning/internal/test/verify"
)

// upTook are the durations of the calls of a provider.
var upTook = map[OperationKind]time.Duration{CreateLease: 40 * time.Second, LookupEndpoint: 5 * time.Second, StartBootstrap: 20 * time.Second,
	BootstrapConvergenceObserved: 2 * time.Second, CancelBootstrap: 3 * time.Second, DestroyLease: 15 * time.Second}

// A forecast that is made while operations are in progress agrees with what the next
// process does, which begins them again.
func TestProp_SimulateWhileBusy(t *testing.T) {
	verify.Slow(t)
	rtChecks(t)
	busy := 0
	rapid.Check(t, func(t *rapid.T) {
		w := rtNew(t, rapid.IntRange(1, 6).Draw(t, "count"), rtDraw(t))
		w.took = func(e Effect) time.Duration { return upTook[e.Kind] }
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
		forecast, err := w.d.Simulate(w.shape, w.now, Assumptions{Took: upTook, Join: time.Second})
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
	d, x := dtDriver(t, Config{}, dtGroup("w", 2, "v1")), &dtExecutor{}
	dtWorks(d, x)
	dtDrive(t, d, dtStart, x)
	works := x.submit
	require.NoError(t, d.UpdateDesired(t.Context(), dtShape(2, dtGroup("w", 3, "v1"))))
	x.submit = nil
	dtDrive(t, d, dtStart, x)
	created := dtLast(t, x, CreateLease)
	d.Deliver(dtCompleted(created, dtSuccess(created)))
	dtDrive(t, d, dtStart, x)
	found := dtLast(t, x, LookupEndpoint)
	require.NoError(t, d.Pause(t.Context()))
	d.Deliver(dtCompleted(found, dtSuccess(found)))
	dtDrive(t, d, dtStart, x)

	now := dtStart.Add(48 * time.Hour)
	next := dtShape(3, dtGroup("w", 4, "v1"))
	forecast, err := d.Simulate(next, now, Assumptions{})
	require.NoError(t, err)
	require.Equal(t, Forecast{PeakMachines: 3, FewestReady: 2}, forecast)

	require.NoError(t, d.Resume(t.Context()))
	same := dtShape(2, dtGroup("w", 3, "v1"))
	forecast, err = d.Simulate(same, now, Assumptions{})
	require.NoError(t, err)
	require.True(t, forecast.Converged)
	require.Zero(t, forecast.Attempts, "the pause has used up the time of the third node")
	x.submit = works
	dtDrive(t, d, now, x)
	require.True(t, d.Converged(2))
}

// A service was down for two days while a node was booting. The node has as much time
// left as before.
func TestSimulateBeforeTheFirstPass(t *testing.T) {
	w := rtNew(t, 1, Rollout{})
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
	d, x := dtDriver(t, Config{}, dtGroup("w", 3, "v1")), &dtExecutor{}
	dtWorks(d, x)
	dtDrive(t, d, dtStart, x)
	next := dtGroup("w", 3, "v2")
	next.Rollout.Surge = 1
	forecast, err := d.Simulate(dtShape(2, next), dtStart, Assumptions{})
	require.NoError(t, err)
	require.Equal(t, []LogicalNodeID{"w-0", "w-1", "w-2", "w-3"}, forecast.Order)
	require.Equal(t, 3, forecast.FewestReady)
	require.Equal(t, 4, forecast.PeakMachines)
}

// A node may work for longer than a call may take, but not for longer than DrainTimeout.
func TestSimulateDrains(t *testing.T) {
	d, x := dtDriver(t, Config{Drains: true}, dtGroup("w", 1, "v1")), &dtExecutor{}
	dtWorks(d, x)
	dtDrive(t, d, dtStart, x)
	for works, takes := range map[time.Duration]time.Duration{30 * time.Minute: 30 * time.Minute, 3 * time.Hour: DefaultDrainTimeout} {
		forecast, err := d.Simulate(dtShape(2), dtStart, Assumptions{Took: map[OperationKind]time.Duration{DrainNode: works}})
		require.NoError(t, err)
		require.True(t, forecast.Converged)
		require.Equal(t, takes+time.Second, forecast.Takes)
		require.Equal(t, []LogicalNodeID{"w-0"}, forecast.Order)
	}
}

// What always fails is tried until the horizon. Fails gets the slot, its spec and the
// operation.
func TestSimulateFails(t *testing.T) {
	d := dtDriver(t, Config{GroupRetry: map[NodeGroupID]RetryPolicy{"w": {Jitter: -1, MaxDelay: time.Minute, InitialDelay: time.Minute}}}, dtGroup("w", 2, "v1"))
	asked := 0
	forecast, err := d.Simulate(dtShape(2, dtGroup("w", 2, "v2")), dtStart, Assumptions{Horizon: time.Hour, Join: 27 * time.Second,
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
	d := dtDriver(t, Config{}, dtGroup("w", 2, "v1"))
	forecast, err := d.Simulate(dtShape(2, dtGroup("w", 2, "v2")), dtStart, Assumptions{Fails: func(spec LogicalNodeSpec, operation OperationKind) bool {
		return spec.Index == 1 && operation == CreateLease
	}})
	require.NoError(t, err)
	require.False(t, forecast.Converged)
	require.Equal(t, 2, forecast.Attempts)
	require.Zero(t, forecast.Wasted)
}

// No agent joins if that takes longer than BootstrapTimeout.
func TestSimulateSlowJoin(t *testing.T) {
	d := dtDriver(t, Config{}, dtGroup("w", 1, "v1"))
	forecast, err := d.Simulate(dtShape(2, dtGroup("w", 1, "v2")), dtStart, Assumptions{Join: DefaultBootstrapTimeout + time.Minute})
	require.NoError(t, err)
	require.False(t, forecast.Converged)
	require.Equal(t, 46, forecast.Wasted, "one every 31 minutes")
}

func TestSimulateRefuses(t *testing.T) {
	d := dtDriver(t, Config{}, dtGroup("w", 2, "v1"))
	for _, assumed := range []Assumptions{{Join: -1}, {Horizon: -1}, {Took: map[OperationKind]time.Duration{DestroyLease: -1}}} {
		_, err := d.Simulate(dtShape(2), dtStart, assumed)
		require.ErrorIs(t, err, ErrInvalidConfig)
	}
	_, err := d.Simulate(dtShape(2), dtStart.AddDate(1000, 0, 0), Assumptions{})
	require.ErrorIs(t, err, ErrClockExhausted)
	require.NoError(t, d.Teardown(t.Context()))
	_, err = d.Simulate(dtShape(9), dtStart, Assumptions{})
	require.Equal(t, ErrTeardown, err)
}
