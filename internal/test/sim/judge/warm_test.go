//go:build proof

// This file lets the warm machines of two groups use up the cap that they share. A job of one group then gets
// a machine only if the other makes room, which judgeTurns demands. The other has to get that room back.

package judge

import (
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"
)

const (
	yieldedInVain offence = "warm machines given up although no job needs their money"
	staysCold     offence = "minutes in which a warm machine is missing although the cap has room"
)

// These are counted in verdict.seen.
const (
	madeRoom      incident = "warm machine that makes room"
	waitsForWarm  incident = "minute in which a job waits for the money of warm machines"
	warmedUpAgain incident = "group that gets its warm machines back"
)

// These are the times of docs/capacity.md: how long jobs wait before a warm machine goes, and how long after
// their wait it stays away.
const (
	yieldAfter  = 5 * time.Minute
	returnAfter = 10 * time.Minute
)

func TestProp_WarmMachinesUnderACap(t *testing.T) {
	played := judge(t, warmCapStories, length{full: 100, short: 4}, slices.Concat(jobOffences, []offence{passedOver, yieldedInVain, staysCold}))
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
	waitsFor time.Duration // its jobs have waited without a break
	waitedAt time.Duration
	coldFor  time.Duration // it has lacked a warm machine that it could have
	hasGiven bool          // it has made room, and has not had all its warm machines since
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

// noteArrival sees the waits that are over before the next minute.
func (g *group) noteArrival(now time.Duration) {
	if g.count(func(m *machine) bool { return m.isUnused() && m.readyAt != 0 }) == 0 {
		g.waitedAt = now
	}
}

// judgeWarmth is called once a minute.
func (w *world) judgeWarmth(g *group, waiting int) {
	other, unused := w.otherGroup(g), g.count((*machine).isUnused)
	hasRoom := float64(len(w.billed())+1)*spotPrice <= w.pool.spendCap
	if lasts(&g.waitsFor, waiting > 0, 0) {
		g.waitedAt = w.now
	}
	if waiting > unused && !hasRoom && other.count((*machine).isUnused) > 0 {
		w.verdict.seen[waitsForWarm]++
	}
	if g.hasGiven && unused >= w.warmOf(g) {
		g.hasGiven = false
		w.verdict.seen[warmedUpAgain]++
	}
	cold := unused < w.warmOf(g) && hasRoom && g.count((*machine).isBilled) < w.pool.Max
	if lasts(&g.coldFor, cold && w.now-other.waitedAt > returnAfter && w.serves() && !w.operator.tearsDown, reactionTime) {
		w.charge(staysCold, "%s has %d of %d: %v", g.spec.GroupID, unused, w.warmOf(g), w.billed())
	}
}

// judgeYield judges a machine that leaves a group with warm machines. It reports whether that machine makes room.
func (w *world) judgeYield(m *machine) bool {
	g, other := m.group, w.otherGroup(m.group)
	if w.warmOf(g) == 0 || m.uses > 0 || m.busyUntil != 0 || m.standIn || m.image != g.image {
		return false
	}
	if other.waitsFor >= yieldAfter-time.Minute {
		w.verdict.seen[madeRoom]++
		g.hasGiven = true
		return true
	}
	// While a group yields, a machine that it has rented for a canceled job is not kept warm.
	if g.count((*machine).isUnused) < w.warmOf(g) && m.readyAt != 0 && !g.hasGiven {
		w.charge(yieldedInVain, "%v leaves %v", m, w.billed())
	}
	return false
}
