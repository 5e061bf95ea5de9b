// This file checks what the package believes about GitHub. README.md says how to run it with an account.

package githubprovisioning

import (
	"context"
	"crypto/rand"
	"flag"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-github/v94/github"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/agents"
)

var (
	repoFlag   = flag.String("repo", "", "let TestAccount use this `OWNER/NAME` at GitHub, with GITHUB_TOKEN, or GITHUB_APP_ID and GITHUB_APP_KEY_FILE")
	orgFlag    = flag.Bool("org", false, "let TestAccount register its runners in the organization, and not in the repository")
	groupFlag  = flag.Int64("runner-group", 1, "the runner group of TestAccount")
	urlFlag    = flag.String("url", "", "the Enterprise Server of TestAccount")
	runnerFlag = flag.String("runner", "", "let TestAccount also run a job on this computer, with the runner in this `directory`")
)

const checkLabel = "provisioning-check"

// With -repo it checks your own account, and otherwise the test server.
func TestAccount(t *testing.T) {
	if *repoFlag == "" {
		for name, changes := range setups {
			t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { checkTestServer(t, changes) }) })
		}
		return
	}
	_, limited := t.Deadline()
	require.True(t, testing.Verbose() && !limited, "pass -v to see what happens, and -timeout 0 so that nothing cuts off the cleanup")
	config := Config{URL: *urlFlag, Repositories: []string{*repoFlag}, RunnerGroup: *groupFlag, Token: os.Getenv("GITHUB_TOKEN"), AppID: os.Getenv("GITHUB_APP_ID")}
	if *orgFlag {
		config.Organization, _, _ = strings.Cut(*repoFlag, "/")
	}
	if file := os.Getenv("GITHUB_APP_KEY_FILE"); file != "" {
		var err error
		config.AppKey, err = os.ReadFile(file)
		require.NoError(t, err)
	}
	server, err := New(config)
	require.NoError(t, err)
	t.Cleanup(server.Close)
	ctx, stop := signal.NotifyContext(t.Context(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	c := &accountCheck{t: t, ctx: ctx, actions: server.actions}
	c.checkRegistration()
	if *runnerFlag == "" {
		t.Log("Without -runner, the check cannot show that GitHub refuses to delete a busy runner.")
		return
	}
	c.probe = func() bool { return exec.Command("sh", "-c", Probe).Run() == nil }
	c.start = func(config string) (wait func() error) {
		command := startCommand(ctx, must(filepath.Abs(*runnerFlag)), "ACTIONS_RUNNER_INPUT_JITCONFIG="+config)
		command.Dir, command.Stdout, command.Stderr = t.TempDir(), os.Stdout, os.Stderr
		require.NoError(t, command.Start())
		return command.Wait
	}
	c.checkJob()
}

// startCommand returns what the shim of Boot runs. It gets none of the caller's secrets.
func startCommand(ctx context.Context, runnerDir string, env ...string) *exec.Cmd {
	boot := Boot(runnerDir)
	words := boot.Args[slices.Index(boot.Args, "shim")+1:]
	command := exec.CommandContext(ctx, words[0], words[1:]...)
	command.Env = append([]string{"PATH=" + os.Getenv("PATH"), "HOME=" + os.Getenv("HOME"), agents.ProbeVariable + "=" + boot.Env[agents.ProbeVariable]}, env...)
	return command
}

func checkTestServer(t *testing.T, changes []func(*Config)) {
	s := newGitHub(t)
	var r *fakeRunner
	c := &accountCheck{t: t, ctx: t.Context(), actions: s.connect(changes...).actions}
	c.probe = func() (busy bool) {
		s.locked(func() { busy = r != nil && r.job.status == inProgress })
		return busy
	}
	c.start = func(config string) func() error {
		s.locked(func() { r = s.runner(config); r.online = true; s.assign(r) })
		return func() error {
			time.Sleep(2 * time.Minute)
			s.locked(func() { s.complete(r) })
			return nil
		}
	}
	c.checkRegistration()
	s.locked(func() { s.addJob("app", queued, checkLabel) })
	c.checkJob()
	s.locked(func() { assert.Empty(t, s.runners) })
}

type accountCheck struct {
	t       *testing.T
	ctx     context.Context
	actions *actions
	start   func(config string) (wait func() error) // a runner
	probe   func() bool
}

// enroll registers a runner, which is removed at the end of the test.
func (c *accountCheck) enroll() (r runner, config string) {
	name := checkLabel + "-" + strings.ToLower(rand.Text()[:8])
	c.t.Logf("Registering the runner %s.", name)
	c.t.Cleanup(func() {
		assert.NoError(c.t, c.actions.Drain(context.Background(), name), "delete the runner %s in GitHub's settings", name)
	})
	variables, err := c.actions.Enroll(c.ctx, name, []string{checkLabel})
	require.NoError(c.t, err, "the account must be allowed to register runners")
	found := c.find(name)
	require.Len(c.t, found, 1, "the filter name must find a new runner at once")
	return found[0], variables["ACTIONS_RUNNER_INPUT_JITCONFIG"]
}

func (c *accountCheck) find(name string) []runner {
	found, err := c.actions.runners.list(c.ctx, new(pages[runner]), &name)
	require.NoError(c.t, err, "the account must be allowed to list runners")
	return found
}

func (c *accountCheck) await(limit time.Duration, what string, holds func() bool) {
	for end := time.Now().Add(limit); !holds(); {
		require.True(c.t, time.Now().Before(end), "%s, within %v", what, limit)
		require.NoError(c.t, sleep(c.ctx, 3*time.Second))
	}
	c.t.Logf("Confirmed: %s.", what)
}

func (c *accountCheck) checkRegistration() {
	t, runners := c.t, c.actions.runners
	require.NoError(t, c.actions.poller.poll(c.ctx, c.actions.poller.repos[0]), "the account must be allowed to read the actions of the repository")
	r, _ := c.enroll()
	assert.Equal(t, agents.Offline, r.state)
	assert.Contains(t, r.labels, checkLabel, "the list must have the labels of a runner")

	// Other programs of the account may use the limit meanwhile, so one free answer is enough.
	listRuns := func(ctx context.Context) (*github.Response, error) {
		_, response, err := runners.client.api.Actions.ListRepositoryWorkflowRuns(ctx, runners.scope.owner, runners.scope.repos[0],
			&github.ListWorkflowRunsOptions{Status: string(waiting), ListOptions: github.ListOptions{Page: 1, PerPage: pageSize}})
		return response, err
	}
	c.await(time.Minute, "an unchanged list is answered with 304, which does not count", func() bool {
		first, err := runners.client.do(c.ctx, "", listRuns)
		require.NoError(t, err)
		second, err := runners.client.do(c.ctx, first.Header.Get("ETag"), listRuns)
		return answered(err, http.StatusNotModified) && second.Rate.Remaining == first.Rate.Remaining
	})

	require.NoError(t, c.actions.Drain(c.ctx, r.name))
	c.await(5*time.Second, "a drain deletes an idle runner", func() bool { return len(c.find(r.name)) == 0 })
	err := runners.delete(c.ctx, r.id)
	assert.True(t, err == nil || answered(err, http.StatusNotFound), "a second deletion must succeed or answer 404, but gave: %v", err)
}

func (c *accountCheck) checkJob() {
	t := c.t
	surveyHas := func(name string, state agents.State, waiting bool) func() bool {
		return func() bool {
			survey, err := c.actions.Survey(c.ctx)
			require.NoError(t, err)
			waits := false
			for _, j := range survey.Waiting {
				waits = waits || slices.Equal(j.Labels, []string{checkLabel})
			}
			return survey.Agents[name] == state && waits == waiting
		}
	}
	t.Logf(`Now start a workflow with one job that has "runs-on: %s" and the step "run: sleep 120".`, checkLabel)
	c.await(15*time.Minute, "a poll finds the queued job", surveyHas("", agents.Absent, true))
	require.False(t, c.probe(), "the probe must see no job yet")
	r, config := c.enroll()
	wait := c.start(config)
	c.await(5*time.Minute, "the probe sees the job", c.probe)
	err := c.actions.runners.delete(c.ctx, r.id)
	require.True(t, answered(err, http.StatusUnprocessableEntity),
		"GitHub must refuse to delete a busy runner, or a drain can kill a job that has just begun; the error was %v", err)
	t.Log("Confirmed: GitHub refuses to delete a busy runner.")
	c.await(time.Minute, "the runner is busy, and its job no longer waits", surveyHas(r.name, agents.Busy, false))
	require.NoError(t, wait(), "the runner must exit with 0 after its job")
	assert.False(t, c.probe(), "the probe must see no job any more")
	c.await(30*time.Second, "the registration ends with the job", func() bool { return len(c.find(r.name)) == 0 })
}
