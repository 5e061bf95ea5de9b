// This file records what a backend reports through its sink.

package fakebackend

import (
	"sync"
	"time"

	"github.com/swactor/provisioning"
)

// eventLog records the observations of a bootstrap.
type eventLog struct {
	mu      sync.Mutex
	events  []provisioning.Observation
	changed chan struct{}
}

func newEventLog() *eventLog { return &eventLog{changed: make(chan struct{}, 1)} }

func (r *eventLog) record(o provisioning.Observation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.events = append(r.events, o)
	select {
	case r.changed <- struct{}{}:
	default:
	}
}

// all returns the events so far. The caller must not modify them.
func (r *eventLog) all() []provisioning.Observation {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.events[:len(r.events):len(r.events)]
}

// first returns the first event that matches and its position, or -1.
func (r *eventLog) first(matches func(provisioning.Observation) bool) (provisioning.Observation, int) {
	for i, o := range r.all() {
		if matches(o) {
			return o, i
		}
	}
	return provisioning.Observation{}, -1
}

// awaitEvent waits for an event that matches, within the patience of the kit.
// If Subject.Advance is set, bootstraps may still take real time, so it waits
// up to joinTime longer.
func (a *attempt) awaitEvent(matches func(provisioning.Observation) bool) (o provisioning.Observation, place int) {
	a.k.await(a.k.subject.Patience, provisioning.DefaultMaxDelay, a.seen.changed, func() bool {
		o, place = a.seen.first(matches)
		return place >= 0
	})
	for end := time.Now().Add(joinTime); place < 0 && a.k.subject.Advance != nil && time.Now().Before(end); {
		select {
		case <-a.seen.changed:
		case <-time.After(time.Until(end)):
		}
		o, place = a.seen.first(matches)
	}
	return o, place
}

// joins waits for the join. It records a failure if none is reported.
func (a *attempt) joins() (provisioning.Observation, bool) {
	o, place := a.awaitEvent(joined)
	if place < 0 {
		a.k.failNoJoin()
	}
	return o, place >= 0
}

func (k *kit) failNoJoin() {
	k.failAs(contract, "report the join to the Sink; if joins reach the driver in another way, skip the case",
		"no join was reported within Subject.Patience")
}

func joined(o provisioning.Observation) bool { return o.Kind == provisioning.SwactorJoined }

func closed(o provisioning.Observation) bool {
	return o.Kind == provisioning.BootstrapClosed ||
		o.Kind == provisioning.BootstrapProgress && o.Stage == provisioning.BootstrapStageClosed
}
