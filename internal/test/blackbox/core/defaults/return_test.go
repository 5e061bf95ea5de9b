package defaults_test

import (
	"errors"
	"fmt"
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/jobworld"
	"github.com/swactor/provisioning/internal/test/verify"
)

var errDial = fmt.Errorf("post: %w", &net.OpError{Op: "dial", Net: "tcp", Err: syscall.EHOSTUNREACH})

// inService counts the machines that work, and that no drain has reached.
func (w *world) inService() int {
	return w.countWorking(func(h *jobworld.Host) bool { return !w.cordoned[h.Key] })
}

func TestTheOnlyMachineOutlastsAnOutageOfTheServicesNetwork(t *testing.T) {
	for name, f := range map[string]faults{
		"a failed dial": {silence: errDial},
		"NotStarted":    {silence: provisioning.NotStarted(errors.New("no route"))},
		"a plain error": {},
		"calls hang":    {hangs: true},
	} {
		for _, outage := range []time.Duration{20 * time.Minute, 5 * time.Hour} {
			t.Run(fmt.Sprint(name, " for ", outage), func(t *testing.T) {
				playFixed(t, program{Size: 1}, func(t *testing.T, w *world) {
					before := w.Live()
					w.Do(func() { w.faults, w.isOffline = f, true })
					w.Run(outage)
					w.endFaults()
					w.Run(30 * time.Minute)
					assert.Equal(t, before, w.Live())
					assert.Equal(t, 1, w.inService())
					assert.Equal(t, 1, w.Status().Ready)
				})
			})
		}
	}
}

// The machine is so overloaded for 20 minutes that it answers too late. It still does what it is told.
func TestAMachineThatMayHaveBeenDrainedIsReplaced(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		playFixed(t, program{Size: 1}, func(t *testing.T, w *world) {
			w.Do(func() { w.losesDrainAnswers = true })
			w.infect(1, accused)
			if w.Run(20 * time.Minute); restarts {
				w.Stop()
			}
			w.endFaults()
			if w.heal(); restarts {
				w.Start()
			}
			w.Run(time.Hour)
			assert.Equal(t, 1, w.Status().Ready)
			assert.Equal(t, 1, w.inService())
			assert.Len(t, w.Live(), 1)
		})
	}
}

// The drains of machines that are cut off fail with a plain error, which does not tell whether they have arrived.
func TestMachinesThatMayHaveBeenDrainedAreReplacedWithinTheBudget(t *testing.T) {
	verify.Slow(t)
	playFixed(t, program{Size: 20}, func(t *testing.T, w *world) {
		w.infect(8, hung)
		w.Run(50 * time.Minute)
		w.heal()
		assert.GreaterOrEqual(t, w.fewestWorking(2*time.Hour), 18)
		assert.True(t, w.Controller().Status().Converged)
		assert.Equal(t, 20, w.inService())
	})
}

func TestMachinesReturnToAGroupThatKeepsOthers(t *testing.T) {
	for name, edit := range map[string]func(*provisioning.NodeGroupSpec){
		"stand-ins":       func(g *provisioning.NodeGroupSpec) { g.Capacity.KeepStandIns, g.Rollout.Surge = true, 2 },
		"failed machines": func(g *provisioning.NodeGroupSpec) { g.Health.KeepFailedSeconds = 3600 },
	} {
		t.Run(name, func(t *testing.T) {
			playFixed(t, program{Size: 6, Edit: edit}, func(t *testing.T, w *world) {
				before := w.Live()
				w.Do(func() { w.silence = errDial })
				w.infect(2, hung)
				w.Run(40 * time.Minute)
				w.heal()
				w.Run(30 * time.Minute)
				assert.Equal(t, before, w.Live())
				assert.True(t, w.Controller().Status().Converged)
			})
		})
	}
}

func TestMachinesThatReturnDuringARolloutWaitForTheirTurn(t *testing.T) {
	playFixed(t, program{Size: 10}, func(t *testing.T, w *world) {
		w.infect(3, hung)
		w.Run(5 * time.Minute)
		w.deploy("v2")
		w.Run(35 * time.Minute)
		w.heal()
		assert.GreaterOrEqual(t, w.fewestWorking(2*time.Hour), 9)
		assert.Equal(t, 10, w.workingWith("v2"))
		assert.Len(t, w.Live(), 10)
	})
}

func TestARetiredMachineDoesNotReturn(t *testing.T) {
	play(t, program{Size: 3}, func(t *testing.T, w *world) {
		first := w.Live()[0]
		w.Do(func() { w.silence = errDial })
		w.infect(1, hung)
		w.Run(20 * time.Minute)
		require.NoError(t, w.Controller().Retire(t.Context(), first.Key, "its disk is failing"))
		w.heal()
		w.Run(30 * time.Minute)
		assert.False(t, w.Exists(first))
		assert.Equal(t, 3, w.inService())
	})
}

func TestTheEndOfAnOutageDoesNotLetADeployTakeTheWholeGroup(t *testing.T) {
	play(t, program{Size: 6}, func(t *testing.T, w *world) {
		w.infect(6, hung)
		w.Run(time.Hour)
		w.deploy("v2")
		w.Run(70 * time.Minute)
		w.heal()
		assert.GreaterOrEqual(t, w.fewestWorking(time.Hour), 5)
		assert.Equal(t, 6, w.workingWith("v2"))
	})
}

func TestAMachineThatMayHaveBeenDrainedGoesAlthoughNoBudgetAllowsIt(t *testing.T) {
	for name, obstacle := range map[string]func(*world){
		"a surge at a full quota": func(w *world) { w.Cloud.SetQuota(1) },
		"a halted rollout":        func(w *world) { w.deploy(badImage); w.Run(2 * time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			play(t, program{Size: 1, IsSafe: true}, func(_ *testing.T, w *world) {
				obstacle(w)
				w.Do(func() { w.losesDrainAnswers = true })
				w.infect(1, accused)
				w.Run(20 * time.Minute)
				w.endFaults()
				w.heal()
				w.minutesUntil(75*time.Minute, func() bool { return w.inService() == 1 })
			})
		})
	}
}
