package clusters_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/members"
)

// openOnly ends the process, and opens a manager that does not run.
func openOnly(w *world) {
	require.NoError(w.T, w.Stop())
	manager, err := clusters.Open(w.T.Context(), w.Config)
	require.NoError(w.T, err)
	w.Manager = manager
}

// lookNow returns the cluster "a" with fresh conditions, and the error of a Wait that has no time.
func lookNow(w *world) (clusters.Cluster, error) {
	ctx, cancel := context.WithCancel(w.T.Context())
	cancel()
	return w.Wait(ctx, "a")
}

// restartAndWatch returns all that the cluster "a" shows before Run and in its first minute, through Get, Wait and OnChange.
func restartAndWatch(w *world) []clusters.Cluster {
	openOnly(w)
	seen := []clusters.Cluster{mustGet(w)}
	var mu sync.Mutex
	note := func(_ string, now clusters.Cluster) {
		mu.Lock()
		defer mu.Unlock()
		seen = append(seen, now)
	}
	w.Config.OnChange = note
	w.Disk.Latency = 30 * time.Millisecond
	w.Start()
	for step := 10 * time.Millisecond; step < 10*time.Second; step += step / 8 {
		now, _ := lookNow(w) // it fails until the machines have reported
		note("a", now)
		time.Sleep(step)
	}
	require.NoError(w.T, w.Stop())
	return seen
}

func mustGet(w *world) clusters.Cluster {
	c, err := w.Get("a")
	require.NoError(w.T, err)
	return c
}

func TestARestartKeepsAHealthyClusterReady(t *testing.T) {
	keptTask := members.Group{Task: &members.Task{MaxDuration: -1, KeepFor: time.Hour}}
	user := members.Group{Task: task.Task, Needs: ids{"cache"}}
	for name, all := range map[string]groups{
		"plain":       {"app": group(3, "app", plain), "off": group(0, "off", plain)},
		"quorum":      {"db": group(3, "db", quorum), "app": group(2, "app", client)},
		"gang":        {"ranks": group(2, "rank", gang)},
		"tasks":       {"good": group(2, "job", task), "bad": group(1, "fail", task)},
		"a kept task": {"job": group(1, "job", keptTask)},
		"a sidecar":   {"job": group(1, "job", user), "cache": group(1, "cache", members.Group{Sidecar: true})},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(w *world) {
				w.Start()
				require.NoError(w.T, w.Put("a", all))
				before, err := w.Await("a")
				require.NoError(w.T, err)
				time.Sleep(time.Minute)

				seen := restartAndWatch(w)
				for _, now := range seen {
					require.Equal(w.T, condition.Ready, now.Condition.State, now.Condition.Message)
					for id, c := range now.Conditions {
						if c.Reason != condition.Presumed {
							require.Equal(w.T, brief(before.Conditions[id]), brief(c), c.Message)
						}
					}
				}
				require.Equal(w.T, before.Condition.Reason, seen[len(seen)-1].Condition.Reason)
			})
		})
	}
}

func TestARestartKeepsAHaltedRolloutBlocked(t *testing.T) {
	play(t, func(w *world) {
		startWithAgents(w)
		for _, image := range []string{"good", "bad"} {
			applyAgents(w, 3, image)
			time.Sleep(10 * time.Minute)
		}
		before := conditionAfter(w, 0, "blocked RolloutHalted")
		for _, now := range restartAndWatch(w) {
			require.Equal(w.T, "blocked RolloutHalted", brief(now.Condition))
			require.Equal(w.T, before.Condition.Message, now.Condition.Message)
		}

		openOnly(w)
		applyAgents(w, 3, "corrected")
		conditionAfter(w, 0, "progressing Applying")
	})
}

func TestTheRecordsVouchOnlyForTheSpecThatTheyHave(t *testing.T) {
	newImage := edit(group(2, "app", plain), func(g *clusters.Group) { g.Machines.Shape.Image = "next" })
	for _, next := range []clusters.Group{group(3, "app", plain), group(1, "app", plain), group(2, "next", plain), newImage} {
		play(t, func(w *world) {
			w.Start()
			w.Reach("a", groups{"app": group(2, "app", plain)}, 2)
			openOnly(w)
			require.NoError(w.T, w.Apply(w.T.Context(), "a", mustGet(w).Spec))
			conditionAfter(w, 0, "ready Presumed")
			_, err := lookNow(w)
			require.ErrorIs(w.T, err, context.Canceled, "Wait does not go by the records")

			require.NoError(w.T, w.Apply(w.T.Context(), "a", clusters.Spec{Groups: groups{"app": next}}))
			conditionAfter(w, 0, "progressing Applying")
		})
	}
}

func TestAMachineThatStaysSilentEndsThePresumption(t *testing.T) {
	for _, kind := range []members.Group{plain, quorum, gang} {
		play(t, func(w *world) {
			w.Start()
			c := w.Reach("a", groups{"app": group(3, "app", kind)}, 3)
			w.Machines.SetSilent(members.List(c.Controller, "app")[0].Key, true)
			w.Start()
			conditionAfter(w, 0, "ready Presumed")
			time.Sleep(time.Minute)
			require.Equal(w.T, condition.Progressing, mustGet(w).Condition.State)
		})
	}
}
