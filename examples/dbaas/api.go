// This file has the routes for the customers and the operator. A real service would also check who is asking.

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	promprovisioning "github.com/swactor/provisioning/contrib/prometheus"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/status"
)

// Summary is what a customer sees of a database.
type Summary struct {
	Condition condition.Condition `json:"condition"`
	Endpoints []string            `json:"endpoints"`
	Concerns  []string            `json:"concerns,omitempty"`
	Backup    members.Result      `json:"backup,omitzero"`
	Deleting  bool                `json:"deleting,omitzero"`
}

func summarize(c clusters.Cluster) Summary {
	s := Summary{Condition: c.Condition, Endpoints: []string{}, Deleting: c.Deleting}
	if c.Err != nil {
		s.Concerns = []string{c.Err.Error()}
	}
	for _, m := range members.List(c.Controller, "etcd") {
		if m.State == members.Up {
			s.Endpoints = append(s.Endpoints, m.Host+":2379")
		}
	}
	for _, concern := range members.Concerns(c.Controller, "etcd") {
		s.Concerns = append(s.Concerns, concern.Text)
	}
	s.Backup = members.ResultOf(c.Controller, "backup")
	return s
}

// API answers each request for a database with its Summary. With ?wait, it first waits until that is as requested.
func (s *Service) API() http.Handler {
	mux := http.NewServeMux()
	handle := func(pattern string, act func(r *http.Request, name string) error) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			if err := act(r, r.PathValue("name")); err != nil {
				http.Error(w, err.Error(), statusOf(err))
				return
			}
			s.answer(w, r)
		})
	}
	handle("GET /databases/{name}", func(*http.Request, string) error { return nil })
	handle("PUT /databases/{name}", func(r *http.Request, name string) error {
		var db Database
		body := json.NewDecoder(r.Body)
		body.DisallowUnknownFields()
		if err := body.Decode(&db); err != nil {
			return fmt.Errorf("%w: %w", provisioning.ErrInvalidConfig, err)
		}
		return s.PutDatabase(r.Context(), name, db)
	})
	handle("PUT /databases/{name}/backups/{id}", func(r *http.Request, name string) error {
		return s.Backup(r.Context(), name, r.PathValue("id"))
	})
	handle("DELETE /databases/{name}", func(r *http.Request, name string) error { return s.DeleteDatabase(r.Context(), name) })

	handle("POST /restore/{name}", func(r *http.Request, name string) error { return s.Restore(r.Context(), name) })
	registry := prometheus.NewRegistry()
	registry.MustRegister(promprovisioning.NewConditionCollector(s.Conditions))
	mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	mux.Handle("GET /fleet/", status.ClustersHandler(s.Manager, 0))
	mux.HandleFunc("GET /healthz", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("POST /deploy", func(w http.ResponseWriter, r *http.Request) {
		isSkipped := func(name string) bool { return slices.Contains(r.URL.Query()["skip"], name) }
		if err := s.Deploy(r.Context(), scripts, slices.DeleteFunc(s.Names(), isSkipped)); err != nil {
			http.Error(w, err.Error(), statusOf(err))
		}
	})
	return http.MaxBytesHandler(s.readOnlyInRestore(mux), 4<<10)
}

// readOnlyInRestore still passes the health check, because the machines have to reach this process through the balancer.
func (s *Service) readOnlyInRestore(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if isRead := r.Method == http.MethodGet || r.Method == http.MethodHead; s.isRestoring.Load() && !isRead {
			http.Error(w, "the service is restoring its store; try again later", http.StatusServiceUnavailable)
			return
		}
		next.ServeHTTP(w, r)
	})
}

func (s *Service) answer(w http.ResponseWriter, r *http.Request) {
	c, err := s.Get(r.PathValue("name"))
	if r.URL.Query().Has("wait") {
		c, err = s.Wait(r.Context(), r.PathValue("name"))
	}
	switch {
	case r.Method == http.MethodDelete && errors.Is(err, clusters.ErrNotFound):
		w.WriteHeader(http.StatusNoContent)
	case err != nil:
		http.Error(w, err.Error(), statusOf(err))
	default:
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(summarize(c)) // it fails only if the customer has hung up
	}
}

func statusOf(err error) int {
	switch {
	case errors.As(err, new(*clusters.ForgottenError)), errors.Is(err, clusters.ErrNotAdoptable):
		return http.StatusConflict
	case errors.Is(err, clusters.ErrNotFound):
		return http.StatusNotFound
	case errors.Is(err, provisioning.ErrTeardown), errors.Is(err, clusters.ErrNeedsPerson), errors.Is(err, provisioning.ErrGuard):
		return http.StatusConflict
	case errors.Is(err, provisioning.ErrInvalidConfig):
		return http.StatusBadRequest
	}
	return http.StatusServiceUnavailable // every request is safe to repeat
}
