// This file plays GitHub. How it behaves is our reading of GitHub's documentation, which only TestAccount
// can check. The forms of its requests and answers are checked in description_test.go.

package githubprovisioning

import (
	"bytes"
	"cmp"
	"context"
	"crypto"
	"crypto/hmac"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/swactor/provisioning/agents/ci"
)

type object = map[string]any

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

const (
	testURL    = "https://github.test" // a reserved name, which is never dialed
	testToken  = "github_pat_secret"
	testSecret = "webhook secret"
	testAppID  = 42

	hourlyLimit = 5000
	pointsLimit = 900 // in a minute
)

var appKey = sync.OnceValue(func() *rsa.PrivateKey { return must(rsa.GenerateKey(rand.Reader, 2048)) })

type fakeJob struct {
	id, run      int64
	repo, runner string
	status       status
	labels       []string
	createdAt    time.Time
	stuck        bool // no runner gets it
}

func (j *fakeJob) object() object {
	o := object{"id": j.id, "run_id": j.run, "status": j.status, "labels": j.labels, "runner_name": j.runner,
		"conclusion": nil, "created_at": j.createdAt.UTC().Format(time.RFC3339)}
	if j.status == inProgress { // its steps go on, so its list is seldom unchanged
		o["steps"] = []object{{"name": "test", "status": inProgress, "conclusion": nil, "number": time.Now().Unix() / 20}}
	}
	return o
}

func (j *fakeJob) event() []byte {
	return must(json.Marshal(object{"action": j.status, "workflow_job": j.object(),
		"repository": object{"name": j.repo, "owner": object{"login": "Acme"}}}))
}

type fakeRunner struct {
	id     int64
	name   string
	labels []string
	online bool
	job    *fakeJob
}

// list is an answer in pages. example names GitHub's example of an entry.
type list struct {
	field, example string
	entries        []object
}

// fakeGitHub is an Enterprise Server with the organization acme, and the rate limits of github.com.
type fakeGitHub struct {
	t       *testing.T
	routes  http.ServeMux
	latency time.Duration

	mu        sync.Mutex
	runners   []*fakeRunner
	jobs      []*fakeJob
	runStatus map[int64]status // of the runs whose status does not follow from their jobs

	runUpdatedAt map[int64]time.Time // of the runs that say so
	lastID       int64
	tokens       map[string]time.Time // with their ends
	calls        map[string]int       // by route, without the answers 304
	checked      map[string]int       // exchanges that were held to the description, by route
	unchanged    int                  // answers 304
	used         int                  // requests until resetAt
	resetAt      time.Time
	mostUsed     int
	pointsAt     []time.Time // of the last minute
	refused      int         // requests beyond a rate limit
	staleBusy    bool        // "busy" is always false, and a busy runner can be deleted
	killed       int         // jobs whose runner was deleted
	afterList    func()
	// intercept may answer a request itself.
	intercept func(http.ResponseWriter, *http.Request) (answered bool)
}

const (
	registerRoute = "POST /orgs/{org}/actions/runners/generate-jitconfig"
	runnersRoute  = "GET /orgs/{org}/actions/runners"
	deleteRoute   = "DELETE /orgs/{org}/actions/runners/{runner_id}"
	runRoute      = "GET /repos/{owner}/{repo}/actions/runs/{run_id}"
	tokenRoute    = "POST /app/installations/{installation_id}/access_tokens"
)

func newGitHub(t *testing.T) *fakeGitHub {
	s := &fakeGitHub{t: t, calls: map[string]int{}, checked: map[string]int{}, tokens: map[string]time.Time{testToken: time.Now().AddDate(1, 0, 0)}}
	s.runStatus = map[int64]status{}
	for _, owner := range []string{"/orgs/{org}", "/repos/{owner}/{repo}"} {
		s.handle("POST "+owner+"/actions/runners/generate-jitconfig", s.register)
		s.handle("GET "+owner+"/actions/runners", s.listRunners)
		s.handle("DELETE "+owner+"/actions/runners/{runner_id}", s.deleteRunner)
		s.handle("GET "+owner+"/installation", func(*http.Request) (int, any) { return 200, complete("installation", object{"id": 7}) })
	}
	s.handle("GET /repos/{owner}/{repo}/actions/runs", s.listRuns)
	s.handle("GET /repos/{owner}/{repo}/actions/runs/{run_id}/jobs", s.listJobs)
	s.handle(runRoute, s.getRun)
	s.handle(tokenRoute, s.grantToken)
	return s
}

// config returns that of the organization, with one repository and one group.
func (s *fakeGitHub) config() Config {
	return Config{URL: testURL, Organization: "acme", Repositories: []string{"app"}, Token: testToken, WebhookSecret: testSecret,
		Groups: []ci.Group{{ID: "big", Labels: []string{"self-hosted", "Big"}}}, Transport: s}
}

// connect returns a server with that configuration, after the changes.
func (s *fakeGitHub) connect(changes ...func(*Config)) *Server {
	config := s.config()
	for _, change := range changes {
		change(&config)
	}
	server := must(New(config))
	s.t.Cleanup(server.Close)
	return server
}

func refusal(code int, message string) (int, any) {
	return code, object{"message": message, "documentation_url": ""}
}

func (s *fakeGitHub) grantToken(r *http.Request) (int, any) {
	if r.PathValue("installation_id") != "7" {
		return refusal(404, "no such installation")
	}
	token, end := "ghs_"+rand.Text(), time.Now().Add(time.Hour)
	s.tokens[token] = end
	return 201, object{"token": token, "expires_at": end.UTC().Format(time.RFC3339)}
}

// isAppJWT checks what GitHub's page "Generating a JSON Web Token (JWT) for a GitHub App" demands.
func isAppJWT(jwt string) bool {
	parts := strings.Split(jwt, ".")
	if len(parts) != 3 {
		return false
	}
	decode := func(part string) []byte { return must(base64.RawURLEncoding.DecodeString(part)) }
	var header struct{ Alg string }
	var claims struct {
		Iss      any
		Iat, Exp int64
	}
	digest, now := sha256.Sum256([]byte(parts[0]+"."+parts[1])), time.Now().Unix()
	return rsa.VerifyPKCS1v15(&appKey().PublicKey, crypto.SHA256, digest[:], decode(parts[2])) == nil &&
		json.Unmarshal(decode(parts[0]), &header) == nil && json.Unmarshal(decode(parts[1]), &claims) == nil && header.Alg == "RS256" &&
		(claims.Iss == float64(testAppID) || claims.Iss == "Iv23client") && claims.Iat <= now && now < claims.Exp && claims.Exp <= now+600
}

func (s *fakeGitHub) register(r *http.Request) (int, any) {
	var in struct {
		Name   string
		Labels []string
		Group  int64 `json:"runner_group_id"`
	}
	switch {
	case json.NewDecoder(r.Body).Decode(&in) != nil:
		return refusal(422, "no JSON")
	case in.Group != 1:
		return refusal(404, "no such runner group")
	case s.runner(in.Name) != nil:
		return refusal(409, "the name exists")
	}
	return 201, object{"runner": complete("runner", s.show(s.addRunner(in.Name, in.Labels...))), "encoded_jit_config": in.Name}
}

func (s *fakeGitHub) listRunners(r *http.Request) (int, any) {
	all, name := list{field: "runners", example: "runner"}, r.FormValue("name")
	for _, runner := range s.runners {
		if name == "" || name == runner.name {
			all.entries = append(all.entries, s.show(runner))
		}
	}
	if after := s.afterList; after != nil {
		s.afterList = nil
		after()
	}
	return 200, all
}

func (s *fakeGitHub) deleteRunner(r *http.Request) (int, any) {
	i := slices.IndexFunc(s.runners, func(runner *fakeRunner) bool { return fmt.Sprint(runner.id) == r.PathValue("runner_id") })
	switch {
	case i < 0:
		return refusal(404, "no such runner")
	case s.runners[i].job != nil && !s.staleBusy:
		return refusal(422, "the runner has a job")
	case s.runners[i].job != nil:
		s.runners[i].job.status = completed
		s.killed++
	}
	s.runners = slices.Delete(s.runners, i, i+1)
	return 204, nil
}

// runsOf returns the status of each run of a repository.
func (s *fakeGitHub) runsOf(repo string) map[int64]status {
	order, runs := []status{"", completed, queued, inProgress, waiting}, map[int64]status{}
	for _, j := range s.jobs {
		if j.repo == repo && slices.Index(order, j.status) > slices.Index(order, runs[j.run]) {
			runs[j.run] = j.status
		}
	}
	for id := range runs {
		runs[id] = cmp.Or(s.runStatus[id], runs[id])
	}
	return runs
}

func (s *fakeGitHub) getRun(r *http.Request) (int, any) {
	id := must(strconv.ParseInt(r.PathValue("run_id"), 10, 64))
	status, exists := s.runsOf(r.PathValue("repo"))[id]
	if !exists {
		return refusal(404, "no such run")
	}
	return 200, complete("workflow-run", object{"id": id, "status": status, "conclusion": nil})
}

// listRuns never moves the updated_at of a run by itself, because nothing promises that it moves with its jobs.
func (s *fakeGitHub) listRuns(r *http.Request) (int, any) {
	runs := s.runsOf(r.PathValue("repo"))
	all, wanted := list{field: "workflow_runs", example: "workflow-run"}, status(r.FormValue("status"))
	for _, id := range slices.Backward(slices.Sorted(maps.Keys(runs))) {
		if runs[id] == wanted {
			run := object{"id": id, "status": runs[id], "conclusion": nil}
			if at, isSet := s.runUpdatedAt[id]; isSet {
				run["updated_at"] = at.UTC().Format(time.RFC3339)
			}
			all.entries = append(all.entries, run)
		}
	}
	return 200, all
}

func (s *fakeGitHub) listJobs(r *http.Request) (int, any) {
	all, run := list{field: "jobs", example: "job"}, must(strconv.ParseInt(r.PathValue("run_id"), 10, 64))
	for _, j := range s.jobs {
		if j.run == run {
			all.entries = append(all.entries, j.object())
		}
	}
	if len(all.entries) == 0 {
		return refusal(404, "no such run")
	}
	return 200, all
}

func (s *fakeGitHub) addRunner(name string, labels ...string) *fakeRunner {
	s.lastID++
	r := &fakeRunner{id: s.lastID, name: name, labels: labels}
	s.runners = append(s.runners, r)
	return r
}

// addJob adds a job in a run of its own. Its label is "big" unless others are given.
func (s *fakeGitHub) addJob(repo string, status status, labels ...string) *fakeJob {
	s.lastID++
	if labels == nil {
		labels = []string{"big"}
	}
	j := &fakeJob{id: s.lastID, run: s.lastID, repo: repo, status: status, labels: labels, createdAt: time.Now()}
	s.jobs = append(s.jobs, j)
	return j
}

func (s *fakeGitHub) runner(name string) *fakeRunner {
	if i := slices.IndexFunc(s.runners, func(r *fakeRunner) bool { return r.name == name }); i >= 0 {
		return s.runners[i]
	}
	return nil
}

// assign gives the oldest queued job that fits to a runner that is free, and returns it or nil.
func (s *fakeGitHub) assign(r *fakeRunner) *fakeJob {
	if !r.online || r.job != nil {
		return nil
	}
	lacks := func(label string) bool {
		return !slices.ContainsFunc(r.labels, func(own string) bool { return strings.EqualFold(own, label) })
	}
	i := slices.IndexFunc(s.jobs, func(j *fakeJob) bool { return j.status == queued && !j.stuck && !slices.ContainsFunc(j.labels, lacks) })
	if i < 0 {
		return nil
	}
	r.job = s.jobs[i]
	r.job.runner, r.job.status = r.name, inProgress
	return r.job
}

// complete ends the job of a runner, and with it the registration.
func (s *fakeGitHub) complete(r *fakeRunner) {
	r.job.status = completed
	s.runners = slices.DeleteFunc(s.runners, func(other *fakeRunner) bool { return other == r })
}

func (s *fakeGitHub) show(r *fakeRunner) object {
	type label struct {
		Name string `json:"name"`
	}
	status, labels := "offline", []label{}
	if r.online {
		status = "online"
	}
	for _, name := range r.labels {
		labels = append(labels, label{name})
	}
	return object{"id": r.id, "name": r.name, "status": status, "busy": r.job != nil && !s.staleBusy, "labels": labels}
}

func (s *fakeGitHub) locked(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

// admit applies the rate limits. It takes the points of all routes together, and those of an answer 304 too,
// which is the strictest reading of the secondary limit.
func (s *fakeGitHub) admit(w http.ResponseWriter, r *http.Request) bool {
	now, cost := time.Now(), 5
	if !now.Before(s.resetAt) {
		s.used, s.resetAt = 0, now.Add(time.Hour).Truncate(time.Second)
	}
	if r.Method == "GET" {
		cost = 1
	}
	s.pointsAt = slices.DeleteFunc(s.pointsAt, func(at time.Time) bool { return now.Sub(at) >= time.Minute })
	s.pointsAt = append(s.pointsAt, slices.Repeat([]time.Time{now}, cost)...)
	if s.used < hourlyLimit && len(s.pointsAt) <= pointsLimit {
		return true
	}
	s.refused++
	s.count(w.Header(), 0)
	if s.used < hourlyLimit {
		w.Header().Set("Retry-After", "60")
	}
	w.WriteHeader(http.StatusForbidden)
	fmt.Fprint(w, `{"message": "rate limit"}`)
	return false
}

func (s *fakeGitHub) count(header http.Header, requests int) {
	s.used += requests
	s.mostUsed = max(s.mostUsed, s.used)
	header.Set("X-RateLimit-Limit", fmt.Sprint(hourlyLimit))
	header.Set("X-RateLimit-Remaining", fmt.Sprint(hourlyLimit-s.used))
	header.Set("X-RateLimit-Reset", fmt.Sprint(s.resetAt.Unix()))
}

func (s *fakeGitHub) handle(route string, answer func(*http.Request) (int, any)) {
	s.routes.HandleFunc(strings.Replace(route, " ", " github.test/api/v3", 1), func(w http.ResponseWriter, r *http.Request) {
		s.mu.Lock()
		defer s.mu.Unlock()
		w.Header().Set("Content-Type", "application/json")
		if s.intercept != nil && s.intercept(w, r) || !s.admit(w, r) {
			return
		}
		sent := must(io.ReadAll(r.Body))
		r.Body = io.NopCloser(bytes.NewReader(sent))
		token, _ := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
		code, body := refusal(404, "Not Found")
		switch ofApp := strings.Contains(route, "/installation"); {
		case ofApp && !isAppJWT(token), !ofApp && !time.Now().Before(s.tokens[token]):
			code, body = refusal(401, "Bad credentials")
		case cmp.Or(r.PathValue("org"), r.PathValue("owner"), "acme") == "acme" && r.PathValue("repo") != "missing":
			code, body = answer(r)
		}
		all, isList := body.(list)
		if isList {
			body = all.page(w.Header(), r)
		}
		text := must(json.Marshal(body))
		if isList { // GitHub's ETags differ for each token
			w.Header().Set("ETag", fmt.Sprintf(`W/"%x"`, sha256.Sum256(append([]byte(token), text...))))
		}
		if isList && r.Header.Get("If-None-Match") == w.Header().Get("ETag") {
			s.unchanged++
			s.count(w.Header(), 0)
			w.Header().Del("Link")
			w.WriteHeader(http.StatusNotModified)
			return
		}
		s.calls[route]++
		s.count(w.Header(), 1)
		if s.checked[route]++; description() != nil && s.checked[route] <= 100 { // later calls of a story are alike
			if isList {
				text = must(json.Marshal(all.completed().page(w.Header(), r)))
			}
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

// completed returns the list with all fields of GitHub's example in each entry.
func (l list) completed() list {
	l.entries = slices.Clone(l.entries)
	for i, entry := range l.entries {
		l.entries[i] = complete(l.example, entry)
	}
	return l
}

func (l list) page(header http.Header, r *http.Request) object {
	size, number := must(strconv.Atoi(r.FormValue("per_page"))), must(strconv.Atoi(r.FormValue("page")))
	if number*size < len(l.entries) {
		header.Set("Link", fmt.Sprintf(`<%s?page=%d>; rel="next"`, r.URL.Path, number+1))
	}
	entries := l.entries[min(len(l.entries), (number-1)*size):min(len(l.entries), number*size)]
	return object{"total_count": len(l.entries), l.field: append([]object{}, entries...)}
}

// RoundTrip serves a client without a socket, so it works in virtual time and reaches nothing else.
func (s *fakeGitHub) RoundTrip(r *http.Request) (*http.Response, error) {
	if err := sleep(r.Context(), s.latency); err != nil {
		return nil, err
	}
	inner := r.Clone(context.Background())
	if inner.Host = r.URL.Host; inner.Body == nil {
		inner.Body = http.NoBody
	}
	w := httptest.NewRecorder()
	s.routes.ServeHTTP(w, inner)
	answer := w.Result()
	answer.Request = r
	return answer, nil
}

func delivery(kind string, body []byte, secret string) *http.Request {
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write(body)
	r := httptest.NewRequest("POST", "/", bytes.NewReader(body))
	r.Header.Set("X-GitHub-Event", kind)
	r.Header.Set("X-Hub-Signature-256", fmt.Sprintf("sha256=%x", mac.Sum(nil)))
	return r
}

func deliver(to *Server, r *http.Request) int {
	w := httptest.NewRecorder()
	to.Webhook().ServeHTTP(w, r)
	return w.Code
}

func announce(to *Server, event []byte) int {
	return deliver(to, delivery("workflow_job", event, testSecret))
}
