package capacity_test

import (
	"context"
	"errors"
	"iter"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

func TestTroubleClosesAnAlternative(t *testing.T) {
	for name, row := range map[string]struct {
		kind    p.OperationKind
		outcome fakebackend.Outcome
	}{
		"quota": {p.CreateLease, fakebackend.Quota()}, "rejected": {p.CreateLease, fakebackend.Rejected()},
		"unreachable": {p.CreateLease, fakebackend.Refuse()}, "invalid": {p.CreateLease, fakebackend.InvalidSpec()},
		"no boot": {p.StartBootstrap, fakebackend.Rejected()},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, group(4, spotA, onDemand))
			w.onCall = func(c fakebackend.Call) fakebackend.Outcome {
				if c.Kind == row.kind && c.Spec.Shape.Zone == "a" {
					return row.outcome
				}
				return c.Outcome
			}
			require.Equal(t, zones{"d": 4}, w.start().run(time.Hour).zones())
			require.NotEmpty(t, w.c.Status().Alternatives[0].Reason)
			require.Less(t, len(w.specs), 20)
			w.onCall = nil
			require.Equal(t, zones{"a": 4}, w.run(time.Hour).zones())
		})
	}
}

func TestProbeInDoubtBlocksNobody(t *testing.T) {
	w := newWorld(t, group(3, spotA))
	w.stock["a"] = 0
	w.start().run(10 * time.Second)
	require.Contains(t, w.explain("w-1").String(), `waits for an alternative; in this state for 10s; "a" is closed for 50s more (could not create the machine:`)
	require.True(t, w.explain("w-1").SoldOut)
	delete(w.stock, "a")
	w.Script("w-0", p.CreateLease, fakebackend.Repeat(100, fakebackend.Ambiguous())...)
	require.Equal(t, 2, w.run(5*time.Minute).c.Status().Ready)
	require.Equal(t, p.CreateLease, w.explain("w-0").Unresolved)
}

func TestQueuedCreatesSkipAClosedAlternative(t *testing.T) {
	w := newWorld(t, group(30, spotA, onDemand))
	w.stock["a"], w.config.MaxInFlight = 0, 2
	require.Equal(t, zones{"d": 30}, w.start().run(time.Minute).zones())
	require.Equal(t, 2, w.refused)
}

func TestSpread(t *testing.T) {
	g := group(5, spotA, spotB, onDemand)
	require.Equal(t, zones{"a": 5}, newWorld(t, g).start().run(time.Minute).zones())
	g.Capacity.Spread = true
	require.Equal(t, zones{"a": 3, "b": 2}, newWorld(t, g).start().run(time.Minute).zones())
}

func TestHaltBringsBackTheWholeList(t *testing.T) {
	w := newWorld(t, group(2, spotA, spotB, onDemand)).start().run(time.Hour)
	w.edit(func(g *p.NodeGroupSpec) {
		g.Shape.Image, g.Capacity.Alternatives = "bad", []p.Alternative{spotA, dearest}
	}).run(time.Hour)
	require.Equal(t, 3, w.c.Status().Groups[0].Halted)
	w.stock = zones{"a": 0, "b": 0}
	w.start().run(time.Minute).interrupt(w.Machines()[0].Key)
	require.Equal(t, zones{"a": 1, "d": 1}, w.run(10*time.Minute).zones())
	clear(w.stock)
	require.Equal(t, zones{"a": 1, "d": 1}, w.run(time.Hour).zones(), "C6: no return during a halt")
	require.Equal(t, 2, w.c.Status().Up)
}

func TestRefusedListNeitherHaltsNorChurns(t *testing.T) {
	for taken := range 4 {
		g := group(4, spotA, spotB)
		g.Rollout.MaxUnavailable, g.Capacity.KeepStandIns = 1, true
		w := newWorld(t, g).start().run(time.Hour)
		w.interrupt(w.Machines()[taken].Key)
		require.Len(t, w.run(time.Hour).c.Driver().Covers("w"), 1)
		w.onCall = func(c fakebackend.Call) fakebackend.Outcome {
			if c.Kind == p.CreateLease && c.Spec.Shape.Image == "v2" {
				return fakebackend.Rejected()
			}
			return c.Outcome
		}
		machines := w.edit(func(g *p.NodeGroupSpec) { g.Shape.Image = "v2" }).run(30 * time.Minute).Machines()
		require.Equal(t, machines, w.run(30*time.Minute).Machines())
		require.Equal(t, 3, w.c.Status().Up)
		w.onCall = nil
		require.True(t, w.run(time.Hour).c.Status().Converged)
	}
}

func TestCap(t *testing.T) {
	w := newWorld(t, group(3, spotA, onDemand))
	w.stock["a"], w.config.Shape.MaxSpendPerHour = 0, 1.4
	require.Equal(t, zones{"d": 2}, w.start().run(20*time.Minute).zones())
	require.Contains(t, w.explain("w-2").String(), `"d" costs 0.7 an hour, and 1.4 of the cap of 1.4 are spent`)
	require.Contains(t, w.explain("w-0").String(), `"a" costs 0.1 an hour, and 1.4 of the cap`)
	require.True(t, w.c.Status().Groups[0].Capped)

	shape := w.c.Shape()
	shape.Generation, shape.MaxSpendPerHour = 0, 1.6
	forecast, err := w.c.Simulate(shape, p.Assumptions{Join: time.Minute})
	require.NoError(t, err)
	require.Equal(t, []float64{0.3, 1.6}, []float64{forecast.SpendPerHour, forecast.PeakSpendPerHour})
	require.Greater(t, forecast.Spend, 0.3*forecast.Takes.Hours())

	clear(w.stock)
	require.NoError(t, w.c.UpdateDesired(t.Context(), shape))
	require.Equal(t, zones{"a": 3}, w.run(time.Hour).zones())
	require.False(t, w.c.Status().Groups[0].Capped)
}

func TestReportedPrice(t *testing.T) {
	for reported, spend := range map[float64]float64{0.25: 0.5, 0: 1.8, -1: 1.8, math.NaN(): 1.8} {
		w := newWorld(t, group(2, onDemand))
		w.price = reported
		w.start().run(time.Minute).edit(func(g *p.NodeGroupSpec) { g.Capacity.Alternatives[0].PricePerHour = 0.9 })
		require.Equal(t, spend, w.start().run(time.Minute).c.Status().SpendPerHour)
	}
}

func TestCoveredSlot(t *testing.T) {
	g := group(2, spotA, spotB)
	g.Capacity.KeepStandIns = true
	w := newWorld(t, g).start().run(time.Hour)
	w.interrupt(w.Machines()[0].Key)
	w.run(10 * time.Minute).start().run(time.Minute)
	require.Equal(t, []p.Cover{{Slot: 0, StandIn: 2}}, w.c.Driver().Covers("w"))
	require.True(t, w.c.Status().Converged)
	require.NoError(t, w.c.WaitReady(t.Context(), "w-0"))
	require.Regexp(t, `^w-2: ready.*its alternative is "b"; it covers w-0`, w.explain("w-0").String())

	shape := w.c.Shape()
	shape.Generation = 0
	require.NoError(t, shape.Release("w-0"))
	plan, err := w.c.PlanUpdate(shape)
	require.NoError(t, err)
	require.Len(t, plan.Deletes, 1)
	require.EqualValues(t, "w-2", plan.Deletes[0].Node)
	require.NoError(t, w.c.UpdateDesired(t.Context(), shape))
	require.Equal(t, zones{"a": 1}, w.run(time.Minute).zones())
	require.Empty(t, w.c.Driver().Covers("w"))
}

// unlistable is a provider whose lists fail.
type unlistable struct{ *world }

func (unlistable) ListMachines(context.Context, p.RunID) iter.Seq2[p.Machine, error] {
	return func(yield func(p.Machine, error) bool) { yield(p.Machine{}, errors.New("down")) }
}

func TestUnlistedProviderStopsNoOther(t *testing.T) {
	first, second := spotA, onDemand
	first.Provider, second.Provider = "down", "up"
	w := newWorld(t, group(2, first, second))
	w.config.Backend = p.ByProvider{"down": unlistable{w}, "up": w}
	require.Empty(t, w.start().run(20*time.Second).zones())
	require.Equal(t, zones{"d": 2}, w.run(20*time.Second).zones())
	require.Greater(t, w.Machines()[0].Key.Attempt, p.NodeAttemptID(1e9), "the other provider may have the next numbers")
}

// A plain refusal would repeat the create in the same attempt, and so in the same alternative.
func TestRefusedSlotsLeaveAClosedAlternative(t *testing.T) {
	w := newWorld(t, group(4, spotA, onDemand))
	w.failIn(p.CreateLease, fakebackend.Rejected(), "a")
	require.Equal(t, zones{"d": 4}, w.start().run(time.Hour).zones())
}
