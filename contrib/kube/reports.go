// This file tells whether the machines of a stored run still report, which the manager does not show.

package kube

import (
	"net/http"
	"sync"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/phonehome"
)

// watchLife is how long a reportWatch goes on after the last question.
const watchLife = 2 * stallAfter

// A reportWatch notes the reports of each run. It does so only while somebody asks, because it has to check each credential
// a second time. The zero value is ready.
type reportWatch struct {
	mu      sync.Mutex
	beganAt time.Time
	endsAt  time.Time
	lastAt  map[provisioning.RunID]time.Time
}

func (w *reportWatch) isOn() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return time.Now().Before(w.endsAt)
}

func (w *reportWatch) note(backend *phonehome.Backend, r *http.Request) {
	if !w.isOn() {
		return
	}
	key, isKnown := backend.Authenticate(r)
	if !isKnown {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lastAt[key.Run] = time.Now()
}

// hears reports whether a machine of a run has reported lately. isSure is false until they have all had the time to do so.
func (w *reportWatch) hears(run provisioning.RunID) (isHeard, isSure bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if !now.Before(w.endsAt) {
		w.beganAt = now
		w.lastAt = make(map[provisioning.RunID]time.Time)
	}
	w.endsAt = now.Add(watchLife)
	isHeard = now.Sub(w.lastAt[run]) < hearingTime
	return isHeard, isHeard || now.Sub(w.beganAt) >= hearingTime
}
