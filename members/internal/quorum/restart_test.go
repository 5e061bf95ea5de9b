package quorum_test

import (
	"strings"
	"testing"
)

// needMoves gives a needed group other addresses than those with which the commands run.
func needMoves(s *scene) {
	for _, m := range s.Machines {
		m.Listing.RunWith("HEAD=old")
	}
	s.List.Needed = "HEAD=new"
}

// M3
func TestMembersRestartOneAtATimeForNewAddresses(t *testing.T) {
	const runs, isHeld, restarts = "run list", "wait list", "run list-restart"
	order := func(s *scene) string {
		order, version := s.GateRestart(a.in(s).Machine)
		return strings.TrimSpace(string(order) + " " + strings.Replace(version, s.List.Version, "list", 1))
	}
	isAnswered := func(m member) step {
		return func(s *scene) {
			tick(s)
			_, m.in(s).says.Have = s.GateRestart(m.in(s).Machine)
		}
	}
	answerIsLost := func(s *scene) { a.in(s).says.Have = "" }
	changeCommand := func(s *scene) { a.in(s).Changes = true }
	check(t, order, steps{needMoves}, rows[string]{
		{"all others are steady", nil, restarts},
		{"one lacks the list", steps{b.lags}, isHeld},
		{"one is about to leave", steps{b.getsTurn}, isHeld},
		{"it is about to leave itself", steps{a.getsTurn}, restarts},
		{"one has not reported since its permit", steps{isAnswered(b), b.isSilent}, isHeld},
		{"its own permit has arrived", steps{isAnswered(a)}, runs},
		{"a lost permit is judged anew", steps{isAnswered(a), answerIsLost, b.fails}, isHeld},
		{"a failing member is not missed", steps{b.lags, a.fails, soon}, restarts},
		{"nor is one that has never served", steps{b.lags, a.isNew, a.starts}, restarts},
		{"a change command needs no restart", steps{b.lags, changeCommand}, runs},
		{"it has started with the new addresses", steps{b.lags, a.ends, isAnswered(a), a.serves}, runs},
		{"it keeps its list while a member lacks its address", steps{b.awaitsAddress}, "wait"},
		{"it may start with that list", steps{b.awaitsAddress, a.ends}, "run"},
		{"that list may have other addresses", steps{a.ends, isAnswered(a), b.awaitsAddress, isAnswered(a), a.serves, b.isGone}, isHeld},
	})
}
