// This file decides when an orphan goes, and notices orphans that another service rents.

package provisioning

import (
	"slices"
	"time"
)

// slotPatience is how long an orphan waits for its slot to be up.
const slotPatience = time.Hour

// keepsOrphans reports whether a pause holds back all calls about orphans, because an
// operator may have to look at them.
func (c *cluster) keepsOrphans() bool { return c.halted && !c.working.teardown }

// timeOrphan ends the wait of an orphan once no slot needs its work. A slot cannot come
// up during a pause, so the time begins anew after one.
func (c *cluster) timeOrphan(n *node, at instant) {
	l, slot := &n.leaving, n.orphan.Node
	waiting := slices.DeleteFunc(c.awaited.Entries[slot], func(other *node) bool { return other == n })
	switch {
	case !n.stillWorks(), !c.keepsOrphans() && (!c.needsOrphan(n, at) || l.lastCall.due(at)):
		c.change(n, at, func() { l.awaitsSlot, l.lastCall = false, 0 })
	case c.keepsOrphans() && l.lastCall != 0:
		c.change(n, at, func() { l.lastCall = 0 })
	case !c.keepsOrphans() && l.lastCall == 0:
		c.change(n, at, func() { l.lastCall = at.plus(slotPatience) })
	}
	if l.awaitsSlot {
		waiting = append(waiting, n)
	}
	if c.awaited.Set(slot, waiting); len(waiting) == 0 {
		c.awaited.Delete(slot)
	}
}

// needsOrphan reports whether the slot whose work an orphan may do is desired and not up.
func (c *cluster) needsOrphan(n *node, at instant) bool {
	heir := c.state.find(n.orphan.Node)
	return c.working.find(n.orphan.Node) != nil && (heir == nil || !heir.group.desired.want.isUp(heir, at))
}

// wakeOrphans has the pass look at the orphans whose slot has changed.
func (c *cluster) wakeOrphans() {
	if len(c.awaited.Entries) == 0 {
		return
	}
	for _, n := range c.dirty {
		for _, orphan := range c.awaited.Entries[n.id] {
			c.markDirty(orphan)
		}
	}
}

// lateCreateTime is how long after its last create a process takes a new orphan for its
// own.
const lateCreateTime = time.Hour

// twin notices another service with the same RunID, which rents again what this one
// destroys. Each orphan uses up an attempt number, so the other service may never get
// ahead of the allocator, and the test for a rolled-back store misses it.
//
// The sign is a new orphan for a slot whose last orphan was condemned, although this process
// had rented nothing for lateCreateTime. From then on, a Teardown only reports new orphans.
type twin struct {
	quietSince instant                         // the last create of this process, or its start
	condemned  map[LogicalNodeID]NodeAttemptID // orphans that no late create explains
	seen       bool
}

// condemn remembers an orphan.
func (t *twin) condemn(key ExternalKey, at instant) {
	if at < t.quietSince.plus(lateCreateTime) {
		return
	}
	if t.condemned == nil {
		t.condemned = make(map[LogicalNodeID]NodeAttemptID)
	}
	t.condemned[key.Node] = key.Attempt
}

// isOfTwin reports whether another service has rented a machine that no node holds and
// that earlier lists lacked. next is the allocator before this list.
func (c *cluster) isOfTwin(m *Machine, next NodeAttemptID) bool {
	if !c.config.stored || m.Dead || m.Key.Run != c.working.run || c.works(m.Key) {
		return false
	}
	last, condemned := c.twin.condemned[m.Key.Node]
	return condemned && m.Key.Attempt > last || c.working.teardown && m.Key.Attempt >= next
}

// destroysOrphans reports whether new orphans are condemned. A Teardown takes them even
// during a pause, so it has to leave those of a twin alone.
func (c *cluster) destroysOrphans() bool {
	return c.config.Orphans == OrphansDestroyed && !(c.twin.seen && c.working.teardown)
}
