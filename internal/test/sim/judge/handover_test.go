//go:build proof

// This file simulates a database in which each member has data of its own, and hands it over before it leaves.

package judge

import (
	"slices"
	"time"
)

// A shard is data that is on exactly one disk. Its value is its name.
type shard int

const shardsPerMember = 3

// These are counted in verdict.seen.
const (
	goodHandOver    incident = "hand-over that succeeds"
	failedHandOver  incident = "hand-over that fails"
	crashedHandOver incident = "hand-over that crashes its command"
	movedShard      incident = "shard that arrives on another disk"
	newShard        incident = "shard that is created"
)

// A handOverTry is one run of the leave command.
type handOverTry struct {
	from   *command // which has to run all the time
	endsAt time.Duration
}

// followTurn runs the leave command while it is this member's turn.
func (w *world) followTurn(m *machine) {
	if !m.model.BeginHandover() {
		return
	}
	w.logf("%v begins its hand-over", m)
	m.try = &handOverTry{from: m.command, endsAt: w.now + m.between(time.Second, longestHandOver)}
	w.judgeBesideHandOver(m, "begins its hand-over")
	if w.switchesOver() {
		w.fence(m)
	} else {
		w.moveShard(m, m.try)
	}
}

// finishHandOver notes the result of a leave command that has ended.
func (w *world) finishHandOver(m *machine) {
	if m.try == nil || w.now < m.try.endsAt {
		return
	}
	result := w.handOver(m)
	w.logf("%v: a %s", m, result)
	w.verdict.seen[result]++
	m.model.FinishHandover(result == goodHandOver)
	m.try = nil
}

// moveShard is one step of the leave command. It sends a shard to a member that its list calls up. The shard arrives some time
// later if both databases still run, whatever the service has told the receiver since.
func (w *world) moveShard(m *machine, try *handOverTry) {
	takers := slices.DeleteFunc(w.listedAsUp(m), func(other *machine) bool { return other == m || !w.votes(other) })
	if len(m.shards) == 0 || len(takers) == 0 {
		return
	}
	moving := m.shards[0]
	taker := takers[int(moving)%len(takers)]
	w.inThisBoot(m, (try.endsAt-w.now-time.Millisecond)/time.Duration(len(m.shards)), func() {
		if w.canSend(m, try) && w.votes(taker) {
			w.logf("shard %d moves from %v to %v", moving, m, taker)
			w.verdict.seen[movedShard]++
			m.shards, taker.shards = m.shards[1:], append(taker.shards, moving)
			w.moveShard(m, try)
		}
	})
}

func (w *world) canSend(m *machine, try *handOverTry) bool {
	isTroubled := w.during(failingHandOvers) || w.during(crashingHandOvers)
	return !isTroubled && m.command == try.from && w.commandRuns(m)
}

// handOver is the end of the leave command, which succeeds if no shard is left.
func (w *world) handOver(m *machine) incident {
	switch {
	case w.during(crashingHandOvers) && w.crashCommand(m):
		return crashedHandOver
	case !w.canSend(m, m.try), len(m.shards) > 0, w.switchesOver() && !w.promoteHeir(m):
		return failedHandOver
	}
	return goodHandOver
}

// fillShards creates shards on a member that serves and has few. A leave command stops that until the service takes its turn
// back, and the member then has to hand over again.
func (w *world) fillShards(m *machine) {
	serves := m.group.handsOver && m.hasServed() && w.votes(m)
	isClosed := m.model.HasTurn() || m.try != nil || m.leaving
	for serves && !isClosed && len(m.shards) < shardsPerMember {
		w.verdict.seen[newShard]++
		m.shards = append(m.shards, shard(w.verdict.seen[newShard]))
	}
}

// shrinkBesideFailure lets two members of five leave, and makes the second fail some checks while the first hands over.
func (w *world) shrinkBesideFailure(s step) bool {
	g := w.quorum()
	if g == nil || !g.handsOver || g.spec.Count != 5 {
		return false
	}
	g.spec.Count = 3
	w.reshaped(g)
	w.after(15*time.Second, func() {
		for _, m := range g.rented {
			if !m.desired() && m.try == nil {
				w.hangCommand(m, step{lasts: time.Duration(15+s.pick%30) * time.Second})
			}
		}
	})
	return true
}

// troubleHandOvers drains a quorum while its hand-overs go wrong.
func troubleHandOvers(how spell) func(*world, step) bool {
	return func(w *world, s step) bool {
		g := w.quorum()
		return g != nil && g.handsOver && begin(how)(w, s) && w.retireAll(g, s)
	}
}
