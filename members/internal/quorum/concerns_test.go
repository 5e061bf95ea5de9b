package quorum_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

var noConcern answer

func changes(s *scene) {
	newProgram(s)
	s.Program.Rolling = true
}

// M9, M10. A quorum never repairs its majority by force, so a person has to learn of the loss.
func TestWhatAPersonLearnsAboutTheGroup(t *testing.T) {
	concerns := func(s *scene) (sum answer) {
		for _, concern := range s.ConcernsOfGroup() {
			sum = answer{sum.why + concern.Text + "\n", sum.needsPerson || concern.NeedsPerson}
		}
		return sum
	}
	twoFail, allAreNew := all(a.fails, b.fails), all(a.isNew, b.isNew, c.isNew)
	long := all(tick, skip(group.LeastCatchUpTime))
	wasRestored := func(s *scene) { s.MendsUntil = s.Now }
	programIsForgotten := func(s *scene) { s.Program.Unknown = []string{"later"} }
	dropsList := func(s *scene) { b.in(s).NoteAnswer(s.List.Version, false) }
	timesOut := func(times int) step {
		return all(a.copies, a.leavesAs(lifecycle.Failed), func(s *scene) { a.in(s).FailedMachines = times })
	}
	check(t, concerns, nil, rows[answer]{
		{"it has its majority", steps{a.isSilent, long}, noConcern},
		{"the whole group goes", steps{twoFail, count(0)}, noConcern},
		{"most fail", steps{twoFail}, callsPerson("Their disks stay. Repair the program on a (vm), b (vm),")},
		{"most are off", steps{a.isSilent, b.isSilent, soon}, callsPerson("Their disks stay. Switch on or reboot a (vm), b (vm). If")},
		{"most seem deleted", steps{a.isSilent, a.isUnlisted, b.isGone, soon}, callsPerson("stay. The provider no longer lists a (vm)")},
		{"the others may wait for a successor", steps{a.copies, a.isSilent, b.fails, soon}, callsPerson("reboot a (vm). Repair")},
		{"not for one that reports or has not started", steps{twoFail, d.copies, e.isNew, e.isSilent}, callsPerson("stay. Repair")},
		{"a successor that is ready is named once", steps{a.copies, a.serves, a.isSilent, b.fails, soon}, callsPerson("reboot a (vm). Repair")},
		{"one was stopped as another was lost", steps{a.stops, b.isGone, c.fails, a.isRefused}, callsPerson("Switch on or reboot a (vm). Repair")},
		{"a change explains it", steps{twoFail, changes}, noConcern},
		{"none goes on while the store lacks a program", steps{twoFail, changes, programIsForgotten}, callsPerson("has no majority")},
		{"the store has been restored", steps{twoFail, wasRestored}, callsPerson("put the latest store back if you have it")},
		{"an orphan may have the data", steps{twoFail, a.hasOrphan(55)}, callsPerson("put the latest store back if you have it")},
		{"they recover with a needed group", steps{twoFail, needIsDown, long}, waits("waits for head")},
		{"a machine that is off does not", steps{twoFail, a.isSilent, needIsDown, soon}, callsPerson("has no majority")},
		{"the last resort is an erasure", steps{twoFail, c.fails}, callsPerson("to 0, then erase the group")},
		{"not while a member works", steps{twoFail}, callsPerson("give up only the members that are down")},

		{"most slots stay empty", steps{a.isGone, b.isGone, long}, callsPerson("1 of its 3 slots have a member that is up, and no new")},
		{"a pause explains that", steps{a.isGone, b.isGone, paused, long}, noConcern},
		{"a new member has just caught up", steps{count(9), long, d.isNew, d.serves}, noConcern},
		{"a member admits nobody", steps{b.lags, long}, callsPerson("the change command of b has not succeeded")},
		{"the others are all there", steps{b.lags, long}, callsPerson("Repair the database")},
		{"another one is off", steps{b.lags, c.isSilent, long}, callsPerson("Switch on or reboot c")},
		{"its disk is full", steps{b.lags, dropsList, long}, callsPerson("b cannot write its list of members, and no new member has caught up for 30m0s. Make room")},
		{"nobody waits for a member that fails", steps{b.lags, b.fails, long}, noConcern},
		{"one successor has run out of time", steps{timesOut(1)}, noConcern},
		{"each successor does", steps{timesOut(2)}, callsPerson("raise bootTimeout")},
		{"more time would not help one that exits", steps{timesOut(2), a.exits}, noConcern},
		{"or does not run", steps{timesOut(2), a.ends}, noConcern},
		{"or is silent", steps{timesOut(1), a.isSilent, soon, func(s *scene) { a.in(s).FailedMachines++ }}, noConcern},
		{"or has caught up", steps{timesOut(2), a.serves, b.isGone}, noConcern},
		{"it has not run out of time", steps{timesOut(2), a.leaves}, noConcern},
		{"a founder copies nothing", steps{neverUp, timesOut(2)}, noConcern},
		{"the next one has caught up", steps{timesOut(2), tick, a.isNew, a.serves}, noConcern},

		{"no disk is left", steps{allAreNew}, waits("have to restore it. If it cannot be restored, set the count to 0, erase the group, and raise the count")},
		{"the founders gather", steps{neverUp, a.isGone}, waits("it has 2 of 3")},
		{"they are all there", steps{neverUp, long}, noConcern},
		{"one of them was taken back", steps{neverUp, a.isAdopted}, callsPerson("cannot be founded")},
		{"it is silent, so it may only be off", steps{neverUp, a.isAdopted, a.isSilent, soon}, callsPerson("Switch on or reboot a")},
		{"that is no matter once the group is up", steps{a.isAdopted}, noConcern},
	})
}

// A condition shows only the first concern, so its advice has to be the one that helps.
func TestWhichConcernComesFirst(t *testing.T) {
	first := func(s *scene) answer {
		concerns := s.ConcernsOfGroup()
		require.NotEmpty(s.t, concerns)
		return answer{concerns[0].Text, concerns[0].NeedsPerson}
	}
	cannotFetch := func(m member) step { return func(s *scene) { m.in(s).says.FailedTransfers = 3 } }
	isDrained := func(m member) step { return all(m.leaves, func(s *scene) { m.in(s).Leave.Requested = true }) }
	isStored := func(s *scene) { s.StoredProgram.Wanted = s.Own.Digest }
	check(t, first, steps{newProgram, isStored}, rows[answer]{
		{"the program may explain a lost majority", steps{b.isGone, c.fails, cannotFetch(c)}, callsPerson("c cannot fetch")},
		{"a stopped member is needed first", steps{a.stops, b.isGone, c.fails, a.isRefused, cannotFetch(c)}, callsPerson("reboot a (vm)")},
		{"two machines have a trouble", steps{cannotFetch(a), cannotFetch(b)}, callsPerson("a cannot fetch")},
		{"the first has been drained", steps{cannotFetch(a), cannotFetch(b), isDrained(a)}, callsPerson("b cannot fetch")},
		{"both have been drained", steps{cannotFetch(a), cannotFetch(b), isDrained(a), isDrained(b)}, callsPerson("a cannot fetch")},
	})
}

// M9, M10
func TestWhatAPersonLearnsAboutAMember(t *testing.T) {
	concern := func(s *scene) answer {
		concern, has := s.ConcernOf(a.in(s).Machine)
		require.Equal(s.t, has, concern.Text != "")
		return answer{concern.Text, concern.NeedsPerson}
	}
	forChange, kept := waits("may be a new program"), waits("It is kept: its disk stays")
	check(t, concern, nil, rows[answer]{
		{"it works", nil, noConcern},
		{"it stops", steps{a.stops}, noConcern},
		{"it cannot leave", steps{a.leaves, b.lags}, waits("It cannot leave: b has not applied")},
		{"it cannot restart", steps{needMoves, b.lags}, waits("has to wait: b has not applied")},
		{"it can restart", steps{needMoves}, noConcern},
		{"it need not restart", steps{needMoves, b.lags, func(s *scene) { a.in(s).Changes = true }}, noConcern},
		{"no move has been seen", steps{b.lags, func(s *scene) { s.List.Needed = "HEAD=new" }}, noConcern},
		{"its silence matters more", steps{needMoves, b.lags, a.isSilent, soon}, waits("at least 5m0s to recover")},
		{"it cannot start", steps{a.isNew, b.lags}, waits("cannot start: b has not applied")},
		{"it can start", steps{a.isNew}, noConcern},
		{"it still boots", steps{a.isNew, a.isSilent, b.lags}, noConcern},
		{"it has just caught up", steps{a.copies, a.serves, func(s *scene) { a.in(s).State = machine.Starting }}, noConcern},
		{"it has started before its group is complete", steps{neverUp, a.starts, b.isGone}, waits("not been up yet")},
		{"it copies", steps{a.copies}, waits("not been up yet")},
		{"its clock runs", steps{a.fails, a.isSuspected, twoMinutes}, waits("at least 3m0s to recover")},
		{"a short tolerance still leaves two minutes", steps{a.fails, func(s *scene) { s.Tolerance = time.Minute }}, waits("at least 2m0s to recover")},
		{"a pause keeps it", steps{a.fails, paused}, waits(group.WhyPaused)},
		{"the majority is lost", steps{a.fails, b.fails}, kept},
		{"the others are too few", steps{a.fails, count(5)}, waits("until 3 other members")},
		{"a needed group is down", steps{a.fails, needIsDown}, waits(`while the group "head"`)},
		{"that does not keep a silent one", steps{a.isSilent, needIsDown, soon}, waits("before it is replaced")},
		{"it has exited with a new spec", steps{a.hasNewSpec, a.fails, a.exits}, waits("replaced at its third exit")},
		{"it has done so three times", steps{a.hasNewSpec, a.fails, a.exitsThrice}, waits("That was its third exit")},
		{"a spec that has worked gets its tolerance", steps{a.fails, a.exitsThrice}, waits("its exits end within 5m0s")},
		{"its group is on trial", steps{a.fails, onTrial}, forChange},
		{"a change explains the outage", steps{changes, a.fails, b.fails}, forChange},
		{"but not for ever", steps{changes, a.fails, b.fails, after(tolerance)}, kept},
		{"and not a silence", steps{changes, a.fails, b.isSilent, soon}, kept},
		{"unless that member has no data", steps{changes, a.fails, b.isNew, b.isSilent}, forChange},
		{"or may yet report to a new process", steps{changes, a.fails, b.isSilent, serviceRestarts}, forChange},
	})
}

// M6. A person who follows this advice erases what is left.
func TestAFreshStartIsAdvisedOnlyWithoutAnyDisk(t *testing.T) {
	isAdvised := func(s *scene) bool {
		return slices.ContainsFunc(s.ConcernsOfGroup(), func(c group.Concern) bool { return strings.Contains(c.Text, "have to restore it") })
	}
	check(t, isAdvised, steps{a.stops, b.isNew, c.isNew}, rows[bool]{
		{"the last member has been let go", nil, true},
		{"it is held again", steps{a.isRefused}, false},
		{"a held machine has no data", steps{a.isNew, a.leaves}, true},
		{"an orphan may have the data", steps{a.isNew, a.hasOrphan(55)}, false},
	})
}

func TestAQuorumWithoutMachinesDoesNotWaitForANeededGroup(t *testing.T) {
	s := &scene{t: t}
	s.play(size(1), neverUp, a.isGone, needIsDown, tick)
	concerns := s.ConcernsOfGroup()
	require.Len(t, concerns, 1)
	require.Contains(t, concerns[0].Text, "waits for its machines")
}

// M6. A command that starts after a reboot may not found a database, so no program or restart can help these founders.
func TestFoundersThatHaveRebootedAreToldToStartAfresh(t *testing.T) {
	advice := func(s *scene) answer {
		blame := group.Concern{Text: "the program fails", NeedsPerson: true, Reason: condition.ProgramFails}
		first := s.AddAdvice([]group.Concern{blame})[0]
		return answer{first.Text, first.NeedsPerson}
	}
	reboots := func(m member) step { return func(s *scene) { m.in(s).says.BootID = "second" } }
	wasOff := func(m member) step { return all(reboots(m), m.leavesAs(lifecycle.Lost)) }
	startAfresh, blamesProgram := callsPerson("erase the group, and raise the count"), callsPerson("the program fails")
	check(t, advice, steps{neverUp, newProgram, onTrial, a.starts, b.starts, c.starts, tick}, rows[answer]{
		{"all were off", steps{wasOff(a), wasOff(b), wasOff(c)}, startAfresh},
		{"the rest is no majority", steps{wasOff(a), reboots(b)}, startAfresh},
		{"a majority can still found", steps{wasOff(a)}, blamesProgram},
		{"a drain can still replace them", steps{reboots(a), reboots(b), reboots(c)}, blamesProgram},
		{"one has served", steps{wasOff(a), wasOff(b), c.serves}, blamesProgram},
		{"a silent one may have served", steps{wasOff(a), wasOff(b), c.isSilent, soon}, blamesProgram},
	})
}
