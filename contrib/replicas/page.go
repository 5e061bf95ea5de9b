// This file passes HTTP requests to the owner of a run.

package replicas

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"

	"github.com/swactor/provisioning"
)

// forwardedHeader names the run for which a replica has forwarded a request. It keeps a
// request from going in circles.
const forwardedHeader = "Provisioning-Forwarded"

// Forward returns a handler that calls handler if this replica drives the run, and otherwise
// forwards the request to the owner. Register it for the same path in each process, and set
// Config.Address. It answers 503 while no replica drives the run, and 502 if it cannot reach
// the owner. The run may move while handler is called.
//
// A request is forwarded with all its headers, including credentials. It travels in clear
// text unless Config.TLS is set.
func (r *Replica) Forward(run provisioning.RunID, handler http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if r.driving(run) != nil {
			handler.ServeHTTP(w, req)
			return
		}
		r.forward(run, w, req)
	})
}

// StatusPage returns the page of package status for a run. Only the owner of the run can
// make it, so the other replicas forward requests as [Replica.Forward] does. The page shows
// the events since the owner got the first request.
func (r *Replica) StatusPage(run provisioning.RunID) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if o := r.driving(run); o != nil {
			o.page().ServeHTTP(w, req)
			return
		}
		r.forward(run, w, req)
	})
}

func (r *Replica) forward(run provisioning.RunID, w http.ResponseWriter, req *http.Request) {
	ctx, stop := context.WithTimeout(req.Context(), 2*tryTimeout) // etcd may be down
	defer stop()
	mark := url.QueryEscape(string(run))
	s, _, err := r.recordedStatus(ctx, run)
	switch {
	case err != nil:
	case s.Owner == "" || s.Owner == r.config.Address || req.Header.Get(forwardedHeader) == mark:
		err = fmt.Errorf("replicas: run %q is being taken over", run)
	case r.config.Address == "" && !strings.Contains(s.Owner, ":"): // it is a name
		err = fmt.Errorf("replicas: the owner of run %q has no configured address", run)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	owner := &url.URL{Scheme: "http", Host: s.Owner}
	if r.config.TLS != nil {
		owner.Scheme = "https"
	}
	out := req.Clone(req.Context())
	out.Header.Set(forwardedHeader, mark)
	if sent, err := url.ParseRequestURI(req.RequestURI); err == nil { // as it was before http.StripPrefix
		out.URL = sent
	}
	proxy := httputil.NewSingleHostReverseProxy(owner)
	proxy.Transport = r.transport
	proxy.ServeHTTP(w, out)
}
