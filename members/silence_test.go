package members

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

// mute drops the reports of some slots for a time.
func (w *world) mute(d time.Duration, slots ...provisioning.LogicalNodeID) {
	for _, slot := range slots {
		w.in(slot).bootedAt = time.Now().Add(d)
	}
}

func TestTheSilenceOfAllTakesNoServerOutOfTheList(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		play(t, func(w *world) {
			w.settle()
			had, reports := w.in("lb-0").Have, w.in("web-1").Reports
			w.mute(20*second, "lb-0")
			w.mute(25*second, "web-0")
			w.mute(35*second, "web-1") // its request has had to time out
			if restarts {
				w.restart()
			}
			isListed := func() {
				require.Equal(t, []State{Up, Up}, w.states("web"))
				require.Equal(t, had, w.in("lb-0").Have)
			}
			w.pass(30*second, isListed)
			require.Equal(t, reports, w.in("web-1").Reports)
			w.pass(minute, isListed)
		}, needing("web", 2), needing("lb", 1, "web"))
	}
}

func TestTheSilenceOfAllExcusesNoOtherSilence(t *testing.T) {
	play(t, func(w *world) {
		w.settle()
		w.mute(hour, "web-0")
		w.pass(15 * second)
		assert.Equal(t, []State{Suspected, Up}, w.states("web"))
		w.mute(hour, "web-1")
		w.mute(20*second, "lb-0")
		w.pass(20 * second)
		assert.Equal(t, []State{Suspected, Up}, w.states("web"), "web-0 was silent before")
		w.pass(20 * second)
		assert.Equal(t, []State{Suspected, Suspected}, w.states("web"), "web-1 has had its time")
	}, needing("web", 2), needing("lb", 1, "web"))
}
