package githubprovisioning

import (
	"errors"
	"fmt"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

func TestRefusalsThatWillNotPassAreRejections(t *testing.T) {
	for name, change := range map[string]func(*Config){
		"runner group": func(c *Config) { c.RunnerGroup = 2 },
		"token":        func(c *Config) { c.Token = "another_secret" },
		"organization": func(c *Config) { c.Organization = "other" },
	} {
		_, err := newGitHub(t).connect(change).actions.Enroll(t.Context(), "a", []string{"big"})
		require.ErrorIs(t, err, provisioning.ErrRejected, name)
		assert.NotContains(t, err.Error(), "secret", name)
	}
}

func TestARateLimitHoldsAllRequestsBack(t *testing.T) {
	const link = `{"documentation_url": "https://docs.github.com/rest/overview/rate-limits-for-the-rest-api#about-secondary-rate-limits"}`
	for name, c := range map[string]struct {
		code   int
		header map[string]string
		body   string
		waits  []time.Duration // after each refusal in a row
	}{
		// Virtual time begins at 946684800.
		"primary":               {403, map[string]string{"X-RateLimit-Remaining": "0", "X-RateLimit-Reset": "946685400"}, "{}", []time.Duration{10 * time.Minute, time.Minute}},
		"secondary with a time": {403, map[string]string{"Retry-After": "90"}, link, []time.Duration{90 * time.Second, 90 * time.Second}},
		"secondary without one": {403, nil, link, []time.Duration{time.Minute, 2 * time.Minute, 4 * time.Minute}},
		"only in the message":   {403, nil, `{"message": "You have exceeded a secondary rate limit."}`, []time.Duration{time.Minute}},
		"429 with a time":       {429, map[string]string{"Retry-After": "5"}, "", []time.Duration{5 * time.Second}},
		"429 with a wrong time": {429, map[string]string{"Retry-After": "999999999"}, "", []time.Duration{time.Hour}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, requests := newGitHub(t), 0
				s.intercept = func(w http.ResponseWriter, _ *http.Request) bool {
					for key, value := range c.header {
						w.Header().Set(key, value)
					}
					w.WriteHeader(c.code)
					fmt.Fprint(w, c.body)
					requests++
					return true
				}
				actions := s.connect().actions
				for i, wait := range c.waits {
					_, err := actions.Enroll(t.Context(), "a", []string{"big"})
					require.ErrorIs(t, err, provisioning.ErrThrottled)
					require.NotErrorIs(t, err, provisioning.ErrRejected)
					var asked interface{ RetryAfter() time.Duration }
					require.True(t, errors.As(err, &asked))
					require.Equal(t, wait, asked.RetryAfter())

					_, err = actions.Survey(t.Context())
					require.ErrorIs(t, err, provisioning.ErrThrottled)
					time.Sleep(wait)
					s.locked(func() { require.Equal(t, i+1, requests) })
				}
			})
		})
	}
}
