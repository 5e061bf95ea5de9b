// Package exits decides whether a machine is to blame for a command that keeps exiting, although its spec has worked.
// trial.go has the rule for a spec that has not. The keeper of package members and the scaler of package agents share it. It is pure.
//
// A command exits if the disk of its machine is full, but also if a database outside the cluster is down. A new machine
// cures the first, whereas the second would cost a group all its machines within a minute. The other machines show
// which of the two it is:
//
//  1. No machine goes before its command has kept exiting for the tolerance of its group.
//  2. A machine goes once its command has exited three times while it worked elsewhere. That means on at least half of
//     the other machines, because a single one may just have kept an old connection, or for 15 minutes on a machine
//     that was rented after a test.
//  3. Otherwise one machine is replaced as a test, because all of them may have the same fault. If its successor fails
//     too, that successor is replaced once an hour, and the others stay.
//
// A command that has kept exiting counts as working again only after 15 minutes without an exit. So neither a command
// that runs for a while between its exits, nor the first machine to recover from an outage, condemns another machine.
package exits

import (
	"slices"
	"time"

	"github.com/swactor/provisioning"
)

const (
	// A command keeps exiting once it has exited Limit times within Window.
	Limit  = 3
	Window = 30 * time.Minute
	// ProofTime is the longest average gap between such exits, so a command that lasts longer has stopped exiting.
	ProofTime = Window / (Limit - 1)

	// steadyTime is how long any other command has to be healthy before it counts as working.
	steadyTime  = 2 * time.Minute
	retestAfter = time.Hour
)

// series counts exits up to the limit.
type series struct {
	at     []time.Time // at most Limit
	lastAt time.Time
}

func (s *series) add(now time.Time) {
	s.expire(now)
	s.lastAt = now
	if !s.hasLimit() {
		s.at = slices.DeleteFunc(s.at, func(at time.Time) bool { return now.Sub(at) > Window })
		s.at = append(s.at, now)
	}
}

func (s *series) expire(now time.Time) {
	if s.hasLimit() && now.Sub(s.lastAt) >= ProofTime {
		*s = series{}
	}
}

func (s *series) hasLimit() bool { return len(s.at) == Limit }

// hasLasted reports whether there was an exit at least that long after the limit was reached.
func (s *series) hasLasted(d time.Duration) bool {
	return s.hasLimit() && s.lastAt.Sub(s.at[Limit-1]) >= d
}

// postpone lets the time since the limit begin anew.
func (s *series) postpone(now time.Time) {
	if s.hasLimit() {
		s.at[Limit-1] = now
	}
}

// Record has the exits of one machine. The zero value has none.
type Record struct {
	all      series
	own      series        // those since the command has worked elsewhere
	lastGap  time.Duration // between the last two exits
	isNews   bool          // the last exit has not been judged
	isShared bool

	spell      spell
	wasExcused bool // an earlier spell has used the excuse of trial.go
}

// Add notes an exit. Leave out one that has a known excuse.
func (r *Record) Add(now time.Time) {
	r.lastGap = min(now.Sub(r.all.lastAt), ProofTime)
	r.all.add(now)
	r.own.add(now)
	r.isNews = true
	r.addToSpell(now)
}

// KeepsExiting reports whether the command has reached the limit, and has not lasted for ProofTime since.
func (r *Record) KeepsExiting() bool { return r.all.hasLimit() }

// Since returns the time of the first exit that counts. Call it only if KeepsExiting holds.
func (r *Record) Since() time.Time { return r.all.at[0] }

// IsShared reports whether the command keeps exiting, and does not work elsewhere either. No other rule may then
// replace the machine for the same symptom, or an outage would cost a machine for each rule.
func (r *Record) IsShared() bool { return r.isShared }

// Machine is one whose command has worked or exited, and that is not leaving.
type Machine struct {
	*Record
	Attempt provisioning.NodeAttemptID
	WellFor time.Duration // for how long its command has been healthy; 0 if it is not
	// IsSpared keeps the machine from a verdict, and its tolerance from running, as during a pause.
	IsSpared bool
}

func (m *Machine) hasWorkedFor(d time.Duration, now time.Time) bool {
	return m.WellFor >= d && !m.KeepsExiting() && now.Sub(m.all.lastAt) >= d
}

// Test is the newest attempt that a group had when it last replaced a machine as a test, or 0 if no test is under
// way. Store it, or each restart of the service would cost another machine.
type Test provisioning.NodeAttemptID

func (t Test) precedes(m *Machine) bool { return t != 0 && m.Attempt > provisioning.NodeAttemptID(t) }

// Group is what one judgement goes by.
type Group struct {
	Machines  []Machine // in slot order
	Newest    provisioning.NodeAttemptID
	IsFilling bool // a slot has yet to get its machine
	Tolerance time.Duration
	Test      Test
}

// Verdict says that a machine has to be replaced.
type Verdict struct {
	Index  int // in Machines
	IsTest bool
}

// Judge brings the records and the Test up to date, and returns the verdicts on the exits that were added since the last
// call. Call it after each exit, and regularly while a command keeps exiting or a test is under way.
func (g *Group) Judge(now time.Time) (verdicts []Verdict) {
	e := g.takeEvidence(now)
	if e.exiting == 0 && e.hasProof {
		g.Test = 0
	}
	for i := range g.Machines {
		m := &g.Machines[i]
		worksElsewhere := e.worksBeside(m, now)
		if !worksElsewhere {
			m.own = series{}
		}
		if m.IsSpared {
			m.all.postpone(now)
		}
		m.isShared = m.KeepsExiting() && !worksElsewhere
		isDue := m.isNews && !m.IsSpared && m.all.hasLasted(g.Tolerance)
		m.isNews = false
		switch {
		case isDue && m.own.hasLimit():
			verdicts = append(verdicts, Verdict{Index: i})
		case isDue && m.isShared && g.mayTest(m, &e):
			g.beginTest(now)
			verdicts = append(verdicts, Verdict{Index: i, IsTest: true})
		}
	}
	return verdicts
}

// evidence sums the machines of a group up.
type evidence struct {
	all, working, exiting int

	hasProof       bool // a command has worked for ProofTime
	hasSuccessor   bool // a machine is younger than the test
	successorWorks bool // and has such a proof
}

func (g *Group) takeEvidence(now time.Time) evidence {
	e := evidence{all: len(g.Machines)}
	for i := range g.Machines {
		m := &g.Machines[i]
		m.all.expire(now)
		m.own.expire(now)
		if m.KeepsExiting() {
			e.exiting++
		}
		if m.hasWorkedFor(steadyTime, now) {
			e.working++
		}
		isProof, isSuccessor := m.hasWorkedFor(ProofTime, now), g.Test.precedes(m)
		e.hasProof = e.hasProof || isProof
		e.hasSuccessor = e.hasSuccessor || isSuccessor
		e.successorWorks = e.successorWorks || isSuccessor && isProof
	}
	return e
}

// worksBeside reports whether the command works elsewhere than on m.
func (e *evidence) worksBeside(m *Machine, now time.Time) bool {
	working := e.working
	if m.hasWorkedFor(steadyTime, now) {
		working--
	}
	return e.successorWorks || working > 0 && 2*working >= e.all-1
}

// mayTest allows the first test, and repeats it on the successor, which may be a dud. Another of the old machines goes
// only if the test can have no result any more, as when a lower count has taken its slot.
func (g *Group) mayTest(m *Machine, e *evidence) bool {
	isVoid := !e.hasSuccessor && !g.IsFilling
	return g.Test == 0 || m.all.hasLasted(retestAfter) && (g.Test.precedes(m) || isVoid)
}

func (g *Group) beginTest(now time.Time) {
	g.Test = Test(g.Newest)
	for i := range g.Machines {
		g.Machines[i].all.postpone(now)
	}
}
