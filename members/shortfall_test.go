package members

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/verify"
)

// The survivors of a database that has lost most of its disks may pass their checks, but they cannot admit a new member.
func TestAQuorumThatCannotBeRefilledNeedsAPerson(t *testing.T) {
	verify.Slow(t)
	for _, lost := range []int{3, 5} {
		play(t, func(w *world) {
			w.settle()
			gone := w.live()[:lost]
			w.set(func() { w.catchUp = 100 * hour })
			for _, p := range w.live()[lost:] {
				w.set(func() { p.StartedAt = p.StartedAt.Add(-w.catchUp) })
			}
			w.switchOff(gone...)
			for _, p := range gone {
				w.Remove(p.key.Node)
			}
			w.until(40*minute, func() bool { return w.rented == 5+lost })
			w.pass(5 * minute)
			assert.False(w.t, Concerns(w.c, "q")[0].NeedsPerson, "the successors get their time")

			w.pass(30 * minute)
			first := Concerns(w.c, "q")[0]
			require.True(w.t, first.NeedsPerson, first.Text)
			assert.Contains(w.t, first.Text, "no new member has caught up")
		}, quorumOf(5))
	}
}

// A database may still count a member that is gone, and so lack its majority although two of three members are up.
func TestAQuorumThatCannotApplyItsListNeedsAPerson(t *testing.T) {
	play(t, func(w *world) {
		w.settle()
		members := w.live()
		w.set(func() { members[0].FailsChange, members[1].FailsChange = true, true })
		w.switchOff(members[2])
		w.c.Lost(members[3].key.Token(), "it is given up")
		w.pass(40 * minute)

		all := Concerns(w.c, "q")
		require.True(w.t, all[0].NeedsPerson, all[0].Text)
		assert.Contains(w.t, all[0].Text, "the change command of q-0 has not succeeded")
		assert.Contains(w.t, all[0].Text, "Switch on or reboot q-2")
	}, quorumOf(4))
}
