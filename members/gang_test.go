package members

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/memberscript"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members/internal/gang"
	"github.com/swactor/provisioning/members/internal/machine"
)

// inZones gives each group an alternative for each zone, at a price of 1.
func (w *world) inZones(zones ...string) {
	for i := range w.shape.Groups {
		for _, zone := range zones {
			c := &w.shape.Groups[i].Capacity
			c.Alternatives = append(c.Alternatives, provisioning.Alternative{Name: zone, PricePerHour: 1, Shape: provisioning.NodeShape{Zone: zone}})
		}
	}
}

// limit refuses a create while the provider has as many machines as room returns for it.
func (w *world) limit(refusal fakebackend.Outcome, room func(zone string) int) {
	var mu sync.Mutex
	zones := make(map[provisioning.ExternalKey]string)
	w.outcome = func(c fakebackend.Call) fakebackend.Outcome {
		mu.Lock()
		defer mu.Unlock()
		_, exists := zones[c.Key]
		if c.Kind == provisioning.DestroyLease {
			delete(zones, c.Key)
		}
		if c.Kind != provisioning.CreateLease || c.AdoptOnly || exists {
			return c.Outcome
		}
		used := 0
		for _, zone := range zones {
			if zone == c.Spec.Shape.Zone {
				used++
			}
		}
		if used >= room(c.Spec.Shape.Zone) {
			return refusal
		}
		zones[c.Key] = c.Spec.Shape.Zone
		return c.Outcome
	}
}

func (w *world) requireOneRound() {
	var rounds []memberscript.Round
	for _, p := range w.live() {
		if p.Running && p.drainedAt.IsZero() {
			rounds = append(rounds, p.Round)
			require.Equal(w.t, rounds[0], p.Round)
		}
	}
}

func TestEachEndOfARoundRestartsAllRanksOnce(t *testing.T) {
	play(t, func(w *world) {
		w.settle()
		require.Equal(w.t, 4, w.starts())
		for _, c := range []struct {
			event          string
			act            func()
			starts, rented int
		}{
			{"an exit", func() { w.in("g-1").crashes = true }, 8, 4},
			{"a drain", func() { w.retire("g-2") }, 12, 5},
			{"an exit while the service is down", func() {
				w.stop()
				w.in("g-0").crashes = true
				w.pass(5 * minute)
				require.Equal(w.t, 3, w.working())
				w.start()
			}, 16, 5},
			{"a higher count", func() { w.groups[0].count = 5; w.restart() }, 21, 6},
			{"a lower count", func() { w.groups[0].count = 3; w.restart() }, 24, 6},
		} {
			c.act()
			w.pass(6*minute, w.requireOneRound)
			require.Equal(w.t, c.starts, w.starts(), c.event)
			require.True(w.t, w.hasReplaced(c.rented, w.groups[0].count)(), c.event)
		}
		w.groups[0].count, w.shape.Group("g").Count = 0, 0
		w.restart()
		w.pass(minute)
		assert.Zero(w.t, w.LiveTotal())
		onlyDirectory := provisioning.Record{Key: "members/g/state", Value: []byte(`{"home":"none"}`)}
		assert.Equal(w.t, []provisioning.Record{onlyDirectory}, w.c.Memos("members/"))
	}, gangOf(4))
}

func TestOnlyARankThatConfirmsItsDrainGetsAllOfIt(t *testing.T) {
	for name, c := range map[string]struct {
		act         func(*world)
		least, most time.Duration
	}{
		"it falls silent just before": {func(w *world) { w.cutOff("g-0"); w.retire("g-0") }, machine.StopTime, 3 * minute},
		"a new process never hears it": {func(w *world) {
			w.cutOff("g-0")
			w.restart()
			w.pass(machine.ReportInterval)
			w.retire("g-0")
		}, machine.StopTime, 3 * minute},
		"it is slow to stop, and the service restarts": {func(w *world) {
			w.retire("g-0")
			w.pass(minute)
			w.restart()
		}, 9 * minute, 12 * minute},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(w *world) {
				w.adjust = func(c *provisioning.ControllerConfig) { c.Retry.DrainTimeout = hour }
				w.stopTime = 10 * minute
				w.settle()
				leaver := w.in("g-0")
				c.act(w)
				took := w.until(c.most, func() bool { return w.LiveKey(leaver.key) == 0 })
				assert.GreaterOrEqual(w.t, took, c.least)
			}, gangOf(2))
		})
	}
}

// The controller takes two silent ranks of three for an outage, and waits for the first successor to be ready.
// But that one waits for the other.
func TestRanksThatTheProviderCallsLostAreReplacedTogether(t *testing.T) {
	play(t, func(w *world) {
		w.shape.Groups[0].Health.ToleranceSeconds = 180
		w.settle()
		w.FailLists(assert.AnError)
		for _, slot := range []provisioning.LogicalNodeID{"g-0", "g-1"} {
			w.cutOff(slot)
			w.Remove(slot)
		}
		w.until(10*minute, w.hasReplaced(5, 3))
	}, gangOf(3))
}

func TestASlowProviderDoesNotDissolveAGang(t *testing.T) {
	verify.Slow(t)
	for _, kind := range []provisioning.OperationKind{provisioning.CreateLease, provisioning.DestroyLease, provisioning.DrainNode} {
		t.Run(kind.String(), func(t *testing.T) {
			play(t, func(w *world) {
				w.inZones("a")
				w.answerCalls(kind, "", fakebackend.Slow(110*second))
				if kind == provisioning.DrainNode {
					w.stopTime = 110 * second
				}
				w.settle()
				w.retire("g-0")
				took := w.until(30*minute, w.hasReplaced(9, 8))
				assert.Greater(w.t, took, bootTime+110*second)
				w.pass(15 * minute)
				verify.Exactly(w.t, "machines rented", w.rented, 9)
			}, gangOf(8))
		})
	}
}

// After a refusal the alternative is probed with one create, and all other slots count as sold out.
func TestAGangFormsAfterASlowProbe(t *testing.T) {
	play(t, func(w *world) {
		w.inZones("a")
		w.answerCalls(provisioning.CreateLease, "", fakebackend.OutOfCapacity())
		w.start()
		w.until(5*minute, func() bool { return w.c.Shape().Groups[0].Count == 0 })
		w.answerCalls(provisioning.CreateLease, "", fakebackend.Slow(110*second))
		w.until(30*minute, w.hasReplaced(8, 8))
	}, gangOf(8))
}

func TestAPauseDoesNotDissolveAGang(t *testing.T) {
	play(t, func(w *world) {
		w.settle()
		w.answerCalls(provisioning.CreateLease, "", fakebackend.OutOfCapacity())
		w.retire("g-0")
		w.pass(30 * second)
		require.Greater(w.t, w.Calls("g-0", provisioning.CreateLease), 1)
		require.NoError(w.t, w.c.Pause(w.t.Context()))
		w.pass(20 * minute)
		assert.Equal(w.t, 7, w.LiveTotal())
		assert.Equal(w.t, []string{"g: the gang needs exactly 8 machines, and has 7"}, w.told)
	}, gangOf(8))
}

func TestARefusedGangGivesAllBackAndRests(t *testing.T) {
	for name, zones := range map[string][]string{"without alternatives": nil, "with one": {"a"}} {
		t.Run(name, func(t *testing.T) {
			play(t, func(w *world) {
				w.inZones(zones...)
				w.limit(fakebackend.OutOfCapacity(), func(string) int { return 3 })
				w.start()
				w.until(minute, func() bool { return w.LiveTotal() == 3 })
				held := w.until(5*minute, func() bool { return w.LiveTotal() == 0 })
				assert.InDelta(w.t, gang.RefusalTime.Seconds(), held.Seconds(), 15)
				rested := w.until(15*minute, func() bool { return w.LiveTotal() > 0 })
				assert.GreaterOrEqual(w.t, rested, gang.RestTime-2*machine.ReportInterval)
				assert.Zero(w.t, w.starts())
			}, gangOf(4))
		})
	}
}

func TestAGangMovesToTheZoneThatHasRoom(t *testing.T) {
	play(t, func(w *world) {
		w.inZones("small", "large")
		w.limit(fakebackend.OutOfCapacity(), func(zone string) int { return map[string]int{"small": 3, "large": 4}[zone] })
		w.start()
		took := w.until(30*minute, w.hasReplaced(7, 4))
		assert.Less(w.t, took, gang.RestTime, "it does not rest before it has tried each zone")
		for _, n := range w.c.Driver().NodesOf("g") {
			assert.Equal(w.t, "large", n.Record.Alternative)
		}
	}, gangOf(4))
}

func TestTwoGangsDoNotShareALimitHalfAndHalf(t *testing.T) {
	verify.Slow(t)
	for _, limit := range []string{"quota", "cap"} {
		for _, atOnce := range []bool{false, true} {
			t.Run(fmt.Sprint(limit, "/", atOnce), func(t *testing.T) {
				play(t, func(w *world) {
					if limit == "cap" {
						w.inZones("a")
						w.shape.MaxSpendPerHour = 12
					} else {
						w.limit(fakebackend.Quota(), func(string) int { return 12 })
					}
					limited := w.outcome
					w.outcome = func(c fakebackend.Call) fakebackend.Outcome {
						if c.Kind == provisioning.CreateLease { // the provider answers the gangs alternately
							time.Sleep(time.Duration(c.Spec.Index) * second)
						}
						if limited == nil {
							return c.Outcome
						}
						return limited(c)
					}
					w.start()
					if atOnce { // as if both had been fixed groups until now
						w.setCount("b", 8)
					}
					w.until(20*minute, func() bool { return w.working() == 8 })
					var idle, billed int
					w.pass(hour, func() {
						require.Equal(w.t, 8, w.working())
						idle, billed = idle+w.LiveTotal()-8, billed+w.LiveTotal()
					})
					verify.AtMost(w.t, "percent of the bill that is idle", 100*idle/billed, 16)
					assert.Equal(w.t, 8, w.starts())
					assert.Contains(w.t, strings.Join(w.told, "\n"), "the gang needs exactly 8 machines")
				}, storyGroup{id: "a", count: 8, membership: Gang}, storyGroup{id: "b", count: 8, membership: Gang})
			})
		}
	}
}

func TestASlowGangHoldsUpOthersOnlyForAWhile(t *testing.T) {
	play(t, func(w *world) {
		w.answerCalls(provisioning.CreateLease, "a-1", fakebackend.Ambiguous())
		w.start()
		took := w.until(hour, func() bool { return len(List(w.c, "b")) > 0 })
		assert.InDelta(w.t, gang.GatherTime.Seconds(), took.Seconds(), 15)
		w.until(5*minute, func() bool { return w.working() == 2 })
		assert.Len(w.t, List(w.c, "a"), 1)
	}, storyGroup{id: "a", count: 2, membership: Gang}, storyGroup{id: "b", count: 2, membership: Gang})
}

func TestAGangWhoseCountIsRefusedSaysSo(t *testing.T) {
	play(t, func(w *world) {
		w.settle()
		w.groups[0].count = 3
		w.adjust = func(c *provisioning.ControllerConfig) {
			c.Guard = func(provisioning.UpdatePlan) error { return assert.AnError }
		}
		w.restart()
		w.pass(minute)
		assert.ErrorIs(w.t, w.c.Status().NotInForce, provisioning.ErrGuard)
		assert.True(w.t, w.hasReplaced(2, 2)(), "it keeps its size")
	}, gangOf(2))
}

func TestAGangWhoseCountIsOnlyInTheShapeKeepsItsMachines(t *testing.T) {
	play(t, func(w *world) {
		w.settle()
		w.groups[0] = gangOf(0)
		w.restart()
		w.pass(10 * minute)
		assert.Equal(w.t, 4, w.working())
		assert.Equal(w.t, 4, w.rented)

		w.shape.Group("g").Count = 5
		w.restart()
		w.until(10*minute, w.hasReplaced(5, 5))
	}, storyGroup{id: "g", count: 4})
}
