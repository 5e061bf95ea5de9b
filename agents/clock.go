// This file has the clock of a machine, which limits how long the scaler believes what the job system says about it.
//
// The clock runs while something is amiss: the agent is not online, is idle beside a waiting job, or is listed as busy
// while its probe sees no job. At the limit of its row, the machine is late. It is overdue, and may be given up, only once
// that time is proven: by a list that is believed, by the silence of the machine, or by its probe. Nothing proves that an
// idle agent is at fault, and not the job, so blame.go decides that.

package agents

import "time"

// clock is how long the surveys have shown the same thing amiss about an agent, and how much of that is proven.
type clock struct{ ran, proven time.Duration }

// offlineFor returns the proven time in which the agent has not been online.
func (m *machine) offlineFor() time.Duration {
	if m.listed.state.isOnline() {
		return 0
	}
	return m.clock.proven
}

func (t *term) dueOf(m *machine, l limit) due {
	c, allowed := m.clock, t.config.OfflineTime
	switch l {
	case maxJobTime:
		allowed = t.config.MaxJobTime
	case exitTime:
		c, allowed = clock{proven: t.surveyedAt.Sub(m.shim.exitedAt)}, surveyLag
	}
	switch {
	case c.proven >= allowed:
		return overdue
	case c.ran >= allowed:
		return late
	}
	return inTime
}

// tick advances the clock of a machine after a survey.
func (t *term) tick(m *machine, elapsed time.Duration, now time.Time) {
	switch f := t.facts(m, now); {
	case f.listed == Busy && m.probeDeniesJob(f):
		m.clock.ran, m.clock.proven = m.clock.ran+elapsed, m.clock.proven+elapsed
	case f.listed == Idle && !f.mayHaveJob() && (t.jobsNeedAgent() || f.due == overdue):
		if !t.gathers {
			m.clock.ran += elapsed
		}
	case f.listed.isOnline(), m.sharesExits() && f.contact == inTouch:
		m.clock = clock{}
	case f.due == overdue && f.contact == inTouch && t.isCutOff(m): // its silence was the proof, and that was an outage of the service
		m.clock = clock{}
	case m.stage == stopped:
	case f.secret == underWay, f.phase == waiting && f.contact == inTouch: // it is not to blame for Enroll, the store or a lost answer
	default:
		t.tickOffline(m, f, elapsed, now)
	}
}

// probeDeniesJob reports whether the probe is evidence against the list. A probe that has never seen a job on its
// machine may look for the wrong process, and a reused agent may be busy with one job after the other. But a single-use
// agent that is busy for MaxJobTime has had its time, whatever its probe is worth.
func (m *machine) probeDeniesJob(f *facts) bool {
	return f.probe == seesNoJob && m.shim.last.probe == probeIdle && (m.memo.ProbeSawJob || f.singleUse)
}

// tickOffline adds time in which an agent is not online. In a doubt, only the machine itself can prove that time: by
// its silence, or by a probe that has seen the end of its only job.
func (t *term) tickOffline(m *machine, f *facts, elapsed time.Duration, now time.Time) {
	c := &m.clock
	c.ran += elapsed
	switch {
	case f.list == believed:
		c.proven += elapsed
		m.listed.admitted = m.listed.admitted || f.contact == inTouch && elapsed > 0
	case f.contact != inTouch, f.usedUp() && f.probe == seesNoJob:
		c.proven += elapsed
	case f.due == late && t.outwaits(m, f, now):
		c.proven = c.ran
	}
}

// outwaits reports whether jobs can wait no longer for the doubt about a late machine to end.
//
// Jobs are stuck if no machine is on its way, and Max, the cap or a quota leaves no room for one. The jobs may be
// those of another group. It is then enough that the probe sees no job, or that the only job of the agent is over. After
// an hour no proof is needed. The machines on trial go first then, because they are the least likely to have a job.
func (t *term) outwaits(m *machine, f *facts, now time.Time) bool {
	since, lacksRoom := t.waitingSince, t.group.IsFull() || t.lacksMoney()
	if since.IsZero() {
		since, lacksRoom = t.askedSince, true
	}
	if since.IsZero() {
		return false
	}
	waited := min(now.Sub(since), now.Sub(t.doubtSince), now.Sub(m.enrolledAt))
	stuck := t.coming == 0 && t.grows && lacksRoom && waited >= t.config.silence()
	if waited >= patience && (f.onTrial || stuck && t.unproven == 0) {
		return true
	}
	return stuck && !f.neverUp() && (f.probe == seesNoJob || f.getsNoJob())
}
