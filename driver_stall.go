// This file measures how long the loop has waited for a store that is away.

package provisioning

import (
	"cmp"
	"time"
)

// stuckCommit is how long a commit that succeeds has to take to count as an outage. If shorter
// ones counted, no deadline would come with a store that is slow and always busy.
const stuckCommit = time.Minute

// stall is the time since the last pass that went into commits which failed or were stuck. It
// belongs to the pass.
type stall struct {
	now          func() time.Time // nil without a Controller
	since, until instant
}

// noteStall is called when a commit that began at since has returned err.
func (d *ClusterDriver) noteStall(since instant, err error) {
	s := &d.stall
	if s.now == nil {
		return
	}
	if now := d.tickAt(s.now()); err != nil || since.plus(stuckCommit).due(now) {
		s.since, s.until = cmp.Or(s.since, since), now
	}
}

// take returns the length of the stall before the pass at at, and forgets it.
func (s *stall) take(at instant) time.Duration {
	length := min(s.until, at) - s.since // until may be a wrong reading
	s.since, s.until = 0, 0
	return time.Duration(length)
}
