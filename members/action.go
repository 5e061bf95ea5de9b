// This file carries out what a person asks of a group, such as a restart. The tenant of the group may be replaced meanwhile,
// or its loop may be about to start, and the request then waits for that.

package members

import (
	"context"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
)

// loopGrace is how long an action waits for a loop that has ended to start again. A laptop that is online again takes a second.
const loopGrace = 5 * time.Second

// action is a request to the tenant of a group. All its functions run under the keeper's lock.
type action struct {
	// admit may refuse the request. It is called for each tenant that the group has until apply is called.
	admit func(*tenant) error
	// isReady, if not nil, says whether apply may be called.
	isReady func(*tenant) bool
	// apply is called once, while the tenant serves.
	apply func(*tenant) error
	// isStored is asked from then on, also of the successors of that tenant.
	isStored func(*tenant) bool

	admitted  *tenant
	appliedIn epoch // 0 until then
}

// run returns once the action is stored. It returns missing if the group has no keeper.
func (a *action) run(ctx context.Context, c *provisioning.Controller, group provisioning.NodeGroupID, missing error) error {
	servedAt := time.Now()
	for {
		t, kept := tenantOf(c, group)
		if !kept {
			return missing
		}
		t.keeper.mu.Lock()
		isDone, err := a.advance(t, c)
		serves := t.serves(c)
		hasServed := t.controller != nil || t.stopped.controller == c
		news := t.keeper.watchNews()
		t.keeper.mu.Unlock()
		if isDone || err != nil {
			return err
		}
		var again <-chan time.Time
		if !serves { // neither a Close nor the removal of the group would be news
			again = time.After(lookInterval)
		}
		hasLoopEnded := !serves && hasServed && !c.Status().Running
		if core.Root.IsClosed(c) || hasLoopEnded && time.Since(servedAt) >= loopGrace {
			return provisioning.ErrControllerClosed
		}
		t.rouse()
		select {
		case <-news:
		case <-again:
		case <-ctx.Done():
			if hasLoopEnded {
				return provisioning.ErrControllerClosed
			}
			return context.Cause(ctx)
		}
		if !hasLoopEnded {
			servedAt = time.Now()
		}
	}
}

func (a *action) advance(t *tenant, c *provisioning.Controller) (isDone bool, err error) {
	if a.appliedIn == 0 && a.admitted != t {
		if err := a.admit(t); err != nil {
			return false, err
		}
		a.admitted = t
	}
	if a.appliedIn == 0 {
		if !t.serves(c) || a.isReady != nil && !a.isReady(t) {
			return false, nil
		}
		if err := a.apply(t); err != nil {
			return false, err
		}
		a.appliedIn = t.epoch
	}
	if t.epoch != a.appliedIn { // it has only the store, which may or may not have got the change
		return false, provisioning.ErrControllerClosed
	}
	return t.controller == c && a.isStored(t), nil
}

func (k *shared) watchNews() <-chan struct{} {
	if k.news == nil {
		k.news = make(chan struct{})
	}
	return k.news
}

func (b *base) tellWaiters() {
	if k := b.keeper; k.news != nil {
		close(k.news)
		k.news = nil
	}
}
