// This file checks what a service with default settings does when it hears no machine, and what its witness costs.

package fleet

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/core/seam"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/members/memberstest"
)

// working returns a group without a health command, which would take most of the CPU time of a long story.
func working(count int, kind members.Group) clusters.Group {
	g := clusterworld.Group(count, "work", kind)
	g.Members.Program.Health = nil
	return g
}

func job() clusters.Groups { return clusters.Groups{"job": working(1, clusterworld.Task)} }

// A layout is a number of equal clusters.
type layout struct {
	clusters, machines int
	groups             clusters.Groups
}

func layouts() map[string]layout {
	tasks := verify.Target(50, 5)
	return map[string]layout{
		"a task":      {1, 1, job()},
		"a head":      {1, 4, clusters.Groups{"db": working(1, clusterworld.Plain), "workers": working(3, clusterworld.Client)}},
		"a gang":      {1, 4, clusters.Groups{"ranks": working(4, members.Group{Task: &members.Task{MaxDuration: -1}, Membership: members.Gang})}},
		"a quorum":    {1, 3, database(3)},
		"one server":  {1, 1, web(1)},
		"two servers": {1, 2, web(2)},
		"two tasks":   {2, 2, job()},
		"many tasks":  {tasks, tasks, job()},
	}
}

// begin starts a service with default settings, and returns its machines once they work.
func (w world) begin(t *testing.T, l layout) keys {
	w.Start()
	for _, name := range numbered(l.clusters) {
		require.NoError(t, w.Put(name, l.groups))
	}
	within(t, 10*time.Minute, "the start", func() bool { return w.countUp(nil, w.Names()...) == l.machines })
	time.Sleep(3 * time.Minute)
	return w.working()
}

// witnesses returns those that exist at the provider.
func (w world) witnesses() (found []provisioning.ExternalKey) {
	for _, m := range w.Cloud.Machines() {
		if seam.IsWitness(m.Key.Node) {
			found = append(found, m.Key)
		}
	}
	return found
}

// outlast lets time pass, and requires that there is at most one witness, which is on record.
func (w world) outlast(t *testing.T, length time.Duration) {
	t.Helper()
	began := time.Now()
	within(t, length+time.Minute, "the wait", func() bool {
		found := w.witnesses()
		require.LessOrEqual(t, len(found), 1)
		for _, key := range found {
			require.Contains(t, w.billed(w.Names()...), key)
		}
		return time.Since(began) >= length
	})
}

func TestALongOutageCostsNoMachineAndNoJob(t *testing.T) {
	verify.Slow(t)
	length := time.Duration(verify.Target(600, 70)) * time.Minute
	for name, l := range layouts() {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w world) {
				machines := w.begin(t, l)
				starts := len(w.Started("work"))
				w.cutAll()
				w.outlast(t, length)
				require.Equal(t, condition.ServiceOutage, w.get("c0").Condition.Reason)
				for _, slot := range w.get("c0").Controller.Slots() {
					require.NotContains(t, slot.String(), "replace")
				}
				for group := range l.groups {
					require.NotContains(t, fmt.Sprint(members.Concerns(w.get("c0").Controller, group)), "erase the group")
				}
				w.endCut(machines)
				require.Len(t, w.Started("work"), starts)
				require.Equal(t, len(machines), w.Cloud.LiveTotal())
				require.Empty(t, w.Forgotten())
			})
		})
	}
}

// A slot cannot take a forgotten machine back while another node has its attempt number.
func TestAWitnessTakesNoNumberOfAForgottenMachine(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.begin(t, layout{1, 1, web(1)})
		backup := w.Backup()
		w.reach(web(2), "c0")
		forgotten := w.Cloud.Machines()[1].Key
		w.Cloud.FailLists(errors.New("the list fails"))
		w.cutAll()
		var attempt atomic.Uint64
		w.Config.Configure = func(_ string, config *provisioning.ControllerConfig) {
			config.OnEvent = func(e provisioning.Event) {
				if e.Kind == provisioning.EventAttemptStarted && seam.IsWitness(e.Node) {
					attempt.Store(uint64(e.Attempt))
				}
			}
		}
		w.Restore(backup)
		within(t, 15*time.Minute, "a witness", func() bool { return attempt.Load() != 0 })
		require.Greater(t, attempt.Load(), uint64(forgotten.Attempt))
	})
}

func TestAFrozenMachineWaitsNoLongerForBeingTheOnlyOne(t *testing.T) {
	verify.Slow(t)
	for _, restarts := range []bool{false, true} {
		for name, groups := range map[string]clusters.Groups{"a task": job(), "a server": web(1)} {
			t.Run(fmt.Sprint(name, " with restarts ", restarts), func(t *testing.T) {
				play(t, func(t *testing.T, w world) {
					w.begin(t, layout{1, 1, groups})
					frozen := w.freeze("c0")
					startedAt := time.Now()
					within(t, 15*time.Minute, "the repair", func() bool {
						if restarts && time.Since(startedAt) >= 4*time.Minute {
							w.Start()
							startedAt = time.Now()
						}
						return w.countUp(frozen, "c0") == 1
					})
					require.Empty(t, w.witnesses())
				})
			})
		}
	}
}

// Without the evidence of the witness, no rank would be given up in the first hour.
func TestAGangThatHasFrozenAsAWholeIsRepairedWithinTheHour(t *testing.T) {
	verify.Slow(t)
	play(t, func(t *testing.T, w world) {
		w.begin(t, layouts()["a gang"])
		frozen := w.freeze("c0")
		within(t, 50*time.Minute, "the repair", func() bool { return w.countUp(frozen, "c0") == 4 })
	})
}

func TestRestartsInAnOutageLeakNoWitness(t *testing.T) {
	verify.Slow(t)
	play(t, func(t *testing.T, w world) {
		machines := w.begin(t, layout{2, 2, job()})
		w.cutAll()
		for range 8 {
			w.outlast(t, 8*time.Minute)
			w.Start()
		}
		w.endCut(machines)
		require.Equal(t, len(machines), w.Cloud.LiveTotal())
		require.False(t, w.get("c0").Controller.Driver().Paused())
	})
}

func TestADeletionGivesTheWitnessBack(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		play(t, func(t *testing.T, w world) {
			w.begin(t, layout{1, 1, job()})
			w.cutAll()
			time.Sleep(6 * time.Minute)
			require.Len(t, w.witnesses(), 1)
			if restarts {
				w.Start()
			}
			w.remove("c0")
			require.Zero(t, w.Cloud.LiveTotal())
		})
	}
}

func TestAPausedClusterRentsNoWitness(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		machines := w.begin(t, layout{1, 1, job()})
		require.NoError(t, w.get("c0").Controller.Pause(t.Context()))
		w.cutAll()
		time.Sleep(20 * time.Minute)
		require.Equal(t, machines, w.billed("c0"))
	})
}

func TestAPauseKeepsNoWitness(t *testing.T) {
	for name, pause := range map[string]func(*provisioning.Controller, context.Context) error{
		"Pause": (*provisioning.Controller).Pause, "PauseAll": (*provisioning.Controller).PauseAll,
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w world) {
				machines := w.begin(t, layout{1, 1, job()})
				w.cutAll()
				within(t, 10*time.Minute, "a witness", func() bool { return len(w.witnesses()) == 1 })
				require.NoError(t, pause(w.get("c0").Controller, t.Context()))
				time.Sleep(40 * time.Minute)
				require.Equal(t, machines, w.billed("c0"))
			})
		})
	}
}

// One machine has frozen, and the network is fine.
func TestAWitnessThatAPauseHasEndedBlamesNobody(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.begin(t, layout{1, 1, web(1)})
		w.freeze("c0")
		within(t, 10*time.Minute, "a witness", func() bool { return len(w.witnesses()) == 1 })
		time.Sleep(20 * time.Second)
		require.NoError(t, w.get("c0").Controller.Pause(t.Context()))
		time.Sleep(time.Hour)
		require.NotEqual(t, condition.ServiceOutage, w.get("c0").Condition.Reason)
	})
}

// Five refusals would shorten the grace to an hour.
func TestAPauseIsNoRefusalOfAWitness(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		machines := w.begin(t, layout{1, 1, job()})
		w.cutAll()
		for range 5 {
			within(t, 15*time.Minute, "a witness", func() bool { return len(w.witnesses()) == 1 })
			require.NoError(t, w.get("c0").Controller.Pause(t.Context()))
			time.Sleep(12 * time.Minute)
			require.NoError(t, w.get("c0").Controller.Resume(t.Context()))
		}
		time.Sleep(80 * time.Minute)
		require.Equal(t, 1, w.survivors(machines))
	})
}

func TestAMachineThatIsGoneNeedsNoWitness(t *testing.T) {
	var witnesses atomic.Int32
	count := func(call fakebackend.Call) fakebackend.Outcome {
		if seam.IsWitness(call.Key.Node) {
			witnesses.Add(1)
		}
		return call.Outcome
	}
	playAt(t, count, func(t *testing.T, w world) {
		gone := w.begin(t, layout{1, 1, web(1)})
		require.Equal(t, 1, w.Cloud.Remove("web-0"))
		within(t, 6*time.Minute, "the repair", func() bool { return w.countUp(gone, "c0") == 1 })
		require.Zero(t, witnesses.Load())
	})
}

func TestAWitnessThatTheProviderTakesIsFollowedAtOnce(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.begin(t, layout{1, 1, job()})
		frozen := w.freeze("c0")
		within(t, 5*time.Minute, "the witness", func() bool { return len(w.witnesses()) == 1 })
		taken := w.witnesses()[0]
		require.Equal(t, 1, w.Cloud.Remove(fakebackend.InRun(taken.Run, taken.Node)))
		within(t, 11*time.Minute, "the repair", func() bool { return w.countUp(frozen, "c0") == 1 })
	})
}

func priced(groups clusters.Groups, limit float64) clusters.Spec {
	g := groups["web"]
	g.Machines.Capacity.Alternatives = []provisioning.Alternative{
		{Name: "large", Shape: provisioning.NodeShape{InstanceType: "large"}, PricePerHour: 4},
		{Name: "small", Rank: 1, Shape: provisioning.NodeShape{InstanceType: "small"}, PricePerHour: 1},
	}
	return clusters.Spec{Groups: clusters.Groups{"web": g}, MaxSpendPerHour: limit}
}

func TestAWitnessIsCheapAndStaysUnderTheCap(t *testing.T) {
	for limit, want := range map[float64][]string{9: {"small"}, 4.5: nil} {
		var mu sync.Mutex
		var rented []string
		note := func(call fakebackend.Call) fakebackend.Outcome {
			mu.Lock()
			defer mu.Unlock()
			if call.Kind == provisioning.CreateLease && seam.IsWitness(call.Key.Node) && call.Spec.GroupID == "web" {
				rented = append(rented, call.Spec.Shape.InstanceType)
			}
			return call.Outcome
		}
		playAt(t, note, func(t *testing.T, w world) {
			w.Start()
			require.NoError(t, w.Apply(t.Context(), "c0", priced(web(1), limit)))
			time.Sleep(5 * time.Minute)
			machines := w.cutAll()
			time.Sleep(15 * time.Minute)
			require.Equal(t, float64(4+len(want)), w.get("c0").Controller.Status().SpendPerHour)
			w.endCut(machines)
		})
		require.Equal(t, want, rented)
	}
}

func TestAWitnessRunsNothing(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.begin(t, layout{1, 1, web(1)})
		w.freeze("c0")
		within(t, 5*time.Minute, "the witness", func() bool { return len(w.witnesses()) == 1 })
		witness := w.witnesses()[0]
		explanation, _ := w.get("c0").Controller.Explain(witness.Node)
		require.Contains(t, explanation.String(), "only tests whether machines can reach this service")
		within(t, 5*time.Minute, "its end", func() bool { return len(w.witnesses()) == 0 })
		for _, process := range w.Started("web") {
			require.NotEqual(t, witness, process.Key)
		}
	})
}

func TestWithoutRoomForAWitnessTheGraceIsAnHour(t *testing.T) {
	verify.Slow(t)
	for name, refusal := range map[string]fakebackend.Outcome{"sold out": fakebackend.OutOfCapacity(), "at the quota": fakebackend.Quota()} {
		t.Run(name, func(t *testing.T) {
			refuse := func(call fakebackend.Call) fakebackend.Outcome {
				if call.Kind == provisioning.CreateLease && seam.IsWitness(call.Key.Node) {
					return refusal
				}
				return call.Outcome
			}
			playAt(t, refuse, func(t *testing.T, w world) {
				w.begin(t, layout{1, 1, job()})
				frozen := w.freeze("c0")
				took := within(t, 70*time.Minute, "the repair", func() bool { return w.countUp(frozen, "c0") == 1 })
				require.Greater(t, took, time.Hour)
			})
		})
	}
}

// The first witness is sold out, so the second gets the spec of a deploy, whose image does not exist.
func TestAWitnessThatIsRejectedMakesWayForAnotherSpec(t *testing.T) {
	var isSoldOut atomic.Bool
	refuse := func(call fakebackend.Call) fakebackend.Outcome {
		switch {
		case call.Kind != provisioning.CreateLease:
		case call.Spec.Shape.Image == "missing":
			return fakebackend.Rejected()
		case isSoldOut.Swap(false):
			return fakebackend.OutOfCapacity()
		}
		return call.Outcome
	}
	playAt(t, refuse, func(t *testing.T, w world) {
		groups := web(1)
		server := groups["web"]
		server.Machines.Rollout.Surge = 1
		groups["web"] = server
		w.begin(t, layout{1, 1, groups})
		server.Machines.Shape.Image = "missing"
		require.NoError(t, w.Put("c0", clusters.Groups{"web": server}))
		time.Sleep(time.Minute)

		isSoldOut.Store(true)
		w.freeze("c0")
		within(t, 15*time.Minute, "a witness", func() bool { return len(w.witnesses()) == 1 })
		require.False(t, isSoldOut.Load())
	})
}

// The host of the service has lost its whole network, so no witness can be rented. That is no refusal.
func TestAnOutageThatIncludesTheProviderCostsNoMachine(t *testing.T) {
	verify.Slow(t)
	var isOffline atomic.Bool
	fail := func(call fakebackend.Call) fakebackend.Outcome {
		if isOffline.Load() {
			return fakebackend.Error()
		}
		return call.Outcome
	}
	playAt(t, fail, func(t *testing.T, w world) {
		machines := w.begin(t, layout{3, 3, job()})
		isOffline.Store(true)
		w.cutAll()
		time.Sleep(100 * time.Minute)
		isOffline.Store(false)
		w.endCut(machines)
	})
}

// One machine of five gets past a wrong firewall rule, and no new one does.
func TestOneClusterThatGetsThroughCondemnsNoOther(t *testing.T) {
	verify.Slow(t)
	play(t, func(t *testing.T, w world) {
		machines := w.begin(t, layout{5, 5, job()})
		lucky := w.billed("c0")
		w.Cut(func(key provisioning.ExternalKey) bool { return !lucky[key] })
		w.outlast(t, 30*time.Minute)
		require.NotEqual(t, condition.ServiceOutage, w.get("c0").Condition.Reason)
		w.cutAll()
		time.Sleep(time.Minute)
		w.endCut(machines)
	})
}

func TestAProxyThatBreaksOnePathCostsNoMachine(t *testing.T) {
	verify.Slow(t)
	for _, path := range []string{"home", "members"} {
		play(t, func(t *testing.T, w world) {
			machines := w.begin(t, layout{1, 1, job()})
			w.Block(func(r *http.Request) bool { return strings.HasSuffix(r.URL.Path, path) })
			w.outlast(t, 45*time.Minute)
			w.Block(nil)
			time.Sleep(5 * time.Minute)
			require.Equal(t, machines, w.billed("c0"), path)
		})
	}
}

func TestAJobThatEndsInAnOutageRunsOnce(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.Start()
		require.NoError(t, w.Put("c0", clusters.Groups{"job": clusterworld.Group(1, "job", clusterworld.Task)}))
		within(t, 5*time.Minute, "the start", func() bool { return w.countUp(nil, "c0") == 1 })
		w.cutAll()
		time.Sleep(25 * time.Minute)
		w.Cut(nil)
		time.Sleep(5 * time.Minute)
		require.Len(t, w.Started("job"), 1)
		require.Equal(t, condition.Available, w.get("c0").Condition.Reason)
		require.Zero(t, w.Cloud.LiveTotal())
	})
}

func TestAnOutageDuringADeployHaltsNothing(t *testing.T) {
	verify.Slow(t)
	play(t, func(t *testing.T, w world) {
		machines := w.begin(t, layout{1, 3, web(3)})
		require.NoError(t, w.Put("c0", clusters.Groups{"web": working(3, clusterworld.Plain)}))
		time.Sleep(12 * time.Second)
		w.cutAll()
		w.outlast(t, 45*time.Minute)
		w.Cut(nil)
		_, err := w.Await("c0")
		for ; err != nil && w.get("c0").Condition.Reason == condition.ServiceOutage; _, err = w.Await("c0") {
			time.Sleep(time.Minute)
		}
		require.NoError(t, err)
		require.Equal(t, machines, w.working())
	})
}

// The old server takes a long time to finish its work, and the outage outlasts the time limit of its drain.
func TestADrainOfARolloutOutlastsAnOutage(t *testing.T) {
	verify.Slow(t)
	play(t, func(t *testing.T, w world) {
		w.Exec = lingering(3 * time.Hour)
		w.Config.Configure = func(_ string, c *provisioning.ControllerConfig) { c.Retry.DrainTimeout = 30 * time.Minute }
		old := w.begin(t, layout{1, 1, web(1)})
		next := web(1)["web"]
		next.Machines.Shape.Image = "v2"
		require.NoError(t, w.Put("c0", clusters.Groups{"web": next}))
		within(t, 20*time.Minute, "the drain", func() bool {
			explanation, _ := w.get("c0").Controller.Explain("web-0")
			return !explanation.DrainBy.IsZero()
		})
		time.Sleep(time.Minute)
		w.cutAll()
		w.outlast(t, 50*time.Minute)
		require.Equal(t, 1, w.survivors(old))
	})
}

// lingering returns a command that goes on for some time after it was asked to stop.
func lingering(length time.Duration) func(context.Context, *memberstest.Process) int {
	return func(ctx context.Context, _ *memberstest.Process) int {
		<-ctx.Done()
		time.Sleep(length)
		return 0
	}
}

// The machines never come back in the same second, and the network may also return only for a moment.
func TestTheFirstClusterToReturnCondemnsNoOther(t *testing.T) {
	verify.Slow(t)
	play(t, func(t *testing.T, w world) {
		machines := w.begin(t, layout{2, 2, job()})
		first := w.billed("c0")
		w.cutAll()
		time.Sleep(95 * time.Minute)
		w.Cut(func(key provisioning.ExternalKey) bool { return !first[key] })
		time.Sleep(90 * time.Second)
		w.Cut(nil)
		time.Sleep(10 * time.Minute)
		require.Equal(t, machines, w.billed(w.Names()...))
	})
}

// withNewImage returns the groups with a new image for one of them.
func withNewImage(groups clusters.Groups, id provisioning.NodeGroupID) clusters.Groups {
	g := groups[id]
	g.Machines.Shape.Image = "v2"
	next := maps.Clone(groups)
	next[id] = g
	return next
}

func TestAHeadThatWaitsForAJobOutlastsAnOutage(t *testing.T) {
	verify.Slow(t)
	groups := clusters.Groups{
		"db":  working(1, clusterworld.Plain),
		"job": working(1, members.Group{Task: &members.Task{MaxDuration: -1}, Needs: []provisioning.NodeGroupID{"db"}}),
	}
	for name, change := range map[string]func(world) error{
		"a new image": func(w world) error { return w.Put("c0", withNewImage(groups, "db")) },
		"a request": func(w world) error {
			_, err := w.get("c0").Controller.Replace("db-0", "its disk is slow")
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w world) {
				machines := w.begin(t, layout{1, 2, groups})
				require.NoError(t, change(w))
				time.Sleep(5 * time.Minute)
				w.cutAll()
				time.Sleep(70 * time.Minute)
				w.Cut(nil)
				time.Sleep(10 * time.Minute)
				require.Equal(t, machines, w.billed("c0"))
				require.Len(t, w.Started("work"), 2)
			})
		})
	}
}

// At any other time, a gang that waits this long gives its machines back.
func TestAnIncompleteGangWaitsForTheEndOfAnOutage(t *testing.T) {
	verify.Slow(t)
	play(t, func(t *testing.T, w world) {
		old := w.begin(t, layouts()["a gang"])
		w.cutAll()
		w.Cloud.Remove("ranks-1")
		time.Sleep(150 * time.Minute)
		require.Equal(t, 3, w.survivors(old))
		w.Cut(nil)
		within(t, 15*time.Minute, "the next round", func() bool { return w.countUp(nil, "c0") == 4 })
		require.Equal(t, 3, w.survivors(old))
	})
}

// The ranks learn of the deploy only after the outage, and then take ten minutes to save a checkpoint.
func TestAGangKeepsItsTimeToStopThroughAnOutage(t *testing.T) {
	verify.Slow(t)
	play(t, func(t *testing.T, w world) {
		w.Exec = lingering(10 * time.Minute)
		w.Config.Configure = func(_ string, c *provisioning.ControllerConfig) { c.Retry.DrainTimeout = 30 * time.Minute }
		groups := clusters.Groups{"ranks": working(2, clusterworld.Gang)}
		old := w.begin(t, layout{1, 2, groups})
		w.cutAll()
		time.Sleep(5 * time.Minute)
		require.NoError(t, w.Put("c0", withNewImage(groups, "ranks")))
		time.Sleep(15 * time.Minute)
		w.Cut(nil)
		time.Sleep(8 * time.Minute)
		require.Equal(t, 2, w.survivors(old))
		within(t, 10*time.Minute, "the deploy", func() bool { return w.countUp(old, "c0") == 2 })
	})
}

// A new process does not know that witnesses have been rented for an hour, and its first one happens to be sold out.
func TestOneRefusedWitnessDoesNotShortenTheGrace(t *testing.T) {
	verify.Slow(t)
	var isSoldOut atomic.Bool
	refuseOnce := func(call fakebackend.Call) fakebackend.Outcome {
		if call.Kind == provisioning.CreateLease && isSoldOut.Swap(false) {
			return fakebackend.OutOfCapacity()
		}
		return call.Outcome
	}
	playAt(t, refuseOnce, func(t *testing.T, w world) {
		machines := w.begin(t, layout{1, 1, job()})
		w.cutAll()
		time.Sleep(105 * time.Minute)
		isSoldOut.Store(true)
		w.Start()
		w.outlast(t, 15*time.Minute)
		require.False(t, isSoldOut.Load())
		w.endCut(machines)
	})
}

// A record of DNS has been corrected, and one machine has the old one in its cache for four more minutes. The other
// stays silent.
func TestMachinesGetFiveMinutesToReturnFromAnOutage(t *testing.T) {
	verify.Slow(t)
	for _, restarts := range []bool{false, true} {
		play(t, func(t *testing.T, w world) {
			w.begin(t, layout{3, 3, job()})
			late, frozen := w.billed("c0"), w.billed("c1")
			w.cutAll()
			time.Sleep(25 * time.Minute)
			w.Cut(func(key provisioning.ExternalKey) bool { return late[key] || frozen[key] })
			if restarts {
				w.Start()
			}
			time.Sleep(4 * time.Minute)
			w.Cut(func(key provisioning.ExternalKey) bool { return frozen[key] })
			within(t, 10*time.Minute, "the repair", func() bool { return w.countUp(frozen, "c1") == 1 })
			require.Equal(t, late, w.billed("c0"), "with restarts %v", restarts)
		})
	}
}
