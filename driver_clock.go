// This file keeps the time of a driver.
//
// Callers pass times in their own clock, which may jump. The driver converts them to a driverClock,
// which never goes back, and calls a reading of it a tick. It also measures the time in which it
// could make no calls, because a commit was stuck or no loop was running. A node must not be blamed
// for a deadline that it missed in that time, so pass_timers.go extends the timers of nodes by it,
// and tenants get an activeClock that counts only the first minute of each interruption.

package provisioning

import (
	"cmp"
	"fmt"
	"time"
)

// A driverClock is a clock that never goes back. It starts at the first time that it is fed, and
// from then on adds up the steps forward. So a step back lengthens no wait, and makes nothing due
// early.
//
// The caller's time may also be wrong by years. The clock cannot undo a step forward, so it has to
// keep such a leap from using up the range of an instant:
//
//   - A long step adds only ClusterDriver.longestWait, or as much as it takes to catch up with the
//     caller's time if that is more. Each timeout and delay of the Config is over after the longest
//     wait anyway. (Times from a shape or a notice, such as Health.MaxAgeSeconds, may be longer.)
//     Suppose that the caller's time flips back and forth between 2030 and 2040. The first leap
//     adds ten years. Each later one adds only the longest wait, because the clock has reached 2040
//     already.
//   - A leap to a time after latestLeap is refused.
type driverClock struct {
	tick instant   // the last reading that was fed, or 0 if there was none
	last time.Time // the caller's time at that reading
}

// latestLeap is the latest time that the clock leaps to. It leaves the cluster 50 years to run.
const latestLeap = maxInstant - instant(50*365*24*time.Hour)

// read converts the caller's time to a tick, without advancing the clock. longest is
// ClusterDriver.longestWait. read returns ErrClockExhausted if now is out of range, if it is a leap
// to after latestLeap, or if the tick plus longest would be out of range.
func (c *driverClock) read(now time.Time, longest time.Duration) (instant, error) {
	callerTime, inRange := instantOf(now)

	// The first reading is a leap to the caller's time.
	tick := callerTime
	isLeap := true
	if c.tick != 0 {
		step := max(now.Sub(c.last), 0) // Sub uses the monotonic readings if both times have one.
		tick = c.tick.Plus(step)
		isLeap = step > longest
		if isLeap {
			tick = min(tick, max(callerTime, c.tick.Plus(longest)))
		}
	}

	leapsTooFar := isLeap && callerTime > latestLeap
	if !inRange || leapsTooFar || instant(longest) >= maxInstant-tick {
		return 0, fmt.Errorf("%w: at %v with a longest wait of %v", ErrClockExhausted, now, longest)
	}
	return tick, nil
}

// feed advances the clock to tick, which read has returned for now.
func (c *driverClock) feed(now time.Time, tick instant) {
	c.tick = tick
	c.last = now
}

// Clock converts now to the driver's clock, which all stored times use. That
// clock starts at the first time it is given and then adds up the steps
// forward. A step back adds nothing, and the clock goes on from where it was, so
// no wait gets longer. For a time that a pass would refuse, Clock returns the
// reading at the last pass or TriggerIfDue.
func (d *ClusterDriver) Clock(now time.Time) time.Time { return d.tickAt(now).AsTime() }

// tickAt is Clock with an instant as its result. Unlike feed, it does not advance the clock.
func (d *ClusterDriver) tickAt(now time.Time) instant {
	d.inputMu.Lock()
	defer d.inputMu.Unlock()
	tick, err := d.clock.read(now, d.longestWait)
	switch {
	case err == nil:
		return tick
	case d.clock.tick != 0: // A pass would refuse now, so the clock stands still.
		return d.clock.tick
	}
	return nearestInstant(now)
}

// feed advances the clock to now, and returns its new reading. The error is ErrClockExhausted. The
// caller holds inputMu.
func (d *ClusterDriver) feed(now time.Time) (instant, error) {
	if now == d.clock.last && d.clock.tick != 0 { // It is common for many passes to have one time.
		return d.clock.tick, nil
	}
	tick, err := d.clock.read(now, d.longestWait)
	if err == nil {
		d.clock.feed(now, tick)
	}
	return tick, err
}

// toDriverTime converts a time in the caller's clock to the driver's clock, by the offset that the
// two had at the last feed. The zero time stays zero. The caller holds inputMu.
func (d *ClusterDriver) toDriverTime(t time.Time) time.Time {
	if t.IsZero() || d.clock.tick == 0 {
		return t
	}
	return d.clock.tick.AsTime().Add(t.Sub(d.clock.last))
}

// toCallerTime converts in the opposite direction. The caller holds inputMu.
func (d *ClusterDriver) toCallerTime(tick instant) time.Time {
	return d.clock.last.Add(time.Duration(tick - d.clock.tick))
}

// clockRecord returns the record that stores the clocks. tick and callerTime are the same moment in
// the driver's and the caller's clock.
func (d *ClusterDriver) clockRecord(tick instant, callerTime time.Time) Record {
	d.inputMu.Lock()
	active := d.active.read(tick)
	d.inputMu.Unlock()
	clock := storedClock{
		tick:     tick,
		wall:     nearestInstant(callerTime),
		observed: d.cluster.state.ObservedGeneration,
		active:   active,
	}
	return clock.record()
}

// activeTime implements Controller.ActiveTime.
func (d *ClusterDriver) activeTime(now time.Time) time.Duration {
	tick := d.tickAt(now)
	d.inputMu.Lock()
	defer d.inputMu.Unlock()
	return d.active.read(tick)
}

// resumeActiveClock ends an interruption of the active clock, unless the store has yet to confirm a
// commit. The caller holds inputMu.
//
// Only the goroutine that runs the passes may call it, because the active clock does not know what
// has interrupted it. An update or a pause can commit while no loop is running. If that resumed the
// clock, the rest of the time without a loop would count as active.
func (d *ClusterDriver) resumeActiveClock(now instant) {
	if d.commits.unconfirmedSince == 0 {
		d.active.resume(now)
	}
}

// recordCommitTime accounts for the time of a commit that began at beganAt and has just returned
// err. Without a Controller it does nothing, because the driver has no clock to read.
func (d *ClusterDriver) recordCommitTime(beganAt instant, err error) {
	if d.stall.now == nil {
		return
	}
	now := d.tickAt(d.stall.now())
	d.stall.recordCommit(beganAt, now, err)
	d.inputMu.Lock()
	defer d.inputMu.Unlock()
	d.resumeActiveClock(now)
}

// recordLoopEnd records that the loop of a Controller has ended at now.
func (d *ClusterDriver) recordLoopEnd(now time.Time) {
	tick := d.tickAt(now)
	d.inputMu.Lock()
	defer d.inputMu.Unlock()
	d.downtime.begin(tick)
	d.active.interrupt(tick)
}

// An activeClock adds up the time in which the driver was able to make calls.
// ClusterDriver.inputMu guards it.
//
// A commit, the end of a loop and the end of a process each interrupt it. Nobody knows in advance
// whether a commit will be stuck, and the clock must not go back if it is. So the clock keeps
// running for the first countedDowntime of any interruption. A commit of 20 milliseconds then
// counts in full, and one of ten minutes counts as one minute.
type activeClock struct {
	// total is the reading at the tick asOf, which is 0 before the first pass of a run.
	total time.Duration
	asOf  instant

	// interruptedAt is when the current interruption began, or 0 if there is none.
	interruptedAt instant
}

func (c *activeClock) read(now instant) time.Duration {
	if c.asOf == 0 {
		return c.total
	}
	if c.interruptedAt != 0 {
		now = min(now, c.interruptedAt.Plus(countedDowntime))
	}
	return c.total + time.Duration(max(now-c.asOf, 0))
}

// interrupt begins an interruption, unless one has begun already.
func (c *activeClock) interrupt(now instant) { c.interruptedAt = cmp.Or(c.interruptedAt, now) }

// resume ends the current interruption, or starts the clock for the first time.
func (c *activeClock) resume(now instant) {
	hasStopped := c.interruptedAt != 0 && c.interruptedAt.Plus(countedDowntime).Due(now)
	if c.asOf == 0 || hasStopped {
		c.total = c.read(now)
		c.asOf = now
	}

	// asOf may come from a wrong reading of the caller's clock, far ahead of now. The active time
	// would then stand still until the driver's clock had caught up with it.
	c.asOf = min(c.asOf, now)
	c.interruptedAt = 0
}

// A commitStall measures how long the driver has waited, since the last pass, for commits that
// failed or were stuck. The next pass gets that time in input.stalled.
type commitStall struct {
	// now reads the clock of the Controller. It is nil if there is none.
	now func() time.Time

	// since is when the first such commit began, and until is when the last one returned. Both
	// are 0 if there was none.
	since, until instant
}

// stuckCommit is how long a successful commit has to take to count as a stall. If shorter ones
// counted, a store that is slow and always busy would keep all deadlines from ever passing.
const stuckCommit = time.Minute

// useClock turns the measurement on. Call it before the first pass.
func (s *commitStall) useClock(now func() time.Time) { s.now = now }

// recordCommit adds a commit to the stall if it has failed or was stuck.
func (s *commitStall) recordCommit(beganAt, endedAt instant, err error) {
	if err != nil || beganAt.Plus(stuckCommit).Due(endedAt) {
		s.since = cmp.Or(s.since, beganAt)
		s.until = endedAt
	}
}

// take returns the length of the stall, and forgets it.
func (s *commitStall) take(now instant) time.Duration {
	length := min(s.until, now) - s.since // until may be a wrong reading, far ahead of now.
	s.since, s.until = 0, 0
	return time.Duration(length)
}

// A loopDowntime measures the time between two loops of one Controller, such as two calls of Run.
// The next pass gets that time in input.downtime. ClusterDriver.inputMu guards it.
type loopDowntime struct {
	since instant // when the loop ended; 0 if no downtime is pending
}

// shortestDowntime is the shortest gap between two loops that counts. A downtime changes every node
// that has a deadline, and the moment between a Run and the Close or Teardown after it is not worth
// that.
const shortestDowntime = time.Minute

// begin records that a loop has ended. If that loop ran no pass, the earlier downtime goes on.
func (d *loopDowntime) begin(now instant) { d.since = cmp.Or(d.since, now) }

// forgetIfShort drops the downtime if it is too short to count. A new loop is running at now.
func (d *loopDowntime) forgetIfShort(now instant) {
	if !d.since.Plus(shortestDowntime).Due(now) {
		d.since = 0
	}
}

// isPending reports whether there is a downtime that no pass has taken yet.
func (d *loopDowntime) isPending() bool { return d.since != 0 }

// take returns the length of the downtime, or 0 if it is too short to count, and forgets it.
func (d *loopDowntime) take(now instant) time.Duration {
	d.forgetIfShort(now)
	if !d.isPending() {
		return 0
	}
	length := now - d.since
	d.since = 0
	return time.Duration(length)
}
