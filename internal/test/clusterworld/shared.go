// This file has what all clusters of a service share: the network, the backup and the account's rate limit.

package clusterworld

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/phonehome"
)

// network is between the machines and the service.
type network struct {
	mu        sync.Mutex
	isCut     func(provisioning.ExternalKey) bool
	isBlocked func(*http.Request) bool
	keys      map[string]provisioning.ExternalKey // by the header Authorization
}

// Cut keeps some machines from reaching the service, also after a restart. They keep running. nil ends the cut.
func (w *World) Cut(which func(provisioning.ExternalKey) bool) {
	w.network.mu.Lock()
	defer w.network.mu.Unlock()
	w.network.isCut, w.network.keys = which, make(map[string]provisioning.ExternalKey)
}

// Block keeps some requests of all machines from reaching the service, as a wrong rule of a proxy does. nil ends that.
func (w *World) Block(which func(*http.Request) bool) {
	w.network.mu.Lock()
	defer w.network.mu.Unlock()
	w.network.isBlocked = which
}

func (w *World) isBlocked(r *http.Request) bool {
	w.network.mu.Lock()
	defer w.network.mu.Unlock()
	return w.network.isBlocked != nil && w.network.isBlocked(r)
}

func (w *World) overNetwork(service http.Handler) http.Handler {
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if w.isCut(r.Header.Get("Authorization")) || w.isBlocked(r) {
			http.Error(rw, "bad gateway", http.StatusBadGateway)
			return
		}
		service.ServeHTTP(rw, r)
	})
}

func (w *World) isCut(bearer string) bool {
	n := &w.network
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.isCut == nil {
		return false
	}
	if _, known := n.keys[bearer]; !known {
		for _, m := range w.Cloud.Machines() {
			n.keys["Bearer "+Home.Credential(m.Key)] = m.Key
		}
	}
	return n.isCut(n.keys[bearer])
}

// Backup returns the records of the store.
func (w *World) Backup() (backup []provisioning.Record) {
	for r, err := range w.Disk.Load(w.T.Context()) {
		require.NoError(w.T, err)
		backup = append(backup, provisioning.Record{Key: r.Key, Value: slices.Clone(r.Value)})
	}
	return backup
}

// Restore ends the present process, and begins another on a backup. nil stands for a lost store.
func (w *World) Restore(backup []provisioning.Record) {
	require.NoError(w.T, w.Stop())
	w.Disk.Store = new(fakebackend.Store)
	require.NoError(w.T, w.Disk.Store.Commit(w.T.Context(), backup))
	w.Start()
}

// Limit puts the backend of each new process behind one limiter, and returns that.
func (w *World) Limit(every time.Duration) *Limiter {
	l := &Limiter{Every: every}
	w.Wrap = func(b *phonehome.Backend) provisioning.EffectBackend { return provisioning.RateLimited(b, l) }
	return l
}

// Limiter works like rate.NewLimiter(rate.Every(Every), 1) of golang.org/x/time/rate, but a caller that gives up never
// returns its turn.
type Limiter struct {
	Every time.Duration

	mu     sync.Mutex
	nextAt time.Time
	turns  int
}

// Wait waits for a turn. It fails at once if that would come after the deadline of ctx.
func (l *Limiter) Wait(ctx context.Context) error {
	l.mu.Lock()
	wait := max(time.Until(l.nextAt), 0)
	if deadline, ok := ctx.Deadline(); ok && wait > time.Until(deadline) {
		l.mu.Unlock()
		return errors.New("the wait would exceed the deadline")
	}
	l.nextAt = time.Now().Add(wait + l.Every)
	l.mu.Unlock()
	select {
	case <-time.After(wait):
		l.mu.Lock()
		defer l.mu.Unlock()
		l.turns++
	case <-ctx.Done():
	}
	return ctx.Err()
}

// Turns returns how many callers have waited until their turn.
func (l *Limiter) Turns() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.turns
}
