package wiring

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members"
)

func (w *world) park() error {
	return w.controller.Update(w.Context(), func(s *provisioning.ClusterShape) { s.Group("train").Count = 0 })
}

func TestACountOfZeroIsRefusedInAPauseToo(t *testing.T) {
	eachKind(t, func(w *world, of func(int) []members.Group) {
		config := w.config(web, group("train", 0, "v1"))
		must(w.T, w.start(config, of(2)...))
		w.settle(3)
		must(w.T, w.controller.Pause(w.Context()))
		require.ErrorContains(w.T, w.park(), "cannot become 0")
		w.settle(3)
		must(w.T, w.start(config, of(2)...))
		w.settle(3)
		must(w.T, w.controller.Resume(w.Context()))
		w.settle(3)
		require.Zero(w.T, w.destroyed("train"))
	})
}

func TestNoOtherCountOfZeroInAPauseCostsAGang(t *testing.T) {
	play(t, func(w *world) {
		config := w.config(web, group("train", 0, "v1"))
		must(w.T, w.start(config, gang(2)))
		w.settle(3)
		must(w.T, w.controller.Pause(w.Context()))
		must(w.T, w.controller.UpdateDesired(w.Context(), config.Shape))
		require.ErrorContains(w.T, w.controller.Driver().UpdateDesired(w.Context(), config.Shape), "cannot become 0")
		w.settle(3)

		must(w.T, w.controller.PauseAll(w.Context()))
		require.ErrorContains(w.T, w.park(), "cannot become 0")
		must(w.T, w.controller.Resume(w.Context()))
		w.settle(3)
		require.Zero(w.T, w.destroyed("train"))
	})
}

func TestAListedGroupStaysAsLongAsEachStartListsIt(t *testing.T) {
	eachKind(t, func(w *world, of func(int) []members.Group) {
		for _, webs := range []int{1, 2} {
			must(w.T, w.start(w.config(group("web", webs, "v1"), group("train", 0, "v1")), of(2)...))
			w.settle(webs + 2)
		}
		require.Zero(w.T, w.destroyed("train"))
		must(w.T, w.start(w.config(web), of(2)...))
		w.settle(1)
	})
}
