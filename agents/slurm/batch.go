// This file lets many calls share one reading of the cluster (N5). slurmctld answers under a lock, and
// a list of 500 nodes has 250 kB, so a list for each of 500 drains would slow every user down.

package slurm

import (
	"context"
	"fmt"
	"sync"
	"time"
)

const (
	batchPause   = time.Second            // at least, between the starts of two batches
	batchGather  = 100 * time.Millisecond // for which the first call waits for others
	batchTimeout = time.Minute
)

// requests has the names of the nodes that a batch has to change.
type requests struct{ drain, wake []string }

// batcher runs one batch at a time.
type batcher struct {
	// work returns the nodes as they are after the changes.
	work func(context.Context, requests) (cluster, error)

	running sync.Mutex // held during a batch, and for the rest of its pause
	mu      sync.Mutex
	next    *batch // that calls can still join
}

type batch struct {
	requests
	done  chan struct{}
	nodes cluster
	err   error
}

// join adds requests to the next batch, and returns its result. That batch begins after the call of
// join, so its list is fresh (N2).
func (b *batcher) join(ctx context.Context, r requests) (cluster, error) {
	b.mu.Lock()
	if b.next == nil {
		b.next = &batch{done: make(chan struct{})}
		go b.run(context.WithoutCancel(ctx)) // the others must not depend on the first caller
	}
	next := b.next
	next.drain, next.wake = append(next.drain, r.drain...), append(next.wake, r.wake...)
	b.mu.Unlock()
	select {
	case <-next.done:
		return next.nodes, next.err
	case <-ctx.Done():
		return nil, fmt.Errorf("slurm: no answer: %w", ctx.Err())
	}
}

func (b *batcher) run(ctx context.Context) {
	time.Sleep(batchGather)
	b.running.Lock()
	defer b.running.Unlock()
	b.mu.Lock()
	this := b.next
	b.next = nil
	b.mu.Unlock()

	pause := time.After(batchPause)
	ctx, cancel := context.WithTimeout(ctx, batchTimeout)
	defer cancel()
	this.nodes, this.err = b.work(ctx, this.requests)
	close(this.done)
	<-pause
}
