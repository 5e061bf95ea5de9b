//go:build proof

// This file tests that data belongs to the machine, whatever a later program says about its group.

package wayback

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members"
)

func TestTheMarkOutlastsEachEdit(t *testing.T) {
	for name, edit := range map[string]func(*world){
		"plain":       func(w *world) { w.Groups = []members.Group{{ID: "db"}, w.Groups[1]} },
		"only needed": func(w *world) { w.Groups = w.Groups[1:] },
		"no tenant":   func(w *world) { w.Groups = []members.Group{{ID: "app"}} },
		"task": func(w *world) {
			w.Groups = []members.Group{{ID: "db", Task: &members.Task{MaxDuration: -1}}, {ID: "app"}}
		},
		"gang": func(w *world) { w.Groups = []members.Group{{ID: "db", Membership: members.Gang}, w.Groups[1]} },
	} {
		t.Run(name, func(t *testing.T) {
			play(t, 3, func(w *world) {
				groups := w.Groups
				edit(w)
				w.Restart()
				w.Pass(minute)
				w.Each("db", switchOff)
				for range 2 {
					w.Pass(25 * minute)
					require.Zero(w.T, w.erased(), w.String())
					w.Restart()
				}
				w.Groups = groups
				w.Restart()
				w.Each("db", switchOn)
				w.Pass(20 * minute)
				w.expectWell(3, 0)
			})
		})
	}
}

// A change command removes each member that its list lacks.
func TestAFormerQuorumKeepsItsList(t *testing.T) {
	play(t, 3, func(w *world) {
		before := w.Live("db")[0].List
		require.NotEmpty(w.T, before)
		w.Groups[0] = members.Group{ID: "db"}
		w.Restart()
		w.Pass(3 * minute)
		require.Equal(w.T, before, w.Live("db")[0].List)
	})
}

func TestTheMarkEndsWithItsMachine(t *testing.T) {
	play(t, 1, func(w *world) {
		w.Groups[0], w.db().Shape.Image = members.Group{ID: "db"}, "v2"
		w.Restart()
		w.Pass(20 * minute)
		_, red := w.status()
		require.True(w.T, red && w.erased() == 0, w.String())
		w.Controller.Lost(w.Live("db")[0].Key.Token(), "on purpose")
		w.Pass(5 * minute)
		successor := w.Live("db")[0]
		w.db().Shape.Image = "v3"
		w.Restart()
		w.Pass(10 * minute)
		require.True(w.T, successor.IsGone(), w.String())
	})
}

func TestAnOrphanStaysAlthoughTheShapeLacksItsGroup(t *testing.T) {
	play(t, 1, func(w *world) {
		groups, specs := w.Groups, w.Config.Shape.Groups
		w.Groups, w.Config.Shape.Groups = []members.Group{{ID: "app"}}, specs[1:]
		w.loseStore()
		w.Pass(70 * minute)
		w.expectAdvice("destroy them with their disks")
		w.Groups, w.Config.Shape.Groups = groups, specs
		w.Restart()
		w.Pass(15 * minute)
		w.expectWell(1, 0)
	})
}

func TestACountOfZeroErasesNothing(t *testing.T) {
	bothSizes(t, func(w *world, count int) {
		w.db().Count = 0
		for range 2 {
			w.Restart()
			w.Pass(10 * minute)
			w.expectAdvice("db")
		}
		w.db().Count = count
		w.Restart()
		w.Pass(minute)
		w.expectWell(count, 0)
		require.Zero(w.T, w.appDown)
	})
}

// The process that sees the loss of the store has no slot for the quorum, and the next one does not pause.
func TestAQuorumThatIsPutBackRightAfterALostStoreFoundsNothing(t *testing.T) {
	for name, slip := range map[string]func(*world){
		"missing": func(w *world) {
			w.Groups, w.Config.Shape.Groups = []members.Group{{ID: "app"}}, w.Config.Shape.Groups[1:]
		},
		"count 0": func(w *world) { w.db().Count = 0 },
	} {
		t.Run(name, func(t *testing.T) {
			play(t, 1, func(w *world) {
				groups, specs := w.Groups, slices.Clone(w.Config.Shape.Groups)
				slip(w)
				w.Config.Store = new(fakebackend.Store)
				for range 2 {
					w.Restart()
					w.Pass(10 * second)
					w.press("resume")
				}
				w.Groups, w.Config.Shape.Groups = groups, specs
				w.Restart()
				w.Pass(20 * minute)
				w.expectWell(1, 0)
			})
		})
	}
}
