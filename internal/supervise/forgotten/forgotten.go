// Package forgotten lets package phonehome tell a manager of package clusters about machines that no controller knows.
// The news travels in contexts, because those also pass through a user's wrappers.
package forgotten

import (
	"context"
	"sync/atomic"

	"github.com/swactor/provisioning"
)

// BadgeVariable holds the signed key and cluster of a machine in its script.
const BadgeVariable = "cluster_badge"

// Report is a request with a valid credential from a machine that the backend does not know.
type Report struct {
	Token string
	// Key and Cluster are signed by the service. They are zero for a machine without a valid badge.
	Key     provisioning.ExternalKey
	Cluster string

	HasData   bool // it calls itself a member of a quorum
	IsLeaving bool // its agent is being drained, or has ended
}

// Listener takes reports. Hear must not block or call the backend.
type Listener interface{ Hear(Report) }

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
