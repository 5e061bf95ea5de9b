package members

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members/internal/machine"
)

func (w *world) inOwnDirectory() int { return w.count(func(p *program) bool { return p.OwnDirectory }) }

// moveToHome leaves a group as the releases without $PHONEHOME/work did: its commands run in $PHONEHOME, and its memo
// says nothing about that. The service has to restart next.
func (w *world) moveToHome(id provisioning.NodeGroupID) {
	memo := provisioning.Record{Key: "members/" + string(id) + "/state", Value: []byte(`{"wasUp":true}`)}
	require.NoError(w.t, w.c.SetMemos(w.t.Context(), memo))
	w.stop()
	for _, p := range w.live() {
		w.set(func() { p.OwnDirectory = false })
	}
}

func TestAGroupThatExistsMovesOnlyWithANewSpec(t *testing.T) {
	for g, want := range map[*storyGroup]struct{ redactors, moved int }{new(needing("app", 3)): {1, 3}, new(quorumOf(3)): {0, 0}} {
		play(t, func(w *world) {
			w.start()
			w.until(10*minute, w.hasReplaced(3, 3))
			w.pass(minute)
			w.moveToHome(g.id)
			w.restart()
			w.pass(minute)
			require.Equal(t, 3, w.starts())

			w.restart() // the choice is stored
			w.pass(minute)
			w.retireAll(g.id)
			w.until(60*minute, w.hasReplaced(6+want.redactors, 3))
			assert.Zero(t, w.inOwnDirectory())

			w.setImage(g.id, "v2")
			w.until(60*minute, func() bool {
				return len(w.live()) == 3 && w.count(func(p *program) bool { return p.image == "v2" && p.works() }) == 3
			})
			assert.Equal(t, want.moved, w.inOwnDirectory())
		}, *g)
	}
}

func TestANewGroupStaysInItsOwnDirectory(t *testing.T) {
	play(t, func(w *world) {
		w.start()
		w.until(10*minute, w.hasReplaced(3, 3))
		w.restart()
		w.pass(minute)
		w.retire("q-0")
		w.until(60*minute, w.hasReplaced(4, 3))
		assert.Equal(t, 3, w.inOwnDirectory())
	}, quorumOf(3))
}

func TestAStatusNamesItsSignal(t *testing.T) {
	assert.Equal(t, "status 137 (killed by SIGKILL, often for lack of memory)", machine.DescribeStatus(137))
	assert.Equal(t, "status 9", machine.DescribeStatus(9))
	assert.Equal(t, "status 255", machine.DescribeStatus(255))
}
