package provisioning_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// Whichever calls fail, and whenever the count changes, the provider ends up with exactly the
// desired machines. README.md shows this test.
func TestProp_NoMachineLeaks(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		rapid.SyncTest(t, func(t *rapid.T) { // virtual time
			ctx, cancel := context.WithTimeout(t.Context(), 24*time.Hour)
			defer cancel()
			faults := fakebackend.Random(rapid.Uint64().Draw(t, "seed"), 0.2) // in a fifth of the calls
			cloud := fakebackend.New(fakebackend.Config{OnCall: faults})
			shape := provisioning.ClusterShape{RunID: "test", Groups: []provisioning.NodeGroupSpec{{GroupID: "worker"}}}
			controller, err := provisioning.NewController(provisioning.ControllerConfig{Backend: cloud, Shape: shape})
			require.NoError(t, err)
			go cloud.Run(ctx) // advances its clock, so that slow calls end
			go controller.Run(ctx)

			for _, count := range rapid.SliceOfN(rapid.IntRange(0, 5), 1, 4).Draw(t, "counts") {
				shape.Groups[0].Count = count
				require.NoError(t, controller.UpdateDesired(ctx, shape))
				time.Sleep(time.Duration(rapid.IntRange(0, 60).Draw(t, "seconds")) * time.Second)
			}
			require.NoError(t, controller.WaitConverged(ctx, 0))
			require.Equal(t, shape.Groups[0].Count, cloud.LiveTotal())

			require.NoError(t, controller.Teardown(ctx))
			require.Zero(t, cloud.LiveTotal())
		})
	})
}
