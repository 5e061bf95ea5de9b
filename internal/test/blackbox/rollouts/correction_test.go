// This file tests which spec a repair gets while an earlier deploy still holds the slot of the canary.

package rollouts_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/jobworld"
)

// Every machine freezes after five minutes, and the first attempt to fix that does not help. The brake takes this for an
// outage, so it keeps the frozen stand-in, and replaces one other node at a time. That node has to try the second fix.
func TestAFixReachesAGroupWhoseStandInIsFrozenToo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := jobworld.New(t, jobworld.Options{})
		w.Group.Count, w.Group.Health.ToleranceSeconds = size, 600
		isFixed := func(h *jobworld.Host) bool { return h.Image == "fixed" }
		run := func(d time.Duration) {
			for range d / time.Minute {
				w.Run(time.Minute)
				for _, h := range w.Live() {
					w.Do(func() { h.Cut = !isFixed(h) && time.Since(h.RentedAt) >= 5*time.Minute })
				}
			}
		}
		w.Start()
		run(10 * time.Minute)
		w.SetImage("no better")
		run(10 * time.Minute)
		require.Equal(t, size+1, count(w.Live(), func(h *jobworld.Host) bool { return h.Cut }), "frozen machines")

		w.SetImage("fixed")
		run(10 * time.Hour)
		require.Equal(t, size, count(w.Live(), isFixed), w.Controller().ExplainCluster())
		require.Len(t, w.Live(), size)
		require.Equal(t, size+1, w.Rented()-count(w.Hosts, isFixed), "machines with a bad image")
	})
}

// Here the old image works, so a repair must not risk the new one.
func TestARepairKeepsTheWorkingSpecBesideAFrozenStandIn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := jobworld.New(t, jobworld.Options{})
		w.Group.Count, w.Group.Health.ToleranceSeconds, w.Group.Rollout.MinReadySeconds = size, 3600, 600
		w.Start()
		w.Run(time.Hour)
		old := w.Live()[0]
		w.SetImage("freezing")
		w.Run(5 * time.Minute)
		standIn := w.Hosts[size]
		w.Do(func() { standIn.Cut = true })
		w.Run(4 * time.Minute)
		w.SetImage("untried")
		_, err := w.Controller().Replace(old.Key.Node, "its disk is slow")
		require.NoError(t, err)
		w.Run(20 * time.Minute)

		require.True(t, w.Exists(standIn))
		require.Equal(t, size+2, w.Rented())
		require.Equal(t, old.Image, w.Hosts[size+1].Image)
	})
}
