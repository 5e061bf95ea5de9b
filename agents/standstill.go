// This file notices a queue that stands still beside running workers. No decision depends on it.
//
// Jobs wait for a good reason if every worker is known to have a job, or if a machine is on its way. So there is one
// rule: a queue stands still if it does not move beside a worker that is not known to have a job. That worker may be
// idle or offline. Or neither a list nor a probe shows its jobs, and then it may as well have a long one.

package agents

import "time"

const (
	// stillAfter is how long a queue may not move before that needs attention.
	stillAfter = 5 * time.Minute
	// bootsExplain is how long machines on their way are a good reason. After that they evidently do not help, as when
	// the length of the queue includes the jobs that run.
	bootsExplain = 30 * time.Minute
)

// standstill is zero unless jobs wait beside a worker that is not known to have a job.
type standstill struct {
	since    time.Time // or since the queue has last moved
	comingAt time.Time // when a machine was last on its way
	isBlind  bool      // nothing shows the jobs of such a worker
}

// seeStandstill follows a survey, once the machines are counted. The time waitingSince would not do: without a list and a
// probe, each new worker counts as having got a job, although that is only a guess.
func (t *term) seeStandstill(now time.Time) {
	hasSpareWorker, isBlind := false, false
	for _, m := range t.bySlot {
		if m.node.IsReady() && m.memo.Connected {
			hidesJobs := t.survey.Unlisted && !m.memo.Probed
			mayLackJob := hidesJobs || !m.hasJob()
			hasSpareWorker = hasSpareWorker || mayLackJob
			isBlind = isBlind || hidesJobs
		}
	}
	s := &t.standstill
	if t.survey.Waiting == 0 || !hasSpareWorker || t.trust() == unknown {
		*s = standstill{}
		return
	}
	if s.isBlind = isBlind; s.since.IsZero() || t.seenToMove {
		s.since = now
	}
	if t.coming > 0 {
		s.comingAt = now
	}
}

func (s *standstill) hasLasted(d time.Duration, now time.Time) bool {
	return !s.since.IsZero() && now.Sub(s.since) >= d
}

func (s *standstill) needsAttention(now time.Time) bool {
	return s.hasLasted(stillAfter, now) && now.Sub(s.comingAt) >= stillAfter || s.hasLasted(bootsExplain, now)
}

// StandsStill reports whether the queue needs attention by the rule above.
func (s tenant) StandsStill() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.term != nil && s.term.standstill.needsAttention(time.Now())
}
