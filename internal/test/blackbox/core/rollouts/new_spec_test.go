// This file tests that pools and scalers agree with the controller on which machines have a new spec.

package rollouts_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/pool"
)

// docs/jobs.md says that offline agents "stay for an hour, unless their image is new". So a deploy must not change
// what happens to machines with the old spec.
func TestADeployDoesNotPutMachinesWithTheOldSpecOnTrial(t *testing.T) {
	verify.Slow(t)
	for name, deploys := range map[string]bool{"without a deploy": false, "during a deploy": true} {
		t.Run(name, func(t *testing.T) {
			inEachCell(t, []kind{{name: "scaler", scaler: &agents.Config{Max: 10, Warm: 10}}}, func(t *testing.T, w *cell) {
				w.Config.Retry, w.Group.Health = provisioning.RetryPolicy{}, provisioning.Health{}
				boots := w.failNew(provisioning.StartBootstrap, fakebackend.NoJoin())
				w.Start()
				w.Run(5 * time.Minute)
				old := w.Live()
				require.Len(t, old, 10)
				if deploys { // its canary is still booting when the test ends
					w.deploy()
				}
				w.Run(time.Minute)
				require.Equal(t, deploys, boots() > 0)

				for _, h := range old[:9] {
					h.Hung = true
				}
				w.Run(8 * time.Minute)
				assert.Equal(t, 10, count(old, w.Exists), "machines with the old spec that are left")
			})
		})
	}
}

// A scaler cannot stop a stand-in that it keeps, because that is enrolled. In a full group it is the only
// machine with the new spec. If it made room for the reserve, the rollout would begin anew.
func TestAFullReserveRollsOutWithoutRentingInALoop(t *testing.T) {
	verify.Slow(t)
	inEachCell(t, []kind{
		{name: "pool", pool: &pool.Config{Max: size, Reserve: size, IdleTime: time.Minute}, stopped: size},
		{name: "scaler", scaler: &agents.Config{Max: size, Reserve: size, IdleTime: time.Minute}, stopped: size},
	}, func(t *testing.T, w *cell) {
		w.Group.Capacity.KeepStandIns, w.Group.Health = true, provisioning.Health{}
		w.Start()
		w.Run(20 * time.Minute)
		require.Equal(t, size, w.Stats().Stopped)
		w.deploy()
		w.Run(40 * time.Minute)
		assert.LessOrEqual(t, w.rentals(), 3*size, "machines that were rented to replace four")
		assert.Equal(t, size, w.Status().Ready, "nodes with the new spec")
		assert.Equal(t, size, count(w.Live(), w.isNew), "machines with the new spec")
	})
}
