package upkeep_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
)

// fewestRunning returns the lowest number of commands of a group that have run just after one has stopped.
func (w *world) fewestRunning(id groupID) int {
	all := w.runsOf(id)
	fewest := len(all)
	for _, stop := range all {
		running := 0
		for _, r := range all {
			if !r.began.After(stop.ended) && (r.ended.IsZero() || r.ended.After(stop.ended)) {
				running++
			}
		}
		if !stop.ended.IsZero() {
			fewest = min(fewest, running)
		}
	}
	return fewest
}

func TestAQuorumWithoutLeaveRentsFirstAndRepairsItself(t *testing.T) {
	play(t, func(w *world) {
		w.reach(groups{"cp": ofKind("switchover", 3, "v1")})
		w.reach(groups{"cp": ofKind("switchover", 3, "v2")})
		require.Equal(t, 3, w.fewestRunning("cp"))

		time.Sleep(20 * time.Minute)
		dead := w.keys("cp")[1]
		w.Machines.PowerOff(dead)
		time.Sleep(20 * time.Minute)
		require.Zero(t, w.live(dead))
		require.Equal(t, condition.Ready, w.now().Condition.State, w.now().Condition.Message)

		err := w.Put(name, groups{"cp": ofKind("switchover", 2, "v2")})
		require.ErrorIs(t, err, provisioning.ErrInvalidConfig)
		require.ErrorContains(t, err, "needs a leave command")
	})
}

func TestAQuorumWithoutLeaveReplacesADeadMemberAtAFullQuota(t *testing.T) {
	playEach(t, []string{"quorum", "switchover"}, func(w *world, kind string) {
		w.reach(groups{"db": ofKind(kind, 3, "v1")})
		w.Cloud.SetQuota(3)
		w.Machines.PowerOff(w.keys("db")[1])
		time.Sleep(90 * time.Minute)
		require.Equal(w.T, "v1 v1 v1", w.images("db"))
	})
}
