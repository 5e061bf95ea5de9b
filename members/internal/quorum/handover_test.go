package quorum_test

import (
	"testing"

	"github.com/swactor/provisioning/members/internal/machine"
)

// handover sets what a member reports as the result of its leave command, and as the state of that process.
func (m member) handover(result, process machine.Handover) step {
	return func(s *scene) { m.in(s).says.Handover, m.in(s).says.Leaver = result, process }
}

func (m member) hasHandedOver(s *scene) { s.play(tick, m.handover(machine.HandoverDone, "idle"), tick) }

// M12
func TestTheLeaveCommandRunsOnlyInAStoredTurn(t *testing.T) {
	check(t, func(s *scene) bool { return s.HandsOver(a.in(s).Machine) }, nil, rows[bool]{
		{"its turn is stored", steps{leaveCommand, a.getsTurn}, true},
		{"a later process could give another the turn", steps{leaveCommand, slowStore, a.getsTurn}, false},
		{"another has the turn", steps{leaveCommand, a.leaves, b.getsTurn}, false},
		{"it has been let go", steps{leaveCommand, a.getsTurn, a.hasHandedOver, a.isLetGo}, false},
		{"the group has no such command", steps{a.getsTurn}, false},
	})
}

// M12
func TestAMemberStaysUntilItHasHandedOver(t *testing.T) {
	handsOver := waits("it hands its data over")
	givesTurnBack := all(b.fails, a.isRefused, a.handover("idle", "idle"), b.serves, twoMinutes)
	isOrdered := func(s *scene) { a.in(s).NoteAnswer(s.List.Version, true) }
	fails := a.handover(machine.HandoverFailed, "idle")
	check(t, a.mayLeave, steps{leaveCommand, a.leaves}, rows[answer]{
		{"the command has yet to succeed", steps{a.getsTurn, soon}, handsOver},
		{"it has succeeded", steps{a.getsTurn, a.hasHandedOver}, goes},
		{"it does not wait for its own command", steps{a.handover("idle", machine.HandoverRunning)}, handsOver},
		{"it falls silent in its turn", steps{a.getsTurn, a.isSilent, soon}, callsPerson("Switch it on")},
		{"the success has to be stored", steps{a.getsTurn, tick, slowStore, a.hasHandedOver}, waits("being stored")},
		{"the success of another does not count", steps{a.getsTurn, b.hasHandedOver}, handsOver},
		{"nor does one in an earlier turn", steps{a.getsTurn, a.hasHandedOver, givesTurnBack}, handsOver},
		{"it has just failed", steps{isOrdered, fails}, waits("has failed")},
		{"it keeps failing", steps{isOrdered, fails, twoMinutes}, callsPerson("has failed")},
		{"it has failed in an earlier turn", steps{fails, twoMinutes}, waits("has failed")},
		{"the database does not run", steps{a.ends}, waits("until its command runs")},
		{"the majority matters more", steps{a.getsTurn, a.fails, b.fails}, waits("its disk stays")},
		{"it is off", steps{a.isLost, after(tolerance)}, callsPerson("Switch it on")},
		{"it is off after the hand-over of another", steps{b.getsTurn, b.hasHandedOver, a.isSilent, soon}, callsPerson("Switch it on")},
		{"it has no script", steps{a.hasNoScript}, callsPerson("has no script")},
		{"its script knows no such command", steps{a.handover("", "")}, callsPerson("too old")},
		{"it was let go before the group got the command", steps{size(3), a.isLetGo, leaveCommand}, goes},
	})
}

// M17. The leave command of a may move data to b.
func TestNoMemberLeavesWhileAnotherMayHandOver(t *testing.T) {
	const mayRun = "leave command of a may still run"
	runs := a.handover("idle", machine.HandoverRunning)
	isOrdered := func(s *scene) { a.in(s).NoteAnswer(s.List.Version, true) }
	oldScriptFails := func(m member) step { return m.handover(machine.HandoverFailed, "") }
	check(t, b.mayLeave, steps{b.leaves}, rows[answer]{
		{"it has outlasted its turn", steps{runs}, waits(mayRun)},
		{"it may wait for the member that it holds", steps{runs, b.fails, after(tolerance)}, callsPerson(mayRun)},
		{"no report shows the order yet", steps{isOrdered}, waits(mayRun)},
		{"it has failed and ended", steps{a.handover(machine.HandoverFailed, "idle")}, goes},
		{"an old script runs it", steps{a.handover(machine.HandoverRunning, "")}, waits(mayRun)},
		{"an old script is idle", steps{a.handover("idle", "")}, goes},
		{"an old script may repeat it", steps{oldScriptFails(a)}, waits(mayRun)},
		{"not for ever, if that member stays", steps{oldScriptFails(a), after(tolerance)}, goes},
		{"but for as long as it has to leave", steps{oldScriptFails(a), a.leaves, after(tolerance)}, waits(mayRun)},
		{"unless both would wait for each other", steps{oldScriptFails(a), oldScriptFails(b), a.leaves, after(tolerance)}, goes},
	})
}
