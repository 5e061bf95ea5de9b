// This file lets the runs of a manager learn the rate limit of a backend together, if it is not behind RateLimited.

package provisioning

import (
	"errors"
	"sync/atomic"

	"github.com/swactor/provisioning/internal/core/turns"
)

// A sharedPace is what those runs have in common. Its parties are keys that have only a run.
type sharedPace = turns.Pace[ExternalKey]

// withSharedPace puts each backend of a provider behind the pace that paceOf returns for it.
//
// A pace only has to keep the provider from refusing calls. So unlike a limiter of the user, it holds up only the
// calls that surely go there: creates, look-ups, destroys, lists, and those for which the backend asks for a turn.
func withSharedPace(backend EffectBackend, paceOf func(backend any) *sharedPace) EffectBackend {
	switch b := backend.(type) {
	case nil, *rateLimited:
		return backend
	case ByProvider:
		paced := make(ByProvider, len(b))
		for kind, inner := range b {
			paced[kind] = withSharedPace(inner, paceOf)
		}
		return paced
	}
	pace := paceOf(backend)
	return &rateLimited{backend: backend, queue: pace.Queue, pace: pace}
}

// isOpen reports whether no call has to wait at present.
func (r *rateLimited) isOpen() bool { return r.pace != nil && !r.pace.Applies() }

// A pacedRequest lets a pace learn from one call. Its methods do nothing without a pace.
type pacedRequest struct {
	sent atomic.Pointer[turns.Sent] // nil until the call has had a turn, which its backend may take in any goroutine
}

func (r *pacedRequest) begin(pace *sharedPace) {
	if pace != nil {
		r.sent.Store(new(pace.Send()))
	}
}

func (r *pacedRequest) end(pace *sharedPace, run RunID, err error) {
	// A full queue says nothing about the provider. It may also be that of a RateLimited inside a wrapper of the user.
	isRefusal := errors.Is(err, ErrThrottled) && !errors.Is(err, turns.ErrBusy)
	if sent := r.sent.Load(); sent != nil && isRefusal {
		pace.Refuse(ExternalKey{Run: run}, *sent, retryAfterOf(err))
	}
}
