// This file logs the machines that a forced teardown destroys without a controller.
//
// If the store can still be read, a controller runs afterwards and reports the machines that it knows, with their
// images and prices. So the lines wait until the command ends, and only those of the other machines are written.

package ledger

import (
	"context"
	"errors"
	"iter"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/swactor/provisioning"
)

// WatchReclaim returns the backends to pass to [provisioning.Reclaim]. Call LogReclaimed before the command ends.
func (l *Ledger) WatchReclaim(backends provisioning.ByProvider) provisioning.ByProvider {
	watched := make(provisioning.ByProvider)
	for name, backend := range backends {
		watched[name] = backend
		if lister, lists := backend.(provisioning.Lister); lists {
			watched[name] = &reclaimWatch{EffectBackend: backend, lister: lister, ledger: l, provider: name,
				createdAt: make(map[provisioning.ProviderLeaseID]time.Time)}
		}
	}
	return watched
}

// reclaimWatch is a backend that tells the ledger of each machine that it destroys.
type reclaimWatch struct {
	provisioning.EffectBackend
	lister   provisioning.Lister
	ledger   *Ledger
	provider provisioning.ProviderKind

	mu        sync.Mutex
	createdAt map[provisioning.ProviderLeaseID]time.Time // zero if the provider does not say
}

func (w *reclaimWatch) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(yield func(provisioning.Machine, error) bool) {
		for m, err := range w.lister.ListMachines(ctx, run) {
			w.mu.Lock()
			w.createdAt[m.Lease] = m.CreatedAt
			w.mu.Unlock()
			if !yield(m, err) {
				return
			}
		}
	}
}

func (w *reclaimWatch) DestroyLease(ctx context.Context, req provisioning.DestroyLeaseRequest) error {
	err := w.EffectBackend.DestroyLease(ctx, req)
	if err != nil && !errors.Is(err, provisioning.ErrLeaseLost) {
		return err
	}
	r := &provisioning.Rental{Key: req.Key, Provider: w.provider, Lease: req.Lease}
	if end := strings.LastIndexByte(string(req.Key.Node), '-'); end > 0 { // see NewLogicalNodeID
		r.Group = provisioning.NodeGroupID(req.Key.Node[:end])
	}
	w.mu.Lock()
	if at := w.createdAt[req.Lease]; !at.IsZero() {
		r.Billed = max(time.Since(at), 0)
	}
	w.mu.Unlock()
	l := w.ledger
	l.mu.Lock()
	defer l.mu.Unlock()
	l.forgetReclaimed(r) // a list may lag behind, and Reclaim then destroys the machine again
	l.reclaimed = append(l.reclaimed, provisioning.Event{Kind: provisioning.EventMachineGone, Node: req.Key.Node, Attempt: req.Key.Attempt,
		Rental: r, Reason: "a forced teardown has found it in the provider's list"})
	return err
}

// HasReclaimed reports whether a backend of WatchReclaim has destroyed a machine that is not logged yet.
func (l *Ledger) HasReclaimed() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.reclaimed) > 0
}

// forgetReclaimed drops the line that waits for a machine. The caller holds mu.
func (l *Ledger) forgetReclaimed(r *provisioning.Rental) {
	l.reclaimed = slices.DeleteFunc(l.reclaimed, func(e provisioning.Event) bool { return e.Rental.Lease == r.Lease && e.Rental.Key == r.Key })
}

// LogReclaimed logs the destroyed machines that no controller has reported.
func (l *Ledger) LogReclaimed() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range l.reclaimed {
		logEvent(e, provisioning.GroupStatus{}, "")
	}
	l.reclaimed = nil
}
