// This file follows one slot: its node, its work, and for how long it has been that way.

package sizing

import (
	"time"

	"github.com/swactor/provisioning/internal/scaling/reserve"
)

// overdueAfter is how long a create, a drain or a cleanup may go without an answer.
const overdueAfter = 5 * time.Minute

// moment is a time in the driver's clock and in the active time. Limits on a call or a boot use the latter. The
// controller makes no call while its store fails, so each boot would otherwise seem late and each call overdue,
// and the jobs would get second machines once it works again.
type moment struct {
	time.Time
	active time.Duration
}

// since returns the active time that has passed.
func (m moment) since(earlier moment) time.Duration { return m.active - earlier.active }

// Load is the work of a machine. The zero value is a slot that has no machine for jobs.
type Load struct {
	Jobs      int
	Free      int       // places without a job
	Spent     bool      // it gets no other job, even if it has free places
	Last      bool      // its jobs are its last, so a rollout takes no place from the group with it
	IdleSince time.Time // when its last job ended, or when it got ready
	// Keep says that the machine is not spare, although it has no known job. With free places it
	// is about to take jobs. Without any, it may have one.
	Keep bool
	// Unused says that the machine has never had a job, so the reserve may take it at once. MayStop says
	// that it could be stopped now, once it has no job.
	Unused, MayStop bool
	// Yields says that the machine is of no use to the waiting jobs, and goes if they need its place; see useless.go.
	// YieldsToWarm says that this has lasted for longer than the controller waits in an outage.
	Yields, YieldsToWarm bool
}

func (l *Load) mayWork() bool { return l.Jobs > 0 || l.Keep && l.Free == 0 }

// isUnusable reports whether an open machine is idle, and the waiting jobs cannot use it.
func (l *Load) isUnusable() bool {
	return l.Jobs == 0 && l.Free == 0 && !l.Keep && !l.IdleSince.IsZero()
}

// slot is a slot that is desired or has a node.
type slot struct {
	Node
	Load
	index int

	beganAt     time.Time // when its attempt was first seen
	silentSince moment    // since then it has had neither an answer nor a job
	overdue     bool
	bareSince   time.Time // since then it has had no machine and no first create; zero if it has
	hadRoom     bool      // its last machine had a free place
	startedAt   time.Time // when its machine came back from the reserve, or zero
	awaitsStop  bool      // its last stop was postponed

	createWatch
	bootWatch
	tryRecord

	counted tally // its part of Group.total
}

// see takes the latest state of the node.
func (s *slot) see(n Node, now moment) {
	if n.key != s.key {
		s.beganAt = now.Time
	}
	stillSilent := n.isUnanswered() && s.isUnanswered() && n.key == s.key && n.standing.Unanswered.Equal(s.standing.Unanswered) && !s.mayWork()
	if !stillSilent {
		s.silentSince = now
	}
	// The next call of a drain may be far off, so it takes a failed one to show silence.
	s.overdue = now.since(s.silentSince) >= overdueAfter && (n.state != draining || n.failedAt.After(s.silentSince.Time))
	switch {
	case n.rented || n.firstCall:
		s.bareSince = time.Time{}
	case s.bareSince.IsZero():
		s.bareSince = now.Time
	}
	// In an outage the controller judges all suspicions at once, including the newest.
	if !n.toleratedUntil.IsZero() && !now.Before(n.toleratedUntil) {
		n.tolerated, n.condemned = false, true
	}
	s.note(&n)
	s.Node = n
}

// setLoad does not count the places of a failed agent as room, because they only stand for its successor. The
// exception is a slot that holds turns back; see [Group.MayLoseWorkers].
func (s *slot) setLoad(load Load, holdsTurns bool) {
	if s.Load = load; load != (Load{}) {
		s.hadRoom = load.Free > 0 && (holdsTurns || !s.ended || !load.Keep)
	}
}

// use returns what the slot is good for, given its work.
func (s *slot) use() state {
	switch {
	case s.state == starting && s.Jobs > 0: // its first DrainNode is about to come
		return draining
	case s.state == draining && s.ended && s.Keep && s.Free > 0 && !s.overdue: // or another slot would escape its restart delay
		return starting
	case s.state == starting && (s.overdue || s.missing || s.late):
		return doubtful
	case (s.Spent || s.power.State == reserve.Broken) && (s.state == open || s.condemned):
		return spent
	}
	return s.state
}

// isEmpty reports whether the slot has no machine that is worth keeping for IdleTime.
//
// A new slot has no machine for a moment, so it is empty only after a sweep. A slot whose last
// machine had room stands for that spare machine. If it went at once, a rollout would discard
// one idle machine after the other, and never learn whether the new spec boots.
func (s *slot) isEmpty(now time.Time) bool {
	bare := !s.bareSince.IsZero() && now.Sub(s.bareSince) >= SweepInterval
	return s.condemned || (s.ended || bare) && !s.hadRoom
}
