package capacity_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// The list of v2 is forgotten when another spec follows before v2 has become the fallback. The
// one alternative that its nodes have must not become the fallback later.
func TestTheFallbackKeepsItsAlternatives(t *testing.T) {
	w := newWorld(t, group(3, spotA, onDemand))
	w.onCall = func(c fakebackend.Call) fakebackend.Outcome {
		if c.Kind == p.CreateLease && c.Spec.Shape.Image == "typo" {
			return fakebackend.InvalidSpec()
		}
		return c.Outcome
	}
	w.start().run(time.Hour)
	w.edit(func(g *p.NodeGroupSpec) { g.Shape.Image = "v2" }).run(20 * time.Minute)
	w.edit(func(g *p.NodeGroupSpec) { g.Shape.Image = "typo" }).run(time.Hour)
	w.edit(func(g *p.NodeGroupSpec) { g.Shape.Image = "bad" }).run(time.Hour)
	require.Positive(t, w.c.Status().Groups[0].Halted)

	w.stock["a"] = 0
	for _, m := range w.Machines() {
		w.interrupt(m.Key)
	}
	require.Equal(t, zones{"d": 3}, w.run(time.Hour).zones())
}

func TestAnAgentThatExitsIsNoInterruption(t *testing.T) {
	for _, status := range []string{"0", "1"} {
		w := newWorld(t, group(2, spotA, onDemand))
		w.onEvent = func(e p.Event) { require.NotEqual(t, p.EventAlternativeClosed, e.Kind) }
		w.start().run(time.Hour)
		key := w.Machines()[0].Key
		p.BootstrapSink{Node: key.Node, Attempt: key.Attempt, Deliver: w.c.Deliver}.Exited(status)
		require.Equal(t, zones{"a": 2}, w.run(time.Minute).zones())
		require.Zero(t, w.LiveKey(key))
	}
}

func TestAnAlternativeThatOnlyThrottlesIsALastResort(t *testing.T) {
	w := newWorld(t, group(1, spotA, onDemand))
	w.onCall = func(c fakebackend.Call) fakebackend.Outcome {
		if c.Kind == p.CreateLease && c.Spec.Shape.Zone == "a" {
			return fakebackend.Throttled()
		}
		return c.Outcome
	}
	w.start().run(2 * time.Minute)
	w.edit(func(g *p.NodeGroupSpec) { g.Count = 2 }).run(5 * time.Minute)
	require.Equal(t, "a", w.explain("w-1").Alternative, "a short throttling changes nothing")
	w.edit(func(g *p.NodeGroupSpec) { g.Count = 3 }).run(time.Minute)
	require.Equal(t, zones{"d": 1}, w.zones())

	w.onCall = nil
	require.Equal(t, zones{"a": 3}, w.run(time.Hour).zones())
}

func TestARolloutUnderTheCapSaysThatItIsStalled(t *testing.T) {
	w := newWorld(t, group(2, onDemand))
	w.config.Shape.MaxSpendPerHour = 1.5 // two machines
	w.start().run(time.Hour)
	w.edit(func(g *p.NodeGroupSpec) { g.Shape.Image = "v2" }).run(time.Hour)
	require.Contains(t, w.c.Status().Groups[0].Stalled, "2 of 4 slots get no machine (no alternative is open and within the spending cap)")
}
