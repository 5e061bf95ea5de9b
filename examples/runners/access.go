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
	if a.open() {
		log.Warn("listening beyond loopback without $RUNNERS_TOKEN: anyone can change images and sizes, and jobs are refused")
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

// guardChanges also keeps out web pages whose name resolves to 127.0.0.1. A browser sends
// an Origin with each PATCH, so one without it may come through a proxy of any name.
func (a access) guardChanges(next http.Handler) http.Handler {
	return a.guard(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		host := (&url.URL{Host: r.Host}).Hostname()
		exempt := r.Method == http.MethodPatch && r.Header.Get("Origin") == ""
		if !exempt && a.token == "" && !a.public && host != "localhost" && !net.ParseIP(host).IsLoopback() {
			http.Error(w, "use the host localhost, or set $RUNNERS_TOKEN", http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	}))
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
