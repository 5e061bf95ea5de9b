package hooks

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/test/verify"
)

func TestAnAccusedMachineIsReplaced(t *testing.T) {
	verify.Slow(t)
	each(t, []string{"plain", "quorum", "switchover"}, func(w *world, kind string) {
		s := w.serve()
		old := w.reach(ofKind(kind, 3))
		if kind == "switchover" { // No successor can come first.
			w.Cloud.SetQuota(3)
		}
		s.check.does.Store(new(func(context.Context) error {
			if s.check.calls.Load()%15 == 0 {
				return context.DeadlineExceeded
			}
			return nil
		}))
		s.accuse(old[1])
		time.Sleep(5 * time.Minute)
		require.Contains(w.t, w.now().Condition.Message, "its kubelet is not ready")
		w.until(25*time.Minute, func() bool { return w.live(old[1]) == 0 })
		w.ready()
		require.Equal(w.t, 2, w.live(old...))
	})
}

func TestAnAccusationEnds(t *testing.T) {
	verify.Slow(t)
	each(t, []string{"by a result", "by a result after a restart", "by errors", "by a pause"}, func(w *world, how string) {
		s := w.serve()
		old := w.reach(group(3))
		s.accuse(old[1])
		time.Sleep(7 * time.Minute)
		switch how {
		case "by errors":
			s.check.answer(errNotNow)
		case "by a pause":
			require.NoError(w.t, w.now().Controller.PauseAll(w.Process))
			time.Sleep(5 * time.Minute)
			s.accuse()
			require.NoError(w.t, w.now().Controller.Resume(w.Process))
		case "by a result after a restart":
			w.Start()
			fallthrough
		default:
			s.accuse()
		}
		time.Sleep(3 * time.Minute)
		require.Equal(w.t, condition.Ready, w.now().Condition.State, w.now().Condition.Message)
		time.Sleep(15 * time.Minute)
		require.Equal(w.t, old, w.keys())
	})
}

func TestACheckThatAccusesAllKeepsTheMajority(t *testing.T) {
	verify.Slow(t)
	play(t, func(w *world) {
		s := w.serve()
		workers := group(6, "w")
		workers.Members.Program.Change = []string{"true"}
		c := w.Reach(name, clusters.Groups{"w": ofKind("switchover", 3), "workers": workers}, 9)
		old := w.keys()
		var first []key
		for range 135 {
			var all []key
			for _, slot := range c.Controller.Billed() {
				all = append(all, slot.Key)
			}
			if s.accuse(all...); first == nil {
				first = all
			}
			time.Sleep(time.Minute)
		}
		require.GreaterOrEqual(w.t, w.live(old...), 2)
		require.GreaterOrEqual(w.t, w.live(first...), 6)
		s.accuse()
		w.ready()
	})
}
