// This file runs the service with local machines. contrib/github has the tests of its use of GitHub.

package main

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/contrib/boltstore"
	"github.com/swactor/provisioning/contrib/github"
)

type object = map[string]any

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

var environment = map[string]string{"GITHUB_TOKEN": "token", "WEBHOOK_SECRET": "hook", "PHONEHOME_SECRET": "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJ"}

// organization is as much of GitHub as these tests need. The ID and the configuration of a runner are its
// position in names, from 1. Jobs come only through the webhook.
type organization struct {
	*httptest.Server
	mu      sync.Mutex
	names   []string
	runners map[string]object // those that are registered, by name
}

func newOrganization(t *testing.T) *organization {
	o, routes := &organization{runners: map[string]object{}}, http.NewServeMux()
	handle := func(route string, answer func(*http.Request) any) {
		routes.HandleFunc(route, func(w http.ResponseWriter, r *http.Request) {
			o.mu.Lock()
			defer o.mu.Unlock()
			assert.NoError(t, json.NewEncoder(w).Encode(answer(r)))
		})
	}
	nameOf := func(r *http.Request) string {
		var id int
		must(fmt.Sscan(r.PathValue("id"), &id))
		return o.names[id-1]
	}
	handle("GET /api/v3/repos/acme/", func(*http.Request) any { return object{} })
	handle("GET /api/v3/orgs/acme/actions/runners", func(*http.Request) any {
		return object{"runners": slices.AppendSeq([]object{}, maps.Values(o.runners))}
	})
	handle("POST /api/v3/orgs/acme/actions/runners/generate-jitconfig", func(r *http.Request) any {
		var in struct{ Name string }
		assert.NoError(t, json.NewDecoder(r.Body).Decode(&in))
		o.names = append(o.names, in.Name)
		o.runners[in.Name] = object{"id": len(o.names), "name": in.Name}
		return object{"encoded_jit_config": fmt.Sprint(len(o.names))}
	})
	handle("DELETE /api/v3/orgs/acme/actions/runners/{id}", func(r *http.Request) any { delete(o.runners, nameOf(r)); return nil })
	handle("GET /connect/{id}", func(r *http.Request) any {
		runner, registered := o.runners[nameOf(r)]
		if registered {
			runner["status"] = "online"
		}
		return registered
	})
	o.Server = httptest.NewServer(routes)
	t.Cleanup(o.Close)
	return o
}

// online returns the names of the runners that are connected.
func (o *organization) online() (names []string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, name := range o.names {
		if o.runners[name]["status"] == "online" {
			names = append(names, name)
		}
	}
	return names
}

// service is one directory and port, which several processes may use in turn.
type service struct {
	t *testing.T
	options
	port *os.File // stays open, or another program could take it between two processes
}

// newService returns one whose runners exit with 0 once they are no longer registered.
func newService(t *testing.T, org *organization, flags ...string) *service {
	o := must(parseOptions(slices.Concat([]string{"-org", "acme", "-repos", "app", "-interval", "1s", "-listen", "127.0.0.1:0", "-dir", t.TempDir()}, flags,
		[]string{"sh", "-c", `while [ "$(curl -fs --noproxy '*' "$0/connect/$ACTIONS_RUNNER_INPUT_JITCONFIG")" = true ]; do sleep 1; done`, org.URL}),
		func(name string) string { return environment[name] }))
	o.github.URL = org.URL
	// A machine ends within a second after its directory is removed. Until then it may write new files there, and TempDir tries only once.
	t.Cleanup(func() { await(t, "the directory is removed", func() bool { return os.RemoveAll(o.dir) == nil }) })
	listener := must(net.Listen("tcp", o.listen))
	defer listener.Close()
	o.listen = listener.Addr().String()
	port := must(listener.(*net.TCPListener).File())
	t.Cleanup(func() { assert.NoError(t, port.Close()) })
	return &service{t, o, port}
}

func (s *service) listener() net.Listener { return must(net.FileListener(s.port)) }

// start returns when the service answers.
func (s *service) start() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	listener, ended := s.listener(), make(chan error)
	go func() { ended <- serve(ctx, s.options, listener) }()
	stop = sync.OnceFunc(func() { cancel(); assert.ErrorIs(s.t, <-ended, context.Canceled) })
	s.t.Cleanup(stop)
	s.post("ping", []byte("{}"))
	return stop
}

func (s *service) post(kind string, event []byte) {
	mac := hmac.New(sha256.New, []byte(environment["WEBHOOK_SECRET"]))
	mac.Write(event)
	request := must(http.NewRequest("POST", "http://"+s.listen+"/webhook", strings.NewReader(string(event))))
	request.Header.Set("X-GitHub-Event", kind)
	request.Header.Set("X-Hub-Signature-256", fmt.Sprintf("sha256=%x", mac.Sum(nil)))
	answer := must((&http.Transport{DisableKeepAlives: true, ResponseHeaderTimeout: time.Minute}).RoundTrip(request))
	defer answer.Body.Close()
	require.Equal(s.t, 200, answer.StatusCode)
}

func (s *service) announce(id int, status, runner string, labels ...string) {
	s.post("workflow_job", must(json.Marshal(object{"repository": object{"name": "app", "owner": object{"login": "acme"}},
		"workflow_job": object{"id": id, "run_id": id, "status": status, "runner_name": runner, "labels": labels}})))
}

func (s *service) machines() int { return len(must(os.ReadDir(filepath.Join(s.dir, "machines")))) }

// machineOf returns the directory of a runner's machine. The runner is named GROUP-SLOT-ATTEMPT-TAG, and the
// directory RUN-ATTEMPT-GROUP-SLOT.
func (s *service) machineOf(runner string) string {
	words := strings.Split(runner, "-")
	dirs := must(filepath.Glob(filepath.Join(s.dir, "machines", strings.Join([]string{"*", words[2], words[0], words[1]}, "-"))))
	require.Len(s.t, dirs, 1)
	return dirs[0]
}

func (s *service) tearDown() {
	o := s.options
	o.teardown = true
	ctx, stop := context.WithTimeout(s.t.Context(), 2*time.Minute)
	defer stop()
	require.NoError(s.t, serve(ctx, o, s.listener()))
	assert.Zero(s.t, s.machines())
}

// await is not for exact numbers of runners. After a stall of this computer a machine seems silent, and its job gets another.
func await(t *testing.T, what string, holds func() bool) {
	require.Eventually(t, holds, 2*time.Minute, 100*time.Millisecond, what)
}

// People put a blank after a comma, as in "runs-on: [self-hosted, big]", and GitHub shows a repository as OWNER/NAME.
func TestTheServiceRunsAJobOnALocalMachine(t *testing.T) {
	t.Parallel()
	org := newOrganization(t)
	s := newService(t, org, "-labels", "self-hosted, big", "-repos", "site, acme/app")
	s.start()
	s.announce(1, "queued", "", "self-hosted", "big")
	await(t, "a runner connects", func() bool { return len(org.online()) >= 1 })
	name := org.online()[0]
	s.announce(1, "in_progress", name, "self-hosted", "big")
	s.announce(2, "queued", "", "big")
	await(t, "the first is busy, so the next job gets another", func() bool { return len(org.online()) >= 2 })
	machine := s.machineOf(name)

	org.mu.Lock()
	delete(org.runners, name)
	org.mu.Unlock()
	s.announce(1, "completed", name, "self-hosted", "big")
	await(t, "the first machine goes", func() bool { _, err := os.Stat(machine); return os.IsNotExist(err) })
	assert.NotZero(t, s.machines(), "the other stays")
}

// A teardown ends with a sweep of all runners that its service takes for its own.
func TestTwoServicesOfOneOrganizationLeaveEachOtherAlone(t *testing.T) {
	t.Parallel()
	org := newOrganization(t)
	first, second := newService(t, org, "-labels", "self-hosted,big"), newService(t, org, "-labels", "self-hosted,gpu")
	first.start()
	first.announce(1, "queued", "", "big")
	await(t, "the first has a runner", func() bool { return len(org.online()) >= 1 })
	its := org.online()[0]
	isOfSecond := func(name string) bool { return !strings.HasSuffix(name, its[strings.LastIndex(its, "-"):]) }

	stop := second.start()
	second.announce(2, "queued", "", "gpu")
	await(t, "each has a runner", func() bool { return slices.ContainsFunc(org.online(), isOfSecond) })
	stop()
	second.tearDown()
	left := org.online()
	assert.Contains(t, left, its)
	assert.False(t, slices.ContainsFunc(left, isOfSecond), left)
}

// Earlier versions named the run "github", and stores have a digest of the group's spec.
func TestAnExistingStoreKeepsItsRunAndItsSpec(t *testing.T) {
	t.Parallel()
	s := newService(t, newOrganization(t))
	boot := agents.Boot(s.command[0], s.command[1:]...)
	boot.Env[agents.ProbeVariable] = "pgrep -s 0 -x Runner.Worker"
	old := provisioning.ClusterShape{RunID: "github", Groups: []provisioning.NodeGroupSpec{{GroupID: "runner", Boot: boot,
		Rollout: provisioning.Rollout{Surge: 1, HaltAfter: 3}, Health: provisioning.Health{ToleranceSeconds: 600}}}}
	open := func(shape provisioning.ClusterShape) provisioning.ClusterShape {
		backend := must(newBackend(s.options, &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 1})) // it rents nothing
		store := must(boltstore.Open(filepath.Join(s.dir, "store.db")))
		defer store.Close()
		controller := must(provisioning.NewController(provisioning.ControllerConfig{Backend: backend, Store: store, Shape: shape, CheckInterval: time.Minute}))
		defer controller.Close(t.Context())
		return controller.Shape()
	}
	assert.Equal(t, old.Groups[0], groupSpec(s.command))
	open(old)
	s.start()()
	assert.Equal(t, old.RunID, open(provisioning.ClusterShape{}).RunID)
}

func TestLabelsInTheBracketsOfAWorkflowAreRefused(t *testing.T) {
	_, err := githubprovisioning.New(newService(t, newOrganization(t), "-labels", "[self-hosted, big]").github)
	assert.ErrorContains(t, err, "bracket")
}

func TestTheServiceNeedsItsSecrets(t *testing.T) {
	for missing := range environment {
		_, err := parseOptions([]string{"-org", "acme", "-repos", "app", "run.sh"}, func(name string) string {
			return map[bool]string{true: "set"}[name != missing]
		})
		assert.ErrorContains(t, err, missing)
	}
}
