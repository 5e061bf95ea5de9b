// This file has the Specs that a manager refuses.

package switchover_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/internal/test/verify"
)

func withoutSwitchover(count int, image string) clusters.Groups {
	g := spec(count, image)["db"]
	g.Members.Switchover = false
	return clusters.Groups{"db": g}
}

// refuses requires a typed error about a field, and that the stored Spec stays as it is.
func (w *world) refuses(groups clusters.Groups, field, problem string) {
	w.T.Helper()
	before := w.cluster("a").Spec
	err := w.Put("a", groups)
	require.ErrorIs(w.T, err, provisioning.ErrInvalidConfig)
	assert.ErrorContains(w.T, err, problem)
	if setting, ok := errors.AsType[*provisioning.SettingError](err); assert.True(w.T, ok, err) {
		assert.Equal(w.T, field, setting.Field)
	}
	assert.Equal(w.T, before, w.cluster("a").Spec)
}

func TestAWrongSpecChangesNothing(t *testing.T) {
	play(t, "a single database", 1, func(t *testing.T, w *world) {
		edited := func(edit func(*clusters.Group)) clusters.Groups {
			g := spec(1, "v2")["db"]
			edit(&g)
			return clusters.Groups{"db": spec(1, "v1")["db"], "other": g}
		}
		w.refuses(edited(func(g *clusters.Group) { g.Members.Leave = nil }), "Switchover", "needs a leave command")
		w.refuses(edited(func(g *clusters.Group) { g.Members.Membership = "" }), "Switchover", "is only for a quorum")
		err := w.Put("a", edited(func(g *clusters.Group) { g.Machines.Rollout.MaxUnavailable = 1 }))
		assert.ErrorIs(t, err, provisioning.ErrInvalidConfig)
		assert.ErrorContains(t, err, "is not possible with switchover")
		w.run(time.Minute)
		assert.Len(t, w.db("a").servers, 1)
	})
}

func TestSwitchoverCannotBeTurnedOffInTheMiddle(t *testing.T) {
	verify.Slow(t)
	for _, at := range steps {
		play(t, string(at), 1, func(t *testing.T, w *world) {
			w.put(1, "v2")
			_, successor := w.advanceTo(at)
			for _, image := range []string{"v1", "v2"} {
				w.refuses(withoutSwitchover(1, image), "Members.Switchover", "while a member is being replaced")
			}
			w.reachUnattended(1, "v2")
			assert.Equal(t, []key{successor.key}, w.listedUp())
		})
	}
}

func TestTheRefusalNamesTheWayOut(t *testing.T) {
	verify.Slow(t)
	for _, count := range []int{1, 2} {
		play(t, fmt.Sprint("count ", count), count, func(t *testing.T, w *world) {
			drain := func(s *server) {
				require.NoError(t, w.cluster("a").Controller.Retire(w.Process, s.key, "drain"))
				w.run(time.Minute)
				w.reachUnattended(count, "v1")
			}
			drain(w.living("a")[0])
			beyond := w.living("a")[count-1]
			w.refuses(withoutSwitchover(count, "v1"), "Members.Switchover", fmt.Sprintf("drain db-%d without force", count))
			drain(beyond)
			stay := w.living("a")
			require.NoError(t, w.Put("a", withoutSwitchover(count, "v1")))
			w.run(15 * time.Minute)
			w.reachUnattended(count, "v1")
			assert.Equal(t, stay, w.living("a"))
			for _, record := range w.Backup() {
				assert.NotContains(t, strings.ToLower(string(record.Value)), "switchover", "an earlier release would refuse %s", record.Key)
			}
		})
	}
}
