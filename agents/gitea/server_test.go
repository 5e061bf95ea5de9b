package gitea_test

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents/ci"
	"github.com/swactor/provisioning/agents/gitea"
)

// serveQueue has a job for each list of labels, below one path. It registers any runner.
func serveQueue(t *testing.T, actions string, labels ...string) (url string) {
	var jobs []string
	for i, list := range labels {
		jobs = append(jobs, fmt.Sprintf(`{"id": %d, "status": "queued", "labels": %s}`, i+1, list))
	}
	mux := http.NewServeMux()
	for pattern, answer := range map[string]string{
		"GET " + actions + "/jobs":                           fmt.Sprintf(`{"total_count": %d, "jobs": [%s]}`, len(jobs), strings.Join(jobs, ",")),
		"GET " + actions + "/runners":                        `{"total_count": 0}`,
		"POST " + actions + "/runners/registration-token":    `{"token": "shared"}`,
		"POST /api/actions/runner.v1.RunnerService/Register": `{"runner": {"uuid": "u", "token": "own"}}`,
	} {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, answer) })
	}
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	return server.URL
}

const adminActions = "/api/v1/admin/actions"

// The runner's own configuration says after a colon where the jobs of a label run, and people copy that.
func TestLabelsAsTheRunnerSpellsThem(t *testing.T) {
	url := serveQueue(t, adminActions, `["linux"]`, `["Linux"]`)
	server, err := gitea.NewServer(gitea.ServerConfig{URL: url, Token: "t"})
	require.NoError(t, err)
	for _, label := range []string{"linux", "linux:docker://node:20", "linux:host", " linux"} {
		router, err := ci.New(ci.Config{Server: server, Groups: []ci.Group{{ID: "w", Labels: []string{label}, Requires: []string{label}}}})
		require.NoError(t, err, label)
		survey, err := router.System("w").Survey(t.Context())
		require.NoError(t, err, label)
		assert.Equal(t, 1, survey.Waiting, label)
	}
	for _, label := range []string{":host", "linux:docker", "linux:docker://", "linux:", "linux :host", "os:linux"} {
		_, err := ci.New(ci.Config{Server: server, Groups: []ci.Group{{ID: "w", Labels: []string{label}}}})
		assert.ErrorIs(t, err, provisioning.ErrInvalidConfig, label)
		assert.ErrorContains(t, err, "NAME:docker://IMAGE", label)
	}
}

func TestScopesAsPeopleTypeThem(t *testing.T) {
	for actions, scopes := range map[string][]string{
		"/api/v1/orgs/acme/actions":       {"acme", " acme ", "acme/", "URL/acme"},
		"/api/v1/repos/acme/.app/actions": {"acme/.app", "URL/acme/.app/", "URL/acme/.app.git"},
	} {
		url := serveQueue(t, actions, `["linux"]`)
		for _, scope := range scopes {
			server, err := gitea.NewServer(gitea.ServerConfig{URL: url, Token: "t", Scope: strings.Replace(scope, "URL", url, 1)})
			require.NoError(t, err, scope)
			survey, err := server.Survey(t.Context())
			require.NoError(t, err, scope)
			assert.Equal(t, []ci.Job{{ID: "1", Labels: []string{"linux"}}}, survey.Waiting, scope)
		}
	}
	// None of these may widen the scope to the whole server.
	for _, scope := range []string{" ", "/", "https://git.example.com/", "acme/app/src", "acme/..", "../admin", "acme, other", "acme?x", "https://u:password@other/acme"} {
		_, err := gitea.NewServer(gitea.ServerConfig{URL: "https://git.example.com", Token: "t", Scope: scope})
		require.ErrorIs(t, err, provisioning.ErrInvalidConfig, scope)
		assert.NotContains(t, err.Error(), "password")
	}

	server, err := gitea.NewServer(gitea.ServerConfig{URL: serveQueue(t, adminActions), Token: "t", Scope: "acne"})
	require.NoError(t, err)
	_, err = server.Survey(t.Context())
	assert.ErrorContains(t, err, "check the URL and the scope")
}

func TestARefusalSaysWhichTokenIsNeeded(t *testing.T) {
	gate := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") == "token known" {
			w.WriteHeader(http.StatusForbidden)
		} else {
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	defer gate.Close()
	for _, c := range []struct{ scope, token, advice string }{
		{"acme", "unknown", "401 Unauthorized; Gitea does not know the token"},
		{"acme", "known", "403 Forbidden; the token must be that of an owner of the organization, with write:organization"},
		{"acme/app", "known\n", "write:repository"}, // as it comes from a file
		{"", "known", "write:admin"},
	} {
		server, err := gitea.NewServer(gitea.ServerConfig{URL: gate.URL, Scope: c.scope, Token: c.token})
		require.NoError(t, err)
		_, err = server.Survey(t.Context())
		assert.ErrorContains(t, err, c.advice)
		_, err = server.Enroll(t.Context(), "a", []string{"linux"})
		assert.ErrorContains(t, err, c.advice)
		assert.ErrorIs(t, err, provisioning.ErrRejected)
	}
}

// Gitea's pages do not show the number of a job, so a warning with only that leads nowhere.
func TestAJobIsNamedByItsPage(t *testing.T) {
	const page = "https://git.example.com/acme/app/actions/runs/1/jobs/0"
	server, err := gitea.NewServer(gitea.ServerConfig{URL: serveQueue(t, adminActions, `["linx"], "html_url": "`+page+`"`), Token: "t"})
	require.NoError(t, err)
	survey, err := server.Survey(t.Context())
	require.NoError(t, err)
	assert.Equal(t, []ci.Job{{ID: page, Labels: []string{"linx"}}}, survey.Waiting)
}

func TestOnlyASignedEventOfAQueuedJobWakes(t *testing.T) {
	const queued = `{"action": "queued"}`
	for _, c := range []struct {
		name, method, event, body, secret string
		status, wakes                     int
	}{
		{"a queued job", "POST", "workflow_job", queued, "s", 204, 1},
		{"a job that ends", "POST", "workflow_job", `{"action": "completed"}`, "s", 204, 0},
		{"another event", "POST", "push", queued, "s", 204, 0},
		{"another secret", "POST", "workflow_job", queued, "other", 401, 0},
		{"no secret", "POST", "workflow_job", queued, "", 401, 0},
		{"no JSON", "POST", "workflow_job", "payload=", "s", 400, 0},
		{"too long", "POST", "workflow_job", queued + strings.Repeat(" ", 1<<20), "s", 400, 0},
		{"another method", "GET", "workflow_job", queued, "s", 405, 0},
	} {
		wakes := 0
		handler, err := gitea.Webhook("s", func() { wakes++ })
		require.NoError(t, err)
		request, answer := httptest.NewRequest(c.method, "/", strings.NewReader(c.body)), httptest.NewRecorder()
		request.Header.Set("X-Gitea-Event", c.event)
		if c.secret != "" {
			mac := hmac.New(sha256.New, []byte(c.secret))
			mac.Write([]byte(c.body))
			request.Header.Set("X-Gitea-Signature", hex.EncodeToString(mac.Sum(nil)))
		}
		handler.ServeHTTP(answer, request)
		assert.Equal(t, c.status, answer.Code, c.name)
		assert.Equal(t, c.wakes, wakes, c.name)
	}
	_, err := gitea.Webhook("", func() {})
	assert.ErrorIs(t, err, provisioning.ErrInvalidConfig)
}
