// This file decides who may use the API.

package main

import (
	"crypto/subtle"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"strings"
)

type access struct {
	token  string // if set, every request of a user needs it
	public bool   // the service listens beyond loopback
}

// open reports whether strangers can reach the API.
func (a access) open() bool { return a.public && a.token == "" }

func (a access) warn(log *slog.Logger) {
	switch {
	case a.open():
		log.Warn("listening beyond loopback without $RUNNERS_TOKEN: anyone can change images and sizes, and jobs are refused")
	case a.token == "":
		log.Warn("$RUNNERS_TOKEN is not set: every account on this computer can run commands through this service")
	}
}

// guard takes the token as a bearer token or, for browsers, as the password of any user.
func (a access) guard(next http.Handler) http.Handler {
	return http.NewCrossOriginProtection().Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, token, basic := r.BasicAuth()
		if !basic {
			token = strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
		}
		if a.token != "" && subtle.ConstantTimeCompare([]byte(token), []byte(a.token)) == 0 {
			w.Header().Set("WWW-Authenticate", `Basic realm="runners"`)
			http.Error(w, "send the header Authorization: Bearer $RUNNERS_TOKEN", http.StatusUnauthorized)
			return
		}
		next.ServeHTTP(w, r)
	}))
}

// guardHost also keeps out web pages whose name resolves to 127.0.0.1. Their requests look like
// those through a proxy with another name, so suspect chooses the ones that need a local name.
func (a access) guardHost(next http.Handler, suspect func(*http.Request) bool) http.Handler {
	return a.guard(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		host := (&url.URL{Host: r.Host}).Hostname()
		if a.token == "" && !a.public && host != "localhost" && !net.ParseIP(host).IsLoopback() && suspect(r) {
			http.Error(w, "use the host localhost, or set $RUNNERS_TOKEN", http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	}))
}

// guardReads suspects browsers on plain HTTP, and so lets Prometheus and proxies with TLS pass.
// A browser always sends Accept-Language. It sends Sec-Fetch-Mode only with TLS or to a local
// name, and a page cannot set that header.
func (a access) guardReads(next http.Handler) http.Handler {
	return a.guardHost(next, func(r *http.Request) bool {
		return r.Header["Accept-Language"] != nil && r.Header["Sec-Fetch-Mode"] == nil
	})
}

// guardChanges suspects all browsers, which send an Origin with each PATCH.
func (a access) guardChanges(next http.Handler) http.Handler {
	return a.guardHost(next, func(r *http.Request) bool { return r.Method != http.MethodPatch || r.Header.Get("Origin") != "" })
}

// guardJobs never lets strangers in, because a job is a shell command.
func (a access) guardJobs(next http.Handler) http.Handler {
	if !a.open() {
		return a.guardChanges(next)
	}
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "jobs need $RUNNERS_TOKEN, because the service listens beyond loopback", http.StatusForbidden)
	})
}

// onlyStatus reveals nothing of an answer but its status code. The reason for a failed health
// check, for example, may name the database and its user.
func onlyStatus(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		answer := statusRecorder{code: http.StatusOK, header: make(http.Header)}
		next.ServeHTTP(&answer, r)
		http.Error(w, strings.ToLower(http.StatusText(answer.code)), answer.code)
	})
}

type statusRecorder struct {
	code   int
	header http.Header
}

func (s *statusRecorder) Header() http.Header            { return s.header }
func (s *statusRecorder) WriteHeader(code int)           { s.code = code }
func (s *statusRecorder) Write(body []byte) (int, error) { return len(body), nil }
