// This file lets an idle tenant sleep through its ticks.
//
// A tenant that skips its steps would still wake each second, only to find that it may skip the next. So it rests through
// several ticks if time alone cannot end its idleness in them. Whatever else could do so ends the rest: the controller stirs, a
// report has news, or any other call takes the lock of the keeper. The tenant then goes on with its next tick, so it acts at the
// same instants as if it had never rested.

package members

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/members/internal/clock"
	"github.com/swactor/provisioning/members/internal/machine"
)

// restTime has the ticks that a tenant leaves out. The last report of a machine that works is sure to count for that long.
const restTime = machine.ReportLife - machine.ReportInterval - lookInterval

// keeperLock is the lock of a keeper. Its holder may change what a tenant waits for, so Lock ends all rests.
type keeperLock struct {
	sync.Mutex
	rests []*rest
}

func (l *keeperLock) Lock() {
	l.Mutex.Lock()
	l.endRests()
}

// lockQuietly is for the routine of an idle cluster. A holder that does change something calls noteChange.
func (l *keeperLock) lockQuietly() { l.Mutex.Lock() }

func (l *keeperLock) endRests() {
	for len(l.rests) > 0 {
		l.endRest(l.rests[0])
	}
}

// endRest makes up for the ticks that a rest has left out, and wakes its tenant. The rest may have ended already.
func (l *keeperLock) endRest(r *rest) {
	i := slices.Index(l.rests, r)
	if i < 0 {
		return
	}
	l.rests = slices.Delete(l.rests, i, i+1)
	leftOut := min(time.Since(r.wallAt).Truncate(lookInterval), restTime)
	lastTick := r.activeAt + clock.Instant(leftOut)
	r.tenant.SkipLook(lastTick)
	if lastTick > r.tenant.Now { // A report may have read the clock since.
		r.tenant.PutClocksTo(lastTick, r.wallAt.Add(leftOut))
	}
	close(r.ended)
}

// A rest begins at a tick.
type rest struct {
	tenant   *base
	wallAt   time.Time
	activeAt clock.Instant

	stirred <-chan struct{} // closed by the controller
	ended   chan struct{}   // closed by endRest
}

// beginRest returns nil if the next tick is needed. The caller holds the lock, and has found that it may skip this step.
func (idl *idler) beginRest() *rest {
	stirred := core.Root.WatchQuiet(idl.controller)
	hasChanged := idl.readRevision() != idl.revision // before the watch has begun
	if stirred == nil || hasChanged || !idl.staysIdleFor(restTime) {
		return nil
	}
	r := &rest{tenant: idl.base, wallAt: idl.Wall, activeAt: idl.Now, stirred: stirred, ended: make(chan struct{})}
	idl.keeper.mu.rests = append(idl.keeper.mu.rests, r)
	return r
}

// staysIdleFor asks with the clocks of this group and the needed ones put forward, and puts them back. That is enough, because a limit that has run
// out stays so until a report or a step comes.
func (idl *idler) staysIdleFor(d time.Duration) bool {
	defer idl.PutClocksTo(idl.PutClocksTo(idl.Now+clock.Instant(d), idl.Wall.Add(d)))
	for _, id := range idl.Needs {
		needed := idl.peers[id]
		defer needed.PutClocksTo(needed.PutClocksTo(idl.Now, idl.Wall))
	}
	return idl.isIdle()
}

// A pacer has the ticks of a tenant.
type pacer struct {
	ticker *time.Ticker
	timer  *time.Timer // of a rest
	tickAt time.Time   // the last tick
}

func newPacer() *pacer {
	return &pacer{ticker: time.NewTicker(lookInterval), timer: time.NewTimer(restTime)}
}

// await returns at the next tick that r does not leave out, or when somebody asks for a step. r may be nil.
func (p *pacer) await(ctx context.Context, b *base, r *rest) (isAskedFor bool) {
	if r != nil {
		endsAt := p.tickAt.Add(restTime + lookInterval)
		p.timer.Reset(time.Until(endsAt))
		select {
		case <-p.timer.C:
		case <-r.stirred:
		case <-r.ended:
		case <-b.wake:
			isAskedFor = true
		case <-ctx.Done():
		}
		b.keeper.mu.lockQuietly()
		b.keeper.mu.endRest(r)
		b.keeper.mu.Unlock()
		select {
		case <-p.ticker.C: // It has kept the first tick that was left out.
		default:
		}
		if isAskedFor || !time.Now().Before(endsAt) {
			p.tickAt = p.tickAt.Add(time.Since(p.tickAt).Truncate(lookInterval))
			return isAskedFor
		}
	}
	select {
	case p.tickAt = <-p.ticker.C:
	case <-b.wake:
		return true
	case <-ctx.Done():
	}
	return false
}
