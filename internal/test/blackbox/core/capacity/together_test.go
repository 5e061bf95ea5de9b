// This file tests Capacity.Together.

package capacity_test

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
)

func together(count int, list ...p.Alternative) p.NodeGroupSpec {
	g := group(count, list...)
	g.Capacity.Together, g.Capacity.ReturnAfterSeconds = true, 0
	return g
}

// startInB returns a world whose group is in zone b, although the better zone a has machines again.
func startInB(t *testing.T, g p.NodeGroupSpec) *world {
	w := newWorld(t, g)
	w.stock["a"] = 0
	require.Equal(t, zones{"b": g.Count}, w.start().run(time.Hour).zones())
	delete(w.stock, "a")
	return w
}

func (w *world) setCount(count int) *world {
	return w.edit(func(g *p.NodeGroupSpec) { g.Count = count })
}

func TestOneRefusalDoesNotSplitAGroup(t *testing.T) {
	w := newWorld(t, together(4, spotA, spotB))
	w.Script("w-3", p.CreateLease, fakebackend.OutOfCapacity())
	w.start().run(10 * time.Minute)
	require.Empty(t, w.Scripted("w-3", p.CreateLease))
	require.Equal(t, zones{"a": 4}, w.zones())
	require.True(t, w.c.Status().Converged)
}

func TestASlotWaitsWhereItsGroupIs(t *testing.T) {
	w := newWorld(t, together(4, spotA, spotB))
	w.stock["a"] = 3
	w.start().run(time.Hour + time.Second)
	require.Equal(t, zones{"a": 3}, w.zones())
	e := w.explain("w-3")
	assert.True(t, e.SoldOut)
	assert.Contains(t, e.String(), `"b" would split the group`)

	require.Equal(t, zones{"a": 3}, w.start().run(time.Hour).zones(), "also after a restart")
	w.stock["a"] = 4
	require.Equal(t, zones{"a": 4}, w.run(2*time.Minute).zones())
}

func TestAGroupMovesOnceItsLastMachineIsGone(t *testing.T) {
	w := startInB(t, together(3, spotA, spotB))
	w.stock["b"] = 0
	w.Script("w-1", p.DestroyLease, fakebackend.Repeat(30, fakebackend.Error())...)
	w.setCount(0).run(time.Minute).setCount(3).run(10 * time.Minute)
	require.Equal(t, zones{"b": 1}, w.zones())
	require.Equal(t, zones{"a": 3}, w.run(time.Hour).zones())
}

// The refusals of zone a take so long that they overlap. If each slot asked there again after its own refusal,
// the group would always have an attempt in that zone, and could never leave it.
func TestSlowRefusalsDoNotTieAGroupToAZone(t *testing.T) {
	for name, row := range map[string]struct {
		refuse      func(*world, fakebackend.Call) fakebackend.Outcome
		apart, took time.Duration
	}{
		"sold out": {func(w *world, c fakebackend.Call) fakebackend.Outcome {
			w.At(w.Now().Add(110*time.Second), func() { assert.NoError(t, w.Release(c.Key.Node, p.CreateLease, fakebackend.OutOfCapacity())) })
			return fakebackend.Hang()
		}, 40 * time.Second, 10 * time.Minute},
		"unknown": {func(_ *world, c fakebackend.Call) fakebackend.Outcome {
			if c.AdoptOnly {
				return c.Outcome
			}
			return fakebackend.Ambiguous()
		}, 10 * time.Minute, time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, together(1, spotA, spotB))
			w.onCall = func(c fakebackend.Call) fakebackend.Outcome {
				if c.Kind == p.CreateLease && c.Spec.Shape.Zone == "a" {
					return row.refuse(w, c)
				}
				return c.Outcome
			}
			w.start().run(row.apart).setCount(2).run(row.apart).setCount(3)
			for began := w.Now(); w.explain("w-0").Stage != p.StageDestroyed && w.Now().Sub(began) < time.Hour; {
				w.run(10 * time.Second)
			}
			e := w.run(61 * time.Second).explain("w-0")
			assert.True(t, e.SoldOut, "%v", e)
			require.Equal(t, zones{"b": 3}, w.run(row.took).zones())
		})
	}
}

func TestARolloutStaysWhereItsGroupIs(t *testing.T) {
	for _, policy := range []p.Rollout{{Surge: 2, HaltAfter: 3}, {MaxUnavailable: 1, HaltAfter: 3}} {
		t.Run(fmt.Sprintf("%+v", policy), func(t *testing.T) {
			g := together(3, spotA, spotB)
			g.Rollout = policy
			w := startInB(t, g)
			w.onEvent = func(e p.Event) { assert.NotEqual(t, "a", e.Alternative) }
			w.edit(func(g *p.NodeGroupSpec) { g.Shape.Image = "v2" }).run(time.Hour)
			require.True(t, w.c.Status().Converged)

			// The other zone is never asked, so the halt must not wait for its answer.
			w.onCall = func(c fakebackend.Call) fakebackend.Outcome {
				if c.Kind == p.CreateLease && c.Spec.Shape.Image == "typo" {
					return fakebackend.InvalidSpec()
				}
				return c.Outcome
			}
			w.edit(func(g *p.NodeGroupSpec) { g.Shape.Image = "typo" }).run(30 * time.Minute)
			require.Positive(t, w.c.Status().Groups[0].Halted)
			require.Equal(t, zones{"b": 3}, w.zones())
		})
	}
}

func TestEditsOfTheListOfAGroupThatStaysTogether(t *testing.T) {
	renamed := spotB
	renamed.Name = "second"
	for name, row := range map[string]struct {
		list []p.Alternative
		want zones
	}{
		"renamed": {[]p.Alternative{spotA, renamed}, zones{"b": 3}},
		"added":   {[]p.Alternative{onDemand, spotA, spotB}, zones{"b": 3}},
		"removed": {[]p.Alternative{spotA, onDemand}, zones{"a": 3}},
	} {
		t.Run(name, func(t *testing.T) {
			w := startInB(t, together(2, spotA, spotB))
			w.edit(func(g *p.NodeGroupSpec) { g.Count, g.Capacity.Alternatives = 3, row.list }).run(time.Hour)
			require.Equal(t, row.want, w.zones())
			require.True(t, w.c.Status().Converged)
		})
	}
}

func TestAGroupThatIsSplitAlready(t *testing.T) {
	g := together(4, spotA, spotB, onDemand)
	g.Capacity.Together = false
	w := newWorld(t, g)
	w.stock["a"], w.stock["b"] = 2, 3
	require.Equal(t, zones{"a": 2, "b": 2}, w.start().run(time.Hour).zones())

	before := w.Machines()
	w.edit(func(g *p.NodeGroupSpec) { g.Capacity.Together = true }).run(time.Hour)
	require.Equal(t, before, w.Machines(), "the setting replaces no node")
	w.stock["a"] = 3
	require.Equal(t, zones{"a": 3, "b": 3}, w.setCount(7).run(time.Hour).zones())
	w.edit(func(g *p.NodeGroupSpec) { g.Capacity.Together = false }).run(time.Second)
	require.Equal(t, zones{"a": 3, "b": 3, "d": 1}, w.zones(), "the slot that waits is woken")
}

func TestTogetherExcludesOtherSettings(t *testing.T) {
	for setting, spoil := range map[string]func(*p.Capacity){
		"spread":             func(c *p.Capacity) { c.Spread = true },
		"returnAfterSeconds": func(c *p.Capacity) { c.ReturnAfterSeconds = 600 },
	} {
		g := together(2, spotA, spotB)
		spoil(&g.Capacity)
		_, err := p.Expand(p.ClusterShape{RunID: "r", Groups: []p.NodeGroupSpec{g}})
		require.ErrorContains(t, err, "capacity.together: excludes capacity."+setting)
	}
}

// The cap has room for a machine in zone a, but not for one more in zone b.
func TestTheCapDoesNotSplitAGroup(t *testing.T) {
	w := startInB(t, together(2, spotA, spotB))
	next := w.c.Shape()
	next.Generation++
	next.MaxSpendPerHour, next.Groups[0].Count = 0.55, 3
	forecast, err := w.c.Simulate(next, p.Assumptions{})
	require.NoError(t, err)
	assert.False(t, forecast.Converged)
	assert.Zero(t, forecast.Attempts)

	require.NoError(t, w.c.UpdateDesired(t.Context(), next))
	assert.Empty(t, w.c.Plan().Actions)
	require.Equal(t, zones{"b": 2}, w.run(time.Hour).zones())
	assert.True(t, w.explain("w-2").Capped)
	assert.True(t, w.c.Status().Groups[0].Capped)
	w.expectAgreement()

	w.update(func(s *p.ClusterShape) { s.MaxSpendPerHour, s.Groups[0].Count = 0.75, 4 })
	assert.Len(t, w.c.Plan().Actions, 1)
	forecast, err = w.c.Simulate(w.c.Shape(), p.Assumptions{})
	require.NoError(t, err)
	require.Equal(t, zones{"b": 3}, w.run(time.Hour).zones())
	assert.InDelta(t, w.c.Status().SpendPerHour, forecast.SpendPerHour, 1e-9)
}

func TestAnAlternativeThatWouldSplitAGroupIsNotTooDear(t *testing.T) {
	w := newWorld(t, together(3, spotA, dearest))
	w.stock["a"], w.config.Shape.MaxSpendPerHour = 2, 1
	w.start().run(time.Hour + time.Second)
	assert.True(t, w.explain("w-2").SoldOut)
	assert.False(t, w.explain("w-2").Capped)
	assert.False(t, w.c.Status().Groups[0].Capped)
}

// The list stays the same here, because the machines of a removed alternative bind nothing.
func TestProp_C8AGroupIsNeverSplit(t *testing.T) {
	verify.Slow(t)
	moves := 0
	rapid.Check(t, func(t *rapid.T) {
		g := drawGroup(t)
		g.Capacity = together(0, catalog...).Capacity
		w := newWorld(t, g)
		w.stock["a"], w.stock["b"], w.config.Journal = oneOf(t, "a", 0, 1, 3), oneOf(t, "b", 0, 20), new(bytes.Buffer)
		last := ""
		w.onCall = func(c fakebackend.Call) fakebackend.Outcome {
			if zone := c.Spec.Shape.Zone; c.Kind == p.CreateLease {
				assert.Equal(t, w.LiveTotal(), w.zones()[zone], "a create in %s beside %v", zone, w.zones())
				if last != "" && last != zone {
					moves++
				}
				last = zone
			}
			return c.Outcome
		}
		w.start().run(5 * time.Minute)
		for range rapid.IntRange(5, 14).Draw(t, "steps") {
			w.disturbBy(t, oneOf(t, "step", "stock", "notice", "notice", "restart", "count", "release", "image", "cap", "pause", "doubt", "keep"))
			w.run(oneOf(t, "wait", 13*time.Minute, time.Second, time.Minute, 150*time.Second))
		}

		clear(w.stock)
		w.update(func(s *p.ClusterShape) { s.MaxSpendPerHour = 0 }).run(2 * time.Hour)
		require.True(t, w.c.Status().Converged, "%v", w.c.Slots())
		w.expectAgreement()
		report, err := p.Replay(w.config.Journal.(*bytes.Buffer))
		require.NoError(t, err)
		require.NoError(t, report.Difference)
	})
	require.Positive(t, moves)
}
