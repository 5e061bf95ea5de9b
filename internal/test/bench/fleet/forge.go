//go:build linux

// This file is as much of Gitea as the service uses.

package main

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	pageSize   = 50              // Gitea's default limit
	fetchDelay = 2 * time.Second // of a runner without a job
	ourLabel   = "linux"
)

type label struct {
	Name string `json:"name"`
}

type runner struct {
	ID     int     `json:"id"`
	Name   string  `json:"name"`
	Status string  `json:"status"`
	Labels []label `json:"labels"`
}

type job struct {
	ID     int      `json:"id"`
	Status string   `json:"status"`
	Runner string   `json:"runner_name"`
	Labels []string `json:"labels"`

	ended chan struct{}
}

type forge struct {
	pageTime time.Duration
	notify   func() // sends the webhook

	mu               sync.Mutex
	runners          []*runner
	running, waiting []*job // the oldest first
	lastID           int
	surveys          []int // for each survey so far, its requests for queued jobs
}

func (f *forge) queue(count int, label string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for range count {
		f.lastID++
		f.waiting = append(f.waiting, &job{ID: f.lastID, Status: "queued", Labels: []string{label}, ended: make(chan struct{})})
	}
	go f.notify()
}

func (f *forge) cancelWaiting() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.waiting = nil
}

// endOldest ends a job and deletes its runner. It returns false if no job runs.
func (f *forge) endOldest() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.running) == 0 {
		return false
	}
	f.end(0)
	return true
}

// end needs the lock.
func (f *forge) end(index int) {
	j := f.running[index]
	f.running = slices.Delete(f.running, index, index+1)
	f.runners = slices.DeleteFunc(f.runners, func(r *runner) bool { return r.Name == j.Runner })
	close(j.ended)
}

// runOneJob is an ephemeral runner. If ctx ends under its job, the job is queued again.
func (f *forge) runOneJob(ctx context.Context, name string, began func()) {
	j := f.fetch(name)
	for ; j == nil; j = f.fetch(name) {
		if !sleep(ctx, fetchDelay) {
			return
		}
	}
	began()
	select {
	case <-j.ended:
	case <-ctx.Done():
		if f.abort(j) {
			f.queue(1, ourLabel)
		}
	}
}

// abort reports whether the job was still running.
func (f *forge) abort(j *job) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	index := slices.Index(f.running, j)
	if index >= 0 {
		f.end(index)
	}
	return index >= 0
}

func (f *forge) fetch(name string) *job {
	f.mu.Lock()
	defer f.mu.Unlock()
	index := slices.IndexFunc(f.runners, func(r *runner) bool { return r.Name == name })
	if index < 0 {
		return nil
	}
	if f.runners[index].Status = "online"; len(f.waiting) == 0 || f.waiting[0].Labels[0] != ourLabel {
		return nil
	}
	j := f.waiting[0]
	j.Status, j.Runner = "in_progress", name
	f.running, f.waiting = append(f.running, j), f.waiting[1:]
	return j
}

func (f *forge) surveysSoFar() []int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.surveys)
}

func (f *forge) handler() http.Handler {
	const actions = "/api/v1/orgs/acme/actions"
	mux := http.NewServeMux()
	route := func(pattern string, delay time.Duration, serve http.HandlerFunc) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			time.Sleep(delay)
			f.mu.Lock()
			defer f.mu.Unlock()
			serve(w, r)
		})
	}
	route(actions+"/jobs", f.pageTime, f.serveJobs)
	route(actions+"/runners", f.pageTime, func(w http.ResponseWriter, r *http.Request) { writePage(w, r, "runners", f.runners) })
	route(actions+"/runners/{id}", 0, f.serveRunner)
	mux.HandleFunc(actions+"/runners/registration-token", func(w http.ResponseWriter, _ *http.Request) {
		writeJSON(w, map[string]string{"token": "shared"})
	})
	mux.HandleFunc("/api/actions/runner.v1.RunnerService/Register", f.register)
	return mux
}

func (f *forge) serveJobs(w http.ResponseWriter, r *http.Request) {
	var listed []*job
	statuses := r.URL.Query()["status"]
	if slices.Contains(statuses, "in_progress") {
		listed = f.running
	}
	if slices.Contains(statuses, "queued") {
		if beginsSurvey := len(statuses) == 2 && r.FormValue("page") == "1"; beginsSurvey || f.surveys == nil {
			f.surveys = append(f.surveys, 0)
		}
		f.surveys[len(f.surveys)-1]++
		listed = slices.Concat(listed, f.waiting)
	}
	writePage(w, r, "jobs", listed)
}

func (f *forge) serveRunner(w http.ResponseWriter, r *http.Request) {
	id, err := strconv.Atoi(r.PathValue("id"))
	switch index := slices.IndexFunc(f.runners, func(r *runner) bool { return r.ID == id }); {
	case err != nil || index < 0:
		w.WriteHeader(http.StatusNotFound)
	case r.Method == http.MethodDelete:
		f.runners = slices.Delete(f.runners, index, index+1)
	default:
		writeJSON(w, f.runners[index])
	}
}

func (f *forge) register(w http.ResponseWriter, r *http.Request) {
	var request struct{ Name string }
	if err := json.NewDecoder(r.Body).Decode(&request); err != nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.lastID++
	f.runners = append(f.runners, &runner{f.lastID, request.Name, "offline", []label{{ourLabel}}})
	writeJSON(w, map[string]any{"runner": map[string]string{"id": strconv.Itoa(f.lastID), "uuid": request.Name, "token": strings.Repeat("0", 40)}})
}

func writePage[T any](w http.ResponseWriter, r *http.Request, name string, all []T) {
	number, err := strconv.Atoi(r.FormValue("page"))
	if err != nil || number < 1 {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	writeJSON(w, map[string]any{"total_count": len(all), name: all[min(len(all), (number-1)*pageSize):min(len(all), number*pageSize)]})
}
