// This file tests which spec a repair gets while an earlier deploy still holds the slot of the canary.

package rollouts_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/internal/test/jobworld"
	"github.com/swactor/provisioning/pool"
)

// inEachKindOfGroup runs a test with a fixed group, a pool and a scaler, all of the same size. The last two have
// further rules for the spec of an empty slot, so what holds for a fixed group need not hold for them.
func inEachKindOfGroup(t *testing.T, test func(*testing.T, *jobworld.World)) {
	for _, kind := range []struct {
		name  string
		setUp func(*jobworld.World)
	}{
		{"fixed", func(w *jobworld.World) { w.Group.Count = size }},
		{"pool", func(w *jobworld.World) { w.Pool = &pool.Config{Max: size, Warm: size} }},
		{"scaler", func(w *jobworld.World) { w.Scaler = &agents.Config{Max: size, Warm: size} }},
	} {
		t.Run(kind.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := jobworld.New(t, jobworld.Options{})
				kind.setUp(w)
				test(t, w)
			})
		})
	}
}

// retiresSilentStandIns reports whether the group gives up a silent stand-in as soon as its tolerance is over, which
// frees the slot of the canary. A pool or a scaler does, because it knows that the machine has no job.
func retiresSilentStandIns(w *jobworld.World) bool { return w.Pool != nil || w.Scaler != nil }

// Every machine freezes after five minutes, and the first attempt to fix that does not help. The brake takes this for an
// outage, so it keeps the frozen stand-in, and replaces one other node at a time. When that repair has
// frozen too, its slot has to try the second fix. A pool or a scaler needs no such repair.
func TestAFixReachesAGroupWhoseStandInIsFrozenToo(t *testing.T) {
	inEachKindOfGroup(t, func(t *testing.T, w *jobworld.World) {
		w.Group.Health.ToleranceSeconds = 600
		isFixed := func(h *jobworld.Host) bool { return h.Image == "fixed" }
		run := func(d time.Duration) {
			for range d / time.Minute {
				w.Run(time.Minute)
				for _, h := range w.Live() {
					w.Do(func() { h.Cut = !isFixed(h) && time.Since(h.RentedAt) >= 5*time.Minute })
				}
			}
		}
		w.Start()
		run(10 * time.Minute)
		w.SetImage("no better")
		run(10 * time.Minute)
		require.Equal(t, size+1, count(w.Live(), func(h *jobworld.Host) bool { return h.Cut }), "frozen machines")

		w.SetImage("fixed")
		run(10 * time.Hour)
		require.Equal(t, size, count(w.Live(), isFixed), w.Controller().ExplainCluster())
		require.Len(t, w.Live(), size)
		badRepairs := 1
		if retiresSilentStandIns(w) {
			badRepairs = 0
		}
		require.Equal(t, size+1+badRepairs, w.Rented()-count(w.Hosts, isFixed), "machines with a bad image")
	})
}

// Here the old image works, so a repair must not risk the new one. That also holds while no node counts as up.
func TestARepairKeepsTheWorkingSpecBesideAFrozenStandIn(t *testing.T) {
	for _, c := range []struct {
		name     string
		replaced int           // old nodes, a minute apart
		cutFor   time.Duration // how long the whole network stays down after that; 0: it never is
		up       int           // nodes at the end of the trouble
	}{
		{name: "one repair", replaced: 1, up: size - 1},
		{name: "all nodes are new", replaced: size},
		{name: "a short network cut", replaced: 1, cutFor: time.Minute},
		{name: "a long network cut", cutFor: 6 * time.Hour},
	} {
		t.Run(c.name, func(t *testing.T) {
			inEachKindOfGroup(t, func(t *testing.T, w *jobworld.World) {
				w.Group.Health.ToleranceSeconds, w.Group.Rollout.MinReadySeconds = 3600, 600
				w.BadImage = "untried"
				w.Start()
				w.Run(time.Hour)
				old := w.Live()
				setCut := func(isCut bool) {
					w.Isolated.Store(isCut)
					for _, h := range old {
						w.Do(func() { h.Cut = isCut })
					}
				}
				w.SetImage("freezing")
				w.Run(3 * time.Minute)
				setCut(c.cutFor > 0)
				w.Run(2 * time.Minute)
				standIn := w.Hosts[size]
				w.Do(func() { standIn.Cut = true })
				w.Run(4 * time.Minute)
				w.SetImage("untried")
				for _, h := range old[:c.replaced] {
					_, err := w.Controller().Replace(h.Key.Node, "its disk is slow")
					require.NoError(t, err)
					w.Run(time.Minute)
				}
				w.Run(c.cutFor)
				require.Equal(t, c.up, w.Status().Up)
				tolerance := time.Duration(w.Group.Health.ToleranceSeconds) * time.Second
				isRetired := retiresSilentStandIns(w) && c.cutFor > tolerance
				require.Equal(t, !isRetired, w.Exists(standIn), "the stand-in exists")
				setCut(false)
				w.Run(20 * time.Minute)

				repairs := slices.Clone(w.Hosts[size+1:])
				if isRetired { // its slot tries the new image until the rollout halts
					isCanary := func(h *jobworld.Host) bool { return h.Key.Node == standIn.Key.Node && h.Image == "untried" }
					require.Equal(t, w.Group.Rollout.HaltAfter, count(repairs, isCanary), "canaries")
					repairs = slices.DeleteFunc(repairs, isCanary)
				}
				require.NotEmpty(t, repairs)
				if c.cutFor == 0 { // a cut also fails boots
					require.Len(t, repairs, c.replaced)
					require.True(t, w.Exists(standIn))
				}
				for _, h := range repairs {
					require.Equal(t, old[0].Image, h.Image, h.Key)
				}
			})
		})
	}
}

// A repair can fail young for reasons that say nothing about its image, even while no other node is up.
func TestAnUnluckyRepairKeepsTheWorkingSpec(t *testing.T) {
	for _, c := range []struct {
		name           string
		othersCutFirst bool // before the repair is ready
		isLost         bool // otherwise the repair is cut off, until the brake replaces it
	}{
		{name: "it is lost while the others are cut off", isLost: true},
		{name: "it boots and is lost while the others are cut off", othersCutFirst: true, isLost: true},
		{name: "a long cut reaches it first"},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := jobworld.New(t, jobworld.Options{})
				w.Group.Count, w.Group.Health.ToleranceSeconds, w.Group.Rollout.MinReadySeconds = 2, 600, 600
				w.BadImage = "untried"
				lose := func(h *jobworld.Host) {
					w.Controller().Lost(h.Key.Token(), "its host has failed")
					w.Run(3 * time.Minute)
				}
				cut := func(hosts ...*jobworld.Host) {
					for _, h := range hosts {
						w.Do(func() { h.Cut = true })
					}
					w.Run(2 * time.Minute)
				}
				w.Start()
				w.Run(time.Hour)
				w.SetImage("freezing")
				w.Run(2 * time.Minute)
				first, other, standIn := w.Hosts[0], w.Hosts[1], w.Hosts[2]
				if c.othersCutFirst {
					cut(other, standIn)
				}
				lose(first)
				repair := w.Hosts[3]
				if !c.isLost {
					cut(repair)
				}
				cut(other, standIn)
				w.SetImage("untried")
				require.Zero(t, w.Status().Up)
				if c.isLost {
					lose(repair)
				} else {
					w.Run(3 * time.Hour)
				}

				require.False(t, w.Exists(repair), "the repair has failed")
				successor := w.Hosts[4]
				require.Equal(t, repair.Key.Node, successor.Key.Node)
				require.Equal(t, first.Image, successor.Image)
			})
		})
	}
}

// A node that answers shows that the old image can work, even if it is too young to count as up.
func TestAFrozenRepairKeepsTheSpecWithWhichAnotherNodeAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := jobworld.New(t, jobworld.Options{})
		w.Group.Count, w.Group.Health.ToleranceSeconds, w.Group.Rollout.MinReadySeconds = 2, 600, 6*3600
		w.BadImage = "untried"
		cut := func(h *jobworld.Host) { w.Do(func() { h.Cut = true }) }
		nextMachine := func() *jobworld.Host {
			rented := w.Rented()
			for began := time.Now(); w.Rented() == rented; w.Run(10 * time.Second) {
				require.Less(t, time.Since(began), 3*time.Hour, "nothing is rented")
			}
			return w.Hosts[rented]
		}
		w.Start()
		w.Run(7 * time.Hour)
		_, err := w.Controller().Replace(w.Hosts[1].Key.Node, "its disk is slow")
		require.NoError(t, err)
		w.Run(5 * time.Minute)
		answering := w.Hosts[2]
		w.SetImage("freezing")
		w.Run(2 * time.Minute)
		standIn := w.Hosts[3]
		cut(w.Hosts[0])
		w.Run(7 * time.Minute) // so that the brake replaces this node first
		cut(standIn)
		w.Run(2 * time.Minute)
		w.SetImage("untried")
		repair := nextMachine()
		w.Run(2 * time.Minute)
		cut(repair)
		successor := nextMachine()

		require.Zero(t, w.Status().Up)
		require.True(t, w.Exists(standIn))
		require.True(t, w.Exists(answering))
		require.Equal(t, repair.Key.Node, successor.Key.Node)
		require.Equal(t, answering.Image, successor.Image)
	})
}
