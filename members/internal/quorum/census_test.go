package quorum_test

import (
	"testing"
	"time"

	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

// M7. The list is not applied, so only a member that needs no turn can go.
func TestOnlyAMemberWithoutDataNeedsNoTurn(t *testing.T) {
	needsTurn := waits("applied")
	mayLeave := func(s *scene) answer {
		s.play(b.lags, c.leaves, twoMinutes)
		return c.mayLeave(s)
	}
	check(t, mayLeave, nil, rows[answer]{
		{"it has served", steps{c.isNew, c.serves, tick, c.fails}, needsTurn},
		{"it has served before its record says so", steps{c.copies, c.leaves, c.serves}, needsTurn},
		{"it says that it has never started", steps{c.isNew, serviceRestarts, tick, c.isSilent}, goes},
		{"it cannot have started without an order", steps{c.isNew, c.isSilent}, goes},
		{"the order may have arrived", steps{c.isNew, c.asksToStart, c.isSilent}, needsTurn},
		{"an earlier process may have given the order", steps{c.isNew, c.isSilent, c.isSuspected, serviceRestarts}, needsTurn},
		{"it is ready, and has not been heard", steps{c.isNew, c.serves, c.isSilent}, needsTurn},
		{"it says that it still copies", steps{c.copies}, goes},
		{"it may have caught up in silence", steps{c.copies, c.isSilent}, needsTurn},
		{"it has started, and its record is ready", steps{c.copies, c.isUnproven}, needsTurn},
		{"it was taken back, and may have lost its own files", steps{c.isNew, c.isAdopted}, needsTurn},
		{"it has no script, and was never ready", steps{c.isNew, c.hasNoScript}, goes},
		{"a founder votes from its start", steps{c.rents(c.attempt()), c.starts}, needsTurn},
		{"so does a silent founder", steps{c.rents(c.attempt()), c.starts, tick, c.isSilent}, needsTurn},
	})
}

// M7
func TestAFounderMayHaveDataBeforeItsGroupIsUp(t *testing.T) {
	start := all(neverUp, a.starts, b.starts, c.starts, tick, a.leaves)
	check(t, a.mayLeave, nil, rows[answer]{
		{"it gets two minutes", steps{start, justBefore(2 * time.Minute)}, waits("it is a founder")},
		{"it has failed for that long", steps{start, twoMinutes}, goes},
		{"it is just back from a power cut", steps{start, justBefore(2 * time.Minute), a.hasRebooted, soon}, waits("it is a founder")},
		{"that gives it only a moment", steps{start, justBefore(2 * time.Minute), a.hasRebooted, after(machine.SilentAfter)}, goes},
		{"its setup has taken that long", steps{start, a.setsUp, twoMinutes, a.isSetUp, soon}, waits("it is a founder")},
		{"the setup of another has", steps{newProgram, start, b.setsUp, twoMinutes, b.isSetUp, soon}, waits("it is a founder")},
		{"that one has had its time too", steps{newProgram, start, b.setsUp, twoMinutes, b.isSetUp, twoMinutes}, goes},
		{"it became ready only by waiting", steps{start, a.isUnproven, twoMinutes}, goes},
		{"it is silent, and a majority has never been healthy", steps{start, a.isSilent, twoMinutes}, goes},
		{"its silence is too short", steps{start, a.isSilent, justBefore(2 * time.Minute)}, waits("not healthy")},
		{"two may serve behind a network cut", steps{start, a.isSilent, b.isSilent, twoMinutes}, waits("its disk stays")},
		{"no majority will come", steps{start, a.isLost, b.isSilent, after(group.Patience)}, callsPerson("it is a founder")},
	})
}

// M6. The store may be a backup from before the founders started.
func TestAMachineThatIsOffMayHaveFounded(t *testing.T) {
	stays := callsPerson("comes from a backup")
	check(t, a.mayLeave, steps{neverUp, a.leaves, a.isSilent, b.isSilent, c.isSilent, serviceRestarts}, rows[answer]{
		{"nobody can tell", steps{a.isSuspected, twoMinutes}, stays},
		{"a machine of its age has never started", steps{a.isSuspected, c.reports, twoMinutes}, goes},
		{"a later machine cannot tell", steps{a.isSuspected, c.isNew, twoMinutes}, stays},
		{"a machine of its age has started", steps{a.isSuspected, b.hasOrphan(5), c.reports, c.starts, twoMinutes}, stays},
		{"it is on, and would have reported by now", steps{twoMinutes}, goes},
		{"it may yet report", steps{soon}, waits("not healthy")},
	})
}
