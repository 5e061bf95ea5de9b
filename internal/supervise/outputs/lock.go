// This file lets the deliveries of one share take turns.

package outputs

import (
	"context"
	"sync"
)

// locked maps each locked path to a channel that is closed when it is unlocked. It belongs to the process, because a
// delivery may outlast the keeper that has accepted it.
var locked sync.Map

// lock waits until no other delivery uses path, or until ctx ends.
func lock(ctx context.Context, path string) (unlock func(), err error) {
	done := make(chan struct{})
	for {
		other, isLocked := locked.LoadOrStore(path, done)
		if !isLocked {
			return func() {
				locked.Delete(path)
				close(done)
			}, nil
		}
		select {
		case <-other.(chan struct{}):
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}
