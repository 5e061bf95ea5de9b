package wiring

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/service"
)

func (w *world) offer(groups ...provisioning.NodeGroupSpec) error {
	return w.controller.UpdateDesired(w.Context(), provisioning.ClusterShape{Groups: groups})
}

func eachKind(t *testing.T, story func(w *world, of func(count int) []members.Group)) {
	for name, g := range map[string]members.Group{"gang": {Membership: members.Gang}, "shares": {Task: &members.Task{MaxDuration: -1}},
		"gang task": {Membership: members.Gang, Task: &members.Task{MaxDuration: -1}}, "sidecar": {Sidecar: true}} {
		t.Run(name, func(t *testing.T) {
			play(t, func(w *world) {
				story(w, func(count int) []members.Group {
					web := members.Group{ID: "web"}
					if g.ID, g.Count = "train", count; g.Sidecar {
						web.Needs = []provisioning.NodeGroupID{"train"}
					}
					return []members.Group{g, web}
				})
			})
		})
	}
}

var web = group("web", 1, "v1")

// The tests with Released in their names have the habits of programs for 8c218144.
func TestReleasedLaterShapesWithACountOfZero(t *testing.T) {
	eachKind(t, func(w *world, of func(int) []members.Group) {
		must(w.T, w.start(w.config(web), of(4)...))
		for _, count := range []int{0, 0, 4} {
			must(w.T, w.offer(web, group("train", count, "v1")))
			w.settle(5)
		}
		must(w.T, w.start(w.config(group("web", 2, "v1")), of(4)...)) // a start has never listed the group
		w.settle(6)
		require.Zero(w.T, w.destroyed("train"))
	})
}

func TestReleasedWayOfProvisiond(t *testing.T) {
	eachKind(t, func(w *world, of func(int) []members.Group) {
		for _, size := range []int{4, 2, 0, 3} {
			must(w.T, w.start(w.config(), of(size)...))
			must(w.T, w.offer(web, group("train", 0, "v1")))
			w.settle(1 + size)
		}
	})
}

func TestReleasedCountsInTheStartingShape(t *testing.T) {
	eachKind(t, func(w *world, of func(int) []members.Group) {
		for _, size := range []int{4, 2, 0, 3} {
			must(w.T, w.start(w.config(web, group("train", size, "v1")), of(0)...))
			w.settle(1 + size)
		}
	})
}

func TestTheSizeIsStoredGuardedAndAwaited(t *testing.T) {
	eachKind(t, func(w *world, of func(int) []members.Group) {
		for _, size := range []int{2, 6} {
			must(w.T, w.start(w.config(web, group("train", size, "v1")), of(0)...))
			must(w.T, w.controller.WaitConverged(w.Context(), 0))
			require.Equal(w.T, 1+size, w.provider.LiveTotal())
		}
		destroyed := w.destroyed("train")
		require.ErrorContains(w.T, w.offer(web, group("train", 3, "v1")), "cannot become")
		require.ErrorContains(w.T, w.controller.Update(w.Context(), func(s *provisioning.ClusterShape) { _ = s.Release("train-1") }), "cannot become")
		for count, config := range []provisioning.ControllerConfig{w.config(web, group("train", 1, "v1")), w.config(), w.config(web)} {
			config.Guard = func(provisioning.UpdatePlan) error { return errors.New("frozen") }
			must(w.T, w.start(config, of(count)...))
			w.settle(7)
			require.ErrorIs(w.T, w.controller.Status().NotInForce, provisioning.ErrGuard)
		}
		must(w.T, w.start(w.config(), of(0)...))
		time.Sleep(time.Minute)
		require.Equal(w.T, destroyed, w.destroyed("train"))
		must(w.T, w.start(w.config(web), of(6)...))
		w.settle(1)
		plan, err := w.controller.PlanUpdate(w.config(web, group("train", 0, "v1")).Shape)
		must(w.T, err)
		require.Len(w.T, plan.Inserts, 6)
	})
}

func TestEachOrderOfTheWiringGivesTheSameShape(t *testing.T) {
	var want provisioning.GroupSpecs
	for _, order := range []string{"dks", "dsk", "kds", "ksd", "sdk", "skd"} {
		play(t, func(w *world) {
			config := w.config(group("db", 3, "v1"), group("head", 1, "v1"), group("train", 2, "v1"), web)
			given := config.Shape.Groups
			config.Defaults = nil
			for _, step := range order {
				switch step {
				case 'd':
					config.Defaults = service.SafeGroup
				case 'k':
					config = w.keeper(quorum, gang(0), members.Group{ID: "web", Needs: []provisioning.NodeGroupID{"head"}}).Configure(config)
				case 's':
					config = service.Safe(config)
				}
			}
			must(w.T, w.run(config))
			if want == nil {
				want = w.controller.Shape().Groups
			}
			require.Equal(w.T, want, w.controller.Shape().Groups, order)
			must(w.T, w.offer(given...))
			require.Equal(w.T, want, w.controller.Shape().Groups, order)
		})
	}
}

func TestFieldsMayBeSetAfterTheKeeper(t *testing.T) {
	play(t, func(w *world) {
		late := w.config(group("db", 1, "v1"), group("train", 2, "v1"))
		config := w.keeper(quorum, gang(0)).Configure(provisioning.ControllerConfig{})
		config.Backend, config.Store, config.Shape, config.Defaults = late.Backend, late.Store, late.Shape, late.Defaults
		config.Retry.DrainTimeout = -1
		must(w.T, w.run(config))
		w.settle(3)
		must(w.T, w.setImage("db", "v2"))
		w.settle(3)
		require.Zero(w.T, w.destroyed("db")+w.destroyed("train"))
	})
}

func TestAnUnsafeUpdateIsRefused(t *testing.T) {
	for field, change := range map[string]func(*provisioning.ClusterShape){
		"rollout.surge":       func(s *provisioning.ClusterShape) { s.Group("db").Rollout.Surge = 1 },
		"shape.interruptible": func(s *provisioning.ClusterShape) { s.Group("db").Shape.Interruptible = true },
		"count":               func(s *provisioning.ClusterShape) { s.Group("train").Count = 0 },
	} {
		play(t, func(w *world) {
			must(w.T, w.start(w.config(group("db", 1, "v1"), group("train", 2, "v1")), quorum, gang(0)))
			w.settle(3)
			err := w.controller.Update(w.Context(), change)
			w.settle(3)
			w.stop()
			require.Zero(w.T, w.destroyed("train"))
			require.ErrorContains(w.T, err, field)
		})
	}
}

// The stored shape wins at a start, and it may have been accepted under other rules. A pool has to go on renting beside it.
func TestAFlawOfTheStoredShapeBlocksOnlyChangesOfItsGroup(t *testing.T) {
	play(t, func(w *world) {
		db := group("db", 1, "v1")
		db.Rollout.MaxUnavailable = 1
		config := w.config(db, web)
		must(w.T, w.start(config))
		must(w.T, w.controller.Update(w.Context(), func(s *provisioning.ClusterShape) { s.Group("db").Shape.Interruptible = true }))
		w.settle(2)

		must(w.T, w.start(config, quorum))
		require.True(w.T, w.controller.Driver().ShapeOf("db").Group("db").Shape.Interruptible, "set-up")
		must(w.T, w.controller.Update(w.Context(), func(s *provisioning.ClusterShape) { s.Group("web").Count = 2 }))
		w.settle(3)
		require.ErrorContains(w.T, w.setImage("db", "v2"), "shape.interruptible")
		must(w.T, w.controller.Update(w.Context(), func(s *provisioning.ClusterShape) { s.Group("db").Shape.Interruptible = false }))
	})
}
