// This file plays a Gitea and its runner. The two talk through the files of a site.

package compat

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strconv"
	"sync"
)

// runnerScript is a runner for one job, which lasts until the test finishes it. Like the real runner, it
// obeys SIGTERM only while it has no job. Each file is in a directory that says what it means.
const runnerScript = `#!/bin/sh
cd "${0%/*}/gitea" || exit
trap '[ -L "taken/$AGENT_NAME" ] || exit 0' TERM
[ "$REGISTRY_PASSWORD $GITEA_RUNNER_TOKEN" = "registry own" ] || exit 9
echo >"online/$AGENT_NAME"
until job=$(readlink "taken/$AGENT_NAME"); do sleep 0.3; done
until [ -e "finish/$job" ]; do sleep 0.3; done
echo >"done/$job"
`

// forge is a Gitea with the organization acme.
type forge struct {
	*site
	url string

	mu      sync.Mutex
	runners []*forgeRunner
	jobs    []*forgeJob
	lastID  int
}

type forgeRunner struct {
	id     int
	Name   string
	Labels []string
}

type forgeJob struct {
	id          int
	name, label string
	runner      string // its name, once the job runs
}

func newForge(s *site) *forge {
	f := &forge{site: s}
	s.write("runner", runnerScript)
	for _, dir := range []string{"online", "taken", "finish", "done"} {
		must(s.t, os.MkdirAll(s.dir+"/gitea/"+dir, 0o700))
	}
	const actions = "/api/v1/orgs/acme/actions"
	routes := http.NewServeMux()
	for route, answer := range map[string]func(*http.Request) object{
		"GET " + actions + "/runners":                        f.listRunners,
		"GET " + actions + "/jobs":                           f.listJobs,
		"DELETE " + actions + "/runners/{id}":                f.deleteRunner,
		"POST " + actions + "/runners/registration-token":    func(*http.Request) object { return object{"token": "shared"} },
		"POST /api/actions/runner.v1.RunnerService/Register": f.register,
	} {
		routes.HandleFunc(route, func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("Authorization") != "token gitea" {
				w.WriteHeader(http.StatusUnauthorized)
				return
			}
			f.mu.Lock()
			defer f.mu.Unlock()
			f.advance()
			_ = json.NewEncoder(w).Encode(answer(r)) // it fails if the service has just been killed
		})
	}
	server := httptest.NewServer(routes)
	s.t.Cleanup(server.Close)
	f.url = server.URL
	return f
}

func (f *forge) submit(name, label string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.lastID++
	f.jobs = append(f.jobs, &forgeJob{id: f.lastID, name: name, label: label})
}

// runnerOf returns the runner of a job that runs, or "".
func (f *forge) runnerOf(name string) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	if i := slices.IndexFunc(f.jobs, func(j *forgeJob) bool { return j.name == name }); i >= 0 {
		return f.jobs[i].runner
	}
	return ""
}

// finish lets a job end, which it can do only if its machine still runs.
func (f *forge) finish(name string) {
	f.t.Helper()
	f.write("gitea/finish/"+name, "")
	f.await("job "+name+" is done", func() bool { return f.has("gitea/done/" + name) })
}

func (f *forge) isBusy(r *forgeRunner) bool {
	return slices.ContainsFunc(f.jobs, func(j *forgeJob) bool { return j.runner == r.Name })
}

// advance deletes the jobs that are done with their runners, and gives out the jobs that wait.
func (f *forge) advance() {
	f.jobs = slices.DeleteFunc(f.jobs, func(j *forgeJob) bool {
		done := f.has("gitea/done/" + j.name)
		f.runners = slices.DeleteFunc(f.runners, func(r *forgeRunner) bool { return done && r.Name == j.runner })
		return done
	})
	for _, j := range f.jobs {
		for _, r := range f.runners {
			if slices.Contains(r.Labels, j.label) && j.runner == "" && !f.isBusy(r) && f.has("gitea/online/"+r.Name) {
				j.runner = r.Name
				if err := os.Symlink(j.name, f.dir+"/gitea/taken/"+r.Name); err != nil {
					f.t.Error(err)
				}
			}
		}
	}
}

func (f *forge) listRunners(*http.Request) object {
	list := []object{}
	for _, r := range f.runners {
		status, labels := "offline", []object{}
		if f.has("gitea/online/" + r.Name) {
			status = "online"
		}
		for _, label := range r.Labels {
			labels = append(labels, object{"name": label})
		}
		list = append(list, object{"id": r.id, "name": r.Name, "status": status, "labels": labels})
	}
	return object{"total_count": len(list), "runners": list}
}

func (f *forge) listJobs(r *http.Request) object {
	list := []object{}
	for _, j := range f.jobs {
		status := "queued"
		if j.runner != "" {
			status = "in_progress"
		}
		if slices.Contains(r.URL.Query()["status"], status) {
			list = append(list, object{"id": j.id, "status": status, "labels": []string{j.label}, "runner_name": j.runner})
		}
	}
	return object{"total_count": len(list), "jobs": list}
}

func (f *forge) register(r *http.Request) object {
	f.lastID++
	runner := &forgeRunner{id: f.lastID}
	if err := json.NewDecoder(r.Body).Decode(runner); err != nil {
		f.t.Error(err)
	}
	f.runners = append(f.runners, runner)
	return object{"runner": object{"uuid": "id", "token": "own"}}
}

func (f *forge) deleteRunner(r *http.Request) object {
	f.runners = slices.DeleteFunc(f.runners, func(runner *forgeRunner) bool {
		meant := strconv.Itoa(runner.id) == r.PathValue("id")
		if meant && f.isBusy(runner) {
			f.t.Errorf("the runner %s is deleted during its job", runner.Name)
		}
		return meant
	})
	return object{}
}
