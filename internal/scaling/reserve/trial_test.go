package reserve_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/jobworld"
)

// No agent connects on the new machines. If the old ones proved their spec, they would be stopped without a try.
func TestABadSpecDoesNotReplaceAReserve(t *testing.T) {
	for field, change := range map[string]func(*p.NodeGroupSpec){
		"image":         func(g *p.NodeGroupSpec) { g.Shape.Image = "v2" },
		"instance type": func(g *p.NodeGroupSpec) { g.Shape.InstanceType = "tiny" },
		"zone":          func(g *p.NodeGroupSpec) { g.Shape.Zone = "isolated" },
		"user":          func(g *p.NodeGroupSpec) { g.Boot.SSHUser = "nobody" },
	} {
		t.Run(field, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, settings{scaler: true, max: 8, reserve: 4}, 1)
				w.Group.Rollout = p.Rollout{MaxUnavailable: 1, HaltAfter: 3}
				w.restart()
				time.Sleep(40 * time.Minute)
				require.Equal(t, 4, w.stats().Stopped)

				good := w.Live()[0].Spec
				isBad := func(h *jobworld.Host) bool {
					spec := h.Spec
					spec.Index, spec.Node, spec.SwarmJoin = good.Index, good.Node, good.SwarmJoin
					return !spec.Equal(good)
				}
				w.with(func() {
					w.OnUp = func(h *jobworld.Host) {
						if isBad(h) {
							h.Image = "mute"
						}
					}
				})
				w.Deploy(change)
				time.Sleep(time.Hour)
				assert.Positive(t, w.Status().Halted)
				assert.False(t, slices.ContainsFunc(w.Live(), isBad), "a machine with the bad spec is left")
				assert.Equal(t, 4, w.stats().Stopped)
				w.tearDown()
			})
		})
	}
}

// If the machines tried their agents one after the other, the last of 20 would run for 100 minutes.
func TestMachinesWaitForOnlyOneTrialOfTheirAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, settings{scaler: true, max: 5, reserve: 5}, 1)
		w.Group.Rollout.Surge, w.Group.Rollout.MaxUnavailable = 0, 5
		w.restart()
		time.Sleep(10 * time.Minute)
		w.deploy("mute")
		time.Sleep(3 * time.Minute)
		first, _ := w.census()
		count := func(is func(*jobworld.Host) bool) int {
			return jobworld.Read(w.World, func() int { return len(first) - len(slices.DeleteFunc(slices.Clone(first), is)) })
		}
		require.Len(t, first, 5)
		require.Equal(t, 1, count(func(h *jobworld.Host) bool { return h.Started }), "machines that are enrolled at once")
		time.Sleep(12 * time.Minute)
		assert.Equal(t, 5, count(func(h *jobworld.Host) bool { return !h.GoneAt.IsZero() }), "machines that were given up")
		w.tearDown()
	})
}
