// This file tests the conditions that follow from the findings of a keeper.

package members

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/conditions/assess"
)

// The clock of the controller stands still while the store fails, so by that clock no report ever grows old.
func TestAFailingStoreHidesNoSilentMachine(t *testing.T) {
	play(t, func(w *world) {
		var observer assess.Observer
		var head assess.Verdict
		look := func() {
			if !observer.MaySkip() {
				head = observer.Look(w.c, assess.IntentOf(w.c)).Groups["head"]
			}
		}
		staysReady := func() {
			look()
			require.Equal(t, condition.Ready, head.State, head.Message)
		}
		w.settle()
		w.store.Fail(errors.New("the disk is full"))
		w.in("other-0").crashes = true // so that there is something to store
		w.pass(5*minute, staysReady)

		w.mute(2*minute, "head-0")
		w.pass(minute, look)
		require.Equal(t, condition.Progressing, head.State, head.Message)
		require.Contains(t, head.Message, "the disk is full")

		w.pass(2*minute, look)
		w.pass(minute, staysReady)
	}, needing("head", 1), needing("other", 1))
}
