// This file tests which group rents for a job.

package ci_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/ci"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/jobworld"
	"github.com/swactor/provisioning/pool"
)

func (f *farm) refuse(answer fakebackend.Outcome, groups ...provisioning.NodeGroupID) {
	f.change(func() {
		f.refuses = func(spec provisioning.LogicalNodeSpec) fakebackend.Outcome {
			if slices.Contains(groups, spec.GroupID) {
				return answer
			}
			return fakebackend.OK()
		}
	})
}

func (f *farm) requireServed(rented counts) {
	f.t.Helper()
	f.run(10 * time.Minute)
	require.Equal(f.t, rented, f.rented())
	require.Empty(f.t, f.System.Queue)
}

func TestEachJobRentsOneMachine(t *testing.T) {
	inFarm(t, func(f *farm) {
		f.sizes["small"] = agents.Config{Max: 2}
		f.start()
		f.submit("gpu linux", "large", "linux", "linux", "linux", "linux")
		f.requireServed(counts{"small": 2, "large": 3, "gpu": 1})
	})
}

// The server gives a job to the first agent that comes, so a job may run on a machine that was rented for another job.
func TestAJobTakesOverTheMachineOfAnother(t *testing.T) {
	inFarm(t, func(f *farm) {
		f.sizes["small"] = agents.Config{Max: 1}
		f.start()
		f.submit("linux", "linux")
		f.run(time.Minute)
		f.Hosts[slices.IndexFunc(f.Hosts, func(h *jobworld.Host) bool { return h.Spec.GroupID == "small" })].UpAt = time.Now().Add(bootTime)
		f.requireServed(counts{"small": 1, "large": 1})
	})
}

func TestAGroupWithoutMachinesPassesItsJobsOn(t *testing.T) {
	for name, answer := range map[string]fakebackend.Outcome{"sold out": fakebackend.OutOfCapacity(), "quota": fakebackend.Quota(), "refused": fakebackend.Rejected()} {
		t.Run(name, func(t *testing.T) {
			inFarm(t, func(f *farm) {
				f.refuse(answer, "small")
				f.start()
				f.submit("linux", "linux", "linux")
				f.run(30 * time.Second)
				require.Positive(f.t, jobworld.Read(f.World, func() int { return f.refusals }))
				require.Equal(f.t, counts{"large": 3}, f.rented())

				f.refuse(fakebackend.OK()) // the jobs do not go back, even in a new process
				f.run(time.Minute)
				f.start()
				f.requireServed(counts{"large": 3})
				f.submit("linux", "linux")
				f.requireServed(counts{"small": 2, "large": 3})
			})
		})
	}
}

func TestASoldOutGroupPassesItsJobsOnHoweverOftenItTries(t *testing.T) {
	inFarm(t, func(f *farm) {
		f.Config.Retry, f.createTime = provisioning.RetryPolicy{InitialDelay: time.Millisecond, MaxDelay: time.Millisecond}, 3*time.Second
		f.refuse(fakebackend.OutOfCapacity(), "small")
		f.start()
		f.submit("linux")
		f.run(time.Minute)
		require.Equal(f.t, counts{"large": 1}, f.rented())
	})
}

func TestAJobStaysWithACreateThatIsUnderWay(t *testing.T) {
	inFarm(t, func(f *farm) {
		f.createTime, f.sizes["large"] = 5*time.Second, agents.Config{Max: 1}
		f.refuse(fakebackend.OutOfCapacity(), "small")
		f.start()
		f.submit("large", "linux")
		f.run(10 * time.Minute)
		creates := func() bool {
			n, _ := f.Controller().Driver().Node("small-0")
			return n.Pending != nil
		}
		for !creates() {
			f.run(time.Second)
		}
		f.refuse(fakebackend.OK())
		require.NoError(f.t, f.scalers["large"].Resize(pool.Size{Max: 2}))
		f.run(time.Second)
		f.router.Wake()
		f.requireServed(counts{"small": 1, "large": 1})
	})
}

func TestAnAlternativeComesBeforeTheNextGroup(t *testing.T) {
	inFarm(t, func(f *farm) {
		f.shape = func(s *provisioning.ClusterShape) {
			for _, zone := range []string{"a", "b", "c"} {
				s.Groups[0].Capacity.Alternatives = append(s.Groups[0].Capacity.Alternatives, provisioning.Alternative{Name: zone, Shape: provisioning.NodeShape{Zone: zone}})
			}
		}
		f.createTime = 2 * time.Second
		f.refuses = func(spec provisioning.LogicalNodeSpec) fakebackend.Outcome {
			if spec.GroupID == "small" && spec.Shape.Zone != "c" {
				return fakebackend.OutOfCapacity()
			}
			return fakebackend.OK()
		}
		f.start()
		for range 20 {
			f.router.Wake()
			if f.run(500 * time.Millisecond); len(f.System.Queue) < 6 {
				f.submit("linux")
			}
		}
		f.requireServed(counts{"small": 6})
		require.Positive(f.t, jobworld.Read(f.World, func() int { return f.refusals }))
	})
}

func TestAJobWaitsForWhicheverGroupRecoversFirst(t *testing.T) {
	for _, c := range [][2]provisioning.NodeGroupID{{"small", "large"}, {"large", "small"}} {
		inFarm(t, func(f *farm) {
			f.refuse(fakebackend.OutOfCapacity(), "small", "large")
			f.start()
			f.submit(slices.Repeat([]string{"linux"}, 10)...)
			f.run(20 * time.Minute)
			require.Less(f.t, jobworld.Read(f.World, func() int { return f.refusals }), 700, "each slot keeps its backoff, or the jobs would swing between the groups")
			require.Empty(f.t, f.rented())
			f.refuse(fakebackend.OutOfCapacity(), c[1])
			f.requireServed(counts{c[0]: 10})
		})
	}
}

func TestTheCapPassesAJobToACheaperGroup(t *testing.T) {
	inFarm(t, func(f *farm) {
		f.groups[0], f.groups[1] = f.groups[1], f.groups[0]
		f.shape = func(s *provisioning.ClusterShape) {
			s.MaxSpendPerHour = 5
			for i, price := range []float64{4, 1, 9} {
				s.Groups[i].Capacity.Alternatives = []provisioning.Alternative{{Name: "only", PricePerHour: price}}
			}
		}
		f.start()
		f.submit("linux", "linux")
		f.requireServed(counts{"large": 1, "small": 1})
	})
}

func TestAGroupWhoseMachinesFailPassesItsJobsOn(t *testing.T) {
	inFarm(t, func(f *farm) {
		f.shape = func(s *provisioning.ClusterShape) { s.Groups[0].Shape.Image = "exits 1" }
		f.start()
		f.submit("linux", "linux", "linux")
		f.run(6 * time.Minute)
		require.Empty(f.t, f.System.Queue)
		require.Equal(f.t, 3, f.rented()["large"])

		f.run(20 * time.Minute) // then it gets one job, to show whether it works again
		before := f.rented()["small"]
		f.submit("linux", "linux", "linux")
		f.run(time.Minute)
		require.Equal(f.t, counts{"small": before + 1, "large": 5}, f.rented())
		f.run(6 * time.Minute)
		require.Empty(f.t, f.System.Queue)
	})
}

func TestAGroupWhoseAgentsAreRefusedPassesItsJobsOn(t *testing.T) {
	inFarm(t, func(f *farm) {
		f.System.Fails = func(call string) error {
			if call == "enroll [linux small]" {
				return provisioning.Rejected(errors.New("no such label"))
			}
			return nil
		}
		f.start()
		f.submit("linux")
		f.requireServed(counts{"small": 1, "large": 1})
	})
}

func TestAGroupThatDoesNotServeGetsNoJob(t *testing.T) {
	for name, spoil := range map[string]func(*farm){
		"no scaler":        func(f *farm) { f.sizes["small"] = agents.Config{Max: -1} },
		"not in the shape": func(f *farm) { f.shape = func(s *provisioning.ClusterShape) { s.Groups = s.Groups[1:] } },
	} {
		t.Run(name, func(t *testing.T) {
			inFarm(t, func(f *farm) {
				spoil(f)
				f.submit("linux")
				f.start()
				f.run(10 * time.Second)
				require.Equal(f.t, counts{"large": 1}, f.rented())
			})
		})
	}
}

func TestAWarmMachineOfALaterGroupIsUsed(t *testing.T) {
	inFarm(t, func(f *farm) {
		f.sizes["large"] = agents.Config{Max: 1, Warm: 1}
		f.start()
		f.run(5 * time.Minute)
		f.submit("linux")
		f.router.Wake()
		f.requireServed(counts{"large": 1})
	})
}

func TestTheFirstGroupSaysWhyAJobWaits(t *testing.T) {
	inFarm(t, func(f *farm) {
		f.sizes["small"], f.sizes["large"] = agents.Config{Max: 1}, agents.Config{Max: 1}
		f.start()
		f.submit("linux", "linux", "linux")
		f.run(10 * time.Minute)
		require.Equal(f.t, counts{"small": 1, "large": 1}, f.rented())
		require.Equal(f.t, pool.WaitMax, f.scalers["small"].Stats().Reason)
		require.Equal(f.t, 1, f.scalers["small"].Stats().Waiting+f.scalers["large"].Stats().Waiting+f.scalers["gpu"].Stats().Waiting)
	})
}

func TestAReloadChangesTheGroups(t *testing.T) {
	inFarm(t, func(f *farm) {
		f.sizes["large"] = agents.Config{Max: 3, Warm: 1}
		f.start()
		f.run(5 * time.Minute)
		require.ErrorIs(f.t, f.router.SetGroups([]ci.Group{{ID: "large"}}), provisioning.ErrInvalidConfig)
		f.submit("small")
		f.requireServed(counts{"small": 1, "large": 1})

		// The idle agent lacks the new label, so it does not keep the job waiting.
		require.NoError(f.t, f.router.SetGroups([]ci.Group{{ID: "large", Labels: []string{"linux", " Big "}}}))
		require.NoError(f.t, f.scalers["large"].Resize(pool.Size{Max: 3}))
		f.submit("big")
		f.run(4 * time.Minute)
		require.Empty(f.t, f.System.Queue)
		require.Equal(f.t, 1, jobworld.Read(f.World, func() int { return f.System.Calls["enroll [linux Big]"] }))

		f.submit("small")
		f.run(time.Minute)
		require.Equal(f.t, counts{"small": 1, "large": 2}, f.rented())
		stats := f.scalers["small"].Stats()
		require.NoError(f.t, stats.Err)
		require.Equal(f.t, 1, stats.Busy)
		require.Equal(f.t, "1 for [small]", stats.Unmatched)
	})
}

// The store fails for all groups alike, so the job would only be in a dearer one when it works again.
func TestAStoreThatFailsPassesNoJobOn(t *testing.T) {
	for _, lasts := range []time.Duration{15 * time.Second, 25 * time.Second, 35 * time.Second} {
		inFarm(t, func(f *farm) {
			f.start()
			f.Store.Fail(errors.New("the disk is full"))
			f.submit("linux")
			f.run(lasts)
			require.Error(f.t, f.Controller().Status().StoreErr())
			f.Store.Fail(nil)
			f.requireServed(counts{"small": 1})
		})
	}
}
