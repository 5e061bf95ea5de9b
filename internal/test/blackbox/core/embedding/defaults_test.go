package embedding_test

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/service"
)

func newController(t *testing.T, config p.ControllerConfig) *p.Controller {
	if config.Backend == nil {
		config.Backend = fakebackend.New(fakebackend.Config{})
	}
	controller, err := p.NewController(config)
	require.NoError(t, err)
	return controller
}

// The service builds each shape from its customer's request, the first one and the next.
func TestDefaultsOutliveAnUpdate(t *testing.T) {
	log := captureLog(t)
	synctest.Test(t, func(t *testing.T) {
		fake, journal := fakebackend.New(fakebackend.Config{JoinAfter: time.Minute}), new(bytes.Buffer)
		go fake.Run(t.Context())
		controller := newController(t, service.Safe(p.ControllerConfig{
			Backend: fake, Shape: workers("r", 3, "v1"), Defaults: service.SafeGroup, Journal: journal,
		}))
		runFor(t, controller, 2*time.Minute)

		next := workers("r", 3, "v2")
		plan, err := controller.PlanUpdate(next)
		require.NoError(t, err)
		require.Equal(t, 3, plan.InTurn)
		forecast, err := controller.Simulate(next, p.Assumptions{Join: time.Minute})
		require.NoError(t, err)
		require.Equal(t, 3, forecast.FewestReady)

		require.NoError(t, controller.UpdateDesired(t.Context(), next))
		require.Equal(t, workers("r", 3, "v2"), next, "the caller's shape has changed")
		runFor(t, controller, 10*time.Second)
		require.Equal(t, 3, controller.Status().Up)

		require.NoError(t, controller.Update(t.Context(), func(s *p.ClusterShape) { s.Groups = append(s.Groups, p.NodeGroupSpec{GroupID: "x"}) }))
		require.Equal(t, service.SafeGroup(p.NodeGroupSpec{}).Rollout, controller.Shape().Groups[1].Rollout)
		runFor(t, controller, time.Second)

		report, err := p.Replay(journal) // which knows no Defaults
		require.NoError(t, err)
		require.NoError(t, report.Difference)
	})
	require.NotContains(t, log.String(), "WARN")
}

func TestDefaultsComeBeforeAShapeIsCheckedAndCompared(t *testing.T) {
	first := workers("r", 1, "v1")
	first.Groups[0].Boot.Env = map[string]string{"A": "1"}
	config := p.ControllerConfig{Store: &fakebackend.Store{}, Shape: first, Defaults: func(g p.NodeGroupSpec) p.NodeGroupSpec {
		if g.Boot.Env["B"] = "2"; g.Shape.Image == "bad" {
			g.Count = -1
		}
		return g
	}}
	controller := newController(t, config)
	require.Len(t, first.Groups[0].Boot.Env, 1, "the caller's map has changed")
	require.Len(t, controller.Shape().Groups[0].Boot.Env, 2)
	for _, first.Generation = range []uint64{0, 1} {
		require.NoError(t, controller.UpdateDesired(t.Context(), first))
		require.EqualValues(t, 1, controller.Shape().Generation)
	}
	var invalid *p.ShapeError
	require.ErrorAs(t, controller.Update(t.Context(), func(s *p.ClusterShape) { s.Groups[0].Shape.Image = "bad" }), &invalid)

	config.Shape = p.ClusterShape{}
	require.Len(t, newController(t, config).Shape().Groups, 1, "a start without groups keeps the stored shape")
}

// A deploy brings Defaults, and the service offers its shape again under the stored generation.
func TestNewDefaultsRefuseNoRepeatedShape(t *testing.T) {
	shape, store := workers("r", 1, "v1"), &fakebackend.Store{}
	shape.Generation = 5
	newController(t, p.ControllerConfig{Store: store, Shape: shape})
	controller := newController(t, p.ControllerConfig{Store: store, Defaults: service.SafeGroup})
	require.NoError(t, controller.UpdateDesired(t.Context(), shape))
	shape.Generation++
	require.NoError(t, controller.UpdateDesired(t.Context(), shape))
	require.NotZero(t, controller.Shape().Groups[0].Rollout)
}

func TestSafeAppliesToLaterShapes(t *testing.T) {
	controller := newController(t, service.Safe(p.ControllerConfig{Shape: workers("r", 3, "v1")}))
	require.NoError(t, controller.UpdateDesired(t.Context(), workers("r", 3, "v2")))
	require.Equal(t, p.Rollout{Surge: 1}, controller.Shape().Groups[0].Rollout)
}

// A surge would be a second head, or a member too many.
func TestTheDefaultsOfAKeeperComeFirst(t *testing.T) {
	keeper, err := members.New([]members.Group{
		{ID: "db", Membership: members.Quorum}, {ID: "gang", Membership: members.Gang, Count: 2}, {ID: "w", Needs: []p.NodeGroupID{"head"}},
	}...)
	require.NoError(t, err)
	controller := newController(t, service.Safe(keeper.Configure(p.ControllerConfig{Defaults: service.SafeGroup})))
	require.NoError(t, controller.UpdateDesired(t.Context(), p.ClusterShape{Groups: []p.NodeGroupSpec{
		{GroupID: "db", Count: 3}, {GroupID: "gang"}, {GroupID: "head", Count: 1}, {GroupID: "w", Count: 5},
	}}))
	var rollouts []p.Rollout
	for _, g := range controller.Shape().Groups {
		rollouts = append(rollouts, g.Rollout)
	}
	require.Equal(t, []p.Rollout{
		{MaxUnavailable: 1, HaltAfter: 3}, {MaxUnavailable: p.Percent(100), HaltAfter: 3}, {MaxUnavailable: 1, HaltAfter: 3}, {Surge: 1, HaltAfter: 3},
	}, rollouts)
}
