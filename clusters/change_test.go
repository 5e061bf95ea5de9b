package clusters_test

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
)

func countUp(c clusters.Cluster, id provisioning.NodeGroupID) int {
	return len(slices.DeleteFunc(members.List(c.Controller, id), func(m members.Member) bool { return m.State != members.Up }))
}

// setGroup removes the group if g is nil.
func setGroup(w *world, id provisioning.NodeGroupID, g *clusters.Group) error {
	return w.Update(w.Process, "a", func(s *clusters.Spec) error {
		if delete(s.Groups, id); g != nil {
			s.Groups[id] = *g
		}
		return nil
	})
}

func atBusyProvider(call fakebackend.Call) fakebackend.Outcome {
	if call.Kind == provisioning.CreateLease || call.Kind == provisioning.DestroyLease {
		return fakebackend.Cancelable(20 * time.Second)
	}
	return call.Outcome
}

// A disturbance gives a group other settings, or removes it.
type disturbance struct {
	After time.Duration
	Count int
	Edit  string
}

func (d disturbance) of(kind members.Group) *clusters.Group {
	g := group(d.Count, "other", kind)
	switch d.Edit {
	case "remove":
		if kind.Membership != members.Quorum {
			return nil
		}
	case "program":
		g = group(d.Count, "fail", kind)
	case "image":
		g = onImage(g, "v2")
	case "policy":
		g.RetryPolicy.DrainTimeout = 5 * time.Minute
	}
	return &g
}

// timeline has the times at which each thing has happened.
type timeline map[string][]time.Duration

// playBeside has three groups boot at a busy provider, deploy, repair a machine and miss a deadline, while a fourth is disturbed.
func playBeside(t clusterworld.T, kind members.Group, disturbances []disturbance) timeline {
	var mu sync.Mutex
	seen, began := make(timeline), time.Now()
	note := func(what ...any) {
		mu.Lock()
		defer mu.Unlock()
		seen[fmt.Sprintln(what...)] = append(seen[fmt.Sprintln(what...)], time.Since(began))
	}
	w := clusterworld.New(t, func(call fakebackend.Call) fakebackend.Outcome {
		if !strings.HasPrefix(string(call.Key.Node), "x-") {
			note(call.Key.Node, call.Kind)
		}
		return atBusyProvider(call)
	})
	var journal bytes.Buffer
	w.Config.Configure = func(_ string, c *provisioning.ControllerConfig) { c.Journal, c.Retry.Jitter = &journal, -1 }
	// The cloud, the service and this test tick at different moments, or the scheduler would choose their order.
	time.Sleep(300 * time.Millisecond)
	w.Start()
	web := edit(group(2, "web", plain), func(g *clusters.Group) { g.Machines.Health.ToleranceSeconds = 180 })
	require.NoError(t, w.Put("a", groups{"db": group(3, "db", quorum), "web": web,
		"long": group(1, "long", members.Group{Task: &members.Task{MaxDuration: 4 * time.Minute}})}))
	c, _ := w.Get("a")
	time.Sleep(300 * time.Millisecond)
	var disturbing sync.WaitGroup
	disturbing.Go(func() {
		for _, d := range disturbances {
			time.Sleep(d.After)
			assert.NoError(t, setGroup(w, "x", d.of(kind)))
		}
	})
	states := make(map[string]any)
	for second := range 600 {
		if time.Sleep(time.Second); second == 100 {
			require.NoError(t, setGroup(w, "db", new(group(3, "db2", quorum))))
			require.True(t, w.Machines.PowerOff(members.List(c.Controller, "web")[0].Key))
		}
		synctest.Wait()
		for what, state := range map[string]any{"web up": countUp(c, "web"), "overdue": members.ResultOf(c.Controller, "long").Over,
			"db": len(w.Started("db")), "db2": len(w.Started("db2")), "web": len(w.Started("web")), "long": len(w.Started("long"))} {
			if states[what] != state {
				states[what] = state
				note(what, state)
			}
		}
	}
	disturbing.Wait()
	require.Equal(t, map[string]any{"web up": 2, "overdue": true, "db": 3, "db2": 3, "web": 3, "long": 1}, states)
	require.Zero(t, w.Cloud.Canceled())
	last, _ := w.Get("a")
	require.True(t, c.Controller == last.Controller)
	require.NoError(t, w.Stop())
	report, err := provisioning.Replay(&journal)
	require.NoError(t, err)
	require.NoError(t, report.Difference)
	return seen
}

func TestProp_AChangeOfOneGroupDisturbsNoOther(t *testing.T) {
	verify.Slow(t)
	verify.Checks(t, verify.Target(100, 4))
	var alone timeline
	cryptotest.SetGlobalRandom(t, 1)
	synctest.Test(t, func(t *testing.T) { alone = playBeside(t, plain, nil) })
	disturbances := rapid.SliceOfN(rapid.Custom(func(t *rapid.T) disturbance {
		return disturbance{After: time.Duration(rapid.IntRange(1, 30).Draw(t, "after")) * 997 * time.Millisecond, Count: rapid.IntRange(0, 3).Draw(t, "count"),
			Edit: rapid.SampledFrom([]string{"program", "remove", "policy", "image", "count"}).Draw(t, "edit")}
	}), 15, 20)
	rapid.Check(t, func(rt *rapid.T) {
		kind, all := rapid.SampledFrom([]members.Group{task, plain, gang, quorum}).Draw(rt, "kind"), disturbances.Draw(rt, "disturbances")
		cryptotest.SetGlobalRandom(t, 1)
		rapid.SyncTest(rt, func(rt *rapid.T) {
			beside := playBeside(rt, kind, all)
			require.ElementsMatch(rt, slices.Collect(maps.Keys(alone)), slices.Collect(maps.Keys(beside)))
			for what, times := range alone {
				// A simulated machine delays its reports by a millisecond for each earlier attempt, and the groups race for their first attempts.
				require.Len(rt, beside[what], len(times), what)
				assert.InDeltaSlice(rt, times, beside[what], float64(10*time.Millisecond), what)
			}
		})
	})
}

func TestFrequentJobsGetMachinesAtABusyProvider(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := clusterworld.New(t, atBusyProvider)
		w.Config.Secrets = func(ctx context.Context, _ string, _ provisioning.NodeGroupID) (map[string]string, error) {
			time.Sleep(2 * time.Second)
			return nil, ctx.Err()
		}
		w.Start()
		require.NoError(t, w.Put("a", nil))
		for i := range 12 {
			require.NoError(t, setGroup(w, provisioning.NodeGroupID(fmt.Sprint("job", i)), new(group(1, "job", task))))
			time.Sleep(13 * time.Second)
		}
		require.Zero(t, w.Cloud.Canceled())
		require.GreaterOrEqual(t, len(w.Started("job")), 9, "the last three are still booting")
	})
}

func TestTheSameSpecDoesNothing(t *testing.T) {
	play(t, func(w *world) {
		w.Start()
		all := groups{"db": group(1, "db", quorum), "job": group(1, "job", task), "g": group(2, "rank", gang)}
		c := w.Reach("a", all, 3).Controller
		tenant := c.Tenant("job")
		failStore(w, assert.AnError) // so it needs no commit
		require.NoError(w.T, w.Put("a", all))
		require.True(w.T, tenant == c.Tenant("job"))
	})
}

func TestATaskThatIsAddedAgainRunsAgain(t *testing.T) {
	verify.Slow(t)
	for _, gap := range []time.Duration{0, 4 * time.Second, 5 * time.Minute} {
		for _, how := range []string{"plain", "restart", "pause", "canceled", "gang"} {
			t.Run(fmt.Sprint(gap, "/", how), func(t *testing.T) {
				play(t, func(w *world) {
					w.Start()
					kind := members.Group{Task: &members.Task{MaxDuration: -1, KeepFor: time.Hour}}
					if how == "gang" {
						kind.Membership = members.Gang
					}
					job := groups{"job": group(1, "job", kind)}
					c := w.Reach("a", job, 1).Controller
					if how == "pause" {
						require.NoError(w.T, c.PauseAll(w.Process))
					} else if how == "canceled" {
						require.NoError(w.T, members.Cancel(w.Process, c, "job"))
					}
					require.NoError(w.T, w.Put("a", nil))
					if time.Sleep(gap); how == "restart" {
						w.Start()
					}
					if require.NoError(w.T, w.Put("a", job)); how == "pause" {
						require.NoError(w.T, c.Resume(w.Process))
					}
					_, err := w.Await("a")
					require.NoError(w.T, err)
					require.Equal(w.T, 2, len(w.Started("job")))
					w.Start()
					time.Sleep(time.Minute)
					require.Equal(w.T, 2, len(w.Started("job")), "but only once")
				})
			})
		}
	}
}

// A machine that nobody needs leaves out reports, and learns only at its next one that it is needed now.
func TestANewUserDoesNotMakeAGroupLookDown(t *testing.T) {
	for phase := range time.Duration(3) {
		play(t, func(w *world) {
			w.Start()
			db := edit(group(2, "db", plain), func(g *clusters.Group) { g.Members.Program.Health = nil })
			c := w.Reach("a", groups{"db": db, "web": group(1, "web", plain)}, 3)
			time.Sleep(2*time.Minute + phase*10*time.Second)
			require.NoError(w.T, setGroup(w, "app", new(group(1, "app", client))))
			for range 40 {
				require.Equal(w.T, 2, countUp(c, "db"))
				time.Sleep(time.Second)
			}
		})
	}
}

func TestADeadMachineStaysDownThroughAChange(t *testing.T) {
	play(t, func(w *world) {
		w.Start()
		db := group(2, "db", plain)
		c := w.Reach("a", groups{"db": db}, 2)
		w.Machines.PowerOff(w.Cloud.Machines()[0].Key)
		time.Sleep(15 * time.Second)
		for _, next := range []groups{
			{"db": db, "job": group(1, "job", task)},
			{"db": edit(db, func(g *clusters.Group) { g.RetryPolicy.DrainTimeout = time.Hour })},
			{"db": group(2, "db2", plain)},
		} {
			require.NoError(w.T, w.Put("a", next))
			require.Equal(w.T, 1, countUp(c, "db"))
		}
	})
}

func TestAnActionWaitsForAChangeOfItsGroup(t *testing.T) {
	verify.Slow(t)
	for delay := -15 * time.Millisecond; delay < 50*time.Millisecond; delay += 10 * time.Millisecond {
		play(t, func(w *world) {
			w.Disk.Latency = 10 * time.Millisecond
			w.Start()
			all := groups{"web": group(1, "web", plain), "job": group(1, "job", task), "long": group(1, "long", task)}
			require.NoError(w.T, w.Put("a", all))
			c, err := w.Await("a", "web", "job")
			require.NoError(w.T, err)
			var requests sync.WaitGroup
			for id, act := range map[provisioning.NodeGroupID]func(context.Context, *provisioning.Controller, provisioning.NodeGroupID) error{
				"web": members.Restart, "job": members.Retry, "long": members.Cancel,
			} {
				all[id] = edit(all[id], func(g *clusters.Group) { g.RetryPolicy.DrainTimeout = time.Hour })
				requests.Go(func() {
					time.Sleep(time.Second + delay)
					assert.NoError(w.T, act(w.Process, c.Controller, id))
				})
			}
			time.Sleep(time.Second)
			require.NoError(w.T, w.Put("a", all))
			requests.Wait()
			w.Start()
			c = w.Reach("a", all, 1)
			require.Equal(w.T, []int{2, 2}, []int{len(w.Started("web")), len(w.Started("job"))})
			require.True(w.T, members.ResultOf(c.Controller, "long").Canceled)
		})
	}
}

func TestAChangeOfGroupsRetriesSoldOutAlternatives(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var hasQuota atomic.Bool
		w := clusterworld.New(t, func(call fakebackend.Call) fakebackend.Outcome {
			if call.Kind == provisioning.CreateLease && !hasQuota.Load() {
				return fakebackend.Quota()
			}
			return call.Outcome
		})
		w.Start()
		all := groups{"web": edit(group(1, "web", plain), func(g *clusters.Group) {
			g.Machines.Capacity.Alternatives = []provisioning.Alternative{{Name: "east", Shape: provisioning.NodeShape{Region: "east"}},
				{Name: "west", Shape: provisioning.NodeShape{Region: "west"}}}
		})}
		require.NoError(t, w.Put("a", all))
		c, _ := w.Get("a")
		time.Sleep(10 * time.Second)
		require.NotZero(t, c.Controller.Status().Alternatives[0].ClosedUntil)
		hasQuota.Store(true)
		require.NoError(t, w.Put("a", all))
		time.Sleep(10 * time.Second)
		require.Zero(t, w.Cloud.LiveTotal())
		require.NoError(t, setGroup(w, "job", new(group(0, "job", task))))
		time.Sleep(time.Second)
		require.Equal(t, 1, w.Cloud.LiveTotal())
	})
}

func TestJobsLeaveNothingBehind(t *testing.T) {
	verify.Slow(t)
	play(t, func(w *world) {
		w.Start()
		run := func(from, to int) (goroutines, records int) {
			for i := from; i < to; i++ {
				w.Reach("a", groups{provisioning.NodeGroupID(fmt.Sprint("job", i)): group(1, "job", task)}, 0)
			}
			time.Sleep(5 * time.Minute)
			return runtime.NumGoroutine(), len(w.Keys(""))
		}
		goroutines, records := run(0, 5)
		moreGoroutines, moreRecords := run(5, 30)
		require.Less(w.T, moreGoroutines, goroutines+5)
		require.Less(w.T, moreRecords, records+5)
	})
}

func TestATaskRunsAgainAlthoughTheCommitOfItsRemovalHasFailed(t *testing.T) {
	for step := 1; step <= 6; step++ {
		play(t, func(w *world) {
			w.Start()
			job := groups{"job": group(1, "job", task)}
			w.Reach("a", job, 0)
			synctest.Wait()
			w.Disk.FailIn(step, false)
			require.ErrorIs(w.T, w.Put("a", nil), provisioning.ErrStore)
			w.Reach("a", job, 0)
			require.Equal(w.T, 2, len(w.Started("job")))
		})
	}
}

// Wait asks the controller, which knows that a machine is gone before its records do. Usually they follow within moments.
// Here a failed commit holds them back until its retry.
func TestAGroupIsFreeOnceWaitHasSeenItsLastMachineGo(t *testing.T) {
	for name, next := range map[string]groups{"removed": nil, "another kind": {"db": group(0, "app", plain)}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				destroys, mayDestroy := make(chan struct{}), make(chan struct{})
				w := clusterworld.New(t, func(call fakebackend.Call) fakebackend.Outcome {
					if call.Kind == provisioning.DestroyLease {
						close(destroys)
						<-mayDestroy
					}
					return call.Outcome
				})
				w.Start()
				c := w.Reach("a", groups{"db": group(1, "db", quorum)}, 1)
				require.NoError(t, w.Put("a", groups{"db": group(0, "db", quorum)}))
				requireStuck(w, "a", "until it is erased")
				require.NoError(t, members.Erase(w.Process, c.Controller, "db"))

				<-destroys
				synctest.Wait()
				hasFailed := w.Disk.FailIn(1, false)
				go func() {
					assert.NoError(t, c.Controller.SetMemos(w.Process, provisioning.Record{Key: "note", Value: []byte{1}}))
				}()
				synctest.Wait()
				require.True(t, hasFailed())
				close(mayDestroy)
				synctest.Wait()

				_, err := w.Await("a")
				require.NoError(t, err)
				billed, err := provisioning.BilledInStore(w.Process, w.Disk)
				require.NoError(t, err)
				require.Len(t, billed, 1, "the records are behind")
				w.Reach("a", next, 0)
			})
		})
	}
}

// The records already show that the quorum is empty, so the request does not wait for the retry of another group's commit.
func TestRemovingAnEmptyQuorumWaitsForNoOtherCommit(t *testing.T) {
	play(t, func(w *world) {
		w.Start()
		app := group(1, "app", plain)
		c := w.Reach("a", groups{"db": group(0, "db", quorum), "app": app}, 1)
		synctest.Wait()
		hasFailed := w.Disk.FailIn(1, false)
		_, err := c.Controller.Replace("app-0", "a test")
		require.NoError(w.T, err)
		synctest.Wait()
		require.True(w.T, hasFailed())

		began := time.Now() // of the bubble, where only a wait takes time
		require.NoError(w.T, w.Put("a", groups{"app": app}))
		require.Zero(w.T, time.Since(began))
	})
}

func TestEditsOfATaskDoNotHideItsFailedBoots(t *testing.T) {
	play(t, func(w *world) {
		w.Start()
		job := group(1, "job", task)
		job.RetryPolicy.BootstrapTimeout = 10 * time.Second // too short for any machine
		for range 100 {
			job.RetryPolicy.DrainTimeout += time.Minute
			require.NoError(w.T, w.Put("a", groups{"job": job}))
			time.Sleep(1700 * time.Millisecond)
		}
		require.Equal(w.T, 3, w.Cloud.Created("job-0"))
	})
}
