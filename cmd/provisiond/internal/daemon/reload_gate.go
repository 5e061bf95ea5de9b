// This file keeps a reload from looking like an outage.
//
// A reload stops one controller and starts the next. Any reading in between would say that the service has stopped, and set
// off an alert. So a reading waits for the end of the reload, and is repeated if one has begun meanwhile.

package daemon

import (
	"bytes"
	"log/slog"
	"maps"
	"net/http"
	"sync/atomic"
	"time"
)

const (
	// maxReload is how long a reload may take before the readings show the service as it is. It is below the time for which a
	// command waits for its answer.
	maxReload = 30 * time.Second
	// maxPageWait is below the ten seconds after which a browser or Prometheus gives a request up.
	maxPageWait = 8 * time.Second
)

// reloadGate has the last reload. Its zero value has had none, and it is safe for concurrent use.
type reloadGate struct{ last atomic.Pointer[reload] }

type reload struct {
	began time.Time
	ended chan struct{}
}

// begin is called before the old controller stops. Call end once the next one runs, or none will.
func (g *reloadGate) begin() (end func()) {
	r := &reload{began: time.Now(), ended: make(chan struct{})}
	g.last.Store(r)
	return func() { close(r.ended) }
}

// guard returns a handler whose readings wait for at most maxWait. It passes all other requests on at once.
func (g *reloadGate) guard(maxWait time.Duration, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			next.ServeHTTP(w, r)
			return
		}
		for deadline := time.Now().Add(maxWait); ; {
			last := g.last.Load()
			if last.outlasts(r, deadline) && r.Header.Get("If-None-Match") != "" { // an open page keeps what it has, and asks again
				w.WriteHeader(http.StatusNotModified)
				return
			}
			answer := &heldAnswer{header: make(http.Header), code: http.StatusOK}
			next.ServeHTTP(answer, r)
			if g.last.Load() == last || time.Now().After(deadline) {
				answer.sendTo(w)
				return
			}
		}
	})
}

// outlasts waits for the end of a reload, which may be nil. It reports whether a request has to be answered before that, although
// the reload is not overdue.
func (rl *reload) outlasts(r *http.Request, deadline time.Time) bool {
	if rl == nil {
		return false
	}
	select {
	case <-rl.ended:
		return false
	case <-time.After(time.Until(rl.began.Add(maxReload))):
		return false
	case <-time.After(time.Until(deadline)):
		return true
	case <-r.Context().Done():
		return true
	}
}

// heldAnswer is an answer that may yet be dropped.
type heldAnswer struct {
	bytes.Buffer
	header http.Header
	code   int
}

func (a *heldAnswer) Header() http.Header  { return a.header }
func (a *heldAnswer) WriteHeader(code int) { a.code = code }

func (a *heldAnswer) sendTo(w http.ResponseWriter) {
	maps.Copy(w.Header(), a.header)
	w.WriteHeader(a.code)
	if _, err := a.WriteTo(w); err != nil {
		slog.Debug("the client has gone", "error", err)
	}
}
