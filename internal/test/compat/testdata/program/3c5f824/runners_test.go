// This file upgrades examples/runners while it has jobs. Its machines are real processes,
// which keep the script and the agent of the release.

package compat

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	oldExample = flag.String("old-example", "", "an example of the release")
	newExample = flag.String("new-example", "", "the same example of the checkout")
)

// runnersConfig has every key. The pool has one place, so that a second job has to wait.
const runnersConfig = `{"run": "compat", "store": "fleet.db", "groups": {
	"batch": {"image": "v1", "max": 1, "jobsPerRunner": 1, "pool": {"warm": 1, "maxUses": 10, "maxJobSeconds": 600}},
	"cpu": {"image": "v1", "instanceType": "large", "min": 0, "max": 2, "jobsPerRunner": 4}}}`

// longJob shows where it runs, and ends once the file "go" exists in the given directory.
const longJob = `cp ../../../header '%[1]s'; pwd >>'%[1]s/starts'; until [ -e '%[1]s/go' ]; do sleep 0.1; done; echo late`

const runnersToken = "test"

func TestRunners(t *testing.T) {
	dir, err := os.Getwd()
	must(t, errors.Join(err, os.WriteFile("runners.json", []byte(runnersConfig), 0o600)))
	t.Cleanup(func() { must(t, os.RemoveAll("fleet.db.machines")) }) // this ends the machines that a failure leaves
	commands := map[string]string{"ended": "echo early; exit 3", "running": fmt.Sprintf(longJob, dir), "waiting": "echo last"}

	old := startRunners(t, *oldExample, "127.0.0.1:0")
	ended := old.call("PUT", "/groups/batch/jobs/ended", commands["ended"], http.StatusOK)
	old.submit("running", commands["running"])
	await(t, "the job starts", func() bool { return readIfExists(t, "starts") != "" })
	old.submit("waiting", commands["waiting"])
	await(t, "the job is stored", func() bool { return strings.Contains(readIfExists(t, "fleet.db"), commands["waiting"]) })
	await(t, "the commit has returned", func() bool {
		code, _, _ := old.try("GET", "/groups/batch/jobs/waiting", "", asUser)
		return code == http.StatusOK
	})
	running, starts := old.call("GET", "/groups/batch/jobs/running", "", http.StatusOK), readIfExists(t, "starts")
	old.routes(commands).save(t) // the commits of its updates come after that of the last job
	old.kill()

	next := startRunners(t, *newExample, old.address)
	for job, before := range map[string]string{"ended": ended, "running": running} {
		next.awaitJob(job, before)
	}
	next.routes(commands).keepSaved(t)
	must(t, os.WriteFile("go", nil, 0o600))
	next.awaitJob("running", `{"state": "finished", "exit": 0, "output": "late\n"}`)
	next.awaitJob("waiting", `{"state": "finished", "exit": 0, "output": "last\n"}`)
	if now := readIfExists(t, "starts"); now != starts {
		t.Fatalf("the job has started more than once:\n%s", now)
	}
	next.kill()

	teardown := runnersCommand(t, *newExample, "-listen", old.address, "-teardown")
	if log, err := teardown.CombinedOutput(); err != nil {
		t.Fatalf("the teardown has failed: %v\n%s", err, log)
	}
	if _, err := os.Stat(strings.TrimSpace(starts)); !errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("the machine of the release is left: %s", starts)
	}
}

// runners is a process of the example.
type runners struct {
	t       *testing.T
	address string
	kill    func()
}

func runnersCommand(t *testing.T, program string, flags ...string) *exec.Cmd {
	command := exec.CommandContext(t.Context(), program, flags...)
	command.Env = []string{"PATH=" + os.Getenv("PATH"), "RUNNERS_TOKEN=" + runnersToken}
	return command
}

func startRunners(t *testing.T, program, address string) *runners {
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	must(t, err)
	defer log.Close()
	command := runnersCommand(t, program, "-listen", address)
	command.Stderr = log
	must(t, command.Start())
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the log of %s:\n%s", program, read(t, log.Name()))
		}
	})
	r := &runners{t: t, kill: func() { must(t, command.Process.Kill()); command.Wait() }} // Wait reports the signal
	serving := regexp.MustCompile(`http://(127\.0\.0\.1:\d+)/fleet/`)
	await(t, "the service serves", func() bool {
		if found := serving.FindSubmatch(read(t, log.Name())); found != nil {
			r.address = string(found[1])
		}
		return r.address != ""
	})
	await(t, "it takes jobs", func() bool {
		code, _, _ := r.try("GET", "/groups/batch/jobs/none", "", asUser)
		return code == http.StatusNotFound
	})
	return r
}

const asUser = "Bearer " + runnersToken

func (r *runners) send(method, path, body, authorization string) (*http.Response, error) {
	request, err := http.NewRequestWithContext(r.t.Context(), method, "http://"+r.address+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Authorization", authorization)
	return (&http.Client{Timeout: patience, Transport: &http.Transport{DisableKeepAlives: true}}).Do(request)
}

func (r *runners) try(method, path, body, authorization string) (code int, kind, text string) {
	r.t.Helper()
	answer, err := r.send(method, path, body, authorization)
	must(r.t, err)
	defer answer.Body.Close()
	all, err := io.ReadAll(answer.Body)
	must(r.t, err)
	return answer.StatusCode, answer.Header.Get("Content-Type"), string(all)
}

func (r *runners) call(method, path, body string, want int) string {
	r.t.Helper()
	code, _, text := r.try(method, path, body, asUser)
	if code != want {
		r.t.Fatalf("%s %s has status %d, want %d: %s", method, path, code, want, text)
	}
	return text
}

// submit sends a job without waiting for its answer, which the kill cuts off.
func (r *runners) submit(job, command string) {
	go r.send("PUT", "/groups/batch/jobs/"+job, command, asUser)
}

// awaitJob waits until a job has the state in want, and then expects the other fields too.
func (r *runners) awaitJob(job, want string) {
	r.t.Helper()
	var wanted, got map[string]any
	must(r.t, json.Unmarshal([]byte(want), &wanted))
	await(r.t, fmt.Sprint("job ", job, " is ", wanted["state"]), func() bool {
		got = nil
		must(r.t, json.Unmarshal([]byte(r.call("GET", "/groups/batch/jobs/"+job, "", http.StatusOK)), &got))
		return got["state"] == wanted["state"] || got["state"] == "failed"
	})
	same(r.t, "job "+job, wanted, got)
}

// routes calls each route while the long job runs.
func (r *runners) routes(commands map[string]string) facts {
	f := facts{}
	add := func(method, path, body, authorization string) {
		code, kind, text := r.try(method, path, body, authorization)
		f.addAnswer(r.t, fmt.Sprintf("%s %s %q %d ", method, path, body, code), kind, []byte(text))
	}
	for _, path := range []string{"/metrics", "/fleet/", "/fleet/healthz", "/groups/batch/jobs/ended", "/groups/batch/jobs/running",
		"/groups/batch/jobs/waiting", "/groups/batch/jobs/none", "/groups/cpu/jobs/none", "/home/jobs"} {
		add("GET", path, "", asUser)
	}
	for _, command := range []string{commands["ended"], "another command", ""} {
		add("PUT", "/groups/batch/jobs/ended", command, asUser)
	}
	for _, change := range []string{`{"image": "v2"}`, `{"size": 0}`, `{"jobs": 0}`, `{"size": 3}`} {
		add("PATCH", "/groups/cpu", change, asUser)
	}
	add("PATCH", "/groups/none", "{}", asUser)
	add("PATCH", "/groups/batch", "{}", "Bearer wrong")

	// The agent of the release asks for its tickets, and then for the command of each.
	asAgent := strings.TrimPrefix(strings.TrimSpace(string(read(r.t, "header"))), "Authorization: ")
	await(r.t, "the agent gets its command", func() bool {
		_, _, ticket := r.try("GET", "/home/jobs", "", asAgent)
		code, _, command := r.try("GET", "/home/jobs/"+strings.TrimSpace(ticket), "", asAgent)
		return code == http.StatusOK && command == commands["running"]
	})
	return f
}
