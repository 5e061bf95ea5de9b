package quorum_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members/internal/clock"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

// asksToStart lets a machine report and get an answer.
func (m member) asksToStart(s *scene) {
	tick(s)
	m.mayStart(s)
}

func (m member) mayStart(s *scene) answer {
	decision, _ := s.Hear(m.in(s).Machine, m.in(s).says)
	require.Equal(s.t, decision.Why == "", decision.Order == machine.OrderRun)
	return waits(decision.Why)
}

// M6
func TestTheFoundersStartTogether(t *testing.T) {
	lacksProgram := func(s *scene) { b.in(s).says.TakesPrograms = true }
	check(t, c.mayStart, steps{neverUp}, rows[answer]{
		{"the store has their list", steps{a.asksToStart}, goes},
		{"it does not have it yet", steps{slowStore, a.asksToStart}, waits("once the store has their list")},
		{"one has no machine", steps{b.isGone}, waits("2 of 3")},
		{"one is silent", steps{b.isSilent}, waits("b is not there")},
		{"one has to leave", steps{b.leaves}, waits("b is not there")},
		{"one has no script that could report", steps{b.hasNoScript, a.asksToStart}, goes},
		{"one lacks its program", steps{newProgram, lacksProgram}, waits("b has yet to fetch")},
		{"a needed group is down", steps{a.asksToStart, needIsDown}, waits("no machine up")},
		{"an orphan may have the data", steps{a.asksToStart, b.hasOrphan(5)}, waits("forgotten machine of b")},
		{"a healthy machine does not rule that out", steps{a.asksToStart, b.hasOrphan(5), b.hasNoScript, b.serves}, waits("forgotten machine of b")},
		{"so may a machine that was taken back", steps{a.asksToStart, a.isAdopted}, waits("had forgotten a")},
		{"a slow founder need not wait for another", steps{a.asksToStart, a.serves, b.starts}, goes},
	})
}

// M6
func TestWhichMachinesAreStoredAsFounders(t *testing.T) {
	last := func(s *scene) provisioning.NodeAttemptID {
		a.asksToStart(s)
		return s.Memo.Founders
	}
	check(t, last, nil, rows[provisioning.NodeAttemptID]{
		{"all are there", steps{neverUp}, c.attempt()},
		{"one is missing", steps{neverUp, c.isGone}, 0},
		{"one has started all the same", steps{neverUp, c.isGone, b.starts}, b.attempt()},
		{"a needed group is down", steps{neverUp, needIsDown}, 0},
		{"the group has an orphan", steps{neverUp, b.hasOrphan(5)}, 0},
		{"no successor founds, even after the loss of all", steps{a.isNew, b.isNew, c.isNew}, c.attempt()},
	})
}

// M6, M16
func TestLaterMembersJoinOneByOne(t *testing.T) {
	othersReturn := func(s *scene) { s.ReturnsUntil = s.Now + clock.Instant(time.Minute) }
	isNotHeld := func(s *scene) { c.in(s).Leave.Held = false }
	check(t, c.mayStart, steps{c.isNew}, rows[answer]{
		{"all have applied its list", nil, goes},
		{"one has not", steps{b.lags}, waits("b has not applied")},
		{"that one is not healthy", steps{b.lags, b.fails}, goes},
		{"another has been allowed to start", steps{b.isNew, b.asksToStart}, waits("b is joining")},
		{"an order to start is not taken back", steps{c.asksToStart, b.lags}, goes},
		{"a new process does not know who joins", steps{serviceRestarts}, waits(group.NotListened)},
		{"a member lacks its address", steps{b.awaitsAddress}, waits(group.NotListened)},
		{"members are expected back", steps{othersReturn}, waits(group.NotListened)},
		{"they are no longer expected", steps{othersReturn, after(time.Minute)}, goes},
		{"a new process does not expect them", steps{othersReturn, serviceRestarts, soon}, goes},
		{"only an orphan may have the data", steps{c.hasOrphan(5), a.fails, b.fails}, waits("forgotten machine of c")},
		{"a healthy member has it too", steps{c.hasOrphan(5)}, goes},
		{"it has to leave", steps{leaveCommand, c.leaves}, waits("has to leave")},
		{"it was taken back, and has to run to hand over", steps{leaveCommand, c.leaves, c.isAdopted}, goes},
		{"it has nothing to hand over", steps{c.leaves, c.isAdopted}, waits("has to leave")},
		{"it has been given up", steps{leaveCommand, c.leaves, c.isAdopted, isNotHeld}, waits("has to leave")},
		{"a member that has started runs on until its turn", steps{c.serves, c.leaves}, goes},
	})
}
