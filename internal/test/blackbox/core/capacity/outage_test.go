package capacity_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// failIn lets one kind of call end with an outcome in some zones.
func (w *world) failIn(kind p.OperationKind, o fakebackend.Outcome, zones ...string) {
	w.onCall = func(c fakebackend.Call) fakebackend.Outcome {
		if c.Kind == kind && slices.Contains(zones, c.Spec.Shape.Zone) {
			return o
		}
		return c.Outcome
	}
}

// By the time one attempt has failed, the other alternative may be probed again.
func TestSlowFailuresLeadToAWorseRank(t *testing.T) {
	w := newWorld(t, group(1, spotA, spotB, onDemand))
	w.failIn(p.StartBootstrap, fakebackend.NoJoin(), "a", "b")
	require.Equal(t, 1, w.start().run(12*time.Hour).c.Status().Up)
	require.Equal(t, 1, w.zones()["d"])
}

func TestRestartDelayOutlastsTheClosure(t *testing.T) {
	w := newWorld(t, group(1, spotA, onDemand))
	w.failIn(p.StartBootstrap, fakebackend.Rejected(), "a")
	w.stock["d"] = 0
	require.Zero(t, w.start().run(3*time.Hour).c.Status().Up)
	clear(w.stock)
	require.Equal(t, 1, w.run(3*time.Hour).c.Status().Up)
}

// A create in doubt has to stay where it is (C2), but no other slot has to follow it.
func TestSlotsAvoidAnAlternativeThatDoesNotAnswer(t *testing.T) {
	w := newWorld(t, group(1, spotA, onDemand))
	w.failIn(p.CreateLease, fakebackend.Ambiguous(), "a")
	w.start().run(20 * time.Minute)
	for range 3 {
		w.edit(func(g *p.NodeGroupSpec) { g.Count++ }).run(20 * time.Minute)
	}
	require.Equal(t, zones{"d": 3}, w.zones())
	w.onCall = nil
	require.Equal(t, zones{"a": 4}, w.run(time.Hour).zones())
}

func TestRetryGetsPastABrokenAlternative(t *testing.T) {
	w := newWorld(t, group(2, spotA, onDemand))
	w.failIn(p.StartBootstrap, fakebackend.Rejected(), "a")
	w.start().run(2 * time.Hour).edit(func(g *p.NodeGroupSpec) { g.Shape.Image = "v2" }).run(3 * time.Hour)
	require.Equal(t, 3, w.c.Status().Groups[0].Halted)
	require.NoError(t, w.c.Retry("w"))
	require.Equal(t, 2, w.run(time.Hour).c.Status().Ready)
}

func TestRollBackUnderANewCap(t *testing.T) {
	w := newWorld(t, group(2)).start().run(time.Hour)
	w.update(func(s *p.ClusterShape) {
		g := s.Group("w")
		s.MaxSpendPerHour, g.Shape.Image, g.Capacity.Alternatives = 5, "bad", []p.Alternative{spotA, onDemand}
	}).run(time.Hour)
	machines := w.Machines()
	back, ok := w.c.Fallback("w")
	require.True(t, ok)
	w.edit(func(g *p.NodeGroupSpec) { *g = back }).run(time.Hour)
	require.True(t, w.c.Status().Converged)
	require.Equal(t, machines, w.Machines())
	require.Equal(t, 1.4, w.c.Status().SpendPerHour)
}

func TestNodesThatDieYoungCloseTheirAlternative(t *testing.T) {
	g := group(2, onDemand, dearest)
	g.Capacity.ReturnAfterSeconds = 0
	w := newWorld(t, g)
	w.config.Backend = fakebackend.Checker{Drainer: w.Drainer}
	w.config.Shape.Groups[0].Health.ToleranceSeconds = 180
	w.onEvent = func(e p.Event) {
		if e.Kind == p.EventReady && e.Alternative == "d" {
			w.At(w.Now().Add(time.Minute), func() { w.KillAgent(e.Node) })
		}
	}
	require.Equal(t, zones{"e": 2}, w.start().run(6*time.Hour).zones())
}

func TestUnlistedProviderWithoutNodesDelaysNoFallback(t *testing.T) {
	first, second := onDemand, dearest
	first.Provider, second.Provider = "up", "down"
	w := newWorld(t, group(2, first, second))
	w.config.Backend = p.ByProvider{"down": unlistable{w}, "up": w}
	w.start().run(time.Hour)
	for _, image := range []string{"v2", "bad"} {
		w.edit(func(g *p.NodeGroupSpec) { g.Shape.Image = image }).run(2 * time.Hour)
	}
	w.interrupt(w.Machines()[0].Key)
	require.Len(t, w.run(time.Hour).Machines(), 2)
	for _, m := range w.Machines() {
		require.Equal(t, "v2", w.specs[m.Key].Shape.Image)
	}
}

// While a failed stand-in is kept, the next one takes another slot.
func TestFailuresInChangingSurgeSlotsHalt(t *testing.T) {
	for _, keepStandIns := range []bool{false, true} {
		g := group(1, spotA, onDemand)
		g.Health.KeepFailedSeconds, g.Capacity.KeepStandIns = 600, keepStandIns
		w := newWorld(t, g).start().run(time.Hour)
		machines := w.Machines()
		w.failIn(p.StartBootstrap, fakebackend.NoJoin(), "a", "d")
		w.edit(func(g *p.NodeGroupSpec) { g.Shape.Image = "v2" }).run(5 * time.Hour)
		require.Equal(t, 3, w.c.Status().Groups[0].Halted)
		require.Equal(t, machines, w.Machines())
	}
}
