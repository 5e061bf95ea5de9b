// This file admits the calls of a Backend.

package sshboot

import (
	"context"
	"sync"

	"github.com/swactor/provisioning"
)

// permitKey is the context key of the function that releases the permit of a call.
type permitKey struct{}

// ReleasePermit takes the call that got ctx out of the count of [Config].MaxCalls. A
// [Provider] calls it when its create or destroy has been accepted, and it only waits for
// the result. It does nothing the second time, or if ctx is not from a [Backend].
func ReleasePermit(ctx context.Context) {
	if release, ok := ctx.Value(permitKey{}).(func()); ok {
		release()
	}
}

// enter begins a call and waits for a place in the semaphore, unless that is
// nil. The ctx it returns ends with the ctx of the caller (B7) and with Close.
// Call the returned function when the call ends.
func (b *Backend) enter(ctx context.Context, places chan struct{}) (context.Context, func(), error) {
	b.mu.Lock()
	if b.closed {
		b.mu.Unlock()
		return nil, nil, provisioning.NotStarted(ErrClosed)
	}
	b.running.Add(1)
	b.mu.Unlock()
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(b.ctx, cancel)
	leave := func() { stop(); cancel(); b.running.Done() }
	if places == nil {
		return ctx, leave, nil
	}
	select {
	case places <- struct{}{}:
		release := sync.OnceFunc(func() { <-places })
		return context.WithValue(ctx, permitKey{}, release), func() { release(); leave() }, nil
	case <-ctx.Done():
		leave()
		return nil, nil, provisioning.NotStarted(ctx.Err())
	}
}
