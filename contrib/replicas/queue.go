// This file lets the updates of a run take turns.

package replicas

import (
	"context"
	"sync"

	"github.com/swactor/provisioning"
)

// updateQueues has a queue for each run that this process is updating. Without it, only one
// of N concurrent updates would succeed in each round, and all others would start again.
type updateQueues struct {
	mu    sync.Mutex
	byRun map[provisioning.RunID]*updateQueue
}

type updateQueue struct {
	turn    chan struct{} // full during an update
	callers int           // guarded by updateQueues.mu
}

// inTurn calls update once the earlier callers for the run have returned.
func (u *updateQueues) inTurn(ctx context.Context, run provisioning.RunID, update func() error) error {
	u.mu.Lock()
	if u.byRun == nil {
		u.byRun = make(map[provisioning.RunID]*updateQueue)
	}
	q := u.byRun[run]
	if q == nil {
		q = &updateQueue{turn: make(chan struct{}, 1)}
		u.byRun[run] = q
	}
	q.callers++
	u.mu.Unlock()
	defer func() {
		u.mu.Lock()
		defer u.mu.Unlock()
		if q.callers--; q.callers == 0 {
			delete(u.byRun, run)
		}
	}()
	select {
	case q.turn <- struct{}{}:
		defer func() { <-q.turn }()
		return update()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
