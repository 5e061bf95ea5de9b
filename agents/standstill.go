// This file notices a queue that stands still beside running workers. No decision depends on it.
//
// Jobs wait for a good reason if every worker is known to have a job, or if a machine is on its way. So there is one
// rule: a queue stands still if it does not move beside a worker that is not known to have a job. That worker may be
// idle or offline. Or neither a list nor a probe shows its jobs, and then it may as well have a long one.
//
// That is enough to ask for attention, but not for an error: long jobs look the same, and so does a queue that is filled as
// fast as it is emptied. An error needs evidence that a worker was free. For example, one job waits, and two more workers
// start without taking it.

package agents

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/scaling/sizing"
)

const (
	// stillAfter is how long a queue may not move before that needs attention.
	stillAfter = 5 * time.Minute
	// bootsExplain is how long machines on their way are a good reason. After that they evidently do not help, as when
	// the length of the queue includes the jobs that run.
	bootsExplain = 30 * time.Minute
)

// alarm says how bad a standstill is. It only rises until the standstill ends.
type alarm uint8

const (
	noAlarm alarm = iota
	needsAttention
	isFault
)

// standstill is zero unless jobs wait beside a worker that is not known to have a job.
type standstill struct {
	since  time.Time // or since the queue has last moved
	seenAt time.Time // by the last survey that has succeeded
	// lasted leaves out the time in which surveys failed, because the queue may have moved then.
	lasted   time.Duration
	comingAt time.Duration // the value of lasted when a machine was last on its way
	isBlind  bool          // nothing shows the jobs of such a worker
	alarm    alarm
}

// seeStandstill follows a survey, once the machines are counted. The time waitingSince would not do: without a list and a
// probe, each new worker counts as having got a job, although that is only a guess.
func (t *term) seeStandstill(now time.Time) {
	if t.trust() == unknown { // otherwise a survey that fails every few minutes would hide a standstill
		return
	}
	s := &t.standstill
	hasSpareWorker, isBlind, newcomers := false, false, 0
	for _, m := range t.bySlot {
		if m.node.IsReady() && m.memo.Connected {
			hidesJobs := t.survey.Unlisted && !m.memo.Probed
			mayLackJob := hidesJobs || !m.hasJob()
			hasSpareWorker = hasSpareWorker || mayLackJob
			isBlind = isBlind || hidesJobs
			newcomers += one(hidesJobs && m.startedAt.After(s.since))
		}
	}
	switch {
	case t.survey.Waiting == 0 || !hasSpareWorker:
		*s = standstill{}
		return
	case t.seenToMove:
		*s = standstill{since: now, seenAt: now}
	case s.since.IsZero():
		*s = standstill{since: now, seenAt: now, alarm: t.storedAlarm.alarmAt(t.survey.Waiting)}
	}
	s.lasted += min(now.Sub(s.seenAt), t.config.silence())
	s.seenAt, s.isBlind = now, isBlind
	if t.coming > 0 {
		s.comingAt = s.lasted
	}
	hadFreeWorker := newcomers > t.survey.Waiting && !t.config.SingleUse // each job of a single-use agent brings a new one
	switch {
	case s.lasted >= patience && hadFreeWorker:
		s.alarm = isFault
	case s.lasted-s.comingAt >= stillAfter, s.lasted >= bootsExplain:
		s.alarm = max(s.alarm, needsAttention)
	}
}

// StandsStill reports whether the queue needs attention by the rule above, and whether that is for want of a probe.
func (s tenant) StandsStill() (is, needsProbe bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	is = s.term != nil && s.term.standstill.alarm != noAlarm
	return is, is && s.term.standstill.isBlind
}

// alarmMemo carries an alarm over to the next term. An operator who sees the alarm is likely to reload or restart the
// service, and a green page would say that this has helped. The memo exists only for workers that hide their jobs, because
// an idle or offline agent shows again within a minute.
type alarmMemo struct {
	Alarm   alarm `json:"alarm"`
	Waiting int   `json:"waiting"` // when the alarm was raised
}

// alarmKey is outside registration.Prefix, under which earlier releases expect only enrollments.
func alarmKey(group provisioning.NodeGroupID) string { return "agents-still/" + string(group) + "/" }

// alarmAt returns the stored alarm, unless the queue has got shorter since.
func (m alarmMemo) alarmAt(waiting int) alarm {
	if waiting < m.Waiting {
		return noAlarm
	}
	return min(m.Alarm, isFault)
}

// recallAlarm reads the memo. The scaler notices a standstill again, so a damaged memo is no error.
func (t *term) recallAlarm() {
	for _, memo := range t.controller.Memos(alarmKey(t.config.Group)) {
		if err := json.Unmarshal(memo.Value, &t.storedAlarm); err != nil {
			t.log().Warn("the stored warning about a queue is damaged, so its scaler watches the queue anew", "group", t.config.Group, "err", err)
			t.storedAlarm = alarmMemo{}
		}
	}
}

// noteAlarm stores each change of the alarm, and deletes the memo with the group.
func (t *term) noteAlarm(d *decision, r *sizing.Reading) {
	var next alarmMemo
	switch s := &t.standstill; {
	case r.Ends():
	case t.surveyedAt.IsZero():
		return
	case s.isBlind && s.alarm != noAlarm:
		next = alarmMemo{s.alarm, t.survey.Waiting}
	}
	if next.Alarm == t.storedAlarm.Alarm {
		return
	}
	memo := provisioning.Record{Key: alarmKey(r.Group)}
	if next.Alarm != noAlarm {
		var err error
		if memo.Value, err = json.Marshal(next); err != nil { // it has only numbers
			panic(fmt.Sprintf("agents: no JSON for memo %q: %v", memo.Key, err))
		}
	}
	t.storedAlarm, d.memos = next, append(d.memos, memo)
}
