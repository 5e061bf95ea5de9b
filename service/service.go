// Package service has the wiring that every service on phonehome needs, whatever its provider and
// its job system: the safe settings, one handler for all machines, and a server that keeps the status
// page on another port and behind a login.
// docs/start.md is the manual.
package service

import (
	"crypto/sha256"
	"crypto/subtle"
	"net/http"
	"strings"

	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/phonehome"
)

// Machines returns the handler for all requests of the machines of these backends and scalers, which
// may belong to several runs. Give all backends the same URL, and let this handler serve the whole port.
//
// A path that ends in "/agents" leads to the scalers, and every other to the backends. So machines
// keep working if the path of the URL changes, but that path must not itself end in "/agents".
//
// It has no route to a keeper. For those machines, add members.Keeper.Handler, or use package clusters.
func Machines(backends phonehome.Backends, scalers ...*agents.Scaler) http.Handler {
	shims := agents.Handler(backends.Authenticate, scalers...)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/agents") {
			shims.ServeHTTP(w, r)
		} else {
			backends.ServeHTTP(w, r)
		}
	})
}

// Login returns a handler that demands the password, under any user name, before it calls next. It uses
// HTTP's basic authentication, which browsers, curl and Prometheus speak. That sends the password in
// clear text, so serve it on a loopback address or with TLS. Nothing slows guesses down, so choose a long
// random password. If the password is empty, nobody gets in.
func Login(password string, next http.Handler) http.Handler {
	want := sha256.Sum256([]byte(password)) // hashes have one length, so the comparison does not give that away
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, given, _ := r.BasicAuth()
		if got := sha256.Sum256([]byte(given)); given == "" || subtle.ConstantTimeCompare(got[:], want[:]) != 1 {
			w.Header().Set("WWW-Authenticate", `Basic realm="provisioning", charset="UTF-8"`)
			http.Error(w, "wrong password", http.StatusUnauthorized)
			return
		}
		next.ServeHTTP(w, r)
	})
}
