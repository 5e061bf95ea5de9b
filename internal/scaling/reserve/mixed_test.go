// This file mixes the reserve with the other features of a controller.

package reserve_test

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
)

// The first address of a machine may belong to a stranger by now. A check that goes there would condemn a working machine.
func TestTheBackendGetsTheAddressOfTheLastStart(t *testing.T) {
	story(t, settings{max: 20, reserve: 1}, func(t *testing.T, w *world) {
		machine, got := w.Cloud.Machines()[0], map[string]string{}
		var job sync.WaitGroup
		job.Go(func() { w.burst(1) })
		time.Sleep(time.Minute)
		w.with(func() {
			w.onAddress = func(call string, key p.ExternalKey, to p.SSHEndpoint) {
				if key == machine.Key {
					got[call] = to.Host
				}
			}
		})
		w.restart()
		time.Sleep(2 * time.Minute)
		require.NoError(t, w.Controller().Retire(t.Context(), machine.Key, "to see its drain"))
		job.Wait()
		time.Sleep(5 * time.Minute)
		w.with(func() {
			want := "start-1." + machine.Endpoint.Host
			calls := []string{"check", "follow", "drain"}
			if w.scaler && w.singleUse { // its agent has exited, so it needs no drain
				calls = calls[:2]
			}
			for _, call := range calls {
				assert.Equal(t, want, got[call], call)
			}
		})
	})
}

// After a restart, a rollout waits until each node was checked, or else for the tolerance.
func TestStoppedMachinesDoNotHoldUpARolloutAfterARestart(t *testing.T) {
	story(t, settings{max: 20, reserve: 2}, func(t *testing.T, w *world) {
		w.Group.Shape.Image, w.Group.Health.ToleranceSeconds = "v2", 7200
		w.restart()
		time.Sleep(20 * time.Minute)
		w.requireCensus(0, 2)
		_, stopped := w.census()
		for _, h := range stopped {
			assert.Equal(t, "v2", h.Image)
		}
	})
}

func TestAPauseKeepsNoMachineRunningForTheReserve(t *testing.T) {
	story(t, settings{max: 20, reserve: 3}, func(t *testing.T, w *world) {
		c := w.Controller()
		time.AfterFunc(30*time.Second, func() { assert.NoError(t, c.Pause(t.Context())) }) // while the successors boot
		w.burst(3)
		time.Sleep(10 * time.Minute)
		w.requireCensus(0, 0)
		require.NoError(t, c.Resume(t.Context()))
		time.Sleep(10 * time.Minute)
		w.requireCensus(0, 3)
	})
}

var enrollFaults = []error{errors.New("bad gateway"), p.Rejected(errors.New("wrong token"))}

func TestAScalerThatCannotEnrollRentsOneMachineForItsReserve(t *testing.T) {
	for _, fault := range enrollFaults {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, settings{scaler: true, max: 20, reserve: 6}, 1)
			w.failEnroll(fault)
			w.restart()
			time.Sleep(30 * time.Minute)
			require.ErrorIs(t, w.stats().Err, fault)
			require.Equal(t, 1, w.rented())
			w.failEnroll(nil)
			time.Sleep(10 * time.Minute)
			w.requireCensus(0, 6)
		})
	}
}

// If the machine with the new image went as a spare one, the group would shrink, and that would allow the next turn.
func TestV7_ARolloutWaitsWhileAScalerCannotEnroll(t *testing.T) {
	for _, fault := range enrollFaults {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, settings{scaler: true, max: 20, reserve: 4}, 1)
			w.Group.Rollout = p.Rollout{MaxUnavailable: 1, HaltAfter: 3}
			w.restart()
			time.Sleep(10 * time.Minute)
			rented := w.rented()
			w.failEnroll(fault)
			w.deploy("v2")
			time.Sleep(30 * time.Minute)
			require.ErrorIs(t, w.stats().Err, fault)
			require.Equal(t, rented+1, w.rented())
			w.requireCensus(1, 3)
			w.failEnroll(nil)
			time.Sleep(20 * time.Minute)
			w.requireCensus(0, 4)
		})
	}
}

// A scaler cannot stop a stand-in that it keeps, because that is enrolled. In a full group it is the only machine with the new image.
func TestARolloutThatKeepsItsStandInsEnds(t *testing.T) {
	eachTenant(t, settings{max: 4, reserve: 4}, func(t *testing.T, s settings) {
		w := newWorld(t, s, 1)
		w.Group.Capacity.KeepStandIns = true
		w.restart()
		time.Sleep(time.Hour)
		rented := w.rented()
		w.deploy("v2")
		time.Sleep(80 * time.Minute)
		w.requireCensus(0, 4)
		_, stopped := w.census()
		for _, h := range stopped {
			assert.Equal(t, "v2", h.Image)
		}
		assert.LessOrEqual(t, w.rented()-rented, 3*4)
	})
}

// The jobs take the successors, so the machines that were started for them go back into the reserve.
func TestAStartThatIsSlowerThanABootRentsNoThirdMachine(t *testing.T) {
	story(t, settings{max: 20, reserve: 4, start: 2 * time.Minute}, func(t *testing.T, w *world) {
		rented := w.rented()
		w.requireWait(4, w.boot)
		time.Sleep(10 * time.Minute)
		w.requireCensus(0, 4)
		assert.Equal(t, rented+4, w.rented())
	})
}
