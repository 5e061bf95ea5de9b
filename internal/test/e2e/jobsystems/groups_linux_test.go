// This file serves an organization of Gitea with several groups, as docs/ci.md does.

package jobsystems

import (
	"encoding/base64"
	"fmt"
	"log"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/ci"
	"github.com/swactor/provisioning/agents/gitea"
)

const (
	hookAddress = host + ":8080"
	hookSecret  = "the secret of the webhook"
	wokenLine   = "a webhook has woken the router"
)

// routedServer is the server of the groups that have Labels.
type routedServer struct{ Scope, Token string }

// newRouter also serves the webhook.
func (c *serviceConfig) newRouter() *ci.Router {
	config := ci.Config{Server: c.Routed.server()}
	for _, g := range c.Groups {
		config.Groups = append(config.Groups, ci.Group{ID: g.ID, Labels: g.Labels, Requires: g.Requires})
	}
	router := must(ci.New(config))
	hook := must(gitea.Webhook(hookSecret, func() {
		log.Print(wokenLine)
		router.Wake()
	}))
	go func() { log.Fatal(http.ListenAndServe(hookAddress, hook)) }()
	return router
}

func (r routedServer) server() *gitea.Server {
	return must(gitea.NewServer(gitea.ServerConfig{URL: giteaURL, Scope: r.Scope, Token: r.Token}))
}

// addOwner adds a user who is no administrator, with the repository acme/app. It returns a function
// that makes this user's tokens.
func (s *giteaServer) addOwner(files ...object) (tokenFor func(scope string) string) {
	s.call("POST", "/admin/users", object{"username": "owner", "email": "owner@example.invalid", "password": hookSecret, "must_change_password": false}, nil)
	s.call("POST", "/admin/users/owner/orgs", object{"username": "acme"}, nil)
	s.call("POST", "/orgs/acme/repos", object{"name": "app", "auto_init": true, "default_branch": "main"}, nil)
	s.call("POST", "/repos/acme/app/contents", object{"files": files}, nil)
	return func(scope string) string {
		return giteaToken.FindString(run(s.t, "gitea", "admin", "user", "generate-access-token", "--username", "owner", "--token-name", scope, "--scopes", scope))
	}
}

func (s *giteaServer) dispatchInApp(jobs ...string) {
	for _, name := range jobs {
		s.jobs[name] = name
		s.call("POST", "/repos/acme/app/actions/workflows/"+name+".yml/dispatches", object{"ref": "main", "inputs": object{"name": name}}, nil)
	}
}

// rentedGroups counts the machines that each group has ever started.
func (s *service) rentedGroups() map[string]int {
	counts := map[string]int{}
	for line := range strings.Lines(string(must(os.ReadFile(path("rented"))))) {
		counts[strings.TrimSpace(line)]++
	}
	return counts
}

func groupOf(t *testing.T, job string) string {
	group, _, _ := strings.Cut(placesOf(t, job)[0].agent, "-")
	return group
}

func TestGiteaWithThreeGroups(t *testing.T) {
	isolated(t, func(t *testing.T) {
		srv := startGitea(t)
		tokenFor := srv.addOwner(workflow("train", "linux, gpu"), workflow("link", "linux, large"), workflow("typo", "linx"), workflow("upper", "Linux"),
			workflow("a", "linux"), workflow("b", "linux"), workflow("c", "linux"), workflow("d", "linux"))
		srv.call("POST", "/orgs/acme/hooks", object{"type": "gitea", "active": true, "events": []string{"workflow_job"},
			"config": object{"url": "http://" + hookAddress, "content_type": "json", "secret": hookSecret}}, nil)
		svc := startServiceFor(t, &routedServer{"acme", tokenFor("write:organization")},
			group{ID: "small", Max: 2, Labels: []string{"linux:docker://node:20", label}},
			group{ID: "large", Max: 2, Labels: []string{"linux", " large:host"}},
			group{ID: "gpu", Max: 3, Labels: []string{"linux", "gpu"}, Requires: []string{"gpu"}})

		// A runner takes the oldest job that fits, so the jobs that need a special one come first.
		srv.submit("elsewhere") // outside the organization
		srv.dispatchInApp("train", "link", "typo", "upper", "a", "b", "c", "d")
		awaitBegin(t, "train", "link", "a", "b", "c")
		assert.Equal(t, map[string]int{"small": 2, "large": 2, "gpu": 1}, svc.rentedGroups())
		assert.Equal(t, "gpu", groupOf(t, "train"))
		assert.Equal(t, "large", groupOf(t, "link"))

		// The last job has to last. If it began and ended during one survey, that could still rent a machine for it.
		finish(t, "train", "link", "a", "b", "c")
		awaitBegin(t, "d")
		await(t, "only its machine is left", func() bool { return len(svc.machines()) == 1 })
		finish(t, "d")
		jobs := []string{"train", "link", "a", "b", "c", "d"}
		awaitEnd(t, srv, jobs...)
		awaitZero(t, srv, svc)
		rented := svc.rentedGroups()
		assert.Equal(t, 1, rented["gpu"])
		assert.Equal(t, len(jobs), rented["small"]+rented["large"]+rented["gpu"])
		assert.Equal(t, map[string]bool{"train": true, "link": true, "a": true, "b": true, "c": true, "d": true}, srv.results())
		assert.Equal(t, 1, strings.Count(svc.log(), "labels=linx"))
		assert.Equal(t, 1, strings.Count(svc.log(), "labels=Linux"))
		assert.Equal(t, 8, strings.Count(svc.log(), wokenLine))

		// The scope may also be a repository.
		ctx, repository := t.Context(), routedServer{"acme/app", tokenFor("write:repository")}.server()
		must(repository.Enroll(ctx, "own", []string{"linux:host"}))
		survey := must(repository.Survey(ctx))
		assert.Equal(t, map[string]agents.State{"own": agents.Offline}, survey.Agents)
		assert.Equal(t, map[string][]string{"own": {"linux"}}, survey.Labels)
		assert.Len(t, survey.Waiting, 2)
		require.NoError(t, repository.Remove(ctx, "own"))
		assert.Empty(t, srv.registered())
		_, err := routedServer{"", tokenFor("write:admin")}.server().Survey(ctx)
		assert.ErrorIs(t, err, provisioning.ErrRejected)
	})
}

// A second push cancels the job of the first. Gitea then deletes the runner, which never hears of it.
func TestGiteaCancelsAJobInAFullGroup(t *testing.T) {
	if testing.Short() {
		t.Skip("it waits for OfflineTime")
	}
	isolated(t, func(t *testing.T) {
		srv := startGitea(t)
		push := func(job, path, content string) {
			srv.call("POST", "/repos/ci/repo/contents/"+path, object{"message": job, "content": base64.StdEncoding.EncodeToString([]byte(content))}, nil)
		}
		svc := startServiceFor(t, &routedServer{"ci/repo", srv.token}, group{ID: "ci", Max: 1, Labels: []string{"linux"}})
		push("first", ".gitea/workflows/push.yml", "on: push\njobs: {build: {runs-on: linux, steps: [run: job]}}")
		awaitBegin(t, "first")
		first := placesOf(t, "first")[0]
		push("second", "file", "text")
		await(t, "the runner is deleted", func() bool { return len(srv.registered()) == 0 })
		finish(t, "first")
		await(t, "it finds no server for its result", func() bool { return exists(path("lingers")) })
		require.True(t, exists(fmt.Sprint("/proc/", first.agentPID)))

		awaitBegin(t, "second")
		finish(t, "second")
		awaitZero(t, srv, svc)
		assert.Equal(t, map[string]int{"ci": 2}, svc.rentedGroups())
	})
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
