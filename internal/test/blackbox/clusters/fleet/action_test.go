// This file calls the actions of package members while the store keeps an accepted Spec from taking effect.

package fleet

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/members"
)

// acceptWithoutStore applies Specs while the store fails. When it returns, the store works again, but the manager has yet to notice.
func (w world) acceptWithoutStore(name string, specs ...clusters.Groups) {
	w.T.Helper()
	store := w.Disk.Store.(*fakebackend.Store)
	store.Fail(errors.New("connection refused"))
	for _, groups := range specs {
		require.ErrorIs(w.T, w.Put(name, groups), provisioning.ErrStore)
	}
	time.Sleep(40 * time.Second)
	store.Fail(nil)
}

// A user gets an error from Apply, and cancels the job to be safe. For a similar report, see
// https://github.com/skypilot-org/skypilot/issues/1357.
func TestCancelEndsTheJobOfASpecThatIsNotInForceYet(t *testing.T) {
	withJob := func(image, command string) clusters.Groups {
		all, job := web(1), clusterworld.Group(2, command, clusterworld.Task)
		job.Machines.Shape.Image = image
		all["job"] = job
		return all
	}
	for name, specs := range map[string][]clusters.Groups{
		"a new program":           {withJob("v1", "leave"), withJob("v1", "job")},
		"the group is added":      {web(1), withJob("v1", "job")},
		"a new image":             {withJob("v1", "job"), withJob("v2", "job")},
		"removed and added again": {withJob("v1", "job"), web(1), withJob("v1", "job")},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w world) {
				w.Start()
				w.reach(specs[0], "a")
				before := len(w.Started("job"))
				w.acceptWithoutStore("a", specs[1:]...)

				require.NoError(t, members.Cancel(w.Process, w.get("a").Controller, "job"))
				time.Sleep(3 * time.Minute)
				require.Len(t, w.Started("job"), before)
				require.Equal(t, 1, w.Cloud.LiveTotal())
			})
		})
	}
}

func TestEraseSparesAQuorumWhoseCountIsAboutToReturn(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.Start()
		w.reach(database(1), "a")
		member := w.billed("a")
		require.NoError(t, w.Put("a", database(0)))
		w.acceptWithoutStore("a", database(1))

		require.ErrorIs(t, members.Erase(w.Process, w.get("a").Controller, "db"), provisioning.ErrInvalidConfig)
		time.Sleep(time.Minute)
		require.Equal(t, 1, w.survivors(member))
	})
}

func TestNoActionSucceedsWhileASpecWaitsForTheStore(t *testing.T) {
	type action = func(context.Context, *provisioning.Controller, provisioning.NodeGroupID) error
	play(t, func(t *testing.T, w world) {
		w.Start()
		w.reach(web(1), "a")
		w.acceptWithoutStore("a", web(2))
		for name, act := range map[string]action{"Restart": members.Restart, "RestartTogether": members.RestartTogether,
			"Retry": members.Retry, "ConfirmProgram": members.ConfirmProgram} {
			ctx, cancel := context.WithTimeout(w.Process, time.Second)
			require.ErrorIs(t, act(ctx, w.get("a").Controller, "web"), context.DeadlineExceeded, name)
			cancel()
		}

		require.NoError(t, members.Restart(w.Process, w.get("a").Controller, "web"))
		shape := w.get("a").Controller.Shape()
		require.Equal(t, 2, shape.Group("web").Count, "the Spec is in force")
	})
}

// The function of an Update has the turn of its cluster, which the manager also needs to put the earlier Spec in force.
func TestAnActionInAnUpdateOutlastsASpecThatIsNotInForceYet(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.Start()
		w.reach(web(1), "a")
		withJob := web(1)
		withJob["job"] = clusterworld.Group(1, "job", clusterworld.Task)
		w.acceptWithoutStore("a", withJob)

		ctx, cancel := context.WithTimeout(w.Process, time.Minute)
		defer cancel()
		require.NoError(t, w.Update(ctx, "a", func(spec *clusters.Spec) error {
			spec.Groups["web"] = web(2)["web"]
			return members.Cancel(ctx, w.get("a").Controller, "job")
		}))
		time.Sleep(3 * time.Minute)
		require.Empty(t, w.Started("job"))
		require.Equal(t, 2, w.Cloud.LiveTotal())
	})
}
