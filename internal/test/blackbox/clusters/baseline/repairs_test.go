// This file tests that machines which really fail are replaced as fast and as cheaply as before, whatever else goes wrong.

package baseline

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

var (
	surge   = provisioning.Rollout{Surge: 1}
	noSurge = provisioning.Rollout{MaxUnavailable: 1}
)

// A hung machine answers no drain, so each takes the whole hour of its drain. Those hours have to overlap.
func TestHungMachinesAreReplacedTogether(t *testing.T) {
	for _, c := range []struct {
		hung, size int
		minutes    float64
	}{{1, 1, 72.5}, {2, 2, 197.5}, {3, 3, 197.5}, {4, 10, 93}, {10, 10, 347.5}, {40, 200, 124}} {
		for _, rollout := range []provisioning.Rollout{surge, noSurge} {
			t.Run(fmt.Sprintf("%d of %d with a surge of %v", c.hung, c.size, rollout.Surge), func(t *testing.T) {
				playSite(t, c.size, func(t *testing.T, s *site) {
					s.spec().Rollout = rollout
					s.settle()
					standIns := c.hung * int(rollout.Surge)
					s.checkRepair(s.hang(upTo(c.hung)), c.size, cost{c.minutes, c.hung + standIns})
				})
			})
		}
	}
}

func TestHungMachinesAreReplacedAlthoughStandInsAreRefused(t *testing.T) {
	for name, c := range map[string]struct {
		refusal func() fault
		want    cost
	}{
		"the quota is full":     {func() fault { return noSpare(fakebackend.Quota()) }, cost{102.5, 8}},
		"the inventory is full": {func() fault { return noSpare(fakebackend.OutOfCapacity()) }, cost{102.5, 8}},
		"one create is refused": {func() fault { return soldOut(firstCalls(1)) }, cost{100.5, 16}},
		"a shortage of an hour": {func() fault { return soldOut(during(time.Hour)) }, cost{100.5, 16}},
	} {
		t.Run(name, func(t *testing.T) {
			playSite(t, 20, func(t *testing.T, s *site) {
				s.settle()
				s.checkRepair(s.hang(upTo(8), c.refusal()), 20, c.want)
			})
		})
	}
}

func TestHungMachinesAreReplacedAtTheSpendingCap(t *testing.T) {
	playSite(t, 20, func(t *testing.T, s *site) {
		s.spec().Capacity.Alternatives = []provisioning.Alternative{{Name: "a", PricePerHour: 1}}
		s.config.Shape.MaxSpendPerHour = 20
		s.settle()
		s.checkRepair(s.hang(upTo(8)), 20, cost{102.5, 8})
	})
}

func TestHungMachinesAreReplacedWhileOneIsKeptForInspection(t *testing.T) {
	playSite(t, 20, func(t *testing.T, s *site) {
		s.spec().Health.KeepFailedSeconds = 3600
		s.settle()
		s.checkRepair(s.hang(upTo(8)), 20, cost{130.5, 16})
	})
}

func TestHungMachinesAreReplacedBesideASlotThatStaysEmpty(t *testing.T) {
	for name, c := range map[string]struct {
		rollout provisioning.Rollout
		want    cost
	}{"with a surge": {want: cost{100.5, 16}}, "without": {noSurge, cost{102.5, 8}}} {
		t.Run(name, func(t *testing.T) {
			playSite(t, 20, func(t *testing.T, s *site) {
				s.spec().Rollout = c.rollout
				s.settle()
				brokenHost := soldOut(inSlots(19))
				s.inject(brokenHost)
				s.cloud.Kill(slot(19))
				time.Sleep(3 * time.Hour)
				s.checkRepair(s.hang(upTo(8), brokenHost), 19, c.want)
			})
		})
	}
}

// Eight of 20 machines hang, and something happens 25 minutes later, while they drain.
func TestAnInterruptedRepairGoesOn(t *testing.T) {
	pause := func(s *site) {
		require.NoError(s.t, s.PauseAll(s.t.Context()))
		time.Sleep(30 * time.Minute)
		require.NoError(s.t, s.Resume(s.t.Context()))
	}
	restartTwice := func(s *site) {
		s.start()
		time.Sleep(time.Hour)
		s.start()
	}
	for name, c := range map[string]struct {
		interrupt func(*site)
		want      cost
	}{
		"by a rollout":       {(*site).deployNewImage, cost{142.5, 29}},
		"by a pause":         {pause, cost{125.5, 16}},
		"by a restart":       {(*site).start, cost{107.5, 16}},
		"by hourly restarts": {restartTwice, cost{108, 16}},
	} {
		t.Run(name, func(t *testing.T) {
			playSite(t, 20, func(t *testing.T, s *site) {
				s.settle()
				keys, began := s.hang(upTo(8)), time.Now()
				time.Sleep(25 * time.Minute)
				c.interrupt(s)
				within(t, 14*time.Hour, "the repair", func() bool { return s.hasReplaced(keys, 20) && s.Status().Converged })
				c.want.check(t, time.Since(began), s.rented()-20)
			})
		})
	}
}

func TestTheMachinesOfAnEarlierProcessAreRepaired(t *testing.T) {
	isThird := func(c fakebackend.Call) bool { return c.Key.Attempt%3 == 0 }
	for name, c := range map[string]struct {
		faults []fault
		limit  time.Duration
	}{
		"at a good provider":               {nil, 25 * time.Minute},
		"if every third create is refused": {[]fault{soldOut(isThird), lateAddresses}, 25 * time.Minute},
		"if their agents are dead":         {[]fault{answer(provisioning.DrainNode, fakebackend.Error(), always), lateAddresses}, 2 * time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			playSite(t, 32, func(t *testing.T, s *site) {
				s.settle()
				s.start()
				time.Sleep(3 * time.Minute)
				keys := s.sicken(upTo(15)...)
				s.inject(c.faults...)
				within(t, c.limit, "the repair", func() bool { return s.hasReplaced(keys, 32) })
			})
		})
	}
}

// Each slot is a host of a static inventory. Some have been broken for hours when others begin to fail their checks.
func TestHostsThatBrokeLongAgoDelayNoRepair(t *testing.T) {
	for _, c := range []struct {
		size, broken, sick int
		minutes            float64
	}{{3, 2, 1, 12.5}, {10, 2, 4, 16.5}, {10, 4, 1, 12.5}, {200, 10, 30, 20.5}} {
		t.Run(fmt.Sprintf("%d broken and %d sick of %d", c.broken, c.sick, c.size), func(t *testing.T) {
			playSite(t, c.size, func(t *testing.T, s *site) {
				s.spec().Rollout = noSurge
				s.settle()
				broken := upTo(c.size)[c.size-c.broken:]
				s.inject(soldOut(inSlots(broken...)))
				for _, i := range broken {
					s.cloud.Kill(slot(i))
				}
				time.Sleep(3 * time.Hour)
				s.checkRepair(s.sicken(upTo(c.sick)...), c.size-c.broken, cost{c.minutes, c.sick})
			})
		})
	}
}

// A third of the hosts that fall sick together never come back. If they are the first two, that looks like a shortage, and the
// others wait for a probe.
func TestSickHostsThatStayBrokenDelayOtherRepairsByAnHourAtMost(t *testing.T) {
	for _, c := range []struct {
		size, sick int
		want       cost
	}{{10, 4, cost{74.5, 2}}, {30, 12, cost{82.5, 7}}, {200, 45, cost{20.5, 29}}} {
		t.Run(fmt.Sprintf("%d of %d", c.sick, c.size), func(t *testing.T) {
			playSite(t, c.size, func(t *testing.T, s *site) {
				s.spec().Rollout = noSurge
				s.settle()
				broken := slices.DeleteFunc(upTo(c.sick), func(i int) bool { return i%3 != 1 && i != 0 })
				s.inject(soldOut(inSlots(broken...)))
				s.checkRepair(s.sicken(upTo(c.sick)...), c.size-len(broken), c.want)
			})
		})
	}
}

// Two hosts boot and then fail their checks, again and again.
func TestHostsThatFlapDelayNoOtherRepair(t *testing.T) {
	playSite(t, 12, func(t *testing.T, s *site) {
		s.config.Retry.MaxRestartDelay = time.Minute
		s.settle()
		flaps := func(k provisioning.ExternalKey) bool { return isInSlots(k, []int{10, 11}) }
		s.isSick.Store(&flaps)
		time.Sleep(3 * time.Hour)
		keys := s.sicken(0, 1, 2)
		s.isSick.Store(new(func(k provisioning.ExternalKey) bool { return flaps(k) || slices.Contains(keys, k) }))
		s.checkRepair(keys, 10, cost{13, 5})
	})
}

func TestSlotsThatNeverBootDoNotBlockTheRepairOfAnother(t *testing.T) {
	for _, c := range []struct{ size, broken int }{{6, 1}, {8, 2}} {
		t.Run(fmt.Sprintf("%d of %d", c.broken, c.size), func(t *testing.T) {
			playSite(t, c.size, func(t *testing.T, s *site) {
				s.settle()
				s.inject(answer(provisioning.StartBootstrap, fakebackend.Error(), inSlots(upTo(c.broken)...)), lateAddresses)
				s.sicken(0, 1, 2)
				within(t, time.Duration(c.broken)*time.Hour, "the repair", func() bool { return s.cloud.Created(slot(2)) == 2 && s.group().Ready >= c.size-c.broken })
			})
		})
	}
}

// The group is spread over three zones, and all six machines in one of them hang.
func TestADeadZoneIsLeft(t *testing.T) {
	isInZone := func(c fakebackend.Call) bool { return c.Spec.Shape.Zone == "a" }
	refuses := func() []fault { return []fault{soldOut(isInZone)} }
	for name, c := range map[string]struct {
		faults func() []fault
		isSpot bool
		want   cost
	}{
		"it refuses creates":              {faults: refuses, want: cost{92.5, 12}},
		"its spot machines get stand-ins": {faults: refuses, isSpot: true, want: cost{92.5, 6}},
		"its boots hang": {want: cost{123, 15}, faults: func() []fault {
			return []fault{answer(provisioning.StartBootstrap, fakebackend.NoJoin(), isInZone)}
		}},
		"its destroys fail for two hours": {want: cost{123, 12}, faults: func() []fault {
			lasts := during(2 * time.Hour)
			fails := func(c fakebackend.Call) bool { return isInZone(c) && lasts(c) }
			return append(refuses(), answer(provisioning.DestroyLease, fakebackend.Error(), fails))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			playSite(t, 18, func(t *testing.T, s *site) {
				capacity := provisioning.Capacity{Spread: true, KeepStandIns: c.isSpot}
				for _, zone := range []string{"a", "b", "c"} {
					shape := provisioning.NodeShape{Zone: zone, Interruptible: c.isSpot}
					capacity.Alternatives = append(capacity.Alternatives, provisioning.Alternative{Name: zone, Shape: shape})
				}
				s.spec().Capacity = capacity
				var inZone sync.Map
				s.inject(func(c fakebackend.Call) (fakebackend.Outcome, bool) {
					inZone.Store(c.Key.Node, isInZone(c))
					return c.Outcome, false
				})
				s.settle()
				dead := slices.DeleteFunc(upTo(18), func(i int) bool { is, _ := inZone.Load(slot(i)); return is != true })
				require.Len(t, dead, 6)
				s.checkRepair(s.hang(dead, c.faults()...), 18, c.want)
			})
		})
	}
}

// The check is right, because the disks are full. So each node has to stop taking jobs, and to finish the one that it has.
func TestSickNodesAreDrainedAtOnceAndFinishTheirJobs(t *testing.T) {
	for length, want := range map[time.Duration]cost{20 * time.Minute: {8, 8}, 50 * time.Minute: {38, 8}, 5 * time.Hour: {288, 8}} {
		t.Run(length.String(), func(t *testing.T) {
			playSite(t, 20, func(t *testing.T, s *site) {
				s.config.Retry.DrainTimeout = 8 * time.Hour
				s.settle()
				keys := s.sicken(upTo(8)...)
				for _, key := range keys {
					_, err := s.cloud.StartJob(key, length)
					require.NoError(t, err)
				}
				time.Sleep(15 * time.Minute)
				for _, key := range keys {
					require.Positive(t, s.cloud.Calls(key.Node, provisioning.DrainNode), "%s still takes jobs", key.Node)
				}
				s.checkRepair(keys, 20, want)
				require.Empty(t, s.cloud.Jobs(fakebackend.JobKilled))
			})
		})
	}
}

// The group wants 12 machines, and the quota allows 8. A slot that gives its machine back loses the race for the next one.
func TestRepairsGoOnInAGroupBeyondItsQuota(t *testing.T) {
	playSite(t, 12, func(t *testing.T, s *site) {
		var held atomic.Int32
		var destroyedAt atomic.Pointer[time.Time]
		destroyedAt.Store(new(time.Time))
		s.inject(func(c fakebackend.Call) (fakebackend.Outcome, bool) {
			switch c.Kind {
			case provisioning.DestroyLease:
				held.Add(-1)
				destroyedAt.Store(new(time.Now()))
			case provisioning.CreateLease:
				losesRace := s.cloud.Created(c.Key.Node) > 0 && time.Since(*destroyedAt.Load()) < 2*time.Minute
				if held.Add(1) > 8 || losesRace {
					held.Add(-1)
					return fakebackend.Quota(), true
				}
			}
			return c.Outcome, false
		})
		s.start()
		time.Sleep(40 * time.Minute)
		for range 8 {
			machines := s.cloud.Machines()
			oldest := machines[0]
			for _, m := range machines {
				if m.CreatedAt.Before(oldest.CreatedAt) {
					oldest = m
				}
			}
			s.isSick.Store(new(func(key provisioning.ExternalKey) bool { return key == oldest.Key }))
			within(t, 20*time.Minute, "the repair", func() bool { return s.hasReplaced([]provisioning.ExternalKey{oldest.Key}, 8) })
			time.Sleep(time.Hour)
		}
	})
}

func TestDeadMachinesAreGivenBackAtOnceInAShortage(t *testing.T) {
	playSite(t, 12, func(t *testing.T, s *site) {
		s.settle()
		s.inject(soldOut(always))
		for i := range 5 {
			s.cloud.Kill(slot(i))
		}
		within(t, 10*time.Minute, "the destroys", func() bool { return s.destroyed() >= 5 && s.group().Ready == 7 })
	})
}

// By default they would stay, because they may only be cut off.
func TestHungMachinesAreGivenBackInAShortageIfThereIsNoLimit(t *testing.T) {
	playSite(t, 20, func(t *testing.T, s *site) {
		s.spec().Rollout, s.spec().Health.MaxUnreplaced = noSurge, provisioning.Percent(100)
		s.settle()
		s.hang(upTo(9), soldOut(always))
		within(t, 3*time.Hour, "the destroys", func() bool { return s.destroyed() == 9 })
	})
}

func TestASmallGroupIsRepairedOnceAShortageEnds(t *testing.T) {
	for size := 1; size <= 3; size++ {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			playSite(t, size, func(t *testing.T, s *site) {
				s.settle()
				s.inject(soldOut(during(3 * time.Hour)))
				s.sicken(upTo(size)...)
				time.Sleep(3 * time.Hour)
				within(t, time.Hour, "the repair", func() bool { return s.destroyed() == size && s.Status().Converged })
			})
		})
	}
}
