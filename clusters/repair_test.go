package clusters_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/phonehome"
)

// startWithAgents runs the manager on a backend that checks and drains agents of its own. The image "bad" fails to start.
func startWithAgents(w *world) *fakebackend.Backend {
	cloud := fakebackend.New(fakebackend.Config{JoinAfter: 30 * time.Second, OnCall: func(c fakebackend.Call) fakebackend.Outcome {
		if c.Kind == provisioning.StartBootstrap && c.Spec.Shape.Image == "bad" {
			return fakebackend.Error()
		}
		return c.Outcome
	}})
	go cloud.Run(w.T.Context())
	w.Wrap = func(*phonehome.Backend) provisioning.EffectBackend {
		return fakebackend.Checker{Drainer: fakebackend.Drainer{Backend: cloud}}
	}
	w.Start()
	return cloud
}

// applyAgents gives the cluster "a" one group without a program, whose machines have 15 minutes to recover.
func applyAgents(w *world, count int, image string) {
	machines := provisioning.NodeGroupSpec{Count: count, Shape: provisioning.NodeShape{Image: image}}
	machines.Health.ToleranceSeconds = 900
	require.NoError(w.T, w.Apply(w.T.Context(), "a", clusters.Spec{Groups: groups{"app": {Machines: machines}}}))
}

func TestARoutineRepairOfASmallGroupIsNotStalled(t *testing.T) {
	for _, count := range []int{2, 3} {
		play(t, func(w *world) {
			cloud := startWithAgents(w)
			applyAgents(w, count, "good")
			time.Sleep(45 * time.Minute)
			cloud.KillAgent("app-0")
			for range 20 * 6 {
				time.Sleep(10 * time.Second)
				c := mustGet(w).Condition
				require.NotEqual(w.T, condition.Stalled, c.State, c.Message)
			}
			require.Equal(w.T, 2, cloud.Created("app-0"))
		})
	}
}

func TestTheMessageAfterARollbackCountsTheMachinesThatAreUp(t *testing.T) {
	play(t, func(w *world) {
		startWithAgents(w)
		for _, image := range []string{"good", "bad"} {
			applyAgents(w, 3, image)
			time.Sleep(10 * time.Minute)
		}
		applyAgents(w, 3, "good")
		c := mustGet(w)
		require.Equal(w.T, 3, c.Controller.Status().Up)
		require.NotContains(w.T, c.Condition.Message, "0 of 3")
	})
}

func TestTheMessagesNameAStandInAndTheDrainOfASilentMachine(t *testing.T) {
	play(t, func(w *world) {
		w.Config.Configure = func(_ string, c *provisioning.ControllerConfig) { c.Retry.DrainTimeout = time.Hour }
		w.Start()
		app := edit(group(3, "app", plain), func(g *clusters.Group) { g.Machines.Rollout.Surge = 1 })
		c := w.Reach("a", groups{"app": app}, 3)
		time.Sleep(45 * time.Minute)

		w.Machines.SetSilent(members.List(c.Controller, "app")[0].Key, true)
		c = conditionAfter(w, 14*time.Minute, "progressing Draining")
		require.Equal(w.T, 3, c.Controller.Status().Up)
		require.Contains(w.T, c.Condition.Message, "has 3 of 3 machines up, 1 of them only until a replacement is up")

		require.NoError(w.T, w.Delete(w.Process, "a"))
		c = conditionAfter(w, time.Minute, "progressing Deleting")
		require.Contains(w.T, c.Condition.Message, "waits for the drain of app-0, whose present deadline is 2000-01-01 01:")
	})
}
