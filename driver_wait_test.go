package provisioning

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning/internal/core/wait"
	"github.com/swactor/provisioning/internal/test/reached"
	"github.com/swactor/provisioning/internal/test/verify"
)

// Once the passes have come to rest, no slot is moving. So each slot is as desired or has a wait. A wait that time ends is gone
// after its Until, and the remedy of one that a person ends does end it.
func TestProp_EachSlotHasAWaitThatEnds(t *testing.T) {
	verify.Checks(t, verify.Target(3000, 100))
	seen := make(map[string]int)
	rapid.Check(t, func(t *rapid.T) {
		w := drawTwinDrivers(t)
		if rapid.Bool().Draw(t, "losses") {
			w.loseReadyNodes()
		}
		for range 3 {
			w.wander()
			w.rest()
			var ending []slotWait
			for _, e := range w.real.explainSlots(w.now) {
				waits := e.Waits()
				isAsDesired := e.Decision.Rule.Number == ruleSteady && e.Leaving == stays && e.AbsentSince.IsZero() && !e.unproven
				require.True(t, isAsDesired || len(waits) > 0, "no wait: %v", e)
				for _, one := range waits {
					seen[one.Reason]++
					require.True(t, one.Until.IsZero() || one.Until.After(e.Now), "%v is overdue: %v", one, e)
					if !one.Until.IsZero() || remedyInTraces[wait.Named(one.Reason)] != nil {
						ending = append(ending, slotWait{e, one})
					}
				}
			}
			if len(ending) > 0 {
				w.requireEnd(rapid.SampledFrom(ending).Draw(t, "wait"))
			}
		}
	})
	if testing.Short() { // rapid then plays only a fifth of the traces
		return
	}
	for _, reason := range reached.InTraces {
		verify.AtLeast(t, "slots that wait for "+reason.Name, seen[reason.Name], 1)
	}
}

type slotWait struct {
	slot Explanation
	wait Wait
}

var remedyInTraces = map[*wait.Reason]func(*ClusterDriver, *Explanation){
	wait.Paused:   func(d *ClusterDriver, _ *Explanation) { _ = d.Resume(context.Background()) },
	wait.OldStore: func(d *ClusterDriver, _ *Explanation) { _ = d.Resume(context.Background()) },
	wait.Halted:   func(d *ClusterDriver, e *Explanation) { d.Retry(e.Group) },
}

func (w *twinDrivers) rest() {
	w.real.Trigger()
	w.oracle.Trigger()
	w.until()
}

// requireEnd lets the time of a wait pass, or applies its remedy, and requires that the wait is gone.
func (w *twinDrivers) requireEnd(chosen slotWait) {
	reason := wait.Named(chosen.wait.Reason)
	if chosen.wait.Until.IsZero() {
		remedyInTraces[reason](w.real, &chosen.slot)
		remedyInTraces[reason](w.oracle, &chosen.slot)
		w.rest()
	} else {
		w.passTime(chosen.wait.Until.Sub(chosen.slot.Now))
	}
	after, _ := w.real.Explain(chosen.slot.Node, w.now)
	outlasts := slices.ContainsFunc(after.Waits(), func(later Wait) bool {
		isNextTry := (reason == wait.Call || reason == wait.Delay) && later.Until.After(after.Now)
		return later.Reason == reason.Name && !isNextTry
	})
	require.False(w.t, after.Attempt == chosen.slot.Attempt && outlasts, "%v has not ended:\nbefore: %v\nafter: %v %v", chosen.wait, chosen.slot, after, after.Waits())
}

// passTime runs the passes that are due meanwhile.
func (w *twinDrivers) passTime(d time.Duration) {
	for end := w.now.Add(d); w.now.Before(end); w.rest() {
		if next, has := w.real.RequeueAt(); has && next.After(w.now) && next.Before(end) {
			w.now = next
		} else {
			w.now = end
		}
	}
}
