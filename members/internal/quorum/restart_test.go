package quorum_test

import (
	"strings"
	"testing"
	"time"

	"github.com/swactor/provisioning/members/internal/machine"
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

// M3
func TestWhyACheckFailsDecidesWhetherMembersRestartTogether(t *testing.T) {
	allFail := all(a.fails, b.fails, c.fails)
	needIsUp := func(s *scene) { s.Missing, s.NeedIsDown = "", false }
	hasHead := func(s *scene) { needMoves(s); s.List.Needed = "HEAD=old" }
	newHead := func(s *scene) { needIsUp(s); s.List.Needed = "HEAD=new" }
	restarting := func(s *scene) (n int) {
		for _, m := range s.Machines {
			if order, _ := s.GateRestart(m); order == machine.OrderRun {
				n++
			}
		}
		return n
	}
	const halfMinute = 30 * time.Second
	check(t, restarting, steps{hasHead}, rows[int]{
		{"they fail since the head went", steps{needIsDown, allFail, twoMinutes, newHead, soon}, 3},
		{"they fail before its silence shows", steps{allFail, justBefore(halfMinute), needIsDown, twoMinutes, newHead, soon}, 3},
		{"they had failed for longer", steps{allFail, after(halfMinute), needIsDown, twoMinutes, newHead, soon}, 1},
		{"a new process knows that", steps{allFail, after(halfMinute), needIsDown, serviceRestarts, newHead, soon, soon}, 1},
		{"they fail only after a while without it", steps{needIsDown, twoMinutes, allFail, soon, newHead, soon}, 3},
		{"they have passed to the end of its outage", steps{needIsDown, after(halfMinute), newHead, allFail, soon}, 1},
		{"that outage was too short to show anything", steps{needIsDown, justBefore(halfMinute), newHead, allFail, soon}, 3},
		{"that was an earlier outage", steps{needIsDown, twoMinutes, needIsUp, soon, newHead, allFail, soon}, 3},
	})
}
