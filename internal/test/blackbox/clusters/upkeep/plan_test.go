package upkeep_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/clusters"
)

func TestAPlanAnnouncesTheRestartForNewAddresses(t *testing.T) {
	playEach(t, []string{"new image", "new image with switchover", "change command", "more members"}, func(w *world, change string) {
		workers := servers(3, "v1", "cp")
		was, next := quorum(3, "v1"), quorum(3, "v2")
		var restarts []groupID
		switch change {
		case "new image":
			restarts = []groupID{"w"}
		case "new image with switchover":
			restarts = []groupID{"w"}
			was, next = ofKind("switchover", 3, "v1"), ofKind("switchover", 3, "v2")
		case "change command":
			workers.Members.Program.Change = []string{"true"}
			was, next = ofKind("switchover", 3, "v1"), ofKind("switchover", 3, "v2")
		case "more members":
			next = quorum(5, "v1")
		}
		w.reach(groups{"cp": was, "w": workers})
		all := groups{"cp": next, "w": workers}
		plan, err := w.Plan(w.Process, name, clusters.Spec{Groups: all})
		require.NoError(w.T, err)
		require.Equal(w.T, restarts, plan.Restarts)
		w.reach(all)
		require.Equal(w.T, restarts != nil, w.stops("w") > 0)
	})
}
