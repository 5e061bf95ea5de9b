package quorum_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/internal/supervise/membership"
	"github.com/swactor/provisioning/members/internal/machine"
)

// M10
func TestWhoCountsForTheMajority(t *testing.T) {
	type majority = membership.Majority
	check(t, func(s *scene) majority { return *s.OutlineMajority() }, nil, rows[majority]{
		{"two of three are enough", steps{a.fails}, majority{State: membership.Held, Up: 2, Size: 3, Least: 2}},
		{"two of four are not", steps{size(4), a.fails, b.fails}, majority{State: membership.Lost, Up: 2, Size: 4, Least: 3}},
		{"a member that has been let go does not count", steps{a.isLetGo}, majority{State: membership.Held, Up: 2, Size: 3, Least: 2}},
		{"a passed check counts before the record has it", steps{func(s *scene) { a.in(s).State = machine.Suspected }},
			majority{State: membership.Held, Up: 3, Size: 3, Least: 2}},
		{"a new process goes by the record", steps{a.isSilent, serviceRestarts}, majority{State: membership.Held, Up: 3, Size: 3, Least: 2}},
		{"the database may still count those that are gone", steps{a.copies, b.isGone}, majority{State: membership.Doubtful, Up: 1, Size: 3, Least: 2}},
		{"no disk is left", steps{a.isNew, b.isNew, c.isNew}, majority{State: membership.Lost, Size: 3, Least: 2}},
		{"it has never been up", steps{neverUp}, majority{State: membership.Founding, Size: 3, Least: 2}},
	})
}

// M20
func TestWhichMembersAreStoredAsFaulty(t *testing.T) {
	check(t, func(s *scene) bool { return s.IsFaulty(a.in(s).Machine) }, nil, rows[bool]{
		{"it fails a check that a majority passes", steps{a.fails, twoMinutes}, true},
		{"the others may fail it in a moment", steps{a.fails, soon}, false},
		{"most fail it", steps{a.fails, b.fails, twoMinutes}, false},
		{"it may pass in silence", steps{a.fails, tick, a.isSilent, twoMinutes}, false},
		{"it still copies", steps{a.copies, twoMinutes}, false},
	})
}

// M3
func TestASilenceOfAllIsBlamedOnTheNetwork(t *testing.T) {
	cut := all(a.isSilent, b.isSilent, c.isSilent)
	check(t, func(s *scene) bool { return s.ListensSince == s.Now }, nil, rows[bool]{
		{"the keeper listens anew after it", steps{cut, after(18 * time.Second), a.reports}, true},
		{"a short one changes nothing", steps{cut, after(17 * time.Second), a.reports}, false},
	})
}

func TestAQuorumIsNotIdleWhileItWaits(t *testing.T) {
	check(t, func(s *scene) bool { return s.IsIdle() }, nil, rows[bool]{
		{"all members work", nil, true},
		{"one fails", steps{a.fails}, false},
		{"one lacks its address", steps{a.awaitsAddress}, false},
		{"they have yet to restart", steps{needMoves}, false},
	})
}

func TestTheEndOfAShortfallNeedsALook(t *testing.T) {
	s := &scene{t: t}
	s.play(size(3), a.lags, tick)
	a.in(s).says.Applied = s.List.Version
	s.Hear(a.in(s).Machine, a.in(s).says)
	require.False(t, s.IsIdle(), "its clock would run on")
	s.Look()
	require.True(t, s.IsIdle())
}
