// This file keeps what the reports of all machines show about the network of the service.

package hearing

import (
	"cmp"
	"time"
)

// These are numbers of units. A unit is the interval of the reports, but at most ten seconds, which the times assume.
const (
	steadyAfter = 12 // 2 min
	provenAfter = 30 // 5 min: a fault may reach one machine that much later than another, as through a cache of DNS
)

const (
	// minUnit keeps a busy host from looking like an outage to a test with a very short interval.
	minUnit = 500 * time.Millisecond
	maxUnit = 10 * time.Second

	// longestGap is the longest interval of package phonehome, plus the time of a slow request.
	longestGap = 40 * time.Second
)

// A Report is a request of a machine with the right credential.
type Report struct {
	Run       Run
	RentedAt  time.Time // zero unless this process has rented the machine
	IsWitness bool
}

// A streak is a series of reports without a gap.
type streak struct{ firstAt, lastAt time.Time }

// evidence has the streaks of a service, and what they have proved.
type evidence struct {
	interval time.Duration // the longest of any backend, or 0 if none listens

	service streak // of the machines that count as evidence
	witness streak
	runs    map[Run]streak // without the witness

	// holds has the first and the last survey at which each cluster was found to await its reports.
	holds map[Run]streak

	// mostFellAt is since when most clusters have been silent, or zero.
	mostFellAt time.Time

	// awaitsLateReturns is true in a long outage. Its end reaches the machines as unevenly as its beginning did, and by
	// then they have no tolerance left.
	awaitsLateReturns bool

	// A machine whose trouble began before provenAt is at fault itself. If it began before witnessedAt, a new machine has
	// shown that too.
	provenAt    time.Time
	witnessedAt time.Time
}

func newEvidence() evidence {
	return evidence{runs: make(map[Run]streak), holds: make(map[Run]streak)}
}

func (e *evidence) unit() time.Duration {
	return min(max(cmp.Or(e.interval, maxUnit), minUnit), maxUnit)
}

// gap returns the longest time between two reports over a network that works.
func (e *evidence) gap() time.Duration { return min(3*max(e.interval, minUnit), longestGap) }

func (e *evidence) isRecent(at, now time.Time) bool { return now.Sub(at) < e.gap() }

// hasLasted reports whether s goes on, and has done so for a number of units.
func (e *evidence) hasLasted(s streak, units time.Duration, now time.Time) bool {
	return e.isRecent(s.lastAt, now) && s.lastAt.Sub(s.firstAt) >= units*e.unit()
}

func (e *evidence) isSteady(s streak, now time.Time) bool { return e.hasLasted(s, steadyAfter, now) }

// isProof reports whether s counts against the machines that are silent.
func (e *evidence) isProof(s streak, now time.Time) bool {
	if e.awaitsLateReturns {
		return e.hasLasted(s, provenAfter, now)
	}
	return e.isSteady(s, now)
}

// extend returns s after a report at the time now.
func (e *evidence) extend(s streak, now time.Time) streak {
	if !e.isRecent(s.lastAt, now) {
		s.firstAt = now
	}
	s.lastAt = now
	return s
}

func (e *evidence) record(r Report, now time.Time) {
	if r.IsWitness {
		e.witness = e.extend(e.witness, now)
	} else {
		e.runs[r.Run] = e.extend(e.runs[r.Run], now)
	}
	if !r.IsWitness && r.RentedAt.Before(e.mostFellAt) {
		return
	}
	e.service = e.extend(e.service, now)
	proved := now.Add(-provenAfter * e.unit())
	if e.isProof(e.service, now) {
		e.provenAt = proved
	}
	if e.isProof(e.witness, now) {
		e.witnessedAt = proved
	}
}

func (e *evidence) forget(run Run) {
	delete(e.runs, run)
	delete(e.holds, run)
}

func (e *evidence) noteHold(run Run, now time.Time) {
	e.holds[run] = streak{firstAt: cmp.Or(e.holds[run].firstAt, now), lastAt: now}
}

// awaitsRun reports whether a cluster awaits its reports, or has done so until just now. One report ends the holds of all
// clusters, but a corrected address may reach the other machines minutes later.
func (e *evidence) awaitsRun(run Run, now time.Time) bool {
	hold, wasHeld := e.holds[run]
	return wasHeld && now.Sub(hold.lastAt) <= min(hold.lastAt.Sub(hold.firstAt), provenAfter*e.unit())
}

func (e *evidence) hearsRun(run Run, now time.Time) bool { return e.isRecent(e.runs[run].lastAt, now) }

// countVotes records whether most clusters are silent, given the number of the silent ones. A large cluster counts no
// more than a small one, so that the firewall of one customer delays no repair of another.
func (e *evidence) countVotes(silent int, now time.Time) {
	reporting := 0
	for run := range e.runs {
		if e.hearsRun(run, now) {
			reporting++
		}
	}
	switch {
	case silent < many || silent <= reporting:
		e.mostFellAt = time.Time{}
	case e.mostFellAt.IsZero():
		e.mostFellAt = now
		if reporting > 0 {
			e.service = streak{} // It is that of the few which get through.
		}
	}
}

// hasLastingRun reports whether some cluster has been getting through for a while. One that has only just begun to may
// merely be the first after the end of an outage.
func (e *evidence) hasLastingRun(now time.Time) bool {
	for _, s := range e.runs {
		if e.hasLasted(s, provenAfter, now) {
			return true
		}
	}
	return false
}
