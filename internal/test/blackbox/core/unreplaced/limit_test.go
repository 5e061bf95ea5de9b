package unreplaced_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/conditions/assess"
	"github.com/swactor/provisioning/internal/test/jobworld"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/pool"
)

var noLimit = provisioning.Percent(100)

var tenWithLimit = setting{Kind: fixedGroup, Size: 10, Limit: provisioning.Percent(10)}

// reachLimit accuses four machines while the provider is sold out.
func (w *world) reachLimit() {
	w.Do(func() { w.isSoldOut = true })
	w.accuse(4)
	w.Run(20 * time.Minute)
	require.Equal(w.T, w.Size-2, w.inService())
}

// A similar fault: https://github.com/openshift/machine-api-operator/pull/902
func TestAFaultyCheckInAShortageCostsOnlyTheLimit(t *testing.T) {
	verify.Slow(t)
	for limit, lost := range map[provisioning.Share]int{noLimit: 45, 3: 3, provisioning.Percent(10): 10} {
		play(t, setting{Kind: fixedGroup, Size: 100, Limit: limit}, func(t *testing.T, w *world) {
			w.Do(func() { w.isSoldOut = true })
			w.accuse(45)
			w.Run(20 * time.Minute)
			assert.Equal(t, 100, w.Rented(), "no successor was rented")
			assert.Len(t, w.Live(), 100-lost, "with a limit of %v", limit)
		})
	}
}

// A similar fault: https://github.com/vfarcic/dot-ai-controller/issues/16
func TestRestartsDoNotLetMoreMachinesGo(t *testing.T) {
	destroyed := func(limit provisioning.Share, restarts bool) (n int) {
		play(t, setting{Kind: fixedGroup, Size: 20, Limit: limit}, func(_ *testing.T, w *world) {
			w.Do(func() { w.accusesAll = true })
			for range 24 {
				if w.Run(5 * time.Minute); restarts {
					w.Start()
				}
			}
			n = w.Rented() - len(w.Live())
		})
		return n
	}
	tenth := provisioning.Percent(10)
	assert.LessOrEqual(t, destroyed(tenth, true), destroyed(tenth, false)+1)
	assert.Greater(t, destroyed(noLimit, true), 5, "without the limit")
}

func TestARestartDoesNotLiftTheLimit(t *testing.T) {
	verify.Slow(t)
	forEachKind(t, tenWithLimit, func(t *testing.T, w *world) {
		w.reachLimit()
		for range 2 {
			w.Start()
			w.submit(20)
			w.Run(20 * time.Minute)
		}
		assert.Equal(t, 8, w.inService())
		assert.Equal(t, 2, w.Status().Unreplaced)

		w.Do(func() { w.isSoldOut = false }) // The accused machines now get their successors.
		w.requireComplete(time.Hour)
	})
}

func TestTheStatusAndExplainSayWhyMachinesAreKept(t *testing.T) {
	play(t, tenWithLimit, func(t *testing.T, w *world) {
		w.reachLimit()
		why := w.Status().AtLimit
		assert.Regexp(t, `^2 machines were given up .* so 2 suspected machines are kept; w-\d gets no machine: .*capacity`, why)
		assert.Contains(t, w.Controller().ExplainCluster().String(), why)
		kept := 0
		for _, e := range w.Controller().Slots() {
			if strings.Contains(e.String(), "suspected, and stays for now: "+why) {
				kept++
				assert.Contains(t, e.WaitingFor(), "a successor")
			}
		}
		assert.Equal(t, 2, kept)
	})
}

func TestAGroupThatWaitsAtTheLimitIsStalled(t *testing.T) {
	forEachKind(t, tenWithLimit, func(t *testing.T, w *world) {
		w.reachLimit()
		var observer assess.Observer
		var report assess.Report
		for range 12 {
			report = observer.Look(w.Controller(), assess.IntentOf(w.Controller()))
			w.Run(time.Minute)
		}
		assert.Equal(t, condition.Stalled, report.Whole.State)
		assert.Equal(t, condition.TooManyUnreplaced, report.Whole.Reason)
		assert.Regexp(t, `2 suspected machines are kept; w-\d gets no machine`, report.Whole.Message)
		assert.NotEmpty(t, report.Whole.Remedies)
	})
}

func TestKeptMachinesThatRecoverStayInService(t *testing.T) {
	forEachKind(t, tenWithLimit, func(t *testing.T, w *world) {
		w.reachLimit()
		w.Do(func() { clear(w.accused) })
		w.Run(5 * time.Minute)
		w.endFaults()
		w.requireComplete(time.Hour)
		assert.Equal(t, 12, w.Rented())
		w.Run(5 * time.Minute)
		assert.Zero(t, w.Status().Unreplaced)
	})
}

func TestDeadAndRetiredMachinesDoNotWaitAtTheLimit(t *testing.T) {
	play(t, tenWithLimit, func(t *testing.T, w *world) {
		w.reachLimit()
		kept := jobworld.Read(w.World, w.working)[:2]
		w.Take(kept[0].Key)
		require.NoError(t, w.Controller().Retire(t.Context(), kept[1].Key, "by a test"))
		w.Run(6 * time.Minute) // A suspected machine is looked up every five minutes.
		for _, h := range kept {
			n, _ := w.Controller().Driver().Node(h.Key.Node)
			assert.Greater(t, n.Attempt, h.Key.Attempt, "%s asks for a successor", h.Key.Node)
		}
		assert.Equal(t, 2, w.Status().Unreplaced, "they do not count")
	})
}

func TestASlotThatIsNoLongerDesiredNeedsNoSuccessor(t *testing.T) {
	play(t, tenWithLimit, func(t *testing.T, w *world) {
		w.reachLimit()
		w.Deploy(func(g *provisioning.NodeGroupSpec) { g.Except = []int{w.unreplacedSlots()[0]} })
		w.Run(time.Minute)
		assert.Equal(t, 7, w.inService(), "one more has gone")
		assert.Equal(t, 2, w.Status().Unreplaced)
	})
}

func (w *world) unreplacedSlots() (indexes []int) {
	for _, n := range w.Controller().Driver().NodesOf("w") {
		if n.Record.Unreplaced {
			indexes = append(indexes, n.Record.Index)
		}
	}
	return indexes
}

func TestAHigherLimitTakesEffectAtOnce(t *testing.T) {
	for limit, left := range map[provisioning.Share]int{3: 7, noLimit: 6} {
		forEachKind(t, tenWithLimit, func(t *testing.T, w *world) {
			w.reachLimit()
			w.Deploy(func(g *provisioning.NodeGroupSpec) { g.Health.MaxUnreplaced = limit })
			w.Run(time.Minute)
			assert.Equal(t, left, w.inService())
		})
	}
}

// The pool will never rent successors for the two machines, so they must not count any longer.
func TestAPoolWhoseMaxIsLoweredGoesOnWithItsRepairs(t *testing.T) {
	play(t, setting{Kind: warmPool, Size: 10, Limit: 2}, func(t *testing.T, w *world) {
		w.reachLimit()
		w.Do(func() { w.Size = 8 })
		require.NoError(t, w.Process().Resize(pool.Size{Max: 8, Warm: 8}))
		w.Run(time.Minute)
		w.Do(func() { w.isSoldOut = false })
		w.requireComplete(time.Hour)
	})
}

// Each drain takes hours. If only the slots counted, the second machine would have to wait for that.
func TestAStandInCountsAsASuccessor(t *testing.T) {
	for surge, givenUp := range map[provisioning.Share]int{0: 1, 2: 4} {
		play(t, setting{Kind: fixedGroup, Size: 10, Limit: 1, Surge: surge}, func(t *testing.T, w *world) {
			w.afflict(4, func(h *jobworld.Host) { w.accused[h.Key] = true; w.Begin(h, 5*time.Hour) })
			w.Run(time.Hour)
			assert.Len(t, w.givenUp, givenUp, "with a surge of %v", surge)
		})
	}
}

func TestASuccessorThatHangsIsReplacedAtTheLimit(t *testing.T) {
	forEachKind(t, setting{Size: 3, Limit: 1}, func(t *testing.T, w *world) {
		w.Do(func() { w.accusesAll = true })
		w.Run(80 * time.Minute)
		require.Greater(t, w.Rented(), 3)
		w.accuse(10) // The check is right about the present machines, and new ones pass it.
		w.Do(func() { w.accusesAll = false })
		w.requireComplete(4 * time.Hour)
		assert.Equal(t, 1, w.missed)
	})
}

// In an outage the brake waits for an hour, but jobs that have no other room need not.
func TestAFullPoolMakesRoomForJobsWithinTheLimit(t *testing.T) {
	for limit, missed := range map[provisioning.Share]int{noLimit: 5, 2: 2} {
		play(t, setting{Kind: warmPool, Size: 6, Limit: limit}, func(t *testing.T, w *world) {
			w.Do(func() { w.isSoldOut = true })
			w.cutOff(5)
			w.Run(5 * time.Minute)
			w.submit(40)
			w.Run(25 * time.Minute)
			assert.Equal(t, missed, w.missed, "with a limit of %v", limit)
		})
	}
}

func TestOfflineAgentsStillMakeRoomForJobs(t *testing.T) {
	play(t, setting{Kind: warmScaler, Size: 4, Limit: 2}, func(t *testing.T, w *world) {
		w.hang(3)
		w.Run(2 * time.Minute)
		w.submit(40)
		w.requireComplete(30 * time.Minute) // The brake would wait for an hour.
		assert.LessOrEqual(t, w.missed, 2)
	})
}

// The scaler has room, so it rents the successors long before the controller gives up the first machine.
func TestSuccessorsThatCameFirstCount(t *testing.T) {
	play(t, setting{Kind: warmScaler, Size: 5, Room: 5, Limit: 1}, func(_ *testing.T, w *world) {
		w.hang(4)
		w.requireComplete(3 * time.Hour)
	})
}

func TestBadLimitsAreRefused(t *testing.T) {
	for limit, problem := range map[provisioning.Share]string{
		-1: "is -1, must not be negative", provisioning.Percent(101): "is 101%, must be 0% to 100%", provisioning.Percent(-5): "is -5%, must be 0% to 100%",
	} {
		group := provisioning.NodeGroupSpec{GroupID: "w", Count: 1, Health: provisioning.Health{MaxUnreplaced: limit}}
		_, err := provisioning.Expand(provisioning.ClusterShape{RunID: "r", Groups: []provisioning.NodeGroupSpec{group}})
		var invalid *provisioning.ShapeError
		require.ErrorAs(t, err, &invalid)
		assert.ErrorContains(t, err, "health.maxUnreplaced")
		assert.ErrorContains(t, err, problem)
	}
}

// A count that stayed would lower the limit for the next incident, and the status would be untrue.
func TestACompleteGroupHasNothingUnreplaced(t *testing.T) {
	play(t, setting{Kind: warmScaler, Size: 5, Room: 5, Limit: 5}, func(t *testing.T, w *world) {
		w.hang(2)
		w.requireComplete(3 * time.Hour)
		w.Run(20 * time.Minute)
		assert.Zero(t, w.Status().Unreplaced)
	})
}

// Without the limit, a stand-in is given back as soon as it is suspected, although the machine that it stands in for is still missing.
func TestTheLimitAppliesToASuspectedStandIn(t *testing.T) {
	for name, s := range map[string]story{
		"it has yet to count as a successor": {setting{Size: 4, Limit: 1, Surge: 1},
			[]step{{"failing destroys", 0, 0}, {"silence", 3, 70}, {"false alarm", 3, 25}, {"jobs", 2, 3}}},
		"it has counted as a successor": {setting{Size: 4, Limit: 1, Surge: 1},
			[]step{{"failing destroys", 0, 0}, {"silence", 3, 80}, {"false alarm", 3, 25}, {"jobs", 2, 3}}},
		"the group is at its limit": {setting{Size: 7, Limit: 2, Surge: 1},
			[]step{{"failing destroys", 0, 0}, {"false alarm", 5, 73}, {"jobs", 8, 12}, {"silence", 3, 25}}},
	} {
		t.Run(name, func(t *testing.T) {
			forEachKind(t, s.Setting, func(t *testing.T, w *world) {
				s.tell(w)
				require.LessOrEqual(t, w.excess, int(s.Setting.Limit))
				w.endFaults()
				w.requireComplete(40 * time.Hour)
			})
		})
	}
}
