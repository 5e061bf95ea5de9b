// This file plays GitHub. How it behaves is our belief, which nothing checks. The forms of its
// requests and answers are checked in description_test.go.

package main

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/google/go-github/v93/github"
)

type object = map[string]any

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

var (
	acme   = scope{org: "acme", repos: []string{"app"}, runnerGroup: 1, labels: []string{"self-hosted", "Big"}}
	secret = []byte("webhook secret")
)

type fakeJob struct {
	id, run      int64
	repo, runner string
	status       status
	labels       []string
}

func (j *fakeJob) object() object {
	return object{"id": j.id, "run_id": j.run, "status": j.status, "labels": j.labels, "runner_name": j.runner,
		"conclusion": nil, "created_at": "2026-01-01T00:00:00Z"}
}

func (j *fakeJob) event() []byte {
	return must(json.Marshal(object{"action": j.status, "workflow_job": j.object(),
		"repository": object{"name": j.repo, "owner": object{"login": "Acme"}}}))
}

type fakeRunner struct {
	id     int64
	name   string
	online bool
	job    *fakeJob
}

// list is an answer in pages. example names GitHub's example of an entry.
type list struct {
	field, example string
	entries        []object
}

const hourlyLimit = 5000

type server struct {
	t      *testing.T
	routes http.ServeMux

	mu        sync.Mutex
	runners   []*fakeRunner
	jobs      []*fakeJob
	lastID    int64
	calls     map[string]int // by route
	used      int            // requests until resetAt
	resetAt   time.Time
	mostUsed  int
	refused   int  // requests beyond the rate limit
	staleBusy bool // "busy" is always false, and a busy runner can be deleted
	killed    int  // jobs whose runner was deleted
	afterList func()
}

func newServer(t *testing.T) *server {
	s := &server{t: t, calls: map[string]int{}}
	s.handle("POST /orgs/{org}/actions/runners/generate-jitconfig", s.register)
	s.handle("GET /orgs/{org}/actions/runners", s.listRunners)
	s.handle("DELETE /orgs/{org}/actions/runners/{runner_id}", s.deleteRunner)
	s.handle("GET /repos/{owner}/{repo}/actions/runs", s.listRuns)
	s.handle("GET /repos/{owner}/{repo}/actions/runs/{run_id}/jobs", s.listJobs)
	return s
}

func (s *server) register(r *http.Request) (int, any) {
	var in struct {
		Name  string
		Group int64 `json:"runner_group_id"`
	}
	switch {
	case json.NewDecoder(r.Body).Decode(&in) != nil:
		return 422, object{"message": "no JSON", "documentation_url": ""}
	case in.Group != acme.runnerGroup:
		return 404, object{"message": "no such runner group"}
	case s.runner(in.Name) != nil:
		return 409, object{"message": "the name exists"}
	}
	return 201, object{"runner": complete("runner", s.show(s.addRunner(in.Name))), "encoded_jit_config": in.Name}
}

func (s *server) listRunners(r *http.Request) (int, any) {
	all := list{field: "runners", example: "runner"}
	for _, runner := range s.runners {
		if name := r.FormValue("name"); name == "" || name == runner.name {
			all.entries = append(all.entries, s.show(runner))
		}
	}
	if after := s.afterList; after != nil {
		s.afterList = nil
		after()
	}
	return 200, all
}

func (s *server) deleteRunner(r *http.Request) (int, any) {
	i := slices.IndexFunc(s.runners, func(runner *fakeRunner) bool { return fmt.Sprint(runner.id) == r.PathValue("runner_id") })
	switch {
	case i < 0:
		return 404, object{"message": "no such runner"}
	case s.runners[i].job != nil && !s.staleBusy:
		return 422, object{"message": "the runner has a job", "documentation_url": ""}
	case s.runners[i].job != nil:
		s.runners[i].job.status = completed
		s.killed++
	}
	s.runners = slices.Delete(s.runners, i, i+1)
	return 204, nil
}

func (s *server) listRuns(r *http.Request) (int, any) {
	order, runs := []status{"", queued, inProgress, waiting}, map[int64]status{}
	for _, j := range s.jobs {
		if j.repo == r.PathValue("repo") && slices.Index(order, j.status) > slices.Index(order, runs[j.run]) {
			runs[j.run] = j.status
		}
	}
	all := list{field: "workflow_runs", example: "workflow-run"}
	for _, id := range slices.Sorted(maps.Keys(runs)) {
		if string(runs[id]) == r.FormValue("status") {
			all.entries = append(all.entries, object{"id": id, "status": runs[id], "conclusion": nil})
		}
	}
	return 200, all
}

func (s *server) listJobs(r *http.Request) (int, any) {
	all := list{field: "jobs", example: "job"}
	for _, j := range s.jobs {
		if fmt.Sprint(j.run) == r.PathValue("run_id") {
			all.entries = append(all.entries, j.object())
		}
	}
	return 200, all
}

func (s *server) addRunner(name string) *fakeRunner {
	s.lastID++
	s.runners = append(s.runners, &fakeRunner{id: s.lastID, name: name})
	return s.runner(name)
}

// addJob adds a job in a run of its own.
func (s *server) addJob(repo string, status status) *fakeJob {
	s.lastID++
	j := &fakeJob{id: s.lastID, run: s.lastID, repo: repo, status: status, labels: []string{"big"}}
	s.jobs = append(s.jobs, j)
	return j
}

func (s *server) runner(name string) *fakeRunner {
	if i := slices.IndexFunc(s.runners, func(r *fakeRunner) bool { return r.name == name }); i >= 0 {
		return s.runners[i]
	}
	return nil
}

// assign gives the oldest queued job to a runner that is free, and returns it or nil.
func (s *server) assign(r *fakeRunner) *fakeJob {
	i := slices.IndexFunc(s.jobs, func(j *fakeJob) bool { return j.status == queued })
	if i < 0 || !r.online || r.job != nil {
		return nil
	}
	r.job = s.jobs[i]
	r.job.runner, r.job.status = r.name, inProgress
	return r.job
}

// complete ends the job of a runner, and with it the registration.
func (s *server) complete(r *fakeRunner) {
	r.job.status = completed
	s.runners = slices.DeleteFunc(s.runners, func(other *fakeRunner) bool { return other == r })
}

func (s *server) show(r *fakeRunner) object {
	status := "offline"
	if r.online {
		status = "online"
	}
	return object{"id": r.id, "name": r.name, "status": status, "busy": r.job != nil && !s.staleBusy}
}

func (s *server) locked(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

// spend counts a request, and reports whether the rate limit allows it.
func (s *server) spend(header http.Header) bool {
	if now := time.Now(); !now.Before(s.resetAt) {
		s.used, s.resetAt = 0, now.Add(time.Hour).Truncate(time.Second)
	}
	allowed := s.used < hourlyLimit
	if allowed {
		s.used++
	} else {
		s.refused++
	}
	s.mostUsed = max(s.mostUsed, s.used)
	header.Set("X-RateLimit-Limit", fmt.Sprint(hourlyLimit))
	header.Set("X-RateLimit-Remaining", fmt.Sprint(hourlyLimit-s.used))
	header.Set("X-RateLimit-Reset", fmt.Sprint(s.resetAt.Unix()))
	return allowed
}

func (s *server) handle(route string, answer func(*http.Request) (int, any)) {
	s.routes.HandleFunc(route, func(w http.ResponseWriter, r *http.Request) {
		s.mu.Lock()
		defer s.mu.Unlock()
		w.Header().Set("Content-Type", "application/json")
		if !s.spend(w.Header()) {
			w.WriteHeader(http.StatusForbidden)
			fmt.Fprint(w, `{"message": "rate limit"}`)
			return
		}
		sent := must(io.ReadAll(r.Body))
		r.Body = io.NopCloser(bytes.NewReader(sent))
		code, body := answer(r)
		if all, ok := body.(list); ok {
			body = all.page(w.Header(), r)
		}
		text := must(json.Marshal(body))
		if s.calls[route]++; s.calls[route] <= 100 { // later calls of a story are alike
			r.Body = io.NopCloser(bytes.NewReader(sent))
			if err := checkExchange(route, r, code, w.Header(), text); err != nil {
				s.t.Errorf("%s: %.400v", route, err)
			}
		}
		if w.WriteHeader(code); body != nil {
			w.Write(text)
		}
	})
}

func (l list) page(header http.Header, r *http.Request) object {
	size, number := must(strconv.Atoi(r.FormValue("per_page"))), must(strconv.Atoi(r.FormValue("page")))
	if number*size < len(l.entries) {
		header.Set("Link", fmt.Sprintf(`<%s?page=%d>; rel="next"`, r.URL.Path, number+1))
	}
	entries := []object{}
	for _, entry := range l.entries[min(len(l.entries), (number-1)*size):min(len(l.entries), number*size)] {
		entries = append(entries, complete(l.example, entry))
	}
	return object{"total_count": len(l.entries), l.field: entries}
}

// RoundTrip serves a client without a socket, so it works in virtual time and reaches nothing else.
func (s *server) RoundTrip(r *http.Request) (*http.Response, error) {
	inner := r.Clone(context.Background())
	if inner.Body == nil {
		inner.Body = http.NoBody
	}
	w := httptest.NewRecorder()
	s.routes.ServeHTTP(w, inner)
	answer := w.Result()
	answer.Request = r
	return answer, nil
}

func (s *server) client() *github.Client {
	return must(github.NewClient(github.WithTransport(s), github.WithURLs(new("http://127.0.0.1/"), new("http://127.0.0.1/"))))
}

func delivery(url, kind string, body, secret []byte) *http.Request {
	mac := hmac.New(sha256.New, secret)
	mac.Write(body)
	r := must(http.NewRequest("POST", url, bytes.NewReader(body)))
	r.Header.Set("X-GitHub-Event", kind)
	r.Header.Set("X-Hub-Signature-256", fmt.Sprintf("sha256=%x", mac.Sum(nil)))
	return r
}

func deliver(to http.Handler, r *http.Request) int {
	w := httptest.NewRecorder()
	to.ServeHTTP(w, r)
	return w.Code
}
