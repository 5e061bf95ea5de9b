// This file has providers whose answers to a create never say what became of it.

package capacity_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// answerCreates gives the creates in zone a an outcome, and counts them. The look-ups of AdoptOnly
// work. It also checks that no slot begins an attempt while an earlier one has a machine.
func (w *world) answerCreates(t *testing.T, o fakebackend.Outcome) (creates *int) {
	creates = new(int)
	w.onCall = func(c fakebackend.Call) fakebackend.Outcome {
		if c.Kind != p.CreateLease || c.AdoptOnly {
			return c.Outcome
		}
		for _, m := range w.Machines() {
			assert.True(t, m.Key.Node != c.Key.Node || m.Key == c.Key, "%v begins while %v is billed", c.Key, m.Key)
		}
		if c.Spec.Shape.Zone != "a" {
			return c.Outcome
		}
		*creates++
		return o
	}
	return creates
}

func TestUnknownAnswerHoldsNoSlotForHours(t *testing.T) {
	for name, o := range map[string]fakebackend.Outcome{
		"no machine": fakebackend.Error(), "a machine": fakebackend.DoneError(), "a late machine": fakebackend.Late(20 * time.Second),
	} {
		for _, crashes := range []bool{false, true} {
			t.Run(name, func(t *testing.T) {
				g := group(3, spotA, onDemand)
				g.Capacity.ReturnAfterSeconds = 0
				w := newWorld(t, g)
				w.answerCreates(t, o)
				w.start()
				for range 4 {
					if w.run(7 * time.Minute); crashes { // the time is stored
						w.start()
					}
					require.Zero(t, w.zones()["d"])
				}
				require.Equal(t, 3, w.run(12*time.Minute).c.Status().Ready)
				if name == "no machine" {
					require.Equal(t, zones{"d": 3}, w.zones())
				} else {
					require.Equal(t, zones{"a": 3}, w.zones(), "the machines that are found stay")
					require.Equal(t, 3, w.LiveTotal())
				}
			})
		}
	}
}

// Giving up is no answer. The slot waits until the provider can say what exists (C2).
func TestSlotStaysWhileItsMachineMayExist(t *testing.T) {
	g := group(1, spotA, onDemand)
	g.Capacity.ReturnAfterSeconds = 0
	w := newWorld(t, g)
	w.failIn(p.CreateLease, fakebackend.DoneError(), "a")
	require.Equal(t, zones{"a": 1}, w.start().run(6*time.Hour).start().run(time.Hour).zones())
	require.Equal(t, 1, w.c.Status().Billed)
	first := w.Machines()[0].Key

	w.onCall = nil
	require.Equal(t, 1, w.run(10*time.Minute).c.Status().Ready)
	require.Len(t, w.Machines(), 1)
	require.Equal(t, 1, w.LiveKey(first))
}

// Each of these creates may be billed, so their attempts are spaced out like machines that do not boot.
func TestUnknownAnswersRentEverLess(t *testing.T) {
	w := newWorld(t, group(1, spotA))
	creates := w.answerCreates(t, fakebackend.Error())
	w.start().run(4 * time.Hour)
	atFirst := *creates
	w.run(20 * time.Hour)
	*creates = 0
	w.run(4 * time.Hour)
	t.Logf("%d creates in the first four hours, and %d a day later", atFirst, *creates)
	require.Positive(t, *creates)
	require.Less(t, *creates, atFirst*2/3)
}

// An outage looks the same, and says nothing about the image.
func TestUnknownAnswersHaltNoRollout(t *testing.T) {
	w := newWorld(t, group(2, spotA)).start().run(time.Hour)
	creates := w.answerCreates(t, fakebackend.Error())
	w.edit(func(g *p.NodeGroupSpec) { g.Shape.Image = "v2" }).run(4 * time.Hour)
	require.Positive(t, *creates)
	require.Zero(t, w.c.Status().Groups[0].Halted)
	w.onCall = nil
	require.True(t, w.run(2*time.Hour).c.Status().Converged)
}

// A create that fails halfway can leave a machine that never starts, such as a clone that is powered off.
func TestAHalfMadeMachineCountsLikeNone(t *testing.T) {
	var lookups int
	halfway := func(c fakebackend.Call) fakebackend.Outcome {
		switch {
		case c.Spec.Shape.Zone != "a":
		case c.Kind == p.CreateLease && c.AdoptOnly:
			return fakebackend.OKNoEndpoint()
		case c.Kind == p.CreateLease:
			return fakebackend.DoneError()
		case c.Kind == p.LookupEndpoint:
			lookups++
			return fakebackend.Lost()
		}
		return c.Outcome
	}
	g := group(2, spotA, onDemand)
	g.Capacity.ReturnAfterSeconds = 0
	w := newWorld(t, g)
	w.onCall = halfway
	require.Equal(t, zones{"d": 2}, w.start().run(45*time.Minute).zones())
	require.Positive(t, lookups)

	w = newWorld(t, group(2, spotA)).start().run(time.Hour)
	w.onCall, lookups = halfway, 0
	w.edit(func(g *p.NodeGroupSpec) { g.Shape.Image = "v2" }).run(6 * time.Hour)
	require.Greater(t, lookups, 3)
	require.Zero(t, w.c.Status().Groups[0].Halted)
}

func TestWhatKeepsAnAttemptInDoubt(t *testing.T) {
	for name, c := range map[string]struct {
		timeout time.Duration
		then    fakebackend.Outcome // for two hours after the first unknown answer
	}{
		"no limit":        {-1, fakebackend.Error()},
		"a longer limit":  {3 * time.Hour, fakebackend.Error()},
		"a clear refusal": {0, fakebackend.Rejected()},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, group(1, spotA))
			w.config.Retry.AmbiguousCreateTimeout = c.timeout
			w.answerCreates(t, fakebackend.Error())
			w.start().run(time.Minute).answerCreates(t, c.then)
			w.run(2 * time.Hour).onCall = nil
			require.Equal(t, 1, w.run(10*time.Minute).c.Status().Ready)
			require.Len(t, w.specs, 1, "attempts")
		})
	}
}
