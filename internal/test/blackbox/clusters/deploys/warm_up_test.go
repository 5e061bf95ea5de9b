// This file tests the remedy of the changelog for a program whose check flaps while it warms up.

package deploys

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// warmsUpFitfully returns a server that passes its check for 15 seconds in each of its first 16 minutes, and always after that.
func (w *world) warmsUpFitfully() command {
	return func(ctx context.Context, p *process) bool {
		defer w.serving.Delete(p.Key)
		for range 16 {
			w.serving.Store(p.Key, true)
			takes(15*time.Second)(ctx, p)
			w.serving.Delete(p.Key)
			takes(45*time.Second)(ctx, p)
		}
		w.serving.Store(p.Key, true)
		return hangs(ctx, p)
	}
}

// The check fails for 12 minutes in all, which is more than the default tolerance of 10.
func TestAFitfulWarmUpBeyondTheToleranceCallsAPerson(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("v2", w.warmsUpFitfully())
		w.settle(groups{"db": servers(2, "v1")})
		w.apply(groups{"db": servers(2, "v2")})
		w.requireCall("does not work")
		require.Len(t, w.started("v2"), 1)
	})
}

// The tolerance may come with the deploy that needs it, and replaces no machine.
func TestAHigherToleranceLetsADeployOutlastAFitfulWarmUp(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("v2", w.warmsUpFitfully())
		w.settle(groups{"db": servers(2, "v1")})
		patient := servers(2, "v2")
		patient.Machines.Health.ToleranceSeconds = 20 * 60
		w.apply(groups{"db": patient})
		w.wait()
		require.Len(t, w.started("v2"), 2)
		require.Zero(t, w.Cloud.Destroyed("db-0")+w.Cloud.Destroyed("db-1"))
	})
}
