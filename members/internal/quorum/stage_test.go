package quorum_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

// M7
func TestAMemberLeavesOnlyIfTheOthersCanSpareIt(t *testing.T) {
	hasDependent := func(s *scene) { s.Dependents = map[*machine.Machine]provisioning.LogicalNodeID{a.in(s).Machine: "w"} }
	check(t, a.mayLeave, nil, rows[answer]{
		{"all others are steady", steps{a.leaves}, goes},
		{"it has come back since the controller asked", nil, waits("no longer has to leave")},
		{"a majority is not enough for a working member", steps{size(5), a.leaves, b.fails}, waits("b is not healthy")},
		{"a slot is vacant", steps{size(5), a.leaves, b.isGone}, waits("no machine yet")},
		{"the first flaw is named", steps{size(5), a.leaves, b.lags, c.lags, d.isGone}, waits("b has not applied")},
		{"a report counts for 12 seconds", steps{a.leaves, b.isSilent, soon}, waits("b is not healthy")},
		{"another has just recovered", steps{a.leaves, b.fails, tick, b.serves, justBefore(30 * time.Second)}, waits("for less than 30s")},
		{"another has the turn", steps{size(5), b.getsTurn, a.leaves, a.fails, twoMinutes}, waits("turn of b")},
		{"a worker depends on it alone", steps{a.leaves, hasDependent}, waits("w knows no other member")},
		{"the records may be wrong", steps{a.leaves, oldStore}, waits("store may be older")},
		{"a new process listens first", steps{a.leaves, serviceRestarts}, waits(group.NotListened)},

		{"two of five hang", steps{size(5), a.leaves, a.fails, b.fails, twoMinutes}, goes},
		{"they may still recover", steps{size(5), a.leaves, a.fails, b.fails, justBefore(2 * time.Minute)}, waits("b is not healthy")},
		{"two of four hang", steps{size(4), a.leaves, a.fails, b.fails, twoMinutes}, waits("until 3 other members")},
		{"the majority has to have the list", steps{a.leaves, a.fails, b.lags, twoMinutes}, waits("true of 1")},
		{"vacant slots count for the majority", steps{count(5), a.leaves, a.fails, twoMinutes}, waits("until 3 other members")},
		{"so do members beyond the count", steps{size(4), count(3), a.leaves, a.fails, b.lags, twoMinutes}, waits("until 3 other members")},
		{"unless they have no data", steps{d.isNew, a.leaves, a.fails, twoMinutes}, goes},

		{"no list comes while it is off without an address", steps{a.leaves, a.awaitsAddress, a.isSilent, b.lags, soon}, goes},
		{"its address will come if it works", steps{a.leaves, a.awaitsAddress, b.lags}, waits("b has not applied")},
	})
}

// M7
func TestAMemberThatKeepsExitingGoesFirst(t *testing.T) {
	check(t, b.mayLeave, steps{a.exitsThrice}, rows[answer]{
		{"it looks steady between two exits", steps{b.leaves}, waits("a keeps exiting")},
		{"a member that does not work need not wait", steps{b.leaves, b.fails}, goes},
		{"two that keep exiting do not wait for each other", steps{b.leavesAs(lifecycle.Failed)}, goes},
	})
}

// M7
func TestANewMemberStaysWhileTheMajorityMayNeedIt(t *testing.T) {
	mayVote := waits("may vote already")
	check(t, d.mayLeave, steps{d.copies, d.leaves}, rows[answer]{
		{"all others are up", nil, goes},
		{"one of three is down", steps{c.fails, twoMinutes}, mayVote},
		{"that one has used up its tolerance", steps{c.fails, after(11 * time.Minute)}, goes},
		{"its own command has exited", steps{c.fails, d.ends, soon}, goes},
	})
}

// M7, M13
func TestAWholeGroupTakesNoTurns(t *testing.T) {
	usersRun := func(s *scene) { s.Ends, s.Awaited.Group = true, "workers" }
	check(t, a.mayLeave, steps{a.leaves, b.fails}, rows[answer]{
		{"a count of 0 needs no majority", steps{count(0)}, goes},
		{"it needs no stored turn either", steps{b.serves, slowStore, a.getsTurn, count(0)}, goes},
		{"its users finish first", steps{count(0), usersRun}, waits(`"workers" needs it`)},
		{"a retained group keeps its data", steps{retained}, callsPerson("put the group back")},
	})
}

// M7, M17
func TestTheSignalHasItsOwnCheck(t *testing.T) {
	writeIsOpen := func(s *scene) { s.IsStored = false }
	check(t, a.mayLeave, steps{a.getsTurn}, rows[answer]{
		{"a later process would not know of the turn", steps{slowStore}, waits("being stored")},
		{"an open write may still undo the turn", steps{writeIsOpen}, waits("being stored")},
		{"a later write does not recall the drain", steps{a.isLetGo, writeIsOpen}, goes},
		{"the turn itself changes the list", steps{b.lags}, goes},
		{"another member has failed since", steps{b.fails}, waits("b is not healthy")},
		{"a drain that has not arrived is recalled", steps{a.isLetGo, b.fails}, waits("b is not healthy")},
		{"the store has turned out to be old", steps{oldStore}, waits("store may be older")},
		{"a new process judges the turn anew", steps{serviceRestarts, soon}, waits("for less than 30s")},
	})
}

// M7. The SIGTERM may be on its way, or may even be why the other member has failed a check.
func TestNobodyReliesOnAMemberWhoseDrainWasJustRecalled(t *testing.T) {
	check(t, b.mayLeave, steps{a.isLetGo, b.leaves, b.fails, a.isRefused, b.serves}, rows[answer]{
		{"its last report says nothing", nil, waits("a has been healthy for less than 30s")},
		{"the signal arrives late", steps{soon, a.isSilent, soon}, waits("a is not healthy")},
		{"the signal never arrives", steps{after(time.Minute)}, goes},
	})
}

// M7
func TestWhoHasTheTurn(t *testing.T) {
	ofA, nobody := group.Turn{Attempt: a.attempt()}, group.Turn{}
	mayGo := func(s *scene) { require.True(s.t, s.MayGo(a.in(s).Machine)) }
	check(t, func(s *scene) group.Turn { return s.Memo.Turn }, nil, rows[group.Turn]{
		{"a mere question gives none", steps{a.leaves, mayGo}, nobody},
		{"a member without data takes none", steps{a.isNew, a.isLetGo}, nobody},
		{"it remembers that the member was unhealthy", steps{a.fails, a.getsTurn}, group.Turn{Attempt: a.attempt(), Unhealthy: true}},
		{"a working member gives it back to a sick one", steps{a.getsTurn, b.fails, a.isRefused}, nobody},
		{"a sick member keeps it", steps{a.getsTurn, a.fails, b.fails, a.isRefused}, ofA},
		{"a new process waits until the others could be steady", steps{a.getsTurn, serviceRestarts, b.fails, after(41 * time.Second), a.isRefused}, ofA},
	})
}

// M17
func TestADiskIsErasedOnlyBesideAMajorityOfDisks(t *testing.T) {
	stays := callsPerson("its disk stays")
	storeRecovers := func(s *scene) { s.ListenAnew() }
	turnIsForgotten := func(s *scene) { s.Memo.Turn = group.Turn{} }
	check(t, a.mayLeave, nil, rows[answer]{
		{"the others report", steps{a.hasStopped}, goes},
		{"they may fail their checks until it is gone", steps{a.hasStopped, b.fails, c.fails}, goes},
		{"a silent member may be deleted, so no SIGKILL", steps{a.stops, b.isSilent, soon}, stays},
		{"and no destroy", steps{a.hasStopped, b.isSilent, soon}, stays},
		{"a member is gone", steps{a.hasStopped, b.isGone}, stays},
		{"its successor has no data yet", steps{a.hasStopped, b.copies}, stays},
		{"half of the disks are no majority", steps{size(4), a.hasStopped, b.isGone}, stays},
		{"members beyond the count still vote", steps{size(5), count(3), a.hasStopped, b.isSilent, c.isSilent, soon}, stays},
		{"a count that has risen since is no loss", steps{a.hasStopped, count(5)}, goes},
		{"a disk that is being erased does not count", steps{a.hasStopped, count(0), b.isLetGo, b.fails, count(3)}, stays},

		{"a report from before a failure of the store may be old", steps{a.hasStopped, storeRecovers, b.isSilent, after(time.Second)}, stays},
		{"it is enough for a signal", steps{a.stops, storeRecovers}, goes},
		{"a member without the script has only its record", steps{b.hasNoScript, a.hasStopped}, goes},

		{"a refused member is refused again", steps{a.stops, b.isSilent, soon, a.isRefused}, stays},
		{"also without the turn", steps{a.stops, b.isSilent, soon, a.isRefused, turnIsForgotten}, stays},
		{"no person is needed once most disks are back", steps{size(4), count(3), a.stops, b.isSilent, c.isSilent, soon, a.isRefused, c.reports}, waits("until 3")},
		{"after a reboot it waits like any member", steps{a.stops, b.isSilent, soon, a.isRefused, a.reports, a.fails}, waits("true of 1")},

		{"a member without data is not missed", steps{a.copies, a.hasStopped, b.isGone}, goes},
		{"nor is one that was ready only by waiting", steps{a.isNew, a.isUnproven, a.hasStopped, b.isGone}, goes},
		{"a group that was never up has no majority to wait for", steps{neverUp, a.isUnproven, a.hasStopped, serviceRestarts}, goes},
		{"one that needed a turn may have data", steps{a.copies, a.isSilent, soon, a.hasStopped, b.isGone}, stays},
		{"so may one that has served", steps{a.hasStopped, turnIsForgotten, b.isGone}, stays},
		{"and one that was taken back", steps{a.copies, a.isAdopted, a.hasStopped, turnIsForgotten, b.isGone}, stays},
	})
}

// M16. The advice is to erase a disk, so it needs good grounds.
func TestAnAdoptedMemberThatKeepsOthersOutCallsAPerson(t *testing.T) {
	stuck, long := all(a.copies, a.isAdopted, a.leaves), all(tick, skip(group.LeastCatchUpTime), twoMinutes)
	needsMajority := waits("its disk stays until 2")
	check(t, a.mayLeave, steps{b.isNew}, rows[answer]{
		{"it never catches up", steps{stuck, long}, callsPerson("No other member joins")},
		{"it may still catch up", steps{stuck, twoMinutes}, needsMajority},
		{"it may have done so in silence", steps{stuck, a.isSilent, long}, needsMajority},
		{"it has served", steps{size(3), a.isAdopted, a.leaves, a.fails, b.lags, long}, needsMajority},
		{"it has not started", steps{a.isNew, a.isAdopted, a.leaves, long}, needsMajority},
		{"it was never forgotten", steps{a.copies, a.isUnproven, a.leaves, long}, needsMajority},
		{"the others can spare it", steps{size(5), stuck, b.lags, long}, goes},
	})
}

// Three members grow to five. The turn of a needs d or e, and both wait until a has joined.
func TestANewMemberThatKeepsAQuorumFromGrowingCallsAPerson(t *testing.T) {
	long, needsMajority := all(tick, skip(group.LeastCatchUpTime), twoMinutes), waits("its disk stays until 3")
	check(t, a.mayLeave, steps{count(5), d.isNew, e.isNew, a.copies, a.isUnproven, a.leaves}, rows[answer]{
		{"it never catches up", steps{long}, callsPerson("No other member joins")},
		{"it may still catch up", steps{twoMinutes}, needsMajority},
		{"it may have done so in silence", steps{a.isSilent, long}, needsMajority},
		{"the others may need its vote", steps{b.lags, long}, needsMajority},
	})
}
