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
		w.Add("head", 1, "")
		w.Groups[0].Sidecar = true
		w.addTask(2, members.Gang, members.Task{}, "head")
		w.Create = func(c fakebackend.Call) fakebackend.Outcome {
			if c.Spec.GroupID == "g" {
				return fakebackend.OutOfCapacity()
			}
			return fakebackend.OK()
		}
		w.Start()
		w.Pass(minute)
		require.Len(w.T, w.Live("head"), 1)
		w.Pass(4 * minute)
		require.Empty(w.T, w.Live(""))

		w.Pass(hours * hour)
		const shortRests = 4 // of 5, 10, 20 and 40 minutes
		require.LessOrEqual(w.T, len(w.Machines), shortRests+hours)

		w.AnswerCreates(fakebackend.OK())
		require.NoError(w.T, members.Retry(w.T.Context(), w.Controller, "g"))
		w.Pass(5 * minute)
		require.Equal(w.T, 3, w.Working())
	})
}
