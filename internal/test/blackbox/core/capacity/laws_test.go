package capacity_test

import (
	"bytes"
	"encoding/json"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	_ "github.com/swactor/provisioning/internal/test/seed"
	"github.com/swactor/provisioning/internal/test/verify"
	"pgregory.net/rapid"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

var catalog = []p.Alternative{spotA, spotB, onDemand, dearest}

func oneOf[T any](t *rapid.T, label string, values ...T) T {
	return rapid.SampledFrom(values).Draw(t, label)
}

func drawList(t *rapid.T) []p.Alternative {
	return rapid.Permutation(catalog).Draw(t, "list")[:oneOf(t, "length", 4, 3, 2, 1)]
}

func drawGroup(t *rapid.T) p.NodeGroupSpec {
	g := group(oneOf(t, "count", 4, 1, 2, 6), drawList(t)...)
	g.Rollout = p.Rollout{Surge: oneOf[p.Share](t, "surge", 1, 2, 6), MaxUnavailable: oneOf[p.Share](t, "unavailable", 0, 1), MinReadySeconds: oneOf(t, "minReady", 0, 60)}
	g.Capacity.Spread, g.Capacity.KeepStandIns = oneOf(t, "spread", false, true), oneOf(t, "keep", true, false)
	return g
}

func size(g *p.NodeGroupSpec) int { return g.Count - len(g.Except) }

// disturb lets one thing happen to the market, the process or the shape.
func (w *world) disturb(t *rapid.T) {
	w.disturbBy(t, oneOf(t, "step", "stock", "stock", "notice", "restart", "list", "count", "release", "image", "cap", "pause", "doubt", "keep"))
}

func (w *world) disturbBy(t *rapid.T, step string) {
	switch step {
	case "stock":
		w.stock[oneOf(t, "zone", "a", "b", "d")] = oneOf(t, "stock", 20, 0, 1, 3)
	case "notice":
		if all := w.Machines(); len(all) > 0 {
			w.interrupt(all[rapid.IntRange(0, len(all)-1).Draw(t, "machine")].Key)
		}
	case "restart":
		w.config.Journal = new(bytes.Buffer)
		w.start()
	case "list":
		list := drawList(t)
		w.edit(func(g *p.NodeGroupSpec) { g.Capacity.Alternatives = list })
	case "count":
		count := rapid.IntRange(1, 6).Draw(t, "count")
		w.edit(func(g *p.NodeGroupSpec) { g.Count, g.Except = count, nil })
	case "release":
		if g, i := w.c.Shape().Group("w"), rapid.IntRange(0, 5).Draw(t, "slot"); size(g) > 1 && i < g.Count && !slices.Contains(g.Except, i) {
			w.update(func(s *p.ClusterShape) { assert.NoError(t, s.Release(p.NewLogicalNodeID("w", i))) })
		}
	case "image":
		w.edit(func(g *p.NodeGroupSpec) { g.Shape.Image += "+" })
	case "keep":
		w.edit(func(g *p.NodeGroupSpec) { g.Capacity.KeepStandIns = !g.Capacity.KeepStandIns })
	case "cap":
		most := oneOf(t, "cap", 3, 0.5, 1.4, 0)
		w.update(func(s *p.ClusterShape) { s.MaxSpendPerHour = most })
	case "pause":
		require.NoError(t, w.c.Pause(t.Context()))
		w.run(15 * time.Minute)
		require.NoError(t, w.c.Resume(t.Context()))
	case "doubt":
		w.Script(p.NewLogicalNodeID("w", rapid.IntRange(0, 7).Draw(t, "slot")), p.CreateLease, fakebackend.DoneAmbiguous(), fakebackend.Ambiguous())
	}
}

func TestProp_C2C5C6C7AnyHistory(t *testing.T) {
	verify.Slow(t)
	returns, capped, covered := 0, 0, 0
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(t, drawGroup(t))
		w.stock["a"], w.stock["b"], w.config.Journal = 0, oneOf(t, "b", 0, 1), new(bytes.Buffer)
		largest := 0
		w.onEvent = func(e p.Event) {
			if e.Kind != p.EventAttemptStarted && e.Leaving != "outranked" {
				return
			}
			s, g := w.c.Status(), w.c.Shape().Group("w")
			largest = max(largest, g.Count)
			assert.False(t, s.Paused, "C6: %v", e)
			assert.LessOrEqual(t, w.LiveTotal(), largest+int(g.Rollout.Surge), "C6")
			assert.LessOrEqual(t, w.Live(e.Node), 1, "C2")
			if e.Leaving != "" {
				returns++
				assert.GreaterOrEqual(t, s.Up, size(g), "C6: %v", e)
			} else if s.MaxSpendPerHour > 0 {
				assert.LessOrEqual(t, s.SpendPerHour, s.MaxSpendPerHour, "C7: %v", e)
			}
		}
		w.start().run(5 * time.Minute)
		for range rapid.IntRange(5, 14).Draw(t, "steps") {
			w.disturb(t)
			w.run(oneOf(t, "wait", 13*time.Minute, time.Second, time.Minute, 150*time.Second))
			recount := 0.0
			for n := range w.c.Snapshot().All() {
				if n.Record.Stage != p.StageDestroyed {
					recount += catalog[slices.IndexFunc(catalog, func(a p.Alternative) bool { return a.Name == n.Record.Spec.Shape.Zone })].PricePerHour
				}
			}
			require.InDelta(t, recount, w.c.Status().SpendPerHour, 1e-9, "C7")
			for _, e := range w.c.Slots() {
				if e.Capped {
					capped++
				}
			}
		}

		g := w.c.Shape().Group("w")
		best := slices.MinFunc(g.Capacity.Alternatives, func(a, b p.Alternative) int { return a.Rank - b.Rank })
		delete(w.stock, best.Name)
		w.update(func(s *p.ClusterShape) { s.MaxSpendPerHour = 0 }).run(2 * time.Hour)
		require.True(t, w.c.Status().Converged, "C5: %v", w.c.Slots())
		require.Equal(t, size(g), w.LiveTotal())
		for _, a := range catalog {
			require.True(t, a.Rank == best.Rank || w.zones()[a.Name] == 0, "all return: %v", w.c.Slots())
		}
		covered += len(w.c.Driver().Covers("w"))
		w.expectAgreement()
		report, err := p.Replay(w.config.Journal.(*bytes.Buffer))
		require.NoError(t, err)
		require.NoError(t, report.Difference)
	})
	require.NotContains(t, []int{returns, capped, covered}, 0)
}

// expectAgreement checks that Decide, on a state that was JSON, and Simulate leave a converged
// cluster alone.
func (w *world) expectAgreement() {
	text, err := json.Marshal(w.c.Snapshot())
	require.NoError(w.t, err)
	var state p.ClusterState
	require.NoError(w.t, json.Unmarshal(text, &state))
	desired, err := p.Expand(w.c.Shape())
	require.NoError(w.t, err)
	require.Empty(w.t, p.Decide(&state, desired, w.c.Status().Now).Actions)
	forecast, err := w.c.Simulate(w.c.Shape(), p.Assumptions{})
	require.NoError(w.t, err)
	require.Zero(w.t, forecast.Attempts)
	require.Equal(w.t, w.c.Status().SpendPerHour, forecast.SpendPerHour)
}

// The bytes themselves are compared with those of the releases in internal/test/compat.
func TestProp_C1NoTraceWithoutCapacity(t *testing.T) {
	verify.Slow(t)
	rapid.Check(t, func(t *rapid.T) {
		g := drawGroup(t)
		written := func(c p.Capacity) string {
			g.Capacity = c
			w, text := newWorld(t, g), new(bytes.Buffer)
			w.config.Journal = text
			w.start().run(time.Minute).start().run(2 * time.Minute)
			for record, err := range w.config.Store.Load(t.Context()) {
				require.NoError(t, err)
				text.Write(record.Value)
			}
			require.NoError(t, w.c.Snapshot().WriteJSON(text))
			return text.String()
		}
		with, without := written(g.Capacity), written(p.Capacity{})
		for _, word := range []string{"capacity", "alternative", "PerHour"} {
			require.Contains(t, with, word)
			require.NotContains(t, without, word)
		}
	})
}

func TestProp_C3EditsReplaceNothing(t *testing.T) {
	verify.Slow(t)
	rapid.Check(t, func(t *rapid.T) {
		order := rapid.Permutation(catalog).Draw(t, "order")
		length := oneOf(t, "length", 0, 1, 2)
		g := group(2, order[:length]...)
		g.Shape.Zone, g.Shape.Interruptible, g.Capacity.ReturnAfterSeconds = order[0].Name, order[0].Shape.Interruptible, 0
		w, halted := newWorld(t, g).start().run(5*time.Minute), oneOf(t, "halted", 3, 0)
		if halted > 0 {
			w.edit(func(g *p.NodeGroupSpec) { g.Shape.Image = "bad" }).run(10 * time.Minute)
		}
		machines, attempts := w.Machines(), len(w.specs)
		for range 3 {
			length = rapid.IntRange(max(length, 1), 4).Draw(t, "length")
			list := rapid.Permutation(order[:length]).Draw(t, "list")
			list[0].Name, list[0].PricePerHour, list[0].Rank = "renamed", 9, 5
			shape := w.c.Shape()
			shape.Generation, shape.Groups[0].Capacity.Alternatives, shape.MaxSpendPerHour = 0, list, oneOf(t, "cap", 0, 0.01)
			plan, err := w.c.PlanUpdate(shape)
			require.NoError(t, err)
			require.True(t, halted > 0 || plan.ReadyLost == 0, "%v", plan)
			require.NoError(t, w.c.UpdateDesired(t.Context(), shape))
			if rapid.Bool().Draw(t, "restart") {
				w.start()
			}
			w.run(5 * time.Minute)
			require.Equal(t, machines, w.Machines())
			require.Len(t, w.specs, attempts)
			require.Equal(t, halted, w.c.Status().Groups[0].Halted)
			require.True(t, halted > 0 || w.c.Status().Converged && w.c.Status().Unpriced == 0)
		}
	})
}

func TestProp_C4OneProbeAtATime(t *testing.T) {
	verify.Slow(t)
	rapid.Check(t, func(t *rapid.T) {
		g := drawGroup(t)
		g.Count = rapid.IntRange(1, 20).Draw(t, "count")
		w, list := newWorld(t, g), g.Capacity.Alternatives
		w.stock = zones{"a": 0, "b": 0, "d": 0, "e": 0}
		for range 2 {
			w.start().run(30 * time.Second) // one round of refusals
			w.refused = 0
			w.edit(func(g *p.NodeGroupSpec) { slices.Reverse(g.Capacity.Alternatives) }).run(5 * time.Minute)
			require.Equal(t, 5*len(list), w.refused)
		}
	})
}

func TestProp_C5MovesEndInASteadyMarket(t *testing.T) {
	verify.Slow(t)
	rapid.Check(t, func(t *rapid.T) {
		g := drawGroup(t)
		g.Capacity.Alternatives, g.Capacity.KeepStandIns = []p.Alternative{onDemand, spotA}, true
		w, stock := newWorld(t, g), rapid.IntRange(1, g.Count).Draw(t, "stock")
		w.stock["a"] = 0
		w.start().run(5 * time.Minute)
		w.stock["a"] = stock
		machines := w.run(time.Hour).Machines()
		require.Equal(t, stock, w.zones()["a"])
		require.Len(t, machines, g.Count)
		require.Equal(t, g.Count+stock, len(w.specs)-w.refused, "one machine for each move")
		require.Equal(t, machines, w.start().run(30*time.Minute).Machines())
	})
}
