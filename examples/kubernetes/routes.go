// This file has the routes: those for your own front end, which knows who the customers are, and the one for new workers.

package main

import (
	"crypto/subtle"
	"encoding/json"
	"errors"
	"net/http"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/status"
)

// Summary is what a customer sees of a cluster.
type Summary struct {
	Request
	Endpoint  string              `json:"endpoint,omitempty"`
	Condition condition.Condition `json:"condition"`
}

func summarize(c clusters.Cluster) (Summary, error) {
	s := Summary{Version: versionOf(c.Spec), Pools: make(map[provisioning.NodeGroupID]int), Condition: c.Condition}
	for id, g := range c.Spec.Groups {
		if id != controlPlane {
			s.Pools[id] = g.Machines.Count
		}
	}
	site, err := siteOf(c.Spec.Data)
	if errors.Is(err, errNoData) {
		return s, nil
	}
	s.Endpoint = "https://" + site.Endpoint
	return s, err
}

// API answers each request for a cluster with its Summary. With ?wait, it first waits until that is as requested.
func (s *Service) API(password string) http.Handler {
	mux := http.NewServeMux()
	handle := func(pattern string, act func(r *http.Request, name string) error) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			if err := act(r, r.PathValue("name")); err != nil {
				reply(w, nil, err)
				return
			}
			s.answer(w, r)
		})
	}
	handle("GET /clusters/{name}", func(*http.Request, string) error { return nil })
	handle("PUT /clusters/{name}", func(r *http.Request, name string) error {
		var request Request
		body := json.NewDecoder(r.Body)
		body.DisallowUnknownFields()
		if err := body.Decode(&request); err != nil {
			return invalid("%v", err)
		}
		if request.Pools == nil { // a request for a new version alone must not remove the workers
			return invalid(`"pools" is missing; write {} for none`)
		}
		return s.Put(r.Context(), name, request)
	})
	handle("DELETE /clusters/{name}", func(r *http.Request, name string) error { return s.Delete(r.Context(), name) })
	handle("DELETE /clusters/{name}/nodes/{node}", func(r *http.Request, name string) error {
		return s.RemoveNode(r.Context(), name, r.PathValue("node"))
	})
	mux.HandleFunc("GET /clusters/{name}/kubeconfig", func(w http.ResponseWriter, r *http.Request) {
		kubeconfig, err := s.Kubeconfig(r.PathValue("name"))
		reply(w, kubeconfig, err)
	})
	mux.Handle("GET /fleet/", status.ClustersHandler(s.Manager, 0))

	return http.MaxBytesHandler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, given, _ := r.BasicAuth(); subtle.ConstantTimeCompare([]byte(given), []byte(password)) != 1 {
			w.Header().Set("WWW-Authenticate", `Basic realm="kaas"`)
			http.Error(w, "the password must be KAAS_PASSWORD", http.StatusUnauthorized)
			return
		}
		mux.ServeHTTP(w, r)
	}), 4<<10)
}

func (s *Service) answer(w http.ResponseWriter, r *http.Request) {
	c, err := s.Get(r.PathValue("name"))
	if r.URL.Query().Has("wait") {
		c, err = s.Wait(r.Context(), r.PathValue("name"))
	}
	if r.Pattern == "DELETE /clusters/{name}" && errors.Is(err, clusters.ErrNotFound) {
		w.WriteHeader(http.StatusNoContent)
		return
	}
	var summary Summary
	if err == nil {
		summary, err = summarize(c)
	}
	if err != nil {
		reply(w, nil, err)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(summary) // it fails only if the customer has hung up
}

// Machines answers the machines, whose URL has the path /home.
func (s *Service) Machines(backend *phonehome.Backend) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/", s.Handler(backend))
	mux.HandleFunc("POST /home/join/{name}", func(w http.ResponseWriter, r *http.Request) {
		key, isKnown := backend.Authenticate(r)
		if !isKnown {
			http.Error(w, "wrong credential", http.StatusUnauthorized)
			return
		}
		kubeconfig, err := s.Join(r.Context(), r.PathValue("name"), key)
		reply(w, kubeconfig, err)
	})
	return mux
}

func reply(w http.ResponseWriter, body []byte, err error) {
	if err != nil {
		http.Error(w, err.Error(), statusOf(err))
		return
	}
	w.Header().Set("Cache-Control", "no-store")
	_, _ = w.Write(body) // it fails only if the client has hung up
}

func statusOf(err error) int {
	switch {
	case errors.Is(err, errNotJoining):
		return http.StatusForbidden
	case errors.As(err, new(*clusters.ForgottenError)), errors.Is(err, provisioning.ErrNotDesired):
		return http.StatusConflict
	case errors.Is(err, clusters.ErrNotFound), errors.Is(err, provisioning.ErrUnknownSlot):
		return http.StatusNotFound
	case errors.Is(err, provisioning.ErrInvalidConfig):
		return http.StatusBadRequest
	case errors.Is(err, provisioning.ErrTeardown), errors.Is(err, clusters.ErrNeedsPerson), errors.Is(err, provisioning.ErrGuard):
		return http.StatusConflict
	}
	return http.StatusServiceUnavailable // every request is safe to repeat
}
