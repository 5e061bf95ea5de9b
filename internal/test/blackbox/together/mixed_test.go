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
	w.do(func() {
		for _, m := range w.machines {
			m.cut = cut
		}
	})
}

func TestMixedPlannedChange(t *testing.T) {
	deploy := func(w *world) { w.deploy("broker", "v2"); w.pass(minute) }
	cut := func(w *world) { w.cutAll(true); w.pass(15 * minute); w.cutAll(false) }
	for name, story := range map[string]func(*world){
		"cut": func(w *world) { deploy(w); cut(w) },
		"store": func(w *world) {
			deploy(w)
			store := w.config.Store.(*fakebackend.Store)
			store.Fail(errors.New("it is down"))
			w.pass(28 * minute)
			store.Fail(nil)
		},
		"service down": func(w *world) { deploy(w); w.stop(); w.pass(15 * minute); w.start() },
		"pause": func(w *world) {
			deploy(w)
			require.NoError(w.t, w.c.Pause(w.t.Context()))
			w.pass(30 * minute)
			require.Len(w.t, w.live("broker"), 1)
			require.NoError(w.t, w.c.Resume(w.t.Context()))
		},
		"no destroys": func(w *world) { w.do(func() { w.keepsWorkers = true }); deploy(w); w.pass(10 * minute) },
		"count 0 and back": func(w *world) {
			deploy(w)
			w.setCount("broker", 0)
			w.pass(minute)
			w.restart()
			w.setCount("broker", 1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBothKindsOfQueue(t, patientBroker, 28*minute, func(w *world, j *job) {
				story(w)
				w.pass(32 * minute)
				w.requireDone(j)
				require.Equal(w.t, 1, w.c.Driver().StatusOf("broker").Up)
			})
		})
	}
}
