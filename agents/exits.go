// This file keeps the machines whose agents all keep exiting, as when a database that they need is down; see [AutoExits].

package agents

import (
	"errors"
	"math"
	"strconv"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/scaling/sizing"
	"github.com/swactor/provisioning/internal/supervise/exits"
)

// AutoExits is the value of [Config.MaxExits] that replaces a machine only if it is to blame for the exits of its agent.
//
// With a spec that has yet to work, a machine fails at the third exit in 30 minutes, so a bad image halts its rollout.
// An agent that has connected is excused once: for two more minutes, or like any other if agents of different ages began to exit together.
// Any other agent may keep exiting for ten minutes. Its machine then fails if at least half of the other agents work.
// If they exit too, the cause probably lies outside, and only one machine is replaced as a test. The others follow
// once a new agent has worked for 15 minutes.
const AutoExits = math.MinInt32

// exitTolerance is the default tolerance of a group in package members.
const exitTolerance = 10 * time.Minute

var errSharedExits = errors.New("agents: the agents keep exiting, although their spec has worked before; check what they depend on, such as a database, " +
	"and look for a job that ends its agent; they start again on their machines, of which one is replaced as a test after 10 minutes, " +
	"and the others once a new agent has worked for 15 minutes")

// exitTest is the test that is under way, and the one that the store has.
type exitTest struct{ present, stored exits.Test }

// mayExitAgain reports whether an agent has a start left after so many exits.
func (t *term) mayExitAgain(m *machine, exitCount int) bool {
	switch {
	case t.config.MaxExits != AutoExits:
		return exitCount < t.config.MaxExits
	case m.specHasWorked, m.memo.Connected: // outlastsExit decides.
		return !m.shim.rest.isLast
	}
	return exitCount < exits.Limit
}

// isCompared reports whether the exits of an agent are judged by those of the others.
func (m *machine) isCompared() bool { return m.specHasWorked || m.exits.IsPresumedGood() }

// outlastsExit counts the exit of an agent that is about to start again, and reports whether it still may.
func (t *term) outlastsExit(m *machine, exitCount int, now time.Time) bool {
	r := &m.shim.rest
	if t.config.MaxExits == AutoExits && exitCount > 0 && !r.isCounted {
		r.isCounted = true
		m.exits.Add(t.clock)
		t.compareExits(now)
		failsTrial := !m.specHasWorked && exitCount >= exits.Limit && !m.exits.IsExcused()
		r.isLast = r.isLast || failsTrial
	}
	return !r.isLast
}

// compareExits follows each exit that counts, and each survey.
func (t *term) compareExits(now time.Time) {
	if t.config.MaxExits != AutoExits {
		return
	}
	g := exits.Group{IsFilling: t.coming > 0, Tolerance: exitTolerance, Test: t.exitTest.present}
	var compared []*machine
	var candidates []exits.Candidate
	for _, index := range t.group.Slots() {
		m := t.bySlot[index]
		if m == nil {
			continue
		}
		g.Newest = max(g.Newest, m.key.Attempt)
		hasRun := m.memo.Connected || m.shim.rest.start > 0
		if !hasRun || !m.node.IsReady() {
			continue
		}
		entry := exits.Machine{Record: &m.exits, Attempt: m.key.Attempt}
		if m.listed.state.isOnline() && !m.shim.rest.lasts {
			entry.WellFor = now.Sub(m.startedAt)
		}
		g.Machines = append(g.Machines, entry)
		compared = append(compared, m)
		candidates = append(candidates, exits.Candidate{Record: &m.exits, ReadyAt: m.node.ReadyAt, HasServed: m.memo.Connected,
			SpecHasWorked: m.specHasWorked, WellFor: entry.WellFor})
	}
	exits.ReviewSpells(candidates, t.clock)
	for i, m := range compared {
		g.Machines[i].IsSpared = t.paused || !m.isCompared()
	}
	for _, v := range g.Judge(t.clock) {
		m := compared[v.Index]
		m.shim.rest.isLast = true
		t.log().Info("an agent keeps exiting, so its machine is replaced", "node", m.key.Node, "attempt", m.key.Attempt, "test", v.IsTest)
	}
	t.exitTest.present = g.Test
}

// sharesExits reports whether a machine is kept because the other agents keep exiting too.
func (m *machine) sharesExits() bool {
	return m.isCompared() && m.exits.IsShared() && m.node.IsReady() && m.shim.last.phase == running
}

// countSharedExits leaves out the agents that seem to have recovered.
func (t *term) countSharedExits(now time.Time) (n int) {
	for _, m := range t.bySlot {
		hasJustExited := m.shim.rest.lasts || now.Sub(m.startedAt) < t.config.OfflineTime
		n += one(m.sharesExits() && hasJustExited)
	}
	return n
}

func (t *term) exitsErr(now time.Time) error {
	if t.countSharedExits(now) == 0 {
		return nil
	}
	return errSharedExits
}

// brakeForExits keeps a group from growing with its queue while its agents only exit, because new ones would do the same.
func (t *term) brakeForExits(d sizing.Demand, now time.Time) sizing.Demand {
	standsStill := !t.waitingSince.IsZero() && now.Sub(t.waitingSince) >= t.config.OfflineTime
	if standsStill && t.countSharedExits(now) >= missesInARow {
		most := (len(t.group.Slots()) - t.group.Counts().Busy) * t.config.JobsPerMachine
		d.Waiting = min(d.Waiting, most)
		d.Warm = min(d.Warm, most-d.Waiting)
	}
	return d
}

func exitTestKey(group provisioning.NodeGroupID) string { return "agents-exits/" + string(group) + "/" }

func (t *term) recallExitTest() {
	for _, memo := range t.controller.Memos(exitTestKey(t.config.Group)) {
		attempt, err := strconv.ParseUint(string(memo.Value), 10, 64)
		if err != nil {
			t.log().Warn("the store's note of a machine that was replaced as a test cannot be read, so that test may be repeated", "group", t.config.Group, "error", err)
			continue
		}
		t.exitTest = exitTest{present: exits.Test(attempt), stored: exits.Test(attempt)}
	}
}

func (t *term) noteExitTest(d *decision) {
	test := &t.exitTest
	if test.present == test.stored {
		return
	}
	test.stored = test.present
	memo := provisioning.Record{Key: exitTestKey(t.config.Group)}
	if test.present != 0 {
		memo.Value = strconv.AppendUint(nil, uint64(test.present), 10)
	}
	d.memos = append(d.memos, memo)
}
