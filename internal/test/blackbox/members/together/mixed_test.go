//go:build proof

// This file mixes the planned change of a broker with accidents.

package together

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/fakebackend"
)

func (w *world) cutAll(cut bool) {
	w.Do(func() {
		for _, m := range w.Machines {
			m.Cut = cut
		}
	})
}

func TestMixedPlannedChange(t *testing.T) {
	deploy := func(w *world) { w.deploy("broker", "v2"); w.Pass(minute) }
	cut := func(w *world) { w.cutAll(true); w.Pass(15 * minute); w.cutAll(false) }
	for name, story := range map[string]func(*world){
		"cut": func(w *world) { deploy(w); cut(w) },
		"store": func(w *world) {
			deploy(w)
			store := w.Config.Store.(*fakebackend.Store)
			store.Fail(errors.New("it is down"))
			w.Pass(28 * minute)
			store.Fail(nil)
		},
		"service down": func(w *world) { deploy(w); w.Stop(); w.Pass(15 * minute); w.Start() },
		"pause": func(w *world) {
			deploy(w)
			require.NoError(w.T, w.Controller.Pause(w.T.Context()))
			w.Pass(30 * minute)
			require.Len(w.T, w.Live("broker"), 1)
			require.NoError(w.T, w.Controller.Resume(w.T.Context()))
		},
		"no destroys": func(w *world) { w.Do(func() { w.keepsWorkers = true }); deploy(w); w.Pass(10 * minute) },
		"count 0 and back": func(w *world) {
			deploy(w)
			w.setCount("broker", 0)
			w.Pass(minute)
			w.Restart()
			w.setCount("broker", 1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBothKindsOfQueue(t, oneBroker, 28*minute, func(w *world, j *job) {
				story(w)
				w.Pass(32 * minute)
				w.requireDone(j)
				require.Equal(w.T, 1, w.Controller.Driver().StatusOf("broker").Up)
			})
		})
	}
}
