package quorum_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

// M10
func TestAnAccidentErasesNothingEarly(t *testing.T) {
	isSurplus := func(s *scene) { a.in(s).Desired = false }
	wasSurplus := all(a.isSuspected, a.fails, a.leavesAs(lifecycle.Undesired))
	powerCut := all(a.isLost, b.isSilent, c.isSilent, soon, after(2*tolerance))
	check(t, a.mayLeave, nil, rows[answer]{
		{"it has its tolerance", steps{a.isLost, after(time.Minute)}, waits("4m0s more to recover")},
		{"so it has if no suspicion came first", steps{a.isSilent, a.leavesAs(lifecycle.Lost), twoMinutes}, waits("3m0s more to recover")},
		{"its time is over", steps{a.isLost, after(tolerance)}, goes},
		{"a long silence needs no person", steps{a.isLost, after(group.Patience)}, goes},
		{"all disks stay in a power cut", steps{powerCut}, waits("until 2 other members are healthy")},
		{"the clock stood still meanwhile", steps{powerCut, b.reports, c.reports, twoMinutes}, waits("2m48s more to recover")},
		{"the others may wait for a successor that still copies", steps{a.copies, a.leaves, b.fails}, waits("its disk stays")},
		{"they do not know one that has never started", steps{a.isNew, a.leaves, b.fails}, goes},
		{"a pause keeps a member whose time is over", steps{a.isLost, after(tolerance), paused}, waits(group.WhyPaused)},
		{"a pause does not hold a drain without a fault", steps{a.leaves, paused}, goes},
		{"it has recovered", steps{a.isLost, after(tolerance), a.serves}, waits("about to be taken back")},
		{"the controller has not taken it back", steps{a.isLost, a.serves, after(group.SteadyTime)}, goes},
		{"a short recovery does not keep it", steps{a.isLost, a.serves, tick, a.fails, after(tolerance)}, goes},
		{"a new program may be at fault", steps{a.isLost, after(tolerance), onTrial, a.reports, a.fails}, waits("a new program")},
		{"that program works on it", steps{a.isLost, onTrial, a.serves, after(group.SteadyTime)}, goes},
		{"it has to leave anyway", steps{a.isSuspected, a.fails, a.leaves}, goes},
		{"its slot is wanted again", steps{wasSurplus}, waits("more to recover")},
		{"its slot is not wanted", steps{wasSurplus, isSurplus}, goes},
	})
}

// M10
func TestAQuorumOfTwoSparesNoMember(t *testing.T) {
	check(t, a.mayLeave, steps{size(2), a.leaves}, rows[answer]{
		{"it works", nil, callsPerson("Take the change back, or")},
		{"a person has drained it", steps{func(s *scene) { a.in(s).Leave.Requested = true }}, callsPerson("with a retry")},
		{"it may have had SIGTERM", steps{count(0), a.isLetGo, count(2)}, callsPerson("after a reboot")},
		{"it is off", steps{a.isSilent, soon}, callsPerson("Switch it on")},
		{"it seems deleted", steps{a.isSilent, a.isUnlisted, soon}, callsPerson("no longer lists it")},
		{"it fails", steps{a.fails}, callsPerson("Repair it")},
		{"it may recover with a needed group", steps{a.fails, needIsDown}, waits("Repair it")},
		{"it has never been healthy", steps{a.copies, a.leaves}, goes},
	})
}

// M10
func TestASmallQuorumCallsNobodyWhileAMemberMayBeTakenBack(t *testing.T) {
	check(t, a.mayLeave, steps{size(2), a.isLost, after(tolerance), a.serves}, rows[answer]{
		{"its backend may still be waiting for a report", steps{after(55 * time.Second)}, waits("about to be taken back")},
		{"the controller has not taken it back", steps{after(time.Minute)}, callsPerson("It serves on")},
	})
}

// mayDestroy asks about a machine that is no member.
func mayDestroy(key provisioning.ExternalKey) func(*scene) answer {
	return func(s *scene) answer {
		why := s.WhyKeepStranger(key)
		for _, concern := range s.ConcernsOfGroup() {
			if why != "" && strings.HasSuffix(concern.Text, why) {
				return answer{why, concern.NeedsPerson}
			}
		}
		return waits(why)
	}
}

// M7, M12, M16. Of the members, only a is older than the orphan.
func TestAnOrphanStaysUntilAnOlderMemberVouches(t *testing.T) {
	onlyCopy := callsPerson("a forgotten machine of b may have the only copy")
	listMayLag := func(s *scene) { s.Unconfirmed = s.Orphans }
	check(t, mayDestroy(b.key(15)), steps{b.hasOrphan(15)}, rows[answer]{
		{"all members are steady", nil, goes},
		{"one lacks the list", steps{c.lags}, waits("c has not applied")},
		{"later members may be an empty cluster", steps{a.isNew, a.serves, twoMinutes}, onlyCopy},
		{"the same attempt is no older", steps{a.rents(15), a.serves, twoMinutes}, onlyCopy},
		{"the older member was forgotten too", steps{a.isAdopted}, onlyCopy},
		{"the records may be wrong", steps{oldStore}, onlyCopy},
		{"it has not handed over", steps{leaveCommand}, callsPerson("cannot run the leave command")},
		{"it may not exist", steps{listMayLag}, waits("further lists")},
		{"the group is retained", steps{retained}, waits("put the group back")},
		{"the whole group goes", steps{count(0), a.isGone}, goes},
		{"a person chooses between two of one slot", steps{b.hasOrphan(16), b.isNew, c.isNew}, callsPerson("give up all but one")},
		{"that choice is about another slot", steps{c.hasOrphan(16), c.hasOrphan(17), a.isNew, b.isNew, c.isNew}, onlyCopy},
		{"that choice would bring neither back", steps{b.hasOrphan(16), a.isNew}, onlyCopy},
		{"the quorum needs neither", steps{b.hasOrphan(16), b.isNew, c.rents(11), c.serves}, waits("b is not healthy")},
	})
}

// M10. The store may be a backup from before the machine got its address.
func TestAMachineWithoutAnAddressMayBeAMember(t *testing.T) {
	key := a.key(a.attempt())
	unlocated := func(s *scene) {
		s.play(a.isGone, serviceRestarts)
		s.Unlocated = []machine.Node{{Entry: machine.Entry{Key: key}}}
	}
	isOff := func(s *scene) { s.Unlocated[0].Doubt.Reason = "stopped" }
	isLost := func(s *scene) { s.Unlocated[0].Leave.Why = lifecycle.Lost }
	check(t, mayDestroy(key), nil, rows[answer]{
		{"a steady majority has the data", steps{unlocated, isOff, b.lags, twoMinutes}, goes},
		{"that majority is not steady yet", steps{unlocated, isOff}, waits("is off")},
		{"it is off, and there is no majority", steps{unlocated, isOff, b.fails, twoMinutes}, callsPerson("is off")},
		{"it is lost, and there is no majority", steps{unlocated, isLost, b.fails, twoMinutes}, callsPerson("is off")},
		{"it may have data of its own", steps{unlocated, isOff, leaveCommand, twoMinutes}, callsPerson("is off")},
		{"the records may be wrong", steps{unlocated, oldStore, twoMinutes}, waits("store may be older")},
		{"no list has shown whether it is off", steps{unlocated, b.fails}, waits("has to show first")},
		{"it is on, so it has never had an address", steps{unlocated, b.fails, twoMinutes}, goes},
		{"a founder of its age has never started", steps{neverUp, unlocated, isOff}, goes},
		{"no founder says so", steps{neverUp, unlocated, isOff, b.isSilent, c.isSilent}, callsPerson("is off")},
		{"a successor that has never started proves nothing", steps{b.isNew, unlocated, isOff}, callsPerson("is off")},
	})
}

// M19
func TestAPlannedLeaveWaitsForWorkers(t *testing.T) {
	needed := func(s *scene) { s.Needed = true }
	ends := func(s *scene) { s.Ends = true }
	notice := func(s *scene) { a.in(s).Leave.LeaseEndsAt = time.Unix(1, 0) }
	check(t, func(s *scene) bool { return s.Retires(a.in(s).Machine) }, steps{a.leaves}, rows[bool]{
		{"it works, and can wait", steps{needed}, true},
		{"nobody needs it", nil, false},
		{"it does not work", steps{needed, a.fails}, false},
		{"it has failed", steps{needed, a.leavesAs(lifecycle.Failed)}, false},
		{"its provider does not wait", steps{needed, notice}, false},
		{"the whole group waits instead", steps{needed, ends}, false},
	})
	s := &scene{t: t}
	s.play(size(3), needed)
	require.False(t, s.IsHead(), "the machines of a head leave without turns")
}
