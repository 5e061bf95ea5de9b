package deploys

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/test/clusterworld"
)

// patchWithin gives a new image to twelve databases of one member, whose successors need three minutes, within a quota
// that has this many machines to spare.
func (w *world) patchWithin(spare int) {
	const count = 12
	w.define("db", w.warmsUp(3*time.Minute))
	w.define("leave", succeeds)
	db := group(1, "db", clusterworld.Quorum)
	db.Members.Switchover = true
	db.Members.Leave = []string{"leave"}
	for i := range count {
		require.NoError(w.T, w.Put(fmt.Sprint("c", i), clusters.Groups{"db": db}))
	}
	time.Sleep(15 * time.Minute)
	require.Equal(w.T, map[condition.State]int{condition.Ready: count}, w.countStates())
	w.Cloud.SetQuota(count + spare)
	db.Machines.Shape.Image = "patched"
	for i := range count {
		require.NoError(w.T, w.Put(fmt.Sprint("c", i), clusters.Groups{"db": db}))
	}
}

func (w *world) countStates() map[condition.State]int {
	counts := make(map[condition.State]int)
	for _, c := range w.Conditions() {
		counts[c.State]++
	}
	return counts
}

func TestADatabaseThatWaitsForItsTurnWithinAQuotaIsNotStalled(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.patchWithin(2)
		began := time.Now()
		for time.Sleep(time.Minute); w.countStates()[condition.Progressing] > 0; time.Sleep(30 * time.Second) {
			require.Zero(t, w.countStates()[condition.Stalled], "after %v: %v", time.Since(began), w.Conditions())
			require.Less(t, time.Since(began), 3*time.Hour)
		}
		assert.Equal(t, map[condition.State]int{condition.Ready: 12}, w.countStates())
		assert.Greater(t, time.Since(began), 20*time.Minute)
	})
}

func TestAQuotaThatGivesNobodyATurnStallsEachDatabase(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.patchWithin(0)
		time.Sleep(12 * time.Minute)
		assert.Equal(t, map[condition.State]int{condition.Stalled: 12}, w.countStates())
	})
}
