package gitea_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/gitea"
)

// These tests have what the real server of make e2e ONLY=agents does not do on request.

func open(t *testing.T, handler http.HandlerFunc) *gitea.Server {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	forge, err := gitea.NewServer(gitea.ServerConfig{URL: server.URL + "/", Token: "secret", Client: server.Client()})
	require.NoError(t, err)
	return forge
}

// pagedRunners serves six runners in pages of two. change edits the list after each request.
func pagedRunners(change func(request int, ids []int) []int) http.HandlerFunc {
	ids, requests := []int{1, 2, 3, 4, 5, 6}, 0
	return func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/jobs") {
			fmt.Fprint(w, `{"total_count": 0}`)
			return
		}
		page, _ := strconv.Atoi(r.FormValue("page"))
		var runners []map[string]any
		for _, id := range ids[min(2*page-2, len(ids)):min(2*page, len(ids))] {
			runners = append(runners, map[string]any{"id": id, "name": fmt.Sprint("r", id), "status": "online"})
		}
		json.NewEncoder(w).Encode(map[string]any{"total_count": len(ids), "runners": runners})
		requests++
		ids = change(requests, ids)
	}
}

func TestNoRunnerSlipsBetweenPages(t *testing.T) {
	for name, after := range map[string][]int{
		"a deletion":                    {2, 3, 4, 5, 6},
		"a deletion and a registration": {2, 3, 4, 5, 6, 7},
		"a contact":                     {3, 1, 2, 4, 5, 6},
	} {
		survey, err := open(t, pagedRunners(func(int, []int) []int { return after })).Survey(t.Context())
		require.NoError(t, err, name)
		assert.Equal(t, agents.Idle, survey.Agents["r3"], name)
	}
}

func TestAnAnswerThatIsNoListIsNoEmptySurvey(t *testing.T) {
	for _, body := range []string{"", "{}", "<html>Sign in"} {
		server := open(t, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, body) })
		_, err := server.Survey(t.Context())
		assert.Error(t, err, body)
		assert.Error(t, server.Drain(t.Context(), "a"), body)
		_, err = server.Enroll(t.Context(), "a", []string{"linux"})
		assert.Error(t, err, body)
	}
}

func TestAProxyThrottles(t *testing.T) {
	_, err := open(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", "90")
		http.Error(w, "too many for the token secret", http.StatusTooManyRequests)
	}).Survey(t.Context())
	require.ErrorIs(t, err, provisioning.ErrThrottled)
	var asked interface{ RetryAfter() time.Duration }
	require.ErrorAs(t, err, &asked)
	assert.Equal(t, 90*time.Second, asked.RetryAfter())
	assert.NotContains(t, err.Error(), "secret")
}

func TestNewServerRefusesABadConfig(t *testing.T) {
	for _, config := range []gitea.ServerConfig{
		{URL: "git.example.com", Token: "t"},
		{URL: "https://user:password@git.example.com", Token: "t"},
		{URL: "https://git.example.com"},
	} {
		_, err := gitea.NewServer(config)
		assert.ErrorIs(t, err, provisioning.ErrInvalidConfig, config)
	}
}
