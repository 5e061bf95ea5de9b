// This file measures the time in which a driver could make no call, because its store failed, no loop ran or no
// process did. pass_timers.go applies that to the timers of nodes, and tenants get a clock without it.

package provisioning

import (
	"cmp"
	"time"
)

// activeClock adds up the time in which calls could be made. ClusterDriver.in guards it.
//
// It stops countedDowntime after an interruption has begun. So each commit can be treated as one, and the clock
// need not go back when a commit turns out to be stuck.
type activeClock struct {
	total         time.Duration // until at
	at            instant       // 0 before the first pass of a run
	interruptedAt instant       // 0 while calls can be made
}

func (c *activeClock) read(now instant) time.Duration {
	if c.at == 0 {
		return c.total
	}
	if c.interruptedAt != 0 {
		now = min(now, c.interruptedAt.plus(countedDowntime))
	}
	return c.total + time.Duration(max(now-c.at, 0))
}

func (c *activeClock) interrupt(now instant) { c.interruptedAt = cmp.Or(c.interruptedAt, now) }

// resumeActive ends an interruption, unless a commit is still open. Only a loop that runs calls it, and holds in.
func (d *ClusterDriver) resumeActive(now instant) {
	c := &d.active
	if d.commits.since != 0 {
		return
	}
	if c.at == 0 || c.interruptedAt != 0 && c.interruptedAt.plus(countedDowntime).due(now) {
		c.total, c.at = c.read(now), now
	}
	c.at, c.interruptedAt = min(c.at, now), 0 // the last reading may have been wrong
}

func (d *ClusterDriver) activeTime(now time.Time) time.Duration {
	at := d.tickAt(now)
	d.in.Lock()
	defer d.in.Unlock()
	return d.active.read(at)
}

// clockAt returns the record of both clocks.
func (d *ClusterDriver) clockAt(at instant, wall time.Time) storedClock {
	d.in.Lock()
	defer d.in.Unlock()
	return storedClock{tick: at, wall: nearestInstant(wall), observed: d.state.ObservedGeneration, active: d.active.read(at)}
}

// This part measures how long the loop has waited for a store that is away.

// stuckCommit is how long a commit that succeeds has to take to count as an outage. If shorter
// ones counted, no deadline would come with a store that is slow and always busy.
const stuckCommit = time.Minute

// stall is the time since the last pass that went into commits which failed or were stuck. It
// belongs to the pass.
type stall struct {
	now          func() time.Time // nil without a Controller
	since, until instant
	failedAt     instant // when the last commit failed; 0 once a pass has tried again
}

// noteStall is called when a commit that began at since has returned err.
func (d *ClusterDriver) noteStall(since instant, err error) {
	s := &d.stall
	if s.now == nil {
		return
	}
	now := d.tickAt(s.now())
	if err != nil || since.plus(stuckCommit).due(now) {
		s.since, s.until = cmp.Or(s.since, since), now
	}
	d.in.Lock()
	defer d.in.Unlock()
	d.resumeActive(now)
}

// take returns the length of the stall before the pass at at, and forgets it.
func (s *stall) take(at instant) time.Duration {
	length := min(s.until, at) - s.since // until may be a wrong reading
	s.since, s.until = 0, 0
	return time.Duration(length)
}

// takeFailure returns how long ago the commit failed that the pass at at tries again, or 0. Passes go on
// between two tries, but a tenant waits for the store, and so cannot report a hung agent.
func (d *ClusterDriver) takeFailure(at instant) time.Duration {
	since := d.stall.failedAt
	if since == 0 || d.storeRetryAt.ahead(at) {
		return 0
	}
	d.stall.failedAt = 0
	return time.Duration(at - min(since, at)) // since may be a wrong reading
}

// This part measures for how long a controller has had no loop.

// shortestDowntime keeps the moment between a Run and the Close or Teardown after it from changing every node
// that has a deadline.
const shortestDowntime = time.Minute

// noteLoopEnd is called when the loop of a controller ends at now.
func (d *ClusterDriver) noteLoopEnd(now time.Time) {
	at := d.tickAt(now)
	d.in.Lock()
	defer d.in.Unlock()
	d.loopEndedAt = cmp.Or(d.loopEndedAt, at) // this loop may have run no pass
	d.active.interrupt(at)
}

// hadDowntime reports whether the loop that runs at at follows a downtime, and forgets a shorter gap. A downtime
// needs a pass at once. Otherwise the time in which the new loop has nothing to do would count too. The caller holds in.
func (d *ClusterDriver) hadDowntime(at instant) bool {
	if !d.loopEndedAt.plus(shortestDowntime).due(at) {
		d.loopEndedAt = 0
	}
	return d.loopEndedAt != 0
}

// takeDowntime returns the time without a loop before the pass at at, and forgets it. The caller holds in.
func (d *ClusterDriver) takeDowntime(at instant) time.Duration {
	if !d.hadDowntime(at) {
		return 0
	}
	since := d.loopEndedAt
	d.loopEndedAt = 0
	return time.Duration(at - since)
}
