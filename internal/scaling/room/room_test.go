package room_test

import (
	"cmp"
	"fmt"
	"net/http/httptest"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/ci"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/jobworld"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/pool"
	"github.com/swactor/provisioning/status"
)

type group struct {
	id                  p.NodeGroupID
	most, warm, reserve int
	price               float64
	provider            p.ProviderKind
}

// farm has several groups of single-use machines. Either pools size them all, or scalers behind one CI server.
type farm struct {
	*jobworld.World
	tenants map[p.NodeGroupID]jobworld.Tenant
	jobs    atomic.Int64
}

// inFarms runs a test with pools and with scalers, once their warm and stopped machines are there.
func inFarms(t *testing.T, maxSpend float64, groups []group, test func(*testing.T, *farm)) {
	for name, add := range map[string]func(*farm, *jobworld.Process, []group){"pools": (*farm).addPools, "scalers": (*farm).addScalers} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				jobworld.CaptureLog(t)
				f := &farm{World: jobworld.New(t, jobworld.Options{}), tenants: map[p.NodeGroupID]jobworld.Tenant{}}
				f.Config.Shape.MaxSpendPerHour, f.System.SingleUse = maxSpend, true
				for _, g := range groups {
					spec := p.NodeGroupSpec{GroupID: g.id, Provider: g.provider, Boot: agents.Boot("agent")}
					if maxSpend > 0 {
						spec.Capacity.Alternatives = []p.Alternative{{Name: "only", PricePerHour: g.price}}
					}
					f.Config.Shape.Groups = append(f.Config.Shape.Groups, spec)
				}
				f.OnProcess = func(s *jobworld.Process) { add(f, s, groups) }
				f.Start()
				f.Run(20 * time.Minute)
				for _, g := range groups {
					require.Equal(t, g.warm+g.reserve, f.live(g.id))
				}
				test(t, f)
			})
		})
	}
}

func (f *farm) addPools(s *jobworld.Process, groups []group) {
	for _, g := range groups {
		f.tenants[g.id] = s.AddPool(pool.Config{Group: g.id, Max: cmp.Or(g.most, 10), Warm: g.warm, Reserve: g.reserve, MaxUses: 1})
	}
}

func (f *farm) addScalers(s *jobworld.Process, groups []group) {
	config := ci.Config{Server: jobworld.CIServer{System: f.System}}
	for _, g := range groups {
		config.Groups = append(config.Groups, ci.Group{ID: g.id, Labels: []string{string(g.id)}})
	}
	router, err := ci.New(config)
	require.NoError(f.T, err)
	for _, g := range groups {
		f.tenants[g.id] = s.AddScaler(agents.Config{Group: g.id, System: router.System(g.id), Max: cmp.Or(g.most, 10), Warm: g.warm, Reserve: g.reserve, SingleUse: true})
	}
}

func (f *farm) submit(id p.NodeGroupID, jobs int, takes time.Duration) {
	for range jobs {
		name := fmt.Sprint("job-", f.jobs.Add(1))
		machines, isPool := f.tenants[id].(*pool.Pool)
		if !isPool {
			f.Enqueue(jobworld.NewJob(name, takes, string(id)))
			continue
		}
		go func() {
			claim, err := machines.Acquire(f.T.Context(), name)
			if err != nil { // the test is over
				return
			}
			end := f.Occupy(claim.Key)
			jobworld.Sleep(f.T.Context(), takes)
			if end(); claim.Done(f.T.Context()) == nil {
				f.Do(func() { f.Done++ })
			}
		}()
	}
}

func count(hosts []*jobworld.Host, id p.NodeGroupID) int {
	return len(slices.DeleteFunc(slices.Clone(hosts), func(h *jobworld.Host) bool { return h.Spec.GroupID != id }))
}

func (f *farm) live(id p.NodeGroupID) int   { return count(f.Live(), id) }
func (f *farm) rented(id p.NodeGroupID) int { return count(f.Hosts, id) }

// limit lets the provider refuse each create that would give the groups more machines than they may have together.
func (f *farm) limit(machines int, groups ...p.NodeGroupID) {
	f.OnCall = func(c fakebackend.Call) fakebackend.Outcome {
		live := 0
		for _, id := range groups {
			live += f.live(id)
		}
		if c.Kind == p.CreateLease && slices.Contains(groups, c.Spec.GroupID) && live >= machines {
			return fakebackend.Quota()
		}
		return c.Outcome
	}
}

func (f *farm) requireWaits(t *testing.T, id p.NodeGroupID, reason pool.WaitReason) {
	t.Helper()
	require.Equal(t, reason, f.tenants[id].Stats().Reason)
}

func TestSpareMachinesMakeRoomUnderTheCap(t *testing.T) {
	for name, linux := range map[string]group{"warm": {warm: 7}, "stopped": {reserve: 7}} {
		linux.id, linux.price = "linux", 1
		t.Run(name, func(t *testing.T) {
			inFarms(t, 10, []group{linux, {id: "gpu", price: 5}}, func(t *testing.T, f *farm) {
				before := f.rented("linux")
				f.submit("gpu", 1, 5*time.Minute)
				f.Run(4 * time.Minute)
				f.requireWaits(t, "gpu", pool.WaitCap)
				require.Equal(t, 7, f.live("linux"), "a short wait is not worth a machine")

				f.Run(5 * time.Minute)
				require.Equal(t, 1, f.tenants["gpu"].Stats().Busy)
				require.Equal(t, 5, f.live("linux"), "only as many go as the job needs")
				const why = "fewer machines are kept warm or stopped, because jobs of gpu need room under the spending cap"
				require.Equal(t, why, f.tenants["linux"].Stats().Detail)
				page := httptest.NewRecorder()
				status.Handler(f.Controller()).ServeHTTP(page, httptest.NewRequest("GET", "/status.json", nil))
				require.Contains(t, page.Body.String(), "In linux, "+why)

				f.Run(15 * time.Minute)
				stats := f.tenants["linux"].Stats()
				require.Equal(t, []int{linux.warm, linux.reserve}, []int{stats.Idle, stats.Stopped})
				require.Empty(t, stats.Detail)
				require.Equal(t, before+2, f.rented("linux"))
				require.Equal(t, 1, f.Done)
			})
		})
	}
}

func TestSeveralGroupsMakeRoomTogether(t *testing.T) {
	inFarms(t, 0.6, []group{{id: "a", warm: 2, price: 0.1}, {id: "b", warm: 2, price: 0.1}, {id: "gpu", price: 0.5}}, func(t *testing.T, f *farm) {
		f.submit("gpu", 1, time.Hour)
		f.Run(12 * time.Minute)
		require.Equal(t, 1, f.tenants["gpu"].Stats().Busy)
		require.Equal(t, 1, f.live("a")+f.live("b"))
	})
}

func TestWarmMachinesStayWhileTheyCouldNotPayForTheJob(t *testing.T) {
	inFarms(t, 10, []group{{id: "linux", warm: 3, price: 1}, {id: "gpu", price: 8}}, func(t *testing.T, f *farm) {
		f.submit("linux", 3, time.Hour)
		f.Run(5 * time.Minute)
		f.submit("gpu", 1, time.Minute)
		f.Run(50 * time.Minute)
		f.requireWaits(t, "gpu", pool.WaitCap)
		require.Equal(t, 3, f.tenants["linux"].Stats().Idle)
		require.Empty(t, f.tenants["linux"].Stats().Detail)

		f.Run(15 * time.Minute)
		require.Equal(t, 4, f.Done, "they make room once the jobs beside them have ended")
	})
}

// Each job frees its money for a moment, and a job or two later the queue is empty for a while.
func TestWarmMachinesAreNotRentedBetweenTheJobsOfAnotherGroup(t *testing.T) {
	verify.Slow(t)
	inFarms(t, 10, []group{{id: "linux", warm: 7, price: 1}, {id: "gpu", most: 1, price: 5}}, func(t *testing.T, f *farm) {
		f.submit("gpu", 4, 5*time.Minute)
		for range 15 {
			f.Run(9 * time.Minute)
			f.submit("gpu", 1, 5*time.Minute)
		}
		require.GreaterOrEqual(t, f.Done, 17)
		require.LessOrEqual(t, f.rented("linux"), 7+2*2, "at most one try in an hour")
	})
}

func TestTwoGroupsThatMakeRoomForEachOtherComeToRest(t *testing.T) {
	verify.Slow(t)
	inFarms(t, 4, []group{{id: "a", warm: 2, price: 1}, {id: "b", warm: 2, price: 1}}, func(t *testing.T, f *farm) {
		for _, id := range []p.NodeGroupID{"a", "b"} {
			f.submit(id, 4, 20*time.Minute)
			f.Run(15 * time.Minute)
			require.Equal(t, 4, f.tenants[id].Stats().Busy)
			f.Run(50 * time.Minute)
			require.Equal(t, []int{2, 2}, []int{f.live("a"), f.live("b")})
		}
		f.Run(3 * time.Hour)
		require.Equal(t, 4+8+4, f.Rented(), "the warm machines, one for each job, and those that made room")
	})
}

func TestOnlyMachinesOfTheSameProviderMakeRoomUnderAQuota(t *testing.T) {
	groups := []group{{id: "far", warm: 2, provider: "other"}, {id: "near", warm: 4, provider: "cloud"}, {id: "gpu", provider: "cloud"}}
	inFarms(t, 0, groups, func(t *testing.T, f *farm) {
		f.limit(4, "near", "gpu")
		f.submit("gpu", 2, 20*time.Minute)
		f.Run(4 * time.Minute)
		f.requireWaits(t, "gpu", pool.WaitQuota)
		f.Run(8 * time.Minute)
		require.Equal(t, 2, f.tenants["gpu"].Stats().Busy)
		require.Equal(t, 2, f.live("near"))
		require.Contains(t, f.tenants["near"].Stats().Detail, "quota")

		f.Run(time.Hour)
		require.Equal(t, 4, f.tenants["near"].Stats().Idle)
		require.Equal(t, []int{2, 6}, []int{f.rented("far"), f.rented("near")})
	})
}

func TestWarmMachinesReturnIfTheQuotaIsNotTheirs(t *testing.T) {
	verify.Slow(t)
	inFarms(t, 0, []group{{id: "linux", warm: 3}, {id: "gpu"}}, func(t *testing.T, f *farm) {
		f.limit(0, "gpu")
		f.submit("gpu", 1, time.Minute)
		f.Run(20 * time.Minute)
		require.Zero(t, f.live("linux"))
		f.Run(20 * time.Minute)
		require.Equal(t, 3, f.tenants["linux"].Stats().Idle)
		f.Run(6 * time.Hour)
		f.requireWaits(t, "gpu", pool.WaitQuota)
		require.Equal(t, 6, f.rented("linux"))
	})
}

func TestIdleMachinesOfAGroupWithoutWarmKeepTheirIdleTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &farm{World: jobworld.New(t, jobworld.Options{}), tenants: map[p.NodeGroupID]jobworld.Tenant{}}
		f.OnProcess = func(s *jobworld.Process) {
			s.Config.Shape.Groups = []p.NodeGroupSpec{{GroupID: "a"}, {GroupID: "b"}}
			for _, id := range []p.NodeGroupID{"a", "b"} {
				f.tenants[id] = s.AddPool(pool.Config{Group: id, Max: 1, IdleTime: 20 * time.Minute})
			}
		}
		f.limit(1, "a", "b")
		f.Start()
		f.submit("a", 1, time.Minute)
		f.Run(5 * time.Minute)
		f.submit("b", 1, time.Minute)
		f.Run(15 * time.Minute)
		f.requireWaits(t, "b", pool.WaitQuota)
		f.Run(10 * time.Minute)
		require.Equal(t, 2, f.Done)
	})
}

func TestNoMachineMakesRoomForAGroupThatIsFullOrSoldOut(t *testing.T) {
	inFarms(t, 10, []group{{id: "linux", warm: 3, price: 1}, {id: "full", most: 1, price: 4}, {id: "gpu", price: 3}}, func(t *testing.T, f *farm) {
		f.OnCall = func(c fakebackend.Call) fakebackend.Outcome {
			if c.Kind == p.CreateLease && c.Spec.GroupID == "gpu" {
				return fakebackend.OutOfCapacity()
			}
			return c.Outcome
		}
		f.submit("full", 2, 2*time.Hour)
		f.submit("gpu", 1, time.Minute)
		f.Run(time.Hour)
		f.requireWaits(t, "full", pool.WaitMax)
		f.requireWaits(t, "gpu", pool.WaitSoldOut)
		require.Equal(t, []int{3, 3}, []int{f.live("linux"), f.rented("linux")})
	})
}

func TestTheNextMachineMakesRoomOnceTheLastRoomIsUsed(t *testing.T) {
	inFarms(t, 0, []group{{id: "linux", warm: 8}, {id: "gpu"}}, func(t *testing.T, f *farm) {
		f.limit(8, "linux", "gpu")
		f.submit("gpu", 8, time.Hour)
		f.Run(17 * time.Minute) // two minutes for each machine would allow six
		require.Equal(t, 8, f.live("gpu"))
		require.Equal(t, 8, f.rented("linux"))
	})
}
