// This file serves the machines of several backends at one URL.

package phonehome

import (
	"net/http"

	"github.com/swactor/provisioning"
)

// Backends is the handler for the machines of several backends that have the same URL. They may be
// those of a [provisioning.ByProvider], or belong to different runs. Each request goes to the backend
// that knows its machine, so list only backends whose controller is the current one of its run.
type Backends []*Backend

// ServeHTTP is like [Backend.ServeHTTP].
func (all Backends) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var serves *Backend
	var attempt string
	for _, b := range all {
		// If none knows the machine, any that accepts its credential tells it to wait (F2).
		if token, ok := b.verify(r); ok && (serves == nil || b.knows(token)) {
			serves, attempt = b, token
		}
	}
	if serves != nil {
		serves.serve(w, r, attempt)
		return
	}
	for _, b := range all {
		b.countRefusal(r)
	}
	w.Header().Set("WWW-Authenticate", "Bearer")
	http.Error(w, "wrong credential", http.StatusUnauthorized)
}

// Authenticate is like [Backend.Authenticate].
func (all Backends) Authenticate(r *http.Request) (key provisioning.ExternalKey, ok bool) {
	for _, b := range all {
		if key, ok = b.Authenticate(r); ok {
			break
		}
	}
	return key, ok
}

func (b *Backend) knows(token string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	_, isNew := b.creating[token]
	return isNew || b.nodes[token] != nil
}
