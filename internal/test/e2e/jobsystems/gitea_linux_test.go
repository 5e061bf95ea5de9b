package jobsystems

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/agentstest"
	"github.com/swactor/provisioning/agents/ci"
)

const (
	giteaURL  = "http://" + host + ":3000"
	label     = "rented"
	workflows = 12 // one for each job, so that no run cancels another
)

var giteaToken = regexp.MustCompile(`\b[0-9a-f]{40}\b`)

type object = map[string]any

type giteaServer struct {
	t     *testing.T
	token string
	jobs  map[string]string // the names of the test, by those in the workflows
}

func startGitea(t *testing.T) *giteaServer {
	t.Setenv("GITEA_WORK_DIR", path("gitea"))
	expand(t, "app.ini", path("gitea/custom/conf/app.ini"))
	run(t, "gitea", "migrate")
	s := &giteaServer{t: t, jobs: map[string]string{}}
	s.token = giteaToken.FindString(run(t, "gitea", "admin", "user", "create", "--admin", "--username", "ci", "--random-password",
		"--email", "ci@example.invalid", "--must-change-password=false", "--access-token"))
	start(t, "gitea", nil, "gitea", "web")
	await(t, "Gitea answers", func() bool { return request("GET", giteaURL+"/api/v1/version", http.Header{}, nil, nil) == nil })

	var files []object
	for i := range workflows {
		files = append(files, workflow(fmt.Sprint("job", i), label))
	}
	s.call("POST", "/user/repos", object{"name": "repo", "auto_init": true, "default_branch": "main"}, nil)
	s.call("POST", "/repos/ci/repo/contents", object{"files": append(files, workflow("foreign", label+", gpu"))}, nil)
	return s
}

func giteaSystem(id provisioning.NodeGroupID, token string) agents.System {
	server := routedServer{Token: token}.server()
	return must(ci.New(ci.Config{Server: server, Groups: []ci.Group{{ID: id, Labels: []string{label, "linux"}}}})).System(id)
}

func workflow(name, labels string) object {
	text := fmt.Sprintf(`
on: {workflow_dispatch: {inputs: {name: {type: string}}}}
jobs: {%s: {runs-on: [%s], steps: [run: "job ${{ inputs.name }}"]}}`, name, labels)
	return object{"operation": "create", "path": ".gitea/workflows/" + name + ".yml", "content": base64.StdEncoding.EncodeToString([]byte(text))}
}

func (s *giteaServer) call(method, path string, in, out any) {
	require.NoError(s.t, request(method, giteaURL+"/api/v1"+path, http.Header{"Authorization": {"token " + s.token}}, in, out))
}

func (s *giteaServer) submit(name string) { s.dispatch(fmt.Sprint("job", len(s.jobs)), name) }

func (s *giteaServer) dispatch(workflow, name string) {
	s.jobs[workflow] = name
	s.call("POST", "/repos/ci/repo/actions/workflows/"+workflow+".yml/dispatches", object{"ref": "main", "inputs": object{"name": name}}, nil)
}

type giteaEntry struct{ Name, Conclusion string }

func (s *giteaServer) list(what string) (all []giteaEntry) {
	for number := 1; ; number++ {
		var page struct{ Jobs, Runners []giteaEntry }
		s.call("GET", fmt.Sprint("/admin/actions/", what, "?limit=2&page=", number), nil, &page)
		all = append(append(all, page.Jobs...), page.Runners...)
		if len(page.Jobs)+len(page.Runners) < 2 {
			return all
		}
	}
}

func (s *giteaServer) results() map[string]bool {
	results := map[string]bool{}
	for _, job := range s.list("jobs") {
		if job.Conclusion != "" {
			results[s.jobs[job.Name]] = job.Conclusion == "success"
		}
	}
	return results
}

func (s *giteaServer) registered() (names []string) {
	for _, runner := range s.list("runners") {
		names = append(names, runner.Name)
	}
	return names
}

func TestGiteaStory(t *testing.T) {
	isolated(t, func(t *testing.T) {
		srv := startGitea(t)
		playStory(t, srv, group{ID: "ci", Agent: []string{os.Args[0], "runner"}, GiteaToken: srv.token})
	})
}

// The parts share a server, because its start takes seconds of CPU time.
func TestGiteaFollowsTheRules(t *testing.T) {
	isolated(t, func(t *testing.T) {
		ctx, srv := t.Context(), startGitea(t)
		token := giteaToken.FindString(run(t, "gitea", "admin", "user", "generate-access-token",
			"--username", "ci", "--token-name", "scaler", "--scopes", "write:admin")) // what ServerConfig asks for
		system := giteaSystem("ci", token)
		check(t, srv, agentstest.Subject{System: system, SingleUse: true, CannotClose: true}, os.Args[0], "runner")

		// A wrong token will not get better.
		_, err := giteaSystem("ci", "wrong").Enroll(ctx, "refused")
		assert.ErrorIs(t, err, provisioning.ErrRejected)

		// Both lists have several pages.
		want := agents.Survey{Waiting: 2, Agents: map[string]agents.State{}, Free: map[string]int{}}
		srv.dispatch("foreign", "foreign")
		for i := range 7 {
			name := fmt.Sprint("runner-", i)
			vars := must(system.Enroll(ctx, name))
			assert.NotContains(t, fmt.Sprint(vars), token)
			want.Agents[name] = agents.Offline
			if i < 3 {
				srv.submit(name)
				startAgent(t, 100+i, name, vars, os.Args[0], "runner")
				awaitBegin(t, name)
				want.Agents[name] = agents.Busy
			}
		}
		srv.submit("waits")
		srv.submit("waits-too")
		must(system.Enroll(ctx, "runner-6"))
		require.Len(t, srv.list("runners"), 8)
		for range 3 {
			assert.Equal(t, want, must(system.Survey(ctx)))
		}
		for name, state := range want.Agents {
			if err := system.Remove(ctx, name); state == agents.Busy {
				assert.ErrorIs(t, err, provisioning.ErrStillWorking)
			} else {
				assert.NoError(t, err)
				delete(want.Agents, name)
			}
		}
		assert.Equal(t, want, must(system.Survey(ctx)))
		assert.Len(t, srv.registered(), 3)
	})
}
