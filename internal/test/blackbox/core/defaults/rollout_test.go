package defaults_test

import (
	"context"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/conditions/assess"
	"github.com/swactor/provisioning/internal/test/verify"
)

func TestABadImageCostsATenthOfTheGroupUntilItHalts(t *testing.T) {
	playEach(t, fixedAndPool, program{Size: 10}, func(t *testing.T, w *world) {
		spec := w.Group // This whole shape lacks what Safe has added to the first.
		spec.Shape.Image = badImage
		require.NoError(t, w.Controller().UpdateDesired(t.Context(), shape(spec)))
		fewest := w.fewestWorking(3 * time.Hour)
		assert.GreaterOrEqual(t, fewest, 9)
		assert.True(t, !w.IsSafe || fewest == 10, "a surge keeps all machines working")
		assert.Equal(t, 10, w.workingWith("v1"))
		assert.LessOrEqual(t, w.Rented(), 10+3+1)
	})
}

func TestAGoodImageReachesATenthOfTheGroupAtATime(t *testing.T) {
	play(t, program{Size: 30}, func(t *testing.T, w *world) {
		w.deploy("v2")
		assert.Equal(t, 27, w.fewestWorking(45*time.Minute))
		assert.Equal(t, 30, w.workingWith("v2"))
	})
}

func TestABudgetOfAllMachinesReplacesThemAtOnce(t *testing.T) {
	all := func(g *provisioning.NodeGroupSpec) { g.Rollout.MaxUnavailable = provisioning.Percent(100) }
	play(t, program{Size: 10, Edit: all}, func(t *testing.T, w *world) {
		w.SetImage("v2")
		w.Run(bootTime + time.Minute)
		assert.Equal(t, 10, w.workingWith("v2"))
	})
}

func TestARolloutFinishesWithoutAnExtraMachine(t *testing.T) {
	isExtra := func(c fakebackend.Call) bool { return c.Key.Node == "w-10" }
	for name, fill := range map[string]func(*world){
		"quota":                 func(w *world) { w.Cloud.SetQuota(10) },
		"fixed hosts":           func(w *world) { w.refuseWhen(fakebackend.OutOfCapacity(), isExtra) },
		"no host for that slot": func(w *world) { w.refuseWhen(fakebackend.Error(), isExtra) },
		"no disk for that slot": func(w *world) {
			w.failsBoot = func(key provisioning.ExternalKey) bool { return key.Node == "w-10" }
		},
		"cap": func(w *world) {
			w.Group.Capacity.Alternatives = []provisioning.Alternative{{Name: "a", PricePerHour: 1}}
			w.Config.Shape.MaxSpendPerHour = 10
		},
	} {
		t.Run(name, func(t *testing.T) {
			prepare(t, program{Size: 10}, func(t *testing.T, w *world) {
				fill(w)
				w.Start()
				w.Run(time.Hour)
				w.SetImage("v2")
				w.minutesUntil(time.Hour, func() bool { return w.workingWith("v2") == 10 })
			})
		})
	}
}

func TestAPoolOrAScalerAtItsQuotaGetsTheNewImage(t *testing.T) {
	for _, kind := range []kind{warmPool, warmScaler} {
		play(t, program{Kind: kind, Size: 4}, func(_ *testing.T, w *world) {
			w.Cloud.SetQuota(4)
			w.SetImage("v2")
			w.minutesUntil(time.Hour, func() bool { return w.workingWith("v2") == 4 })
		})
	}
}

func TestARolloutFinishesInAGroupThatWasNeverComplete(t *testing.T) {
	prepare(t, program{Size: 10}, func(t *testing.T, w *world) {
		w.Cloud.SetQuota(8)
		w.Start()
		w.Run(time.Hour)
		w.SetImage("v2")
		assert.Equal(t, 7, w.fewestWorking(2*time.Hour))
		assert.Equal(t, 8, w.workingWith("v2"))
	})
}

// A scheduler, a licence or the only consumer of a queue must not run twice.
func TestAGroupOfOneNeverRunsTwice(t *testing.T) {
	for name, cause := range map[string]func(*world){
		"image":   func(w *world) { w.SetImage("v2") },
		"retire":  func(w *world) { require.NoError(w.T, w.Controller().Retire(w.T.Context(), w.Live()[0].Key, "routine")) },
		"silence": func(w *world) { w.infect(1, hung) },
	} {
		t.Run(name, func(t *testing.T) {
			play(t, program{Size: 1}, func(t *testing.T, w *world) {
				w.startJobs(1, 30*time.Minute)
				cause(w)
				w.Run(3 * time.Hour)
				require.Len(t, w.Hosts, 2)
				assert.False(t, w.Hosts[1].RentedAt.Before(w.Hosts[0].GoneAt))
			})
		})
	}
}

func TestARolloutThatGetsNoGoodMachineCostsAtMostOne(t *testing.T) {
	for name, trouble := range map[string]func(*world){
		"a bad image at a full quota": func(w *world) { w.Cloud.SetQuota(10); w.SetImage(badImage) },
		"a shortage":                  func(w *world) { w.sellOut(); w.SetImage("v2") },
	} {
		t.Run(name, func(t *testing.T) {
			play(t, program{Size: 10}, func(t *testing.T, w *world) {
				trouble(w)
				assert.Equal(t, 9, w.fewestWorking(12*time.Hour))
			})
		})
	}
}

func threeZones(g *provisioning.NodeGroupSpec) {
	for _, zone := range []string{"a", "b", "c"} {
		g.Capacity.Alternatives = append(g.Capacity.Alternatives, provisioning.Alternative{Name: zone, Shape: provisioning.NodeShape{Zone: zone}})
	}
}

func TestAnEmptiedSlotGetsTheLastGoodSpecIfTheNewOneIsSoldOut(t *testing.T) {
	for name, c := range map[string]struct {
		program
		minutesShort int
	}{
		"one machine": {program{Size: 1}, 12},
		"five":        {program{Size: 5}, 35},
		"three zones": {program{Size: 1, Edit: threeZones}, 20},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, c.program, func(t *testing.T, w *world) {
				w.sellOutImage("v2")
				w.deploy("v2")
				verify.AtMost(t, "minutes without a machine in six hours", w.minutesShort(6*time.Hour), c.minutesShort)
				w.endFaults()
				if w.Size == 1 { // Each try costs it its only machine, so it waits for a person.
					require.ErrorIs(t, w.Controller().WaitConverged(t.Context(), 0), provisioning.ErrRolloutHalted)
					require.NoError(t, w.Controller().Retry("w"))
				}
				w.minutesUntil(150*time.Minute, func() bool { return w.workingWith("v2") == w.Size })
			})
		})
	}
}

func TestAHaltForAShortageSaysWhenItEndsAndCallsNobody(t *testing.T) {
	play(t, program{Size: 5}, func(t *testing.T, w *world) {
		w.sellOutImage("v2")
		w.SetImage("v2")
		var observer assess.Observer
		var report assess.Report
		for range 40 {
			w.Run(time.Minute)
			report = observer.Look(w.Controller(), assess.IntentOf(w.Controller()))
		}
		at := w.Status().ResumesAt
		assert.WithinDuration(t, w.Now().Add(25*time.Minute), at, time.Minute)
		assert.Contains(t, w.Controller().ExplainCluster().String(), "it waits for its next try at "+at.UTC().Format("2006-01-02 15:04"))
		assert.Equal(t, condition.Stalled, report.Whole.State)
		assert.Equal(t, condition.NoCapacity, report.Whole.Reason)

		w.endFaults()
		require.NoError(t, w.Controller().WaitConverged(t.Context(), 0))
		assert.Equal(t, 5, w.workingWith("v2"))
	})
}

func TestWaitConvergedSaysWhyARolloutHasHalted(t *testing.T) {
	playFixed(t, program{Size: 2}, func(t *testing.T, w *world) {
		w.SetImage(badImage)
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		err := w.Controller().WaitConverged(ctx, 0)
		assert.ErrorIs(t, err, provisioning.ErrRolloutHalted)
		assert.ErrorContains(t, err, `group "w": 3 failures with the new spec, the last: `)

		w.SetImage("v2")
		assert.NoError(t, w.Controller().WaitConverged(t.Context(), 0))
	})
}

func TestAFirstImageThatNeverBootsRentsLessAndLess(t *testing.T) {
	for image, most := range map[string]int{badImage: 500, "mute": 100} {
		prepare(t, program{Size: 10}, func(t *testing.T, w *world) {
			w.deploy(image)
			w.Run(day)
			verify.AtMost(t, "machines rented in a day for ten slots with the image "+image, w.Rented(), most)
		})
	}
}

func TestABootThatNeedsLongerThanTheLimitGetsMoreTime(t *testing.T) {
	for _, minutes := range []int{32, 200} {
		t.Run(strconv.Itoa(minutes), func(t *testing.T) {
			prepare(t, program{Size: 10, BootTime: time.Duration(minutes) * time.Minute}, func(t *testing.T, w *world) {
				w.Start()
				w.Run(12 * time.Hour)
				require.Equal(t, 10, w.Status().Ready)
				assert.LessOrEqual(t, w.Rented(), 40)

				// A repair gets as long, also in another process.
				w.Start()
				rented := w.Rented()
				w.Take(w.Live()[0].Key)
				w.Run(5 * time.Hour)
				assert.Equal(t, 10, w.Status().Ready)
				assert.Equal(t, rented+1, w.Rented())
			})
		})
	}
}

func TestABootLimitOfTheUserDoesNotGrow(t *testing.T) {
	prepare(t, program{Size: 1, BootTime: 32 * time.Minute}, func(t *testing.T, w *world) {
		w.Config.Retry.BootstrapTimeout = 30 * time.Minute
		w.Start()
		w.Run(6 * time.Hour)
		assert.Zero(t, w.Status().Ready)
	})
}

func TestDeploysInQuickSuccessionShareOneBudget(t *testing.T) {
	for _, isSoldOut := range []bool{false, true} {
		play(t, program{Size: 4}, func(t *testing.T, w *world) {
			if isSoldOut {
				w.sellOut()
			}
			for i := range 5 {
				w.SetImage(fmt.Sprint("v", i+2))
				assert.GreaterOrEqual(t, w.fewestWorking(time.Minute), 3)
			}
		})
	}
}

func TestARolloutFinishesAlthoughHostsGoForGoodMeanwhile(t *testing.T) {
	play(t, program{Size: 10}, func(_ *testing.T, w *world) {
		w.SetImage("v2")
		w.Run(10 * time.Minute)
		w.refuseWhen(fakebackend.OutOfCapacity(), func(fakebackend.Call) bool { return w.Cloud.LiveTotal() >= 7 })
		for _, h := range w.Live()[:3] {
			w.Take(h.Key)
		}
		w.minutesUntil(4*time.Hour, func() bool { return w.workingWith("v2") == 7 })
	})
}

func TestARolloutFinishesBesideASlotThatHasNeverWorked(t *testing.T) {
	isBad := func(c fakebackend.Call) bool { return c.Key.Node == "w-4" }
	for name, fault := range map[string]func(*world){
		"its boots fail":          func(w *world) { w.failsBoot = func(k provisioning.ExternalKey) bool { return k.Node == "w-4" } },
		"its creates fail":        func(w *world) { w.refuseWhen(fakebackend.Error(), isBad) },
		"its creates are refused": func(w *world) { w.refuseWhen(fakebackend.Refuse(), isBad) },
	} {
		t.Run(name, func(t *testing.T) {
			prepare(t, program{Size: 5}, func(_ *testing.T, w *world) {
				fault(w)
				w.Start()
				w.Run(2 * time.Hour)
				w.deploy("v2")
				w.minutesUntil(time.Hour, func() bool { return w.workingWith("v2") == 4 })
			})
		})
	}
}

func TestARolloutFinishesUnderALoweredCap(t *testing.T) {
	prepare(t, program{Size: 4}, func(_ *testing.T, w *world) {
		w.Group.Capacity.Alternatives = []provisioning.Alternative{{Name: "a", PricePerHour: 2}}
		w.Config.Shape.MaxSpendPerHour = 8
		w.Start()
		w.Run(time.Hour)
		w.Config.Shape.MaxSpendPerHour = 4
		w.deploy("v2")
		w.minutesUntil(8*time.Hour, func() bool { return w.workingWith("v2") == 2 && w.working() == 2 })
	})
}

func TestARolloutFinishesAlthoughItsFirstHostNeverComesBack(t *testing.T) {
	verify.Slow(t)
	play(t, program{Size: 4}, func(_ *testing.T, w *world) {
		w.refuseWhen(fakebackend.OutOfCapacity(), func(fakebackend.Call) bool { return w.Cloud.LiveTotal() >= 3 })
		w.deploy("v2")
		w.minutesUntil(17*time.Hour, func() bool { return w.workingWith("v2") == 3 })
	})
}

func TestAGroupOfOneGetsItsImageAfterAShortageOfAllMachines(t *testing.T) {
	play(t, program{Size: 1}, func(_ *testing.T, w *world) {
		w.sellOut()
		w.deploy("v2")
		w.Run(10 * time.Minute)
		w.endFaults()
		w.Start()
		w.minutesUntil(70*time.Minute, func() bool { return w.workingWith("v2") == 1 })
	})
}

func TestARolloutCountsAMachineThatIsDrainingForItsAge(t *testing.T) {
	ages := func(g *provisioning.NodeGroupSpec) { g.Health.MaxAgeSeconds = int(day.Seconds()) }
	play(t, program{Size: 10, Edit: ages}, func(t *testing.T, w *world) {
		w.losesDrainAnswers = true
		w.minutesUntil(day, func() bool { return w.Controller().Status().Ready == 9 })
		w.sellOut()
		w.SetImage("v2")
		w.Run(2 * time.Hour)
		assert.Equal(t, 9, w.Controller().Driver().StatusOf("w").Up)
	})
}

func TestASlotThatHasAnotherAlternativeDoesNotWidenTheBudget(t *testing.T) {
	play(t, program{Size: 10, Edit: threeZones}, func(t *testing.T, w *world) {
		w.refuseWhen(fakebackend.OutOfCapacity(), func(c fakebackend.Call) bool { return c.Spec.Shape.Zone == "a" && c.Spec.Shape.Image == "v2" })
		w.Take(w.Live()[0].Key)
		w.minutesUntil(time.Hour, func() bool { return w.Controller().Status().Ready == 9 })
		w.SetImage("v2")
		assert.Equal(t, 9, w.fewestWorking(2*time.Hour))
		assert.Equal(t, 10, w.workingWith("v2"))
	})
}
