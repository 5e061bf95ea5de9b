package githubprovisioning

import (
	"fmt"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestPollsFindQueuedJobsInAllActiveRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newGitHub(t)
		for _, first := range []status{queued, inProgress, waiting} {
			run := s.addJob("app", first).run
			s.addJob("app", queued).run = run
		}
		matrix := s.addJob("app", queued).run
		for range pageSize {
			s.addJob("app", queued).run = matrix
		}
		s.addJob("app", "pending").run = matrix
		server := s.connect()
		assert.Len(t, surveyFor(t, server, 20*time.Second).Waiting, 4+pageSize+1)
		assert.Len(t, surveyFor(t, server, 5*time.Minute).Waiting, 4+pageSize+1, "from pages that are unchanged")

		s.locked(func() { s.jobs = nil }) // the runs are deleted, and the events are lost
		surveyFor(t, server, 2*listLag)
		assert.Empty(t, server.actions.queue.jobs())
	})
}

func TestPollsFindACancelWithinARound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newGitHub(t)
		j, server := s.addJob("app", queued), s.connect()
		require.Len(t, surveyFor(t, server, time.Minute).Waiting, 1)
		s.locked(func() { j.status = completed })
		assert.Empty(t, surveyFor(t, server, 20*time.Second).Waiting)
	})
}

// The list of runs does not change when a job that needs another is queued.
func TestPollsFindTheNextStageAmongManyRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newGitHub(t)
		for i := range 90 {
			r := s.addRunner(fmt.Sprint("r", i), "big")
			r.online = true
			run := s.addJob("app", queued).run
			s.assign(r)
			s.addJob("app", inProgress, "ubuntu-latest").run = run
		}
		server := s.connect()
		surveyFor(t, server, 10*time.Minute)
		s.locked(func() {
			r := s.runners[40]
			s.complete(r)
			s.addJob("app", queued).run = r.job.run
		})
		assert.Len(t, surveyFor(t, server, 40*time.Second).Waiting, 1, "after a job of our own")
		s.locked(func() { s.addJob("app", queued).run = s.runners[70].job.run })
		assert.Len(t, surveyFor(t, server, 7*time.Minute).Waiting, 2, "after any other job")
	})
}

func TestPollsLeaveAReserveOfTheRateLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newGitHub(t)
		for range 90 {
			s.addJob("app", inProgress)
		}
		s.used, s.resetAt = 3900, time.Now().Add(time.Hour)
		server := s.connect()
		surveyFor(t, server, 30*time.Minute)
		s.locked(func() { assert.InDelta(t, 3930, s.used, 10, "they slow down") })
		surveyFor(t, server, 29*time.Minute)
		s.locked(func() { assert.InDelta(t, 3990, s.used, 10) })
		surveyFor(t, server, time.Hour)
		s.locked(func() { assert.InDelta(t, 1600, s.used, 400) })
	})
}

func TestAMisspelledRepositoryIsReportedAndStopsNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, refused := newGitHub(t), 0
		s.addJob("app", queued)
		s.intercept = func(_ http.ResponseWriter, r *http.Request) bool {
			if r.PathValue("repo") == "missing" {
				refused++
			}
			return false
		}
		server := s.connect(func(c *Config) { c.Repositories = []string{"missing", "app"} })
		survey := surveyFor(t, server, 10*time.Minute)
		server.Close()
		assert.Len(t, survey.Waiting, 1)
		assert.ErrorContains(t, survey.Warning, "acme/missing; check its name")
		assert.InDelta(t, 9, refused, 1)
	})
}

func TestAWarningEndsWithItsFault(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newGitHub(t)
		s.intercept = func(w http.ResponseWriter, r *http.Request) (answered bool) {
			if answered = r.PathValue("repo") != ""; answered {
				w.WriteHeader(http.StatusBadGateway)
			}
			return answered
		}
		server := s.connect()
		require.ErrorContains(t, surveyFor(t, server, time.Minute).Warning, "502")
		s.locked(func() { s.intercept = nil })
		assert.NoError(t, surveyFor(t, server, 20*time.Second).Warning)
	})
}
