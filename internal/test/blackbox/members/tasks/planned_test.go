// This file tests that no planned change ends the run of a task (M19).

package tasks

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/members"
)

func TestANewImageOfASidecarWaitsForTheRun(t *testing.T) {
	play(t, func(w *world) {
		w.addSidecar()
		w.addTask(2, members.Gang, members.Task{Version: "as written"}, "head")
		w.Exit = func(m *machine) (int, bool) { return 0, m.Is("g") && m.Age() >= 10*minute }
		w.Settle(3)
		w.Config.Shape.Group("head").Shape.Image, w.Config.Shape.Group("g").Shape.Image = "v2", "v2"
		for range 2 {
			w.Restart()
			w.Pass(minute)
		}
		w.Pass(18 * minute)
		w.expect(0, 3, 3)
	})
}

func TestASidecarThatBreaksWhileItWaitsIsReplaced(t *testing.T) {
	play(t, func(w *world) {
		w.addSidecar()
		w.addTask(1, "", members.Task{}, "head")
		w.Settle(2)
		old := w.In("head")
		w.Config.Shape.Group("head").Shape.Image = "v2"
		w.Restart()
		w.Pass(2 * minute)
		require.Contains(t, members.Concerns(w.Controller, "head")[0].Text, "until that task is over")
		w.Do(func() { w.Healthy = func(m *machine) bool { return m != old } })
		w.Pass(15 * minute)
		assert.NotZero(t, old.GoneAt)
		assert.Equal(t, 2, w.Working())
	})
}

func TestNoAgeEndsATask(t *testing.T) {
	play(t, func(w *world) {
		w.addTask(1, "", members.Task{})
		w.Config.Shape.Group("g").Health.MaxAgeSeconds = 1200
		w.Exit = func(m *machine) (int, bool) { return 0, m.Age() >= 30*minute }
		w.Start()
		w.Pass(35 * minute)
		w.expect(0, 1, 1)
	})
}

// The first job proves its image. Three accidents under the second would bring that back, and end the fourth share too.
func TestAccidentsCostATaskNoHealthyMachine(t *testing.T) {
	play(t, func(w *world) {
		w.addTask(4, "", members.Task{})
		w.Exit = func(m *machine) (int, bool) { return 0, m.Age() > 5*minute }
		w.Start()
		w.Pass(10 * minute)
		w.expect(0, 4, 4)
		w.Config.Shape.Group("g").Shape.Image = "v2"
		w.Restart()
		w.awaitStart(8)
		w.Pass(15 * second)
		for _, m := range w.Live("g")[:3] {
			w.killScript(m)
		}
		w.Pass(12 * minute)
		w.expect(0, 11, 11)
	})
}
