// This file sends a machine the programs of its own group (M20). No lock is held meanwhile.

package members

import (
	"io"
	"net/http"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members/internal/group"
)

// transfers answers the requests of machines that carry files.
type transfers struct {
	*base
	roster *roster
	runs   *runs
}

// transfer answers a request for a transfer, and returns false for any other.
func (tr *transfers) transfer(w http.ResponseWriter, r *http.Request, key provisioning.ExternalKey) bool {
	w.Header().Set("Cache-Control", "no-store")
	switch query := r.URL.Query(); {
	case query.Has("program"):
		if p := tr.findProgram(w, func(p *group.Packed) bool { return p.Digest == query.Get("program") }); p != nil {
			w.Header().Set("Content-Type", "text/plain; charset=utf-8")
			_, _ = io.WriteString(w, p.Script()) // the machine ignores a program that is cut off, and asks again
		}
	case query.Has("files"):
		if p := tr.findProgram(w, func(p *group.Packed) bool { return p.Archive != nil && p.Files == query.Get("files") }); p != nil {
			p.Archive.ServeHTTP(w, r)
		}
	case query.Has("outputs"):
		tr.receiveOutputs(w, r, key, query.Get("outputs"))
	default:
		return false
	}
	return true
}

// findProgram returns a stored program, or else refuses the request.
func (tr *transfers) findProgram(w http.ResponseWriter, matches func(*group.Packed) bool) (found *group.Packed) {
	tr.keeper.mu.Lock()
	isReady := tr.IsServed && !tr.AwaitsProgram()
	for _, p := range tr.Programs {
		if isReady && matches(p) {
			found = p
		}
	}
	tr.keeper.mu.Unlock()
	switch {
	case !isReady:
		http.Error(w, "the program is not stored yet; ask again", http.StatusServiceUnavailable)
	case found == nil:
		http.Error(w, "the group of this machine has no such program", http.StatusNotFound)
	}
	return found
}
