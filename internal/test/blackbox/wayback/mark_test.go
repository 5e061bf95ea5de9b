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
		"plain":       func(w *world) { w.groups = []members.Group{{ID: "db"}, w.groups[1]} },
		"only needed": func(w *world) { w.groups = w.groups[1:] },
		"no tenant":   func(w *world) { w.groups = []members.Group{{ID: "app"}} },
		"task":        func(w *world) { w.groups = []members.Group{{ID: "db", Task: &members.Task{}}, {ID: "app"}} },
		"gang":        func(w *world) { w.groups = []members.Group{{ID: "db", Membership: members.Gang}, w.groups[1]} },
	} {
		t.Run(name, func(t *testing.T) {
			play(t, 3, func(w *world) {
				groups := w.groups
				edit(w)
				w.reload()
				w.pass(minute)
				w.each("db", switchOff)
				for range 2 {
					w.pass(25 * minute)
					require.Zero(w.t, w.erased(), w.String())
					w.reload()
				}
				w.groups = groups
				w.reload()
				w.each("db", switchOn)
				w.pass(20 * minute)
				w.expectWell(3, 0)
			})
		})
	}
}

// A change command removes each member that its list lacks.
func TestAFormerQuorumKeepsItsList(t *testing.T) {
	play(t, 3, func(w *world) {
		before := w.live("db")[0].list
		require.NotEmpty(w.t, before)
		w.groups[0] = members.Group{ID: "db"}
		w.reload()
		w.pass(3 * minute)
		require.Equal(w.t, before, w.live("db")[0].list)
	})
}

func TestTheMarkEndsWithItsMachine(t *testing.T) {
	play(t, 1, func(w *world) {
		w.groups[0], w.db().Shape.Image = members.Group{ID: "db"}, "v2"
		w.reload()
		w.pass(20 * minute)
		_, red := w.status()
		require.True(w.t, red && w.erased() == 0, w.String())
		w.c.Lost(w.live("db")[0].key.Token(), "on purpose")
		w.pass(5 * minute)
		successor := w.live("db")[0]
		w.db().Shape.Image = "v3"
		w.reload()
		w.pass(10 * minute)
		require.True(w.t, successor.gone, w.String())
	})
}

func TestAnOrphanStaysAlthoughTheShapeLacksItsGroup(t *testing.T) {
	play(t, 1, func(w *world) {
		groups, specs := w.groups, w.config.Shape.Groups
		w.groups, w.config.Shape.Groups = []members.Group{{ID: "app", Edition: 3}}, specs[1:]
		w.loseStore()
		w.pass(70 * minute)
		w.expectAdvice("give each of them up")
		w.groups, w.config.Shape.Groups = groups, specs
		w.reload()
		w.pass(15 * minute)
		w.expectWell(1, 0)
	})
}

func TestACountOfZeroErasesNothing(t *testing.T) {
	bothSizes(t, func(w *world, count int) {
		w.db().Count, w.groups[0].Retained = 0, true
		for _, w.groups[0].Edition = range []int{3, 2} { // a lower edition takes no protection away
			w.reload()
			w.pass(10 * minute)
			w.expectAdvice("db")
		}
		w.db().Count = count
		w.reload()
		w.pass(minute)
		w.expectWell(count, 0)
		require.Zero(w.t, w.appDown)
	})
}

// The process that sees the loss of the store has no slot for the quorum, and the next one does not pause.
func TestAQuorumThatIsPutBackRightAfterALostStoreFoundsNothing(t *testing.T) {
	for name, slip := range map[string]func(*world){
		"missing": func(w *world) {
			w.groups, w.config.Shape.Groups = []members.Group{{ID: "app", Edition: 3}}, w.config.Shape.Groups[1:]
		},
		"count 0": func(w *world) { w.db().Count = 0 },
	} {
		t.Run(name, func(t *testing.T) {
			play(t, 1, func(w *world) {
				groups, specs := w.groups, slices.Clone(w.config.Shape.Groups)
				slip(w)
				w.config.Store = new(fakebackend.Store)
				for range 2 {
					w.reload()
					w.pass(10 * second)
					w.press("resume")
				}
				w.groups, w.config.Shape.Groups = groups, specs
				w.reload()
				w.pass(20 * minute)
				w.expectWell(1, 0)
			})
		})
	}
}
