package sizing_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/internal/scaling/sizing"
	"github.com/swactor/provisioning/internal/test/verify"
)

// scaler sizes a group for a scheduler that gives jobs to one-job agents by itself. It has no
// events and no claims. It reads everything in each round.
type scaler struct {
	controller    *provisioning.Controller
	link          *sizing.Link
	group         *sizing.Group
	wait          sizing.Wait
	waiting, done int
	endsAt        map[provisioning.ExternalKey]time.Time
}

func (s *scaler) round(ctx context.Context) error {
	now := s.controller.Driver().Clock(time.Now())
	nodes := make(map[int]provisioning.ManagedNode)
	for _, n := range s.controller.Driver().NodesOf("w") {
		nodes[n.Record.Index] = n
	}
	view := s.link.Read(true)
	if view.Err != nil {
		return view.Err
	}
	s.group.SetView(view, now)
	for _, index := range s.group.Slots() {
		if _, exists := nodes[index]; !exists {
			s.group.See(index, sizing.Node{}, sizing.Load{}, now)
		}
	}
	for index, n := range nodes {
		node, load := sizing.NodeOf(new(lifecycle.Read(s.controller.Driver(), &n))), sizing.Load{}
		if n.Record.Ready {
			load = s.survey(node.Key(), n.Record.ReadyAt, now)
		}
		s.group.See(index, node, load, now)
	}
	plan := s.group.Plan(sizing.Demand{Waiting: s.waiting}, now, true)
	s.wait = s.link.Why(plan, now)
	return s.link.Apply(ctx, plan)
}

// survey plays the scheduler and the agent of a ready machine, and returns its work.
func (s *scaler) survey(key provisioning.ExternalKey, readyAt, now time.Time) sizing.Load {
	switch end, used := s.endsAt[key]; {
	case !used && s.waiting == 0:
		return sizing.Load{Free: 1, IdleSince: readyAt}
	case !used:
		s.waiting, s.endsAt[key] = s.waiting-1, now.Add(3*time.Minute)
		s.controller.Deliver(provisioning.Observation{Kind: provisioning.EndExpected, Node: key.Node, Attempt: key.Attempt})
	case !now.Before(end):
		s.done++
		provisioning.BootstrapSink{Node: key.Node, Attempt: key.Attempt, Deliver: s.controller.Deliver}.Exited("0")
		return sizing.Load{Spent: true, IdleSince: end}
	}
	return sizing.Load{Jobs: 1, Spent: true}
}

func TestAScalerThatOnlyPolls(t *testing.T) {
	verify.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		const most = 4
		cloud := fakebackend.New(fakebackend.Config{JoinAfter: time.Minute, OnCall: func(c fakebackend.Call) fakebackend.Outcome {
			if c.Kind == provisioning.StartBootstrap && c.Spec.Shape.Image == "bad" {
				return fakebackend.NoJoin()
			}
			return c.Outcome
		}})
		go cloud.Run(t.Context())
		c, err := provisioning.NewController(provisioning.ControllerConfig{Backend: cloud, Shape: provisioning.ClusterShape{RunID: "r"},
			Retry: provisioning.RetryPolicy{BootstrapTimeout: 5 * time.Minute, MaxRestartDelay: time.Hour}})
		require.NoError(t, err)
		go c.Run(t.Context())
		defer c.Close(context.Background())
		s := &scaler{controller: c, link: sizing.NewLink(c, "w"), endsAt: map[provisioning.ExternalKey]time.Time{},
			group: sizing.New(sizing.Config{Max: most, Places: 1, IdleTime: sizing.DefaultIdleTime}, time.Now())}
		require.ErrorIs(t, s.round(t.Context()), provisioning.ErrUnknownGroup)

		for _, image := range []string{"v1", "v2", "bad"} {
			require.NoError(t, c.Update(t.Context(), func(shape *provisioning.ClusterShape) {
				sizing.SetGroup(shape, provisioning.NodeGroupSpec{GroupID: "w", Shape: provisioning.NodeShape{Image: image},
					Rollout: provisioning.Rollout{Surge: 1, HaltAfter: 3}}, most)
			}))
			s.waiting, s.done = 100, 0
			reasons := make(map[sizing.Reason]bool)
			for end := time.Now().Add(135 * time.Minute); time.Now().Before(end); time.Sleep(sizing.SweepInterval) {
				require.NoError(t, s.round(t.Context()))
				require.LessOrEqual(t, cloud.LiveTotal(), most+1)
				reasons[s.wait.Reason] = true
			}
			require.Equal(t, 100, s.done, image)
			require.Zero(t, cloud.LiveTotal(), image)
			require.Empty(t, s.group.Slots(), image)
			require.True(t, reasons[sizing.Max], image)
			require.Equal(t, image == "bad", c.Status().Groups[0].Halted > 0, image)
		}
		fallback, _ := c.Fallback("w")
		require.Equal(t, "v2", fallback.Shape.Image)
	})
}
