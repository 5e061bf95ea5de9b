// This file answers the requests of users and agents.

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/swactor/provisioning"
	promprovisioning "github.com/swactor/provisioning/contrib/prometheus"
	"github.com/swactor/provisioning/pool"
)

const maxBody = 16 << 10 // agent.sh cuts the output of a job to this size

var errNoAgent = errors.New("unknown machine")

// Handler serves the API, the metrics and the status page.
func (s *Service) Handler() http.Handler {
	var pools []*pool.Pool
	for _, q := range s.queues {
		pools = append(pools, q.pool)
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(promprovisioning.NewCollector(&s.counts, s.Status), promprovisioning.NewPoolCollector(pools...))
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", s.guard(promhttp.HandlerFor(registry, promhttp.HandlerOpts{Timeout: 5 * time.Second, MaxRequestsInFlight: 5})))
	mux.Handle("/fleet/", s.guard(s.Page))
	mux.Handle("GET /fleet/healthz", onlyStatus(s.Page)) // load balancers have no token
	mux.Handle("PATCH /groups/{group}", s.guard(endpoint(s.patchGroup)))
	mux.Handle("PUT /groups/{group}/jobs/{job}", s.guard(withoutWriteTimeout(s.AtOwner(endpoint(s.putJob)))))
	mux.Handle("GET /groups/{group}/jobs/{job}", s.guard(s.AtOwner(endpoint(s.getJob))))
	mux.Handle("DELETE /groups/{group}/jobs/{job}", s.guard(s.AtOwner(endpoint(s.deleteJob))))
	mux.Handle("GET /groups/{group}/jobs", s.guard(s.AtOwner(endpoint(s.listJobs))))
	// Machines have credentials of their own.
	mux.Handle("POST /home", s.AtOwner(s.backend))
	mux.Handle("GET /home/jobs", s.AtOwner(endpoint(s.listTickets)))
	mux.Handle("GET /home/jobs/{ticket}", s.AtOwner(endpoint(s.getCommand)))
	mux.Handle("POST /home/jobs/{ticket}", s.AtOwner(endpoint(s.postResult)))
	return http.MaxBytesHandler(mux, maxBody)
}

// endpoint is a handler whose error chooses the status code.
type endpoint func(http.ResponseWriter, *http.Request) error

func (e endpoint) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	err, code := e(w, r), http.StatusBadRequest
	switch _, tooLarge := errors.AsType[*http.MaxBytesError](err); {
	case err == nil:
		return
	case tooLarge:
		code = http.StatusRequestEntityTooLarge
	case errors.Is(err, errNoAgent):
		code = http.StatusUnauthorized
	case errors.Is(err, errNoGroup), errors.Is(err, errNoJob):
		code = http.StatusNotFound
	case errors.Is(err, errOtherCommand):
		code = http.StatusConflict
	case errors.Is(err, errFull):
		code = http.StatusTooManyRequests
	case errors.Is(err, provisioning.ErrTeardown), errors.Is(err, provisioning.ErrStore), errors.Is(err, provisioning.ErrControllerClosed),
		errors.Is(err, errNotStored), errors.Is(err, pool.ErrStopped), errors.Is(err, context.DeadlineExceeded):
		code = http.StatusServiceUnavailable
	}
	http.Error(w, err.Error(), code)
}

// withoutWriteTimeout lets an answer take as long as a job.
func withoutWriteTimeout(next http.Handler) http.Handler {
	return endpoint(func(w http.ResponseWriter, r *http.Request) error {
		err := http.NewResponseController(w).SetWriteDeadline(time.Time{})
		if err == nil {
			next.ServeHTTP(w, r)
		}
		return err
	})
}

func (s *Service) patchGroup(w http.ResponseWriter, r *http.Request) error {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return err
	}
	var change Change
	if err := parse(body, &change); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(r.Context(), 30*time.Second) // longer than a takeover
	defer cancel()
	if err := s.Change(ctx, provisioning.NodeGroupID(r.PathValue("group")), change); err != nil {
		return err
	}
	w.WriteHeader(http.StatusAccepted)
	return nil
}

func (s *Service) shiftOf(r *http.Request) (*shift, error) {
	q := s.queues[provisioning.NodeGroupID(r.PathValue("group"))]
	if q == nil {
		return nil, fmt.Errorf("%w with a pool: %s", errNoGroup, r.PathValue("group"))
	}
	if sh := q.shift.Load(); sh != nil {
		return sh, nil
	}
	return nil, pool.ErrStopped
}

// putJob answers when the job has ended. A client may repeat the request.
func (s *Service) putJob(w http.ResponseWriter, r *http.Request) error {
	command, err := io.ReadAll(r.Body)
	if err != nil {
		return err
	}
	sh, err := s.shiftOf(r)
	if err != nil {
		return err
	}
	if err := sh.submit(r.Context(), r.PathValue("job"), string(command)); err != nil {
		return err
	}
	return s.getJob(w, r)
}

func (s *Service) getJob(w http.ResponseWriter, r *http.Request) error {
	sh, err := s.shiftOf(r)
	if err != nil {
		return err
	}
	progress, err := sh.progress(r.PathValue("job"))
	if err != nil {
		return err
	}
	return answer(w, progress)
}

// deleteJob cancels a job, and answers when it has ended. A client may repeat the request.
func (s *Service) deleteJob(w http.ResponseWriter, r *http.Request) error {
	sh, err := s.shiftOf(r)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(r.Context(), 2*stopTimeout) // the store may be away
	defer cancel()
	if err := sh.cancel(ctx, r.PathValue("job")); err != nil {
		return err
	}
	return s.getJob(w, r)
}

func (s *Service) listJobs(w http.ResponseWriter, r *http.Request) error {
	sh, err := s.shiftOf(r)
	if err != nil {
		return err
	}
	return answer(w, sh.list())
}

func answer(w http.ResponseWriter, body any) error {
	w.Header().Set("Content-Type", "application/json")
	return json.NewEncoder(w).Encode(body)
}

// taskOf returns the task that a request names, if the machine that sent it has to run that.
func (s *Service) taskOf(r *http.Request) (task, error) {
	key, ok := s.backend.Authenticate(r)
	if !ok {
		return task{}, errNoAgent
	}
	for _, q := range s.queues {
		if sh := q.shift.Load(); sh != nil {
			for _, t := range sh.tasksOf(key) {
				if t.Ticket == r.PathValue("ticket") {
					return t, nil
				}
			}
		}
	}
	return task{}, errNoJob
}

func (s *Service) listTickets(w http.ResponseWriter, r *http.Request) error {
	key, ok := s.backend.Authenticate(r)
	if !ok {
		return errNoAgent
	}
	for _, q := range s.queues {
		sh := q.shift.Load()
		if sh == nil {
			continue
		}
		for _, ticket := range sh.ticketsOf(key.Node) {
			fmt.Fprintln(w, ticket)
		}
		for _, t := range sh.tasksOf(key) {
			if t.stop {
				fmt.Fprintln(w, "stop:"+t.Ticket)
			}
		}
	}
	return nil
}

func (s *Service) getCommand(w http.ResponseWriter, r *http.Request) error {
	t, err := s.taskOf(r)
	if err != nil {
		return err
	}
	command := t.Command
	if t.stop { // before it has started; the agent still has to confirm its end
		command = "exit 143"
	}
	_, err = io.WriteString(w, command)
	return err
}

// postResult promises nothing: the agent repeats it for as long as its ticket is listed.
func (s *Service) postResult(_ http.ResponseWriter, r *http.Request) error {
	t, err := s.taskOf(r)
	if err != nil {
		return err
	}
	exit, err := strconv.Atoi(r.URL.Query().Get("exit"))
	if err != nil {
		return err
	}
	output, err := io.ReadAll(r.Body)
	if err != nil {
		return err
	}
	select {
	case t.result <- Result{exit, string(output)}:
	default: // a repetition
	}
	return nil
}
