package deploys

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/members"
)

func TestASetupThatHangsCostsItsMachineAndNotTheTask(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("download", takes(1000*time.Hour))
		w.define("train", takes(time.Hour))
		job := group(1, "train", members.Group{Task: &members.Task{MaxDuration: 24 * time.Hour}})
		job.Members.Program.Setup, job.Members.Program.Health = []string{"download"}, nil
		w.apply(groups{"job": job})
		hung := w.awaitStart("download", 1, time.Hour)
		w.define("download", takes(time.Minute))
		require.NotEqual(t, hung.Key, w.awaitStart("train", 1, time.Hour).Key)
		require.Empty(t, members.ResultOf(w.wait(), "job").Failure)
	})
}

// The new change command fails on the old members until their data has been copied, and so keeps the next one from leaving.
func TestAnOldChangeCommandDoesNotOverruleTheNewOne(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("lax", succeeds)
		w.define("strict", func(_ context.Context, p *process) bool { return p.Spec.Shape.Image == "new" })
		on := func(image, change string) groups {
			g := group(3, "v1", clusterworld.Quorum)
			g.Machines.Shape.Image, g.Members.Program.Change = image, []string{change}
			return groups{"db": g}
		}
		w.settle(on("old", "lax"))
		founders := w.started("v1")
		w.apply(on("new", "strict"))
		time.Sleep(time.Hour)
		require.NotEmpty(t, w.started("strict"))
		erased := 0
		for _, p := range founders {
			erased += w.Cloud.Destroyed(p.Key.Node)
		}
		require.LessOrEqual(t, erased, 1)
	})
}
