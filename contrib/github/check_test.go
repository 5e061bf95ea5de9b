package githubprovisioning

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

func TestTheFirstSurveyAfterACheckHasTheQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newGitHub(t)
		for range 20 {
			s.addJob("app", queued)
		}
		server, beganAt := s.connect(), time.Now()
		require.NoError(t, server.Check(t.Context()))
		assert.Less(t, time.Since(beganAt), 10*time.Second, "polls would take 40 seconds")
		assert.Len(t, surveyOf(t, server).Waiting, 20)
	})
}

func TestCheckTellsARefusalFromAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newGitHub(t)
		err := s.connect(func(c *Config) { c.Repositories = []string{"app", "missing"} }).Check(t.Context())
		assert.ErrorIs(t, err, provisioning.ErrRejected)
		assert.ErrorContains(t, err, "acme/missing; check its name")

		for _, status := range []int{http.StatusBadGateway, http.StatusTooManyRequests} {
			s.intercept = func(w http.ResponseWriter, _ *http.Request) bool { w.WriteHeader(status); return true }
			err = s.connect().Check(t.Context())
			require.Error(t, err, status)
			assert.NotErrorIs(t, err, provisioning.ErrRejected, status)
		}
	})
}
