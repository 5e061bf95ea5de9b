// This file tells a group that waits for its turn within a quota from one that the quota has stopped.
//
// Suppose that 100 databases each need a successor, and the quota has room for ten. The provider refuses the last ones for an
// hour, although nothing is wrong. That shows only in the other clusters, whose refused slots get their machines one by one.

package assess

import (
	"sync"
	"time"

	"github.com/swactor/provisioning"
)

// QuotaQueue is shared by the clusters of one account. Its zero value is ready, and it is safe for concurrent use.
type QuotaQueue struct {
	mu      sync.Mutex
	movedAt map[quota]time.Time // when a slot that had been refused was last seen with a machine
}

// quota says which groups compete for the same machines.
type quota struct {
	provider provisioning.ProviderKind
	region   string
}

// quotaWaits has the slots of one cluster that a quota has refused, and that have had no machine since.
type quotaWaits map[provisioning.LogicalNodeID]bool

// follow takes one slot of g at a look. was has the waits of the last look, and is gets those of this one.
func (q *QuotaQueue) follow(g *Group, e *provisioning.Explanation, isRefused bool, was, is quotaWaits) {
	if q == nil || !isRefused && !was[e.Node] {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	hasMachine := e.Intent == provisioning.Active && e.Stage > provisioning.StageLeaseRequested && e.Stage < provisioning.StageFailed
	if !hasMachine {
		is[e.Node] = true
		g.QuotaMovedAt = q.movedAt[g.quota]
		return
	}
	if q.movedAt == nil {
		q.movedAt = make(map[quota]time.Time)
	}
	q.movedAt[g.quota] = time.Now()
}

// movesUpInQuota reports whether another slot has had its turn since the last look, while g waits for the same quota. That is
// no progress for a group that has lost half of its machines meanwhile.
func (g *Group) movesUpInQuota(lookedAt time.Time) bool {
	return !g.QuotaMovedAt.IsZero() && !g.QuotaMovedAt.Before(lookedAt) && 2*g.Up > g.Count
}
