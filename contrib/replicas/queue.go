// This file lets the updates of a run take turns.

package replicas

import (
	"context"
	"sync"
	"time"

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

// maxChangeTime is how long a change function may keep other updates waiting. It may
// block, or make an update of its own.
const maxChangeTime = time.Second

// inTurn calls update once the earlier callers for the run have returned or ended their turns.
func (u *updateQueues) inTurn(ctx context.Context, run provisioning.RunID, update func(endTurn func()) error) error {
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
		endTurn := sync.OnceFunc(func() { <-q.turn })
		defer endTurn()
		return update(endTurn)
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
