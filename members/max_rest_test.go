package members

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

func TestAMisplacedMaxRestIsRefused(t *testing.T) {
	for _, c := range []struct {
		field string
		group Group
	}{
		{"MaxRest", Group{ID: "g", Membership: Gang, MaxRest: -1}},
		{"MaxRest", Group{ID: "g", MaxRest: minute}},
	} {
		_, err := New(c.group)
		var refused *provisioning.SettingError
		require.ErrorAs(t, err, &refused)
		assert.Equal(t, c.field, refused.Field)
	}
}

func TestMaxRestAlsoShortensARestThatHasBegun(t *testing.T) {
	play(t, func(w *world) {
		w.answerCalls(provisioning.CreateLease, "g-3", fakebackend.OutOfCapacity())
		w.start()
		w.pass(90 * minute)
		w.set(func() { w.outcome = nil })
		w.pass(8 * minute)
		require.Zero(t, w.LiveTotal())
		require.Contains(t, w.concern(), "maxRest")
		w.declare = func(g *Group) { g.MaxRest = 5 * minute }
		w.restart()
		w.until(3*minute, func() bool { return w.working() == 4 })
	}, gangOf(4))
}

func TestWithMaxRestAGangStartsSoonAfterAShortage(t *testing.T) {
	play(t, func(w *world) {
		w.declare = func(g *Group) { g.MaxRest = 5 * minute }
		w.answerCalls(provisioning.CreateLease, "g-3", fakebackend.OutOfCapacity())
		w.start()
		w.pass(90 * minute)
		require.Zero(t, w.working())
		w.set(func() { w.outcome = nil })
		w.until(7*minute, func() bool { return w.LiveTotal() == 4 })
	}, gangOf(4))
}
