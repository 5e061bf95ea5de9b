// This file tests that no planned change ends the run of a task (M19).

package tasks

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/members"
)

func (w *world) useEdition(edition int) {
	for i := range w.groups {
		w.groups[i].Edition = edition
	}
}

func TestANewImageOfASidecarWaitsForTheRun(t *testing.T) {
	for edition, want := range map[int]struct{ machines, starts int }{2: {4, 6}, 3: {3, 3}} {
		play(t, func(w *world) {
			w.addSidecar()
			w.addTask(2, members.Gang, members.Task{Version: "as written"}, "head")
			w.useEdition(edition)
			w.exit = func(m *machine) (int, bool) { return 0, m.is("g") && m.age() >= 10*minute }
			w.settle(3)
			w.config.Shape.Group("head").Shape.Image, w.config.Shape.Group("g").Shape.Image = "v2", "v2"
			for range 2 {
				w.restart()
				w.pass(minute)
			}
			w.pass(18 * minute)
			w.expect(0, want.machines, want.starts)
		})
	}
}

func TestASidecarThatBreaksWhileItWaitsIsReplaced(t *testing.T) {
	play(t, func(w *world) {
		w.addSidecar()
		w.addTask(1, "", members.Task{}, "head")
		w.useEdition(3)
		w.settle(2)
		old := w.in("head")
		w.config.Shape.Group("head").Shape.Image = "v2"
		w.restart()
		w.pass(2 * minute)
		require.Contains(t, members.Concerns(w.c, "head")[0].Text, "until that task is over")
		w.do(func() { w.healthy = func(m *machine) bool { return m != old } })
		w.pass(15 * minute)
		assert.NotZero(t, old.goneAt)
		assert.Equal(t, 2, w.working())
	})
}

func TestNoAgeEndsATask(t *testing.T) {
	play(t, func(w *world) {
		w.addTask(1, "", members.Task{})
		w.useEdition(3)
		w.config.Shape.Group("g").Health.MaxAgeSeconds = 1200
		w.exit = func(m *machine) (int, bool) { return 0, m.age() >= 30*minute }
		w.start()
		w.pass(35 * minute)
		w.expect(0, 1, 1)
	})
}

// The first job proves its image. Three accidents under the second would bring that back, and end the fourth share too.
func TestAccidentsCostATaskNoHealthyMachine(t *testing.T) {
	play(t, func(w *world) {
		w.addTask(4, "", members.Task{})
		w.useEdition(3)
		w.exit = func(m *machine) (int, bool) { return 0, m.age() > 5*minute }
		w.start()
		w.pass(10 * minute)
		w.expect(0, 4, 4)
		w.config.Shape.Group("g").Shape.Image = "v2"
		w.restart()
		w.awaitStart(8)
		w.pass(15 * second)
		for _, m := range w.live("g")[:3] {
			w.killScript(m)
		}
		w.pass(12 * minute)
		w.expect(0, 11, 11)
	})
}
