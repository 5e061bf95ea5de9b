//go:build proof

// This file lets the warm machines of two groups use up the cap that they share. A job of one group then gets
// a machine only if the other makes room. The other has to get that room back.

package judge

import (
	"testing"
	"time"

	"pgregory.net/rapid"
)

// These are counted in verdict.seen.
const (
	madeRoom      incident = "warm machine that makes room"
	waitsForWarm  incident = "minute in which a job waits for the money of warm machines"
	warmedUpAgain incident = "group that gets its warm machines back"
)

func TestProp_WarmMachinesUnderACap(t *testing.T) {
	played := judge(t, warmCapStories, length{full: 100, short: 4})
	played.atLeast("minutes in which a job waited for the money of warm machines", played.seen[waitsForWarm], perStory(4))
	played.atLeast("warm machines that made room", played.seen[madeRoom], perStory(1))
	played.atLeast("groups that got their warm machines back", played.seen[warmedUpAgain], oneIn(2))
}

var warmCapStories = rapid.Custom(func(t *rapid.T) story {
	s := capStories.Draw(t, "shared cap")
	warm := oneOf(t, [2]int{3, 0}, [2]int{0, 3}, [2]int{2, 1}, [2]int{3, 3})
	s.pool.Warm, s.neighborWarm, s.pool.jobGap = warm[0], warm[1], oneOf(t, time.Hour, 25*time.Minute)
	s.incidents["burst"], s.incidents["burst of the neighbor"] = (*world).burst, (*world).neighborBurst
	s.steps = rapid.SliceOfN(rapid.Custom(func(t *rapid.T) step {
		return step{
			wait:     oneOf[time.Duration](t, 40, 7, 70, 2) * time.Minute,
			incident: oneOf[incident](t, "burst", "burst of the neighbor", "good image", "deploy", "kill"),
			pick:     rapid.IntRange(0, 239).Draw(t, "pick"),
			lasts:    time.Minute,
		}
	}), 5, 9).Draw(t, "steps")
	return s
})

func (w *world) neighborBurst(s step) bool {
	for range 2 + s.pick%(2*w.pool.Max) {
		w.submitToNeighbor()
	}
	return true
}

// warmLedger is what the verdict needs to know about a group that shares a cap.
type warmLedger struct {
	hasGiven bool // it has made room, and has not had all its warm machines since
}

func (w *world) otherGroup(g *group) *group {
	if g == w.neighbor.group {
		return w.groups[0]
	}
	return w.neighbor.group
}

func (w *world) warmOf(g *group) int {
	if g == w.neighbor.group {
		return w.neighborWarm
	}
	return w.pool.Warm
}

func (m *machine) isUnused() bool {
	return m.isBilled() && !m.leaving && m.uses == 0 && m.busyUntil == 0
}

// noteWarmth is called once a minute.
func (w *world) noteWarmth(g *group, waiting int) {
	other, unused := w.otherGroup(g), g.count((*machine).isUnused)
	hasRoom := float64(len(w.billed())+1)*spotPrice <= w.pool.spendCap
	if waiting > unused && !hasRoom && other.count((*machine).isUnused) > 0 {
		w.verdict.seen[waitsForWarm]++
	}
	if g.hasGiven && unused >= w.warmOf(g) {
		g.hasGiven = false
		w.verdict.seen[warmedUpAgain]++
	}
}

// noteYield reports whether a machine that leaves may be a warm one that makes room.
func (w *world) noteYield(m *machine) bool {
	g := m.group
	if w.warmOf(g) == 0 || m.uses > 0 || m.busyUntil != 0 || m.standIn || m.image != g.image {
		return false
	}
	if g.count((*machine).isUnused) < w.warmOf(g) {
		w.verdict.seen[madeRoom]++
		g.hasGiven = true
	}
	return true
}
