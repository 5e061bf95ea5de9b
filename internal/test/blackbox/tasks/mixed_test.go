//go:build proof

// This file mixes the planned change of a head with accidents of its task.

package tasks

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/members"
)

func TestMixedPlannedChange(t *testing.T) {
	stays := func(w *world, old *machine) { require.Zero(w.t, old.goneAt); require.Zero(w.t, old.termAt) }
	goes := func(w *world, old *machine) { require.NotZero(w.t, old.goneAt, "%v", members.Concerns(w.c, "head")) }
	cut := func(w *world, old *machine) {
		routes := w.routes
		w.do(func() { w.routes = nil })
		w.pass(15 * minute)
		w.do(func() { w.routes = routes })
		w.pass(2 * minute)
		stays(w, old)
	}
	needIsDown := func(w *world, old *machine) {
		w.do(func() { w.healthy = func(m *machine) bool { return m.is("g") } })
		w.pass(15 * minute)
		stays(w, old)
	}
	for name, story := range map[string]func(*world, *machine){
		"cut": cut, "need": needIsDown,
		"rank lost": func(w *world, old *machine) {
			w.take(w.in("g-1"))
			w.pass(20 * minute)
			stays(w, old)
			require.Equal(w.t, 4, w.working())
		},
		"head lost": func(w *world, old *machine) { w.take(old); w.pass(20 * minute); require.Equal(w.t, 4, w.working()) },
		"count 0": func(w *world, old *machine) {
			w.taskGroup().Count, w.config.Shape.Group("g").Count = 0, 0
			w.restart()
			w.pass(20 * minute)
			goes(w, old)
		},
		"new version": func(w *world, old *machine) { w.task().Version = "2"; w.restart(); w.pass(10 * minute); goes(w, old) },
		"teardown": func(w *world, old *machine) {
			go w.c.Teardown(w.t.Context())
			w.pass(5 * minute)
			require.Zero(w.t, len(w.live("")))
		},
		"notice": func(w *world, old *machine) {
			require.True(w.t, w.c.LeaseEnds(old.key.Token(), 2*minute))
			w.pass(110 * second)
			require.NotZero(w.t, old.termAt)
		},
		"crash loop": func(w *world, old *machine) {
			w.do(func() { w.exit = func(m *machine) (int, bool) { return 1, m == old && m.age() > 30*second } })
			w.pass(45 * minute)
			goes(w, old)
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(w *world) {
				w.add("db", 1, members.Quorum)
				w.add("head", 1, "", "db")
				w.addTask(2, members.Gang, members.Task{Version: "1", MaxRestarts: 5}, "head")
				w.useEdition(3)
				w.settle(4)
				old := w.in("head")
				w.config.Shape.Group("head").Shape.Image = "v2"
				w.restart()
				w.pass(minute)
				stays(w, old)
				story(w, old)
			})
		})
	}
}
