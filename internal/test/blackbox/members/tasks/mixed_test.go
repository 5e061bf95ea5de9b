//go:build proof

// This file mixes the planned change of a head with accidents of its task.

package tasks

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/members"
)

func TestMixedPlannedChange(t *testing.T) {
	stays := func(w *world, old *machine) { require.Zero(w.T, old.GoneAt); require.Zero(w.T, old.TermAt) }
	goes := func(w *world, old *machine) {
		require.NotZero(w.T, old.GoneAt, "%v", members.Concerns(w.Controller, "head"))
	}
	cut := func(w *world, old *machine) {
		w.CutFor(15 * minute)
		w.Pass(2 * minute)
		stays(w, old)
	}
	needIsDown := func(w *world, old *machine) {
		w.Do(func() { w.Healthy = func(m *machine) bool { return m.Is("g") } })
		w.Pass(15 * minute)
		stays(w, old)
	}
	for name, story := range map[string]func(*world, *machine){
		"cut": cut, "need": needIsDown,
		"rank lost": func(w *world, old *machine) {
			w.Take(w.In("g-1"))
			w.Pass(20 * minute)
			stays(w, old)
			require.Equal(w.T, 4, w.Working())
		},
		"head lost": func(w *world, old *machine) { w.Take(old); w.Pass(20 * minute); require.Equal(w.T, 4, w.Working()) },
		"count 0": func(w *world, old *machine) {
			w.taskGroup().Count, w.Config.Shape.Group("g").Count = 0, 0
			w.Restart()
			w.Pass(20 * minute)
			goes(w, old)
		},
		"new version": func(w *world, old *machine) { w.task().Version = "2"; w.Restart(); w.Pass(10 * minute); goes(w, old) },
		"teardown": func(w *world, old *machine) {
			go w.Controller.Teardown(w.T.Context())
			w.Pass(5 * minute)
			require.Zero(w.T, len(w.Live("")))
		},
		"notice": func(w *world, old *machine) {
			require.True(w.T, w.Controller.LeaseEnds(old.Key.Token(), 2*minute))
			w.Pass(110 * second)
			require.NotZero(w.T, old.TermAt)
		},
		"crash loop": func(w *world, old *machine) {
			w.Do(func() { w.Exit = func(m *machine) (int, bool) { return 1, m == old && m.Age() > 30*second } })
			w.Pass(45 * minute)
			goes(w, old)
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(w *world) {
				w.Add("db", 1, members.Quorum)
				w.Add("head", 1, "", "db")
				w.addTask(2, members.Gang, members.Task{Version: "1", MaxRestarts: 5}, "head")
				w.Settle(4)
				old := w.In("head")
				w.Config.Shape.Group("head").Shape.Image = "v2"
				w.Restart()
				w.Pass(minute)
				stays(w, old)
				story(w, old)
			})
		})
	}
}
