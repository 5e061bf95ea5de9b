package members

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestNobodyIsToldToSwitchOnAMachineThatIsGone(t *testing.T) {
	play(t, func(w *world) {
		w.settle()
		off, gone := w.in("q-0"), w.in("q-1")
		w.switchOff(off)
		w.switchOff(gone)
		w.Remove(gone.key.Node)
		w.pass(6 * minute) // until the next list
		namedAsGone := false
		for range 40 {
			texts, _ := w.concerns("q")
			require.Contains(w.t, texts[0], "Switch on or reboot q-0 (lease/r/q-0/1). ")
			namedAsGone = namedAsGone || strings.Contains(texts[0], "no longer lists q-1")
			w.pass(15 * second)
		}
		require.True(w.t, namedAsGone)
	}, quorumOf(3))
}
