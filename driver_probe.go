// This file lets an idle cluster find out whether its Store still works.
//
// A converged cluster commits nothing, so it would not notice that its store has failed or has a new
// owner, and the next process could not tell when this one has ended. It therefore commits its
// clock after each interval without another commit. That is a probe.
//
// Fifty idle clusters on one store would make fifty such commits a minute. So a controller on a
// shared store probes in two steps:
//
//  1. At each beat, which is a multiple of the interval in the time of day, it hands its clock to
//     the store, and does not wait. The next commit of any cluster takes that record along.
//  2. When its probe is due, it commits the same record. The store returns at once if it has the
//     record already.
//
// All idle clusters have the same beat, so the first to take step 2 commits for the others too, as
// many as fit into one commit. Each still learns the result of a commit that has its own clock.

package provisioning

import (
	"context"
	"time"

	"github.com/swactor/provisioning/internal/core/seam"
)

// A probePolicy says when and how a controller probes its store. It never changes.
type probePolicy struct {
	interval time.Duration    // negative means never
	queue    seam.QueueRecord // nil unless the store is shared
}

// longestIdleTime returns how long after its last commit a controller probes. On a shared store,
// that includes the time in which all clusters take step 1, which is one second by default.
func (p probePolicy) longestIdleTime() time.Duration {
	if p.queue == nil {
		return p.interval
	}
	return max(p.interval, p.interval+p.interval/60) // The sum may overflow.
}

// A probe is a reading of the clocks that is to be stored.
type probe struct {
	tick   instant
	record Record
}

// probeStore takes the steps of a probe that are due. After a failure the passes retry, as they do
// for a commit of their own.
//
// The result is the time, in the caller's clock, at which the loop has to go on, or zero if there
// is none. Call probeStore between passes, on their goroutine.
func (d *ClusterDriver) probeStore(ctx context.Context, policy probePolicy) time.Time {
	isOff := d.storage == nil || policy.interval < 0
	isEnding := ctx.Err() != nil || d.isTornDown()
	if isOff || isEnding || d.retry.at != 0 {
		return time.Time{}
	}
	d.inputMu.Lock()
	now, tick := d.clock.last, d.clock.tick
	d.inputMu.Unlock()

	idle, isQueued := d.idleTime(tick)
	if idle >= policy.longestIdleTime() {
		isStored := d.commitProbe(ctx, tick, now)
		if !isStored {
			return now
		}
		idle, isQueued = d.idleTime(tick)
	}
	left := policy.longestIdleTime() - idle
	if policy.queue == nil || isQueued {
		return now.Add(left)
	}
	sinceBeat := now.Sub(now.Truncate(policy.interval))
	if sinceBeat < idle {
		d.queueProbe(policy.queue, tick, now)
	}
	return now.Add(min(left, policy.interval-sinceBeat))
}

// idleTime returns the time since the last commit, and whether a probe has been queued in it.
func (d *ClusterDriver) idleTime(tick instant) (idle time.Duration, isQueued bool) {
	d.inputMu.Lock()
	defer d.inputMu.Unlock()
	d.commits.startIdleTime(tick)
	return max(time.Duration(tick-d.commits.lastBeganAt), 0), d.commits.queued != nil
}

// queueProbe takes step 1. It does nothing while another goroutine commits, because that is as good
// as a probe.
func (d *ClusterDriver) queueProbe(queue seam.QueueRecord, tick instant, now time.Time) {
	if !d.tryLockCommits() {
		return
	}
	defer d.unlockCommits()
	p := &probe{tick, d.clockRecord(tick, now)}
	queue(p.record.Key, p.record.Value)
	d.inputMu.Lock()
	defer d.inputMu.Unlock()
	d.commits.setQueued(p)
}

// commitProbe commits the clock that has been queued, or else the present one.
func (d *ClusterDriver) commitProbe(ctx context.Context, tick instant, now time.Time) (isStored bool) {
	err := d.lockCommits(ctx)
	if err != nil { // ctx has ended, so the loop is ending too.
		return false
	}
	defer d.unlockCommits()
	d.inputMu.Lock()
	p := d.commits.queued
	d.inputMu.Unlock()
	if p == nil {
		p = &probe{tick, d.clockRecord(tick, now)}
	}

	err = d.commit(ctx, []Record{p.record})
	d.recordCommitTime(tick, err)
	if err == nil {
		d.inputMu.Lock()
		defer d.inputMu.Unlock()
		d.commits.countIdleTimeFrom(p.tick)
		return true
	}
	if ctx.Err() == nil {
		d.reportFailure(Event{Kind: EventStoreFailed}, err)
	}
	d.storage.markShapeDirty() // This gives the next pass something to commit.
	d.Trigger()
	return false
}
