// This file has runs whose status does not follow from their jobs, and jobs that stay queued for good, as users of
// GitHub have seen them.

package githubprovisioning

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// pass lets the machines work, and delivers the events.
func (w *world) pass(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); {
		time.Sleep(step)
		synctest.Wait()
		w.runMachines()
		w.deliverMail()
	}
}

// A run can end, for example with startup_failure, and leave a job behind whose status is "queued" for ever.
// https://github.com/tuist/tuist/pull/12673
func TestAQueuedJobOfAnEndedRunKeepsNoMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, story{})
		left := w.github.addJob("app", queued)
		left.stuck, w.github.runStatus[left.run] = true, completed
		w.announce(left)
		w.start()
		defer w.stop()
		w.pass(20 * time.Minute)
		assert.Equal(t, 1, w.rented, "the event rents a machine")
		assert.Zero(t, w.cloud.LiveTotal())
		assert.Zero(t, w.scalers[0].Stats().Waiting)
		w.github.locked(func() { assert.Less(t, w.github.calls[runRoute], 10) })
	})
}

// Here a poll has found the job, and its run ends afterwards.
func TestAJobOfARunThatHasEndedKeepsNoMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, story{})
		left := w.github.addJob("app", queued)
		left.stuck = true
		w.start()
		defer w.stop()
		w.pass(2 * time.Minute)
		require.Equal(t, 1, w.cloud.LiveTotal())
		w.github.locked(func() { w.github.runStatus[left.run] = completed })
		w.pass(20 * time.Minute)
		assert.Zero(t, w.cloud.LiveTotal())
		assert.Zero(t, w.scalers[0].Stats().Waiting)
	})
}

func TestAJobCountsUnlessItsRunIsKnownToHaveEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newGitHub(t)
		j, server := s.addJob("app", queued), s.connect()
		s.runStatus[j.run] = "requested" // which no poll lists
		require.Equal(t, 200, announce(server, j.event()))
		assert.Len(t, surveyFor(t, server, listLag).Waiting, 1)
		s.locked(func() { assert.Zero(t, s.calls[runRoute], "while the lists may lag") })
		assert.Len(t, surveyFor(t, server, 5*time.Minute).Waiting, 1)

		s.locked(func() {
			s.runStatus[j.run] = completed
			s.intercept = func(w http.ResponseWriter, r *http.Request) (answered bool) {
				if answered = r.PathValue("run_id") != "" && r.FormValue("page") == ""; answered {
					w.WriteHeader(http.StatusBadGateway)
				}
				return answered
			}
		})
		survey := surveyFor(t, server, 5*time.Minute)
		assert.Len(t, survey.Waiting, 1, "while the run cannot be read")
		assert.ErrorContains(t, survey.Warning, "502")

		s.locked(func() { s.intercept = nil })
		assert.Empty(t, surveyFor(t, server, 2*listLag).Waiting)
		s.locked(func() { delete(s.runStatus, j.run) })
		assert.Len(t, surveyFor(t, server, 30*time.Second).Waiting, 1, "once the run is active again")
	})
}

// Runs can stay queued for months, and cannot be canceled.
// https://github.com/zephyrproject-rtos/zephyr/pull/52061
// https://github.com/actions/runner/issues/3872
func TestAJobCountsForADayInTheQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newGitHub(t)
		s.addJob("app", queued).createdAt = time.Now().Add(-maxRunTime)
		s.addJob("app", queued).createdAt = time.Now().AddDate(0, 0, -20)
		gated, server := s.addJob("app", waiting), s.connect()
		waitingAfter := func(d time.Duration) int {
			time.Sleep(d)
			return len(surveyFor(t, server, time.Minute).Waiting)
		}
		assert.Equal(t, 1, waitingAfter(0), "the job of 20 days may just have been approved")
		assert.Equal(t, 1, waitingAfter(23*time.Hour))
		assert.Equal(t, 0, waitingAfter(time.Hour))
		assert.Equal(t, 0, waitingAfter(time.Hour), "polls do not renew it")

		s.locked(func() { gated.status = queued })
		assert.Equal(t, 1, waitingAfter(0), "the day begins with the approval")
		assert.Equal(t, 1, waitingAfter(23*time.Hour))
		assert.Equal(t, 0, waitingAfter(time.Hour))
	})
}

// Each start of the service would otherwise give such a job another day.
func TestAJobOfARunThatHasBeenQueuedForWeeksNeverCounts(t *testing.T) {
	const day = 24 * time.Hour
	for name, c := range map[string]struct {
		run           status
		jobAge, quiet time.Duration // quiet is the time since the last update of the run
		counts        bool
	}{
		"queued for three weeks": {queued, 21 * day, 21 * day, false},
		"approved an hour ago":   {queued, 21 * day, time.Hour, true},
		"a new job":              {queued, time.Hour, 21 * day, true},
		"another job runs":       {inProgress, 21 * day, 21 * day, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newGitHub(t)
				j := s.addJob("app", queued)
				j.createdAt, s.runStatus[j.run] = time.Now().Add(-c.jobAge), c.run
				s.runUpdatedAt = map[int64]time.Time{j.run: time.Now().Add(-c.quiet)}
				assert.Equal(t, c.counts, len(surveyFor(t, s.connect(), time.Minute).Waiting) == 1)
			})
		})
	}
}

// A run is "pending" while one of its jobs waits for a concurrency group, although its other jobs go on.
// https://github.com/QwenLM/qwen-code/pull/9662
func TestPollsFindTheQueuedJobOfAPendingRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newGitHub(t)
		server := s.connect()
		require.Empty(t, surveyFor(t, server, 15*time.Second).Waiting)
		s.locked(func() {
			run := s.addJob("app", pending).run
			s.addJob("app", queued).run, s.runStatus[run] = run, pending
		})
		assert.Len(t, surveyFor(t, server, time.Minute).Waiting, 1)
		assert.Len(t, surveyFor(t, server, 10*time.Minute).Waiting, 1)
	})
}

// A running job that names a runner keeps a drain from it.
func TestPollsKeepTheRunningJobOfAPendingRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newGitHub(t)
		j, r := s.addJob("app", queued), s.addRunner("r", "big")
		r.online = true
		s.assign(r)
		server := s.connect()
		surveyFor(t, server, time.Minute)
		s.locked(func() { s.runStatus[j.run] = pending })
		for range 30 {
			surveyFor(t, server, 10*time.Second)
			require.True(t, server.actions.queue.isWorking("r"))
		}
	})
}
