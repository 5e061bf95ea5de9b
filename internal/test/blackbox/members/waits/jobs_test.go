// This file reaches each reason of a pool or a scaler. Their users read the conditions as the status page does.

package waits_test

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/conditions/assess"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/wait"
	"github.com/swactor/provisioning/internal/test/jobworld"
	"github.com/swactor/provisioning/pool"
)

// A jobStory brings the group "w" to a wait.
type jobStory struct {
	name   string
	reason *wait.Reason
	words  string // of the message
	tell   func(*jobworld.World)
}

func startPool(w *jobworld.World, config pool.Config, jobs int) {
	w.Pool = &config
	claimAll(w, w.Start().Pool, jobs)
}

// claimAll asks for places that are never given back.
func claimAll(w *jobworld.World, p *pool.Pool, jobs int) {
	for i := range jobs {
		go func() {
			if _, err := p.Acquire(w.T.Context(), fmt.Sprint("job-", i)); w.T.Context().Err() == nil {
				require.NoError(w.T, err)
			}
		}()
	}
}

func startScaler(w *jobworld.World, config agents.Config, jobs int) {
	w.Scaler = &config
	w.Start()
	w.Submit(jobs, 3*time.Hour)
}

func refuseCreates(w *jobworld.World, answer fakebackend.Outcome) {
	w.OnCall = func(c fakebackend.Call) fakebackend.Outcome {
		if c.Kind == provisioning.CreateLease {
			return answer
		}
		return c.Outcome
	}
}

func capAt(w *jobworld.World, machines float64) {
	w.Group.Capacity.Alternatives = []provisioning.Alternative{{Name: "only", PricePerHour: 1}}
	w.Config.Shape.MaxSpendPerHour = machines
}

var jobStories = []jobStory{
	{"a pool is full", wait.AtMaximum, "the group's maximum is 1", func(w *jobworld.World) { startPool(w, pool.Config{Max: 1}, 2) }},
	{"a scaler is full", wait.AtMaximum, "the group's maximum is 1", func(w *jobworld.World) { startScaler(w, agents.Config{Max: 1}, 2) }},
	{"a pool has reached the cap", wait.AtCap, "spending cap", func(w *jobworld.World) {
		capAt(w, 1)
		startPool(w, pool.Config{Max: 5}, 2)
	}},
	{"a pool makes room for another", wait.Yields, "jobs of other need room", func(w *jobworld.World) {
		capAt(w, 2)
		second := w.Group
		second.GroupID = "other"
		w.Config.Shape.Groups = []provisioning.NodeGroupSpec{w.Group, second}
		var other *pool.Pool
		w.OnProcess = func(p *jobworld.Process) { other = p.AddPool(pool.Config{Group: "other", Max: 5}) }
		startPool(w, pool.Config{Max: 5, Warm: 2}, 0)
		w.Run(5 * time.Minute)
		claimAll(w, other, 1)
	}},
	{"the provider of a pool is sold out", wait.SoldOut, "capacity", func(w *jobworld.World) {
		refuseCreates(w, fakebackend.OutOfCapacity())
		startPool(w, pool.Config{Max: 5}, 1)
	}},
	{"the provider of a pool throttles", wait.Throttled, wait.Throttled.For, func(w *jobworld.World) {
		refuseCreates(w, fakebackend.Throttled())
		startPool(w, pool.Config{Max: 5}, 1)
	}},
	{"the job system is down", wait.JobSystem, "the token has expired", func(w *jobworld.World) {
		w.System.Fail(errors.New("the token has expired"))
		startScaler(w, agents.Config{Max: 5}, 0)
	}},
	{"the job system lists all agents as offline", wait.JobSystem, "lists no agent as online", func(w *jobworld.World) {
		startScaler(w, agents.Config{Max: 2, Warm: 2}, 0)
		w.Run(10 * time.Minute)
		w.Do(func() { w.System.Lists = func(agents.State) agents.State { return agents.Offline } })
	}},
	{"no agent gets a job", wait.Unassigned, "the job system", func(w *jobworld.World) {
		startScaler(w, agents.Config{Max: 5}, 0)
		w.Enqueue(jobworld.NewJob("", time.Minute, "a label that no agent has"))
	}},
	{"new machines do not boot", wait.MachineFails, wait.MachineFails.For, func(w *jobworld.World) {
		w.Group.Shape.Image, w.Group.Rollout.HaltAfter = w.BadImage, 0
		startScaler(w, agents.Config{Max: 5}, 1)
	}},
}

func waitsOf(c *provisioning.Controller) []wait.Cause {
	source, _ := core.As[wait.Source](c.Tenant("w"))
	return source.Waits()
}

func TestTheConditionNamesWhatJobsWaitFor(t *testing.T) {
	for _, story := range jobStories {
		t.Run(story.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := jobworld.New(t, jobworld.Options{})
				w.MayKill = true // the test ends before the jobs do
				story.tell(w)
				var observer assess.Observer
				var seen condition.Condition
				lookUntil := func(holds func() bool) {
					for began := time.Now(); !holds(); {
						require.Less(t, time.Since(began), 30*time.Minute, "%s\n%v", seen.Message, waitsOf(w.Controller()))
						w.Run(assess.Interval)
						seen = observer.Look(w.Controller(), assess.IntentOf(w.Controller())).Conditions()["w"]
					}
				}
				lookUntil(func() bool {
					causes := waitsOf(w.Controller())
					return len(causes) > 0 && causes[0].Reason == story.reason && strings.Contains(seen.Message, story.words)
				})
				if story.reason.EndedBy == wait.Others {
					lookUntil(func() bool { return seen.State == condition.Ready })
					return
				}
				began := time.Now()
				lookUntil(func() bool { return isStuck(seen) && time.Since(began) >= assess.StallAfter })
				require.Equal(t, story.reason, waitsOf(w.Controller())[0].Reason)
				requireStuck(t, seen, story.reason)
			})
		})
	}
}

func TestAnIdlePoolOrScalerWaitsForNothing(t *testing.T) {
	for name, start := range map[string]func(*jobworld.World){
		"pool":   func(w *jobworld.World) { startPool(w, pool.Config{Max: 5, Warm: 1}, 0) },
		"scaler": func(w *jobworld.World) { startScaler(w, agents.Config{Max: 5, Warm: 1}, 0) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := jobworld.New(t, jobworld.Options{})
				start(w)
				for range 60 {
					w.Run(10 * time.Second)
					require.Empty(t, waitsOf(w.Controller()))
				}
			})
		})
	}
}

func TestEachReasonOfAGroupHasAStory(t *testing.T) {
	table, err := os.ReadFile("../../../../core/wait/groups.go")
	require.NoError(t, err)
	rows := regexp.MustCompile(`Name: "(\w+)"`).FindAllSubmatch(table, -1)
	require.NotEmpty(t, rows)
	for _, row := range rows {
		r := wait.Named(string(row[1]))
		ofKeeper := slices.ContainsFunc(keeperStories, func(s keeperStory) bool { return s.reason == r })
		ofJobs := slices.ContainsFunc(jobStories, func(s jobStory) bool { return s.reason == r })
		require.True(t, ofKeeper || ofJobs, r.Name)
	}
}
