package tasks

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
)

// The gang gets no machine at all, so only the sidecar costs money. It is rented anew for each try, so the rests have to grow.
func TestASidecarGoesWhileItsGangRests(t *testing.T) {
	verify.Slow(t)
	play(t, func(w *world) {
		const hours = 4
		w.add("head", 1, "")
		w.groups[0].Sidecar = true
		w.addTask(2, members.Gang, members.Task{}, "head")
		w.create = func(c fakebackend.Call) fakebackend.Outcome {
			if c.Spec.GroupID == "g" {
				return fakebackend.OutOfCapacity()
			}
			return fakebackend.OK()
		}
		w.start()
		w.pass(minute)
		require.Len(w.t, w.live("head"), 1)
		w.pass(4 * minute)
		require.Empty(w.t, w.live(""))

		w.pass(hours * hour)
		const shortRests = 4 // of 5, 10, 20 and 40 minutes
		require.LessOrEqual(w.t, len(w.machines), shortRests+hours)

		w.answerCreates(fakebackend.OK())
		require.NoError(w.t, members.Retry(w.t.Context(), w.c, "g"))
		w.pass(5 * minute)
		require.Equal(w.t, 3, w.working())
	})
}
