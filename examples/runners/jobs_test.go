//go:build unix

package main

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/phonehome/localmachine"
)

const batch = `"batch": {"image": "v1", "max": 3, "jobsPerRunner": 1, "pool": {"maxUses": 1, "maxJobSeconds": 600}}`

// site is a directory with a configuration. Its machines end with it.
type site struct {
	options
	t   *testing.T
	dir string
}

func newSite(t *testing.T, groups string) *site {
	s := &site{t: t, dir: t.TempDir()}
	// A machine ends within a second after its directory is removed. Until then it may write new files there, and TempDir tries only once.
	t.Cleanup(func() { s.await(func() bool { return os.RemoveAll(s.dir) == nil }) })
	s.config, s.listen, s.token = s.dir+"/runners.json", "127.0.0.1:0", testToken
	require.NoError(t, os.WriteFile(s.config, fmt.Appendf(nil, `{"store": %q, "groups": {%s}}`, s.dir+"/db", groups), 0o600))
	return s
}

func (s *site) machines() []string {
	found, err := filepath.Glob(s.dir + "/db.machines*/*/boot")
	require.NoError(s.t, err)
	return found
}

// switchOff ends the only machine, given by its boot file, and returns once the provider lists it as
// dead. A service that started earlier would find it alive, and would not list again for five minutes.
func (s *site) switchOff(boot string) {
	s.t.Helper()
	provider, err := localmachine.New(localmachine.Config{Dir: s.dir + "/db.machines", Script: phonehome.Config{}.Script})
	require.NoError(s.t, err)
	require.NoError(s.t, os.Remove(boot))
	s.await(func() bool {
		for machine, err := range provider.ListMachines(s.t.Context(), "runners") {
			return assert.NoError(s.t, err) && machine.Dead
		}
		return false
	})
}

func (s *site) await(f func() bool) {
	s.t.Helper()
	require.Eventually(s.t, f, 2*time.Minute, 50*time.Millisecond)
}

// process is a service that runs as in main.
type process struct {
	*site
	address string
	stop    func()
}

func (s *site) start() *process { return s.startUntil(`page=http://(.*)/fleet/`) }

// startUntil returns once the log matches a pattern, which captures the address.
func (s *site) startUntil(pattern string) *process {
	log, err := os.CreateTemp(s.dir, "log")
	require.NoError(s.t, err)
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- run(ctx, s.options, slog.New(slog.NewTextHandler(log, nil))) }()
	p := &process{site: s, stop: sync.OnceFunc(func() {
		cancel()
		require.NoError(s.t, <-ended)
		require.NoError(s.t, log.Close())
	})}
	s.t.Cleanup(func() {
		p.stop()
		if s.t.Failed() {
			text, err := os.ReadFile(log.Name())
			assert.NoError(s.t, err)
			s.t.Logf("the log of the service:\n%s", text)
		}
	})
	s.await(func() bool {
		text, err := os.ReadFile(log.Name())
		if found := regexp.MustCompile(pattern).FindSubmatch(text); err == nil && found != nil {
			p.address = string(found[1])
		}
		return p.address != ""
	})
	return p
}

// send repeats a request during a takeover, as curl --retry does.
func (p *process) send(method, path, body string) (status int, answer string) {
	ctx, cancel := context.WithTimeout(p.t.Context(), 2*time.Minute)
	defer cancel()
	for ; ; time.Sleep(100 * time.Millisecond) {
		request, err := http.NewRequestWithContext(ctx, method, "http://"+p.address+path, strings.NewReader(body))
		if err != nil {
			return 0, err.Error()
		}
		request.Header.Set("Authorization", "Bearer "+p.token)
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return 0, err.Error()
		}
		text, err := io.ReadAll(response.Body)
		if response.Body.Close(); err == nil && response.StatusCode < 502 {
			return response.StatusCode, string(text)
		}
	}
}

// call returns the answer to a request, which must have this status.
func (p *process) call(status int, method, path, body string) string {
	p.t.Helper()
	got, answer := p.send(method, path, body)
	require.Equal(p.t, status, got, answer)
	return answer
}

// longJob returns once a job runs. Its output has a line for each of its starts.
func (p *process) longJob(name string) (finish func() string) {
	command := fmt.Sprintf("cd %q; echo started >>starts; until [ -e go ]; do sleep 0.2; done; cat starts", p.dir)
	go p.send("PUT", "/groups/batch/jobs/"+name, command)
	p.await(func() bool { _, err := os.Stat(p.dir + "/starts"); return err == nil })
	return func() string {
		require.NoError(p.t, os.WriteFile(p.dir+"/go", nil, 0o600))
		return p.call(http.StatusOK, "PUT", "/groups/batch/jobs/"+name, command)
	}
}

func TestJobs(t *testing.T) {
	t.Parallel()
	site := newSite(t, batch)
	p := site.start()
	const job, command = "/groups/batch/jobs/a", `echo "<b>"; exit 3`
	result := p.call(http.StatusOK, "PUT", job, command)
	require.JSONEq(t, `{"state": "finished", "machine": "batch-0", "image": "v1", "exit": 3, "output": "<b>\n"}`, result)
	p.call(http.StatusConflict, "PUT", job, "true")
	p.call(http.StatusBadRequest, "PUT", job, "")
	p.call(http.StatusBadRequest, "PUT", job+"%20b", "true")
	p.call(http.StatusRequestEntityTooLarge, "PUT", job+"b", strings.Repeat("x", maxBody+1))
	p.call(http.StatusNotFound, "GET", job+"b", "")
	p.call(http.StatusNotFound, "PUT", "/groups/gpu/jobs/a", "true")
	p.call(http.StatusBadRequest, "PATCH", "/groups/batch", `{"size": 2}`)
	p.call(http.StatusUnauthorized, "GET", "/home/jobs", "")
	require.Contains(t, p.call(http.StatusOK, "GET", "/metrics", ""), `provisioning_pool_wait_seconds_count{group="batch"} 1`)
	require.Contains(t, p.call(http.StatusOK, "GET", "/fleet/status.json", ""), `"serving":true`)
	p.stop()
	require.Equal(t, result, site.start().call(http.StatusOK, "GET", job, ""))
	site.await(func() bool { return len(site.machines()) == 0 })
}

// ask sends one GET.
func (p *process) ask(path string) string { return p.askWith(p.token, path) }

// askWith sends one GET with a token as the password, as a browser does.
func (p *process) askWith(token, path string) string {
	request, err := http.NewRequest("GET", "http://"+p.address+path, nil)
	require.NoError(p.t, err)
	if token != "" {
		request.SetBasicAuth("", token)
	}
	response, err := http.DefaultClient.Do(request)
	require.NoError(p.t, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	require.NoError(p.t, err)
	return fmt.Sprint(response.StatusCode, " ", string(text))
}

func TestOnlyHealthzNeedsNoToken(t *testing.T) {
	t.Parallel()
	for _, token := range []string{testToken, ""} {
		site := newSite(t, batch)
		site.token = token
		p := site.start()
		site.await(func() bool { return p.askWith("", "/fleet/healthz") == "200 ok\n" })
		for _, path := range []string{"/fleet/", "/fleet/status.json", "/fleet/healthz/", "/metrics", "/groups/batch/jobs"} {
			require.Regexp(t, "^401 ", p.askWith("", path), path)
			require.Regexp(t, "^401 ", p.askWith("wrong", path), path)
		}
		site.token = ""
		p.call(http.StatusUnauthorized, "PUT", "/groups/batch/jobs/a", "true")
		p.call(http.StatusUnauthorized, "DELETE", "/groups/batch/jobs/a", "")
		p.call(http.StatusUnauthorized, "PATCH", "/groups/batch", `{"image": "v2"}`)
	}
}

func TestTheDefaultTokenIsPrivateAndLasts(t *testing.T) {
	t.Parallel()
	site := newSite(t, batch)
	site.token = ""
	site.start().stop()
	file := site.dir + "/db.token"
	info, err := os.Stat(file)
	require.NoError(t, err)
	require.EqualValues(t, 0o600, info.Mode().Perm())
	token, err := os.ReadFile(file)
	require.NoError(t, err)
	p := site.start()
	require.Regexp(t, "^200 ", p.askWith(string(token), "/metrics"))
	p.stop()

	require.NoError(t, os.WriteFile(file, []byte("\n"), 0o600))
	require.ErrorContains(t, run(t.Context(), site.options, slog.New(slog.DiscardHandler)), "db.token is empty")
}

func TestACanceledJobEndsButItsNeighborGoesOn(t *testing.T) {
	t.Parallel()
	site := newSite(t, `"batch": {"image": "v1", "max": 1, "jobsPerRunner": 2, "pool": {"maxJobSeconds": 600}}`)
	p := site.start()
	finish := p.longJob("neighbor")
	const job = "/groups/batch/jobs/a"
	answered := make(chan string, 1)
	go func() {
		_, answer := p.send("PUT", job, fmt.Sprintf("trap 'echo cleaning up; exit 9' TERM; sleep 1000 & touch %q; wait", site.dir+"/began"))
		answered <- answer
	}()
	site.await(func() bool { _, err := os.Stat(site.dir + "/began"); return err == nil })
	site.await(func() bool { return strings.Contains(p.ask("/fleet/search.json?q=neighbor"), "batch-0") })
	result := p.call(http.StatusOK, "DELETE", job, "")
	require.JSONEq(t, `{"state": "canceled", "machine": "batch-0", "image": "v1", "exit": 9, "output": "cleaning up\n"}`, result)
	require.Equal(t, result, <-answered)
	require.Equal(t, result, p.call(http.StatusOK, "DELETE", job, ""))
	p.call(http.StatusNotFound, "DELETE", job+"b", "")
	require.JSONEq(t, `[{"name": "a", "state": "canceled", "machine": "batch-0", "image": "v1", "exit": 9},
		{"name": "neighbor", "state": "running", "machine": "batch-0", "image": "v1"}]`, p.call(http.StatusOK, "GET", "/groups/batch/jobs", ""))
	require.Contains(t, p.call(http.StatusOK, "PUT", job+"b", "true"), `"exit":0`, "its place is free")
	result = finish()
	require.Contains(t, result, `"exit":0,"output":"started\n"`)
	require.Equal(t, result, p.call(http.StatusOK, "DELETE", "/groups/batch/jobs/neighbor", ""), "it is too late")
}

func TestAJobWhoseMachineIsLostRunsAgain(t *testing.T) {
	t.Parallel()
	site := newSite(t, batch)
	p := site.start()
	finish := p.longJob("a")
	p.stop()
	site.switchOff(site.machines()[0])
	*p = *site.start()
	site.await(func() bool { text, _ := os.ReadFile(site.dir + "/starts"); return string(text) == "started\nstarted\n" })
	require.Contains(t, finish(), `"state":"finished"`)
}

func TestAJobThatTakesTooLongLosesItsMachine(t *testing.T) {
	t.Parallel()
	site := newSite(t, strings.Replace(batch, "600", "1", 1))
	require.Contains(t, site.start().call(http.StatusOK, "PUT", "/groups/batch/jobs/a", "sleep 1000"), "expired")
	site.await(func() bool { return len(site.machines()) == 0 })
}

func TestASecondProcessSaysWhatItWaitsFor(t *testing.T) {
	t.Parallel()
	site := newSite(t, `"cpu": {"image": "v1", "max": 1, "jobsPerRunner": 1}`)
	first := site.start()
	second := site.startUntil(`waiting until the other process .* store=(.*)`)
	require.Equal(t, site.dir+"/db", second.address)
	first.stop()
	site.await(func() bool { // each process has a log
		logs, _ := filepath.Glob(site.dir + "/log*")
		return !slices.ContainsFunc(logs, func(log string) bool {
			text, _ := os.ReadFile(log)
			return !strings.Contains(string(text), "msg=serving")
		})
	})
}

func TestAConfigurationNeedsGroups(t *testing.T) {
	site := newSite(t, "")
	require.ErrorIs(t, run(t.Context(), site.options, slog.New(slog.DiscardHandler)), errNoGroups)
	require.NoFileExists(t, site.dir+"/db")
}

// A browser that knows the password also sends it with the requests of other sites.
func TestAnotherSiteChangesNothing(t *testing.T) {
	handler := newNight(t).Handler()
	for origin, want := range map[string]int{"": http.StatusAccepted, "http://other.example": http.StatusForbidden} {
		w, r := httptest.NewRecorder(), newRequest(t.Context(), "PATCH", "/groups/cpu", `{"size": 3}`)
		r.Header.Set("Origin", origin)
		handler.ServeHTTP(w, r)
		require.Equal(t, want, w.Code, origin)
	}
}
