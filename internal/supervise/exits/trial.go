// This file excuses the exits of a command whose spec has yet to work.
//
// Such a machine fails at its third exit, so that a bad image halts its rollout. But a database may also be down for a minute
// just after a good rollout, and that must not cost all machines. So one spell of exits is excused, if the command has served:
//
//   - If it began together with that of a machine of another age, the machine is compared as if its spec had worked. A bad image
//     would have shown at the same age instead.
//   - Otherwise only an exit that comes two minutes after the third one counts.
//
// A spell ends when the command has been healthy for two minutes. The next three exits then count as usual, or an image that
// crashes at each run of a cron job would stay.

package exits

import "time"

const (
	// Two spells begin together if they are less than togetherTime apart, and much closer than their machines got ready.
	togetherTime = time.Minute
	ageMargin    = 10 * time.Second

	patience = 2 * time.Minute
)

// A spell is a series of exits between which the command has not recovered. The zero value is none.
type spell struct {
	beganAt     time.Time
	limitAt     time.Time // of the exit that has reached Limit, or zero
	isReviewed  bool
	isExcusable bool
	isShared    bool
}

func (r *Record) addToSpell(now time.Time) {
	hasRecovered := r.spell.limitAt.IsZero() && r.lastGap >= steadyTime
	if r.spell.beganAt.IsZero() || hasRecovered {
		r.spell = spell{beganAt: now, isExcusable: !r.wasExcused && !r.all.hasLimit()}
	}
	if r.spell.limitAt.IsZero() && r.all.hasLimit() {
		r.spell.limitAt = now
	}
}

// hasOutlasted reports whether there was an exit at least that long after the spell had reached the limit.
func (r *Record) hasOutlasted(d time.Duration) bool {
	return !r.spell.limitAt.IsZero() && r.all.lastAt.Sub(r.spell.limitAt) >= d
}

// IsPresumedGood reports whether a machine is to be compared with the others although its spec has yet to work.
func (r *Record) IsPresumedGood() bool { return r.spell.isExcusable && r.spell.isShared }

// IsExcused reports whether such a machine stays although its command has exited Limit times.
func (r *Record) IsExcused() bool {
	if r.wasExcused {
		return !r.KeepsExiting()
	}
	return r.IsPresumedGood() || r.spell.isExcusable && !r.hasOutlasted(patience)
}

// HasOutlivedTrial reports whether a machine is only still there because it is excused. The time that it stays does not show
// that its spec works.
func (r *Record) HasOutlivedTrial() bool { return r.hasOutlasted(time.Minute) }

// A Candidate is a machine that is not leaving.
type Candidate struct {
	*Record
	ReadyAt       time.Time
	HasServed     bool
	SpecHasWorked bool
	WellFor       time.Duration // as in Machine
}

// ReviewSpells brings the spells of a group up to date. Call it after each exit, before asking a Record whether it is
// excused, and regularly while a command has exits.
func ReviewSpells(machines []Candidate, now time.Time) {
	for i := range machines {
		switch m := &machines[i]; {
		case m.spell.beganAt.IsZero():
		case min(m.WellFor, now.Sub(m.all.lastAt)) >= steadyTime:
			m.endSpell()
		case !m.spell.isReviewed:
			m.spell.isReviewed = true
			m.spell.isExcusable = m.spell.isExcusable && m.HasServed
			m.shareSpell(machines)
		}
	}
}

func (m *Candidate) endSpell() {
	if m.spell.isExcusable && m.KeepsExiting() && !m.SpecHasWorked {
		*m.Record = Record{wasExcused: true}
	}
	m.spell = spell{}
}

func (m *Candidate) shareSpell(machines []Candidate) {
	for i := range machines {
		other := &machines[i]
		if other.spell.beganAt.IsZero() || !m.HasServed || !other.HasServed {
			continue
		}
		apart := m.spell.beganAt.Sub(other.spell.beganAt).Abs()
		if apart < togetherTime && 2*apart+ageMargin < m.ReadyAt.Sub(other.ReadyAt).Abs() {
			m.spell.isShared, other.spell.isShared = true, true
		}
	}
}
