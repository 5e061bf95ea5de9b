//go:build proof

// This file simulates a database in which each member has data of its own, and hands it over before it leaves.

package judge

import (
	"slices"
	"time"
)

// These are counted in verdict.seen.
const (
	goodHandOver    incident = "hand-over that succeeds"
	failedHandOver  incident = "hand-over that fails"
	crashedHandOver incident = "hand-over that crashes its command"
)

// A handOverState is what the script reports about the leave command.
type handOverState string

const (
	handOverIdle    handOverState = "idle"
	handOverRunning handOverState = "running"
	handOverFailed  handOverState = "failed"
	handOverDone    handOverState = "done"
)

// A handOverTry is one run of the leave command.
type handOverTry struct {
	from        *command // which has to run all the time
	endsAt      time.Duration
	isOvertaken bool // the turn in which it was started has ended
}

// followTurn runs the leave command while it is this member's turn.
func (w *world) followTurn(m *machine) {
	switch {
	case m.told["swactor_leave"] == "":
		if m.try != nil {
			m.try.isOvertaken = true
		}
		if m.handOver == handOverDone {
			m.handOver = handOverIdle
		}
	case m.command != nil && m.try == nil && m.handOver != handOverDone:
		w.logf("%v begins its hand-over", m)
		m.try = &handOverTry{from: m.command, endsAt: w.now + m.between(time.Second, longestHandOver)}
		if m.handOver != handOverFailed {
			m.handOver = handOverRunning
		}
	}
}

// finishHandOver notes the result of a leave command that has ended.
func (w *world) finishHandOver(m *machine) {
	if m.try == nil || w.now < m.try.endsAt {
		return
	}
	result := w.handOver(m)
	w.logf("%v: a %s", m, result)
	switch w.verdict.seen[result]++; {
	case result != goodHandOver:
		m.handOver = handOverFailed
	case m.try.isOvertaken:
		m.handOver = handOverIdle
	default:
		m.handOver = handOverDone
	}
	m.try = nil
}

// handOver is the leave command. It moves the data of a member, if another one can take it.
func (w *world) handOver(m *machine) incident {
	takes := func(other *machine) bool { return other != m && w.votes(other) }
	switch {
	case w.during(crashingHandOvers) && w.crashCommand(m):
		return crashedHandOver
	case w.during(failingHandOvers), m.command != m.try.from, !w.commandRuns(m):
		return failedHandOver
	case m.hasShard && !slices.ContainsFunc(m.database.voters, takes):
		return failedHandOver
	}
	m.hasShard = false
	return goodHandOver
}

// rebalance gives data to a member that serves, unless the service has told it that its turn has come. So one
// whose turn was taken back has to hand over again.
func (w *world) rebalance(m *machine) {
	if m.group.handsOver && m.hasServed && w.votes(m) && m.told["swactor_leave"] == "" && m.try == nil && !m.leaving {
		m.hasShard = true
	}
}

// troubleHandOvers drains a quorum while its hand-overs go wrong.
func troubleHandOvers(how spell) func(*world, step) bool {
	return func(w *world, s step) bool {
		g := w.quorum()
		return g != nil && g.handsOver && begin(how)(w, s) && w.retireAll(g, s)
	}
}
