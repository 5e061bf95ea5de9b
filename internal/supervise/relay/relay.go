// Package relay has the values that travel in contexts between package phonehome and the packages above it, apart from the
// seam.Caller that each backend gets. phonehome imports none of those packages, and a context also passes through a
// user's wrappers.
//
//	in the context of   set by                       read by                      value
//	a request           phonehome's Authenticate     a keeper, scaler or manager  [Caller]
//	a request           a manager                    phonehome                    [Listener]
//	a list              a manager                    phonehome                    the flag of [WatchList]
//	a call of Follow    a keeper                     phonehome                    [WithReprieve]
package relay

import (
	"context"
	"net/http"
	"sync/atomic"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/supervise/bootlog"
	"github.com/swactor/provisioning/internal/supervise/reboot"
)

// Caller is what the backend that authenticates a request knows about the machine, apart from its key.
type Caller struct {
	Log     *bootlog.Log    // nil if the backend collects none
	Consent *reboot.Consent // nil unless the backend is phonehome, and knows the machine
	// Unknown is the token of a machine that has the right credential, and that the backend does not know.
	Unknown string
}

type callerKey struct{}

// askingContext holds a Caller, and the request whose context it is, so that all three take one allocation.
type askingContext struct {
	context.Context
	caller  Caller
	request http.Request
}

func (c *askingContext) Value(key any) any {
	if key == (callerKey{}) {
		return &c.caller
	}
	return c.Context.Value(key)
}

// AskCaller returns a copy of the request of a machine. Authenticating that copy fills the Caller in. A request that has come
// from AskCaller is returned as it is, so a handler that passes it on also passes on the Caller.
func AskCaller(r *http.Request) (*http.Request, *Caller) {
	if c, isAsked := r.Context().(*askingContext); isAsked {
		return r, &c.caller
	}
	c := &askingContext{Context: r.Context()}
	c.request = *r.WithContext(c)
	return &c.request, &c.caller
}

// CallerOf returns the value to fill in. Unless ctx is that of a request from AskCaller, that is a new one which nobody reads.
func CallerOf(ctx context.Context) *Caller {
	if asked, isAsked := ctx.Value(callerKey{}).(*Caller); isAsked {
		return asked
	}
	return new(Caller)
}

// BadgeVariable holds the signed key, spec and cluster of a machine in its script.
const BadgeVariable = "cluster_badge"

// Forgotten is a request with a valid credential from a machine that the backend does not know.
type Forgotten struct {
	Token string
	// Key and Cluster are signed by the service. They are zero for a machine without a valid badge.
	Key     provisioning.ExternalKey
	Cluster string

	HasData   bool // it calls itself a member of a quorum
	IsLeaving bool // its agent is being drained, or has ended
}

// Listener takes the requests of forgotten machines. Hear must not block or call the backend.
type Listener interface{ Hear(Forgotten) }

type listenerKey struct{}

// WithListener returns a context for the request of a machine.
func WithListener(ctx context.Context, l Listener) context.Context {
	return context.WithValue(ctx, listenerKey{}, l)
}

// ListenerOf returns nil unless a manager serves the request.
func ListenerOf(ctx context.Context) Listener {
	l, _ := ctx.Value(listenerKey{}).(Listener)
	return l
}

type listKey struct{}

// WatchList returns a context for a list. phonehome sets usesPhonehome if any of the machines is its own.
func WatchList(ctx context.Context, usesPhonehome *atomic.Bool) context.Context {
	return context.WithValue(ctx, listKey{}, usesPhonehome)
}

// WatcherOf returns the flag of [WatchList], or nil.
func WatcherOf(ctx context.Context) *atomic.Bool {
	flag, _ := ctx.Value(listKey{}).(*atomic.Bool)
	return flag
}

type reprieveKey struct{}

// WithReprieve returns a context for Follow that withdraws the order to drain. The machine has had to keep its data after
// all, and its agent could otherwise not start in the next boot.
func WithReprieve(ctx context.Context) context.Context {
	return context.WithValue(ctx, reprieveKey{}, true)
}

// HasReprieve reports whether a context comes from WithReprieve.
func HasReprieve(ctx context.Context) bool { return ctx.Value(reprieveKey{}) != nil }
