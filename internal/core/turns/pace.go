// This file has the limiter that the runs of an account get if nobody has configured one.

package turns

import (
	"context"
	"sync"
	"time"

	"github.com/swactor/provisioning/internal/core/pacer"
)

const (
	// A pace begins once two parties have been refused within crowdWindow. It ends once refusals have not passed from one
	// party to another for paceLife.
	crowdWindow = time.Minute
	paceLife    = 10 * time.Minute

	// These two limit what a few parties that are always refused can cost the others, as when each has its own account.
	// The driver of each run still keeps any longer pause for its own calls.
	longestGap     = 2 * time.Second
	longestClosure = 5 * time.Second
)

// Pace is a queue whose limiter learns from refusals how fast several parties may call one provider together.
//
// One run finds a provider's limit well by itself, but many take each other's calls for a lower limit, and each keeps
// probing it. So a pace applies only while the provider refuses more than one party. It is safe for concurrent use.
type Pace[Party comparable] struct {
	Queue *Queue[Party]

	epoch time.Time     // of the times in pacer
	first chan struct{} // has an element while a caller waits for the next turn

	mu        sync.Mutex
	pacer     pacer.Pacer[time.Duration]
	refused   Party // the last one
	refusedAt time.Time
	endsAt    time.Time
}

// NewPace returns a pace that does not apply yet.
func NewPace[Party comparable]() *Pace[Party] {
	p := &Pace[Party]{epoch: time.Now(), first: make(chan struct{}, 1)}
	p.Queue = New[Party](p.wait)
	return p
}

// Applies reports whether calls have to wait in the queue.
func (p *Pace[Party]) Applies() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Now().Before(p.endsAt)
}

func (p *Pace[Party]) wait(ctx context.Context) error {
	select {
	case p.first <- struct{}{}:
		defer func() { <-p.first }()
	case <-ctx.Done():
		return ctx.Err()
	}
	for delay := p.tryTurn(); delay > 0; delay = p.tryTurn() { // a refusal may have put the turn off meanwhile
		select {
		case <-time.After(delay):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// tryTurn takes the next turn, or returns how long it is until then.
func (p *Pace[Party]) tryTurn() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Since(p.epoch)
	if now < p.pacer.Next {
		return p.pacer.Next - now
	}
	p.pacer.Take(p.pacer.Gap, now)
	return 0
}

// Sent says when a call was made. The refusals of calls that were under way together count as one.
type Sent struct {
	at    time.Duration
	turns uint32
}

// Send is called just before each call, whether or not the pace applies.
func (p *Pace[Party]) Send() Sent {
	p.mu.Lock()
	defer p.mu.Unlock()
	return Sent{at: time.Since(p.epoch), turns: p.pacer.Turns}
}

// Refuse takes a call that the provider has throttled. retryAfter is 0 unless it has said how long to wait.
func (p *Pace[Party]) Refuse(party Party, call Sent, retryAfter time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	applies := now.Before(p.endsAt)
	isCrowd := party != p.refused && (applies || now.Sub(p.refusedAt) < crowdWindow)
	p.refused = party
	p.refusedAt = now
	if isCrowd {
		p.endsAt = now.Add(paceLife)
	}
	switch {
	case applies:
	case isCrowd: // the limit may have changed since the last pace
		p.pacer = pacer.Pacer[time.Duration]{Gap: pacer.FirstGap}
		call.turns = 0
	default:
		return
	}
	p.pacer.Refuse(min(call.turns, p.pacer.Turns), call.at, now.Sub(p.epoch), min(max(retryAfter, 0), longestClosure))
	p.pacer.Gap = min(p.pacer.Gap, longestGap)
}
