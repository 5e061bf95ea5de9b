package defaults_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
)

func TestDeadAgentsAreReplaced(t *testing.T) {
	playEach(t, allKinds, program{Size: 10}, func(_ *testing.T, w *world) {
		w.infect(3, crashed)
		w.minutesUntil(20*time.Minute, func() bool { return w.lacks() == 0 })
	})
}

// A firewall closes SSH after the boot, for example.
func TestACheckThatHasNeverPassedDestroysNothing(t *testing.T) {
	for _, size := range []int{1, 10} {
		prepare(t, program{Size: size}, func(t *testing.T, w *world) {
			w.accusesAll = true
			w.Config.OnEvent = w.Record
			w.Start()
			w.Run(6 * time.Hour)
			assert.Equal(t, 1, w.Saw(provisioning.EventChecksIgnored))
			w.Start()
			w.Run(6 * time.Hour)
			assert.Equal(t, size, w.Rented())

			w.SetImage("v2")
			w.minutesUntil(time.Hour, func() bool { return w.workingWith("v2") == size })
		})
	}
}

func TestChecksCountInALaterProcessIfOneHasEverPassed(t *testing.T) {
	play(t, program{Size: 1}, func(_ *testing.T, w *world) {
		w.Stop()
		w.infect(1, crashed)
		w.Start()
		w.minutesUntil(20*time.Minute, func() bool { return w.lacks() == 0 })
	})
}

func TestANegativeIntervalTurnsChecksOff(t *testing.T) {
	play(t, program{Size: 3}, func(t *testing.T, w *world) {
		w.Config.CheckInterval = -1
		w.Start()
		w.infect(1, accused)
		w.Run(3 * time.Hour)
		assert.Equal(t, 3, w.Rented())
	})
}

// Two hosts of ten break for good. Then an agent crashes every six hours.
func TestHostsThatAreGoneForGoodDoNotEndTheRepairs(t *testing.T) {
	verify.Slow(t)
	for name, outcome := range map[string]fakebackend.Outcome{"shortage": fakebackend.OutOfCapacity(), "quota": fakebackend.Quota()} {
		t.Run(name, func(t *testing.T) {
			playLong(t, program{Size: 10}, func(t *testing.T, w *world) {
				w.refuseWhen(outcome, func(fakebackend.Call) bool { return w.Cloud.LiveTotal() >= 8 })
				w.infect(2, crashed)
				slowest := 0
				for range verify.Target(8, 3) {
					w.Run(6 * time.Hour)
					w.infect(1, crashed)
					slowest = max(slowest, w.minutesUntil(6*time.Hour, func() bool { return w.lacks() <= 2 }))
				}
				verify.AtMost(t, "minutes of the slowest repair", slowest, 20)
			})
		})
	}
}

func TestMachinesThatCannotBeDestroyedDoNotEndTheRepairs(t *testing.T) {
	playLong(t, program{Size: 10}, func(t *testing.T, w *world) {
		w.infect(3, cutOff)
		for range 7 {
			w.Run(6 * time.Hour)
			w.infect(1, crashed)
		}
		w.Run(6 * time.Hour)
		verify.AtMost(t, "machines lacking", w.lacks(), 3)
	})
}

func spreadOverZones(g *provisioning.NodeGroupSpec) {
	threeZones(g)
	g.Capacity.Spread = true
}

// loseZone gives the machines of a zone a sickness. No new ones can be had there.
func (w *world) loseZone(s sickness) {
	w.Do(func() {
		for _, h := range w.Hosts {
			if h.Spec.Shape.Zone == "a" {
				w.sick[h.Key] = s
			}
		}
	})
	w.refuseWhen(fakebackend.OutOfCapacity(), func(c fakebackend.Call) bool { return c.Spec.Shape.Zone == "a" })
}

func TestAZoneThatIsCutOffDoesNotEndTheRepairs(t *testing.T) {
	playLong(t, program{Size: 30, Edit: spreadOverZones}, func(t *testing.T, w *world) {
		w.loseZone(cutOff)
		w.Run(2 * time.Hour)
		before := w.lacks()
		w.infect(5, crashed)
		verify.AtMost(t, "minutes for five crashes", w.minutesUntil(6*time.Hour, func() bool { return w.lacks() <= before }), 35)
		w.Run(6 * time.Hour)
		verify.AtMost(t, "machines lacking", w.lacks(), 10)
	})
}

func TestAFaultyCheckCostsFewMachinesWhileReplacementsFail(t *testing.T) {
	verify.Slow(t)
	for name, c := range map[string]struct {
		fault    func(*world)
		restarts bool
	}{
		"shortage": {fault: (*world).sellOut},
		"restarts": {fault: (*world).sellOut, restarts: true},
		"quota": {fault: func(w *world) {
			w.refuseWhen(fakebackend.Quota(), func(fakebackend.Call) bool { return true })
		}},
		"failing boots": {fault: func(w *world) {
			w.Do(func() { w.failsBoot = func(provisioning.ExternalKey) bool { return true } })
		}},
		"long jobs": {fault: func(w *world) { w.sellOut(); w.startJobs(40, 40*time.Minute) }},
	} {
		t.Run(name, func(t *testing.T) {
			playLong(t, program{Size: 40}, func(t *testing.T, w *world) {
				c.fault(w)
				w.infect(18, accused)
				w.Run(time.Hour)
				verify.AtMost(t, "machines lost in an hour", w.lacks(), 4)
				for range verify.Target(8, 1) {
					if w.Run(3 * time.Hour); c.restarts {
						w.Start()
					}
				}
				verify.AtMost(t, "machines lost in the end", w.lacks(), verify.Target(8, 6))
			})
		})
	}
}

func TestAFaultyCheckCostsAScalerFewMachinesInAShortage(t *testing.T) {
	verify.Slow(t)
	play(t, program{Kind: warmScaler, Size: 20}, func(t *testing.T, w *world) {
		w.sellOut()
		w.infect(9, accused)
		w.Run(8 * time.Hour)
		verify.AtMost(t, "machines lost in eight hours", w.lacks(), 5)
	})
}

func TestAPartitionInAShortageCostsFewMachines(t *testing.T) {
	playLong(t, program{Size: 40}, func(t *testing.T, w *world) {
		w.sellOut()
		w.infect(18, hung)
		w.Run(3 * time.Hour)
		w.heal()
		w.Run(time.Hour)
		verify.AtMost(t, "machines lost", w.lacks(), 6)
	})
}

// The provider finds one machine every ten minutes.
func TestAFaultyCheckTakesMachinesNoFasterThanTheyCanBeHad(t *testing.T) {
	playLong(t, program{Size: 40}, func(t *testing.T, w *world) {
		next := w.Now().Add(20 * time.Minute)
		w.refuseWhen(fakebackend.OutOfCapacity(), func(fakebackend.Call) bool {
			if w.Now().Before(next) {
				return true
			}
			next = w.Now().Add(10 * time.Minute)
			return false
		})
		w.infect(18, accused)
		verify.AtMost(t, "most machines missing", 40-w.fewestWorking(5*time.Hour), 6)
	})
}

// The check fails on one more machine every ten minutes, so that it does not look like an outage at first.
func TestAFaultyCheckThatSpreadsCostsFewMachinesInAShortage(t *testing.T) {
	playLong(t, program{Size: 20}, func(t *testing.T, w *world) {
		w.sellOut()
		for range 20 {
			w.infect(1, accused)
			w.Run(10 * time.Minute)
		}
		w.Run(verify.Target(20*time.Hour, time.Hour))
		verify.AtMost(t, "machines lost in the end", w.lacks(), verify.Target(7, 5))
	})
}

func TestRestartsDoNotLetAFaultyCheckCostMore(t *testing.T) {
	playLong(t, program{Size: 10}, func(t *testing.T, w *world) {
		w.sellOut()
		w.Do(func() { w.accusesAll = true })
		for range verify.Target(12, 4) {
			w.Run(2 * time.Hour)
			w.Start()
		}
		verify.AtMost(t, "machines lost in the end", w.lacks(), verify.Target(6, 5))
	})
}

func TestAGroupWhoseReplacementsFailKeepsItsLastMachine(t *testing.T) {
	for _, size := range []int{2, 3, 4} {
		playLong(t, program{Size: size}, func(t *testing.T, w *world) {
			w.sellOut()
			for range size {
				w.infect(1, accused)
				w.Run(2 * time.Hour)
			}
			w.Run(10 * time.Hour)
			assert.Equal(t, 1, w.working())
			assert.Contains(t, w.Status().AtLimit, "the last machine is kept until one is up")
		})
	}
}

func TestTheLimitRefersToTheMachinesThatAGroupHas(t *testing.T) {
	playLong(t, program{Size: 10}, func(t *testing.T, w *world) {
		w.sellOut()
		w.resize(40)
		w.Start()
		before := w.Live()
		w.infect(4, accused)
		w.Run(50 * time.Minute)
		assert.Equal(t, 2, w.gone(before))
	})
}

// A failure is one that really calls for new machines.
type failure struct {
	edit   func(*provisioning.NodeGroupSpec)
	happen func(*world)

	// fixed and pool are the minutes that the repair of 40 machines may take.
	fixed, pool int

	hangs bool // the machines do not answer their drains
}

var failures = map[string]failure{
	"half are listed as dead": {fixed: 7, pool: 7, happen: func(w *world) { w.loseHalf(w.Cloud.Kill) }},
	"half vanish":             {fixed: 15, pool: 15, happen: func(w *world) { w.loseHalf(w.Cloud.Remove) }},
	"half crash":              {fixed: 32, pool: 32, happen: func(w *world) { w.infect(w.Size/2, crashed) }},
	"half crash at a full quota": {fixed: 32, pool: 32, happen: func(w *world) {
		w.Cloud.SetQuota(w.Size)
		w.infect(w.Size/2, crashed)
	}},
	"half hang":    {fixed: 118, pool: 58, hangs: true, happen: func(w *world) { w.infect(w.Size/2, hung) }},
	"a zone hangs": {fixed: 107, pool: 50, hangs: true, edit: spreadOverZones, happen: func(w *world) { w.loseZone(hung) }},
}

func (w *world) loseHalf(lose func(provisioning.LogicalNodeID) int) {
	for _, h := range w.Live()[:w.Size/2] {
		w.Do(func() { h.Dead = true })
		lose(h.Key.Node)
	}
}

// minutesToRepair returns how long it takes until the group has its size again.
func (f failure) minutesToRepair(t *testing.T, p program, limit provisioning.Share) (minutes int) {
	p.Edit = func(g *provisioning.NodeGroupSpec) {
		if g.Health.MaxUnreplaced = limit; f.edit != nil {
			f.edit(g)
		}
	}
	play(t, p, func(_ *testing.T, w *world) {
		f.happen(w)
		minutes = w.minutesUntil(day, func() bool { return w.lacks() == 0 })
	})
	return minutes
}

func TestRealFailuresAreRepairedInTime(t *testing.T) {
	verify.Slow(t)
	for name, f := range failures {
		p := program{Size: 40}
		if f.edit != nil {
			p.Size = 30
		}
		for _, p.Kind = range fixedAndPool {
			for _, p.IsSafe = range []bool{false, true} {
				t.Run(name+"/"+p.name(), func(t *testing.T) {
					verify.Note(t, "minutes without a limit", f.minutesToRepair(t, p, provisioning.Percent(100)))
					verify.AtMost(t, "minutes", f.minutesToRepair(t, p, 0), map[kind]int{fixedGroup: f.fixed, warmPool: f.pool}[p.Kind])
				})
			}
		}
	}
}

// A success raises the limit only once the group has reached it. So if two successors come up in the very pass that
// reaches it, the next round has one place less. That may cost one more round, because the 30 machines that the short
// form loses just fit into five rounds.
func TestTheLimitDoesNotSlowTheRepairOfALargeGroup(t *testing.T) {
	verify.Slow(t)
	for name, f := range failures {
		for _, kind := range fixedAndPool {
			t.Run(name+"/"+string(kind), func(t *testing.T) {
				p := program{Kind: kind, Size: verify.Target(10_000, 60)}
				unlimited := f.minutesToRepair(t, p, provisioning.Percent(100))
				verify.Note(t, "minutes without a limit", unlimited)
				round := bootTime + time.Minute
				if f.hangs && kind == warmPool && !verify.Full() {
					round += 6 * time.Minute // A pool waits five minutes for an answer, and rents only then.
				}
				verify.AtMost(t, "minutes", f.minutesToRepair(t, p, 0), unlimited+int(round.Minutes()))
			})
		}
	}
}

func TestAScalerIsRepairedInTime(t *testing.T) {
	verify.Slow(t)
	for name, happen := range map[string]func(*world){
		"half crash": func(w *world) { w.infect(10, crashed) },
		"half hang": func(w *world) {
			for _, h := range w.Live()[:10] {
				w.Do(func() { h.Hung, w.sick[h.Key] = true, crashed })
			}
		},
	} {
		f, p := failure{happen: happen}, program{Kind: warmScaler, Size: 20}
		unlimited := f.minutesToRepair(t, p, provisioning.Percent(100))
		verify.Note(t, name+": minutes without a limit", unlimited)
		verify.AtMost(t, name+": minutes", f.minutesToRepair(t, p, 0), unlimited+int(bootTime.Minutes())+1)
	}
}

// The hosts of the first replacements are gone for good, and most of the group seems lost.
func TestASlotWithoutAHostDoesNotHoldTheBrakeInAnOutage(t *testing.T) {
	play(t, program{Size: 6}, func(_ *testing.T, w *world) {
		first := w.Live()[0].Key.Node
		w.infect(1, crashed)
		w.Run(2 * time.Minute)
		w.refuseWhen(fakebackend.OutOfCapacity(), func(c fakebackend.Call) bool { return c.Key.Node == first })
		w.infect(4, crashed)
		w.minutesUntil(5*time.Hour, func() bool { return w.lacks() == 1 })
	})
}

func TestRestartsDoNotSlowRepairs(t *testing.T) {
	playLong(t, program{Size: 40}, func(t *testing.T, w *world) {
		w.infect(16, crashed)
		for range 3 {
			w.Run(15 * time.Minute)
			w.Start()
		}
		assert.Zero(t, w.lacks())
	})
}

// Three machines fail their checks during long jobs, and two agents crash later.
func TestMachinesThatFinishTheirJobsDoNotHoldOtherRepairsUp(t *testing.T) {
	playFixed(t, program{Size: 10}, func(t *testing.T, w *world) {
		w.startJobs(3, 10*time.Hour)
		w.infect(3, accused)
		w.Run(30 * time.Minute)
		w.infect(2, crashed)
		limit := 16
		if !w.IsSafe { // Without a stand-in, nothing shows that machines can be had, so the two repairs take turns.
			limit += int(bootTime.Minutes())
		}
		verify.AtMost(t, "minutes", w.minutesUntil(day, func() bool { return w.lacks() == 0 }), limit)
	})
}

func TestTheStatusNamesTheNextProbe(t *testing.T) {
	play(t, program{Size: 10}, func(t *testing.T, w *world) {
		w.sellOut()
		w.infect(4, accused)
		w.Run(20 * time.Minute)
		_, text, found := strings.Cut(w.Status().AtLimit, "one more is tried at ")
		require.True(t, found, w.Status().AtLimit)
		at, err := time.Parse("2006-01-02 15:04 MST", text)
		require.NoError(t, err)

		w.Run(at.Sub(w.Now()) - time.Second)
		assert.Equal(t, 8, w.working())
		w.Run(time.Minute + 2*time.Second)
		assert.Equal(t, 7, w.working())
	})
}
