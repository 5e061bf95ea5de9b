package basics_test

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

var errTooMany = errors.New("too many nodes go")

// gdRun makes a controller that refuses to take down two ready nodes at once,
// and runs it for a minute.
func gdRun(t *testing.T, fake *fakebackend.Backend, config provisioning.ControllerConfig) (c *provisioning.Controller, plans *[]string, run func()) {
	work := fake.NewWork()
	plans = new([]string)
	config.Backend, config.Clock, config.Go, config.InventoryInterval = fake, work.Clock(nil), work.Go, -1
	config.Guard = func(plan provisioning.UpdatePlan) error {
		if *plans = append(*plans, plan.String()); plan.ReadyLost > 1 {
			return errTooMany
		}
		return nil
	}
	c, err := provisioning.NewController(config)
	require.NoError(t, err)
	run = func() {
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		fake.At(fake.Now().Add(time.Minute), stop)
		require.NoError(t, c.Run(ctx))
	}
	run()
	return c, plans, run
}

// The guard sees what a shape would change. If it refuses the shape, nothing
// changes.
func TestGuard(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{})
	var journal bytes.Buffer
	c, plans, run := gdRun(t, fake, provisioning.ControllerConfig{Shape: stShape(1, 3, "a"), Journal: &journal})
	require.Empty(t, *plans, "the first shape changes no other")

	err := c.UpdateDesired(t.Context(), stShape(2, 1, "a"))
	require.ErrorIs(t, err, provisioning.ErrGuard)
	require.ErrorIs(t, err, errTooMany)
	require.EqualValues(t, 1, c.Status().Generation)
	run()
	require.Equal(t, 3, fake.LiveTotal())

	require.NoError(t, c.UpdateDesired(t.Context(), stShape(2, 2, "a")), "the refused generation is free")
	require.Equal(t, []string{"generation 2: 0 to insert, 0 to replace, 2 to delete; takes down 2 that are ready, all at once",
		"generation 2: 0 to insert, 0 to replace, 1 to delete; takes down 1 that are ready, all at once"}, *plans)
	require.NoError(t, c.UpdateDesired(t.Context(), stShape(3, 2, "a")))
	require.ErrorIs(t, c.UpdateDesired(t.Context(), stShape(2, 0, "a")), provisioning.ErrGenerationRegressed)
	_, err = c.PlanUpdate(stShape(4, 0, "a"))
	require.NoError(t, err)
	require.Len(t, *plans, 2, "no change, an invalid shape and a plan are not its business")
	run()

	require.NoError(t, c.Teardown(t.Context()))
	require.Zero(t, fake.LiveTotal())
	require.Len(t, *plans, 2)
	report, err := provisioning.Replay(&journal)
	require.NoError(t, err)
	require.NoError(t, report.Difference)
}

// The guard holds no lock. If another update comes first, the guard sees the
// plan from there.
func TestGuardIsAskedAgain(t *testing.T) {
	var c *provisioning.Controller
	var plans []string
	c, err := provisioning.NewController(provisioning.ControllerConfig{Shape: stShape(1, 1, "a"), Backend: fakebackend.New(fakebackend.Config{}),
		Guard: func(plan provisioning.UpdatePlan) error {
			if plans = append(plans, plan.String()); len(plans) == 1 {
				require.NoError(t, c.UpdateDesired(t.Context(), stShape(2, 3, "a")))
			}
			return nil
		}})
	require.NoError(t, err)
	require.NoError(t, c.UpdateDesired(t.Context(), stShape(3, 4, "a")))
	require.Equal(t, []string{"generation 3: 3 to insert, 0 to replace, 0 to delete", "generation 2: 2 to insert, 0 to replace, 0 to delete",
		"generation 3: 1 to insert, 0 to replace, 0 to delete"}, plans)
}

// A service is started again with a wrong count. The stored shape stays in
// force, at every start, until the file is right.
func TestGuardAtTheStart(t *testing.T) {
	for _, generation := range []uint64{0, 2} {
		fake, store := fakebackend.New(fakebackend.Config{}), &fakebackend.Store{}
		config := provisioning.ControllerConfig{Shape: stShape(1, 3, "a"), Store: store}
		gdRun(t, fake, config)
		for range 2 {
			config.Shape = stShape(generation, 0, "a")
			c, plans, _ := gdRun(t, fake, config)
			require.Len(t, *plans, 1)
			require.ErrorIs(t, c.Status().NotInForce, errTooMany)
			require.ErrorIs(t, c.Status().NotInForce, provisioning.ErrGuard)
			require.EqualValues(t, 1, c.Status().Generation)
			require.Equal(t, 3, fake.LiveTotal())
		}
		config.Shape = stShape(generation, 2, "a")
		c, _, _ := gdRun(t, fake, config)
		require.NoError(t, c.Status().NotInForce)
		require.Equal(t, 2, fake.LiveTotal())
	}
}
