//go:build proof

// This file says how long a group may lack a machine that could be rented. That is rentTime, unless the provider has
// seen one of a few causes. Pauses and restart delays are no such causes: while they last, no machine is demanded.

package judge

import (
	"errors"
	"slices"
	"time"

	"github.com/swactor/provisioning"
)

// An excuse holds a rent up while its cause lasts, but for no longer than the library documents.
type excuse struct {
	limit   limit
	longest time.Duration
	applies func(*world, *group) bool
}

var excuses = []excuse{
	{closedAlternative, closedTime, (*world).needsClosedAlternative},
	{unansweredCreate, 2 * overdueTime, (*world).awaitsCreate},            // the second slot may ask the same silent zone
	{unansweredDrain, 2 * overdueTime, (*world).needsPlaceOfSilentLeaver}, // several machines may follow each other
	{prolongedBoot, 2 * overdueTime, (*world).awaitsLateBoot},             // the rest of its time, and then its cleanup
	{vanishedBoot, reactionTime, (*world).awaitsVanishedBoot},
	{absentAgent, offlineTime, (*world).awaitsAgent},
	{slowStart, switchLimit, func(_ *world, g *group) bool { return g.count((*machine).isWaking) > 0 }},
	{queuedCreate, queuedCallLag, (*world).mayLackPermit},
	{turnOfNeighbor, savingTime, (*world).savesForNeighbor},
	{emptyListAfterMove, provisioning.DefaultSettleTime + provisioning.DefaultInventoryInterval, (*world).doubtsEmptyList},
}

// savingTime is how long a cap sets money aside for the turn of another group.
const savingTime = 15 * time.Minute

// A shortfall is an unbroken time in which a group lacks a machine that could be rented.
type shortfall struct {
	lasted    time.Duration
	excused   map[limit]time.Duration
	unexcused time.Duration
}

// lacksTooLong is called once a minute, and reports whether a shortfall has used up its time.
func (w *world) lacksTooLong(g *group, s *shortfall, lacksMachine bool) bool {
	if !lacksMachine {
		*s = shortfall{}
		return false
	}
	if w.addMinute(g, s); s.lasted == rentTime+time.Minute {
		w.logf("%s has lacked a machine for %v, with the excuses %v", g.spec.GroupID, s.lasted, s.excused)
	}
	for _, e := range excuses {
		w.accepts(e.limit, s.lasted > rentTime && s.excused[e.limit] > 0)
	}
	return s.unexcused > rentTime || s.lasted > closedTime
}

func (w *world) addMinute(g *group, s *shortfall) {
	if s.lasted += time.Minute; s.excused == nil {
		s.excused = map[limit]time.Duration{}
	}
	for _, e := range excuses {
		if s.excused[e.limit] < e.longest && e.applies(w, g) {
			s.excused[e.limit] += time.Minute
			return
		}
	}
	s.unexcused += time.Minute
}

// supplyLedger has what the provider has told a group about its alternatives.
type supplyLedger struct {
	refusedAt map[string]time.Duration // by zone; the last refusal of a create, until another succeeds there
	doubtedAt time.Duration            // when the create of a further slot was first left without a clear answer
}

// noteSupply records the answer to a create. Throttling closes no alternative.
func (w *world) noteSupply(req provisioning.CreateLeaseRequest, err error) {
	switch g, zone := w.group(req.Spec.GroupID), req.Spec.Shape.Zone; {
	case err == nil:
		delete(g.refusedAt, zone)
	case errors.Is(err, provisioning.ErrAmbiguous):
		if _, isRepeated := w.doubts[req.Key]; !isRepeated {
			g.doubtedAt = w.now
		}
	case errors.Is(err, provisioning.ErrThrottled):
	case errors.Is(err, provisioning.ErrRejected), errors.Is(err, provisioning.ErrNotStarted):
		if g.refusedAt == nil {
			g.refusedAt = map[string]time.Duration{}
		}
		g.refusedAt[zone] = w.now
	}
}

func (w *world) mayBeClosed(g *group, a provisioning.Alternative) bool {
	at, wasRefused := g.refusedAt[a.Shape.Zone]
	return wasRefused && w.now-at < closedTime
}

func (w *world) hasClosedAlternative(g *group) bool {
	return slices.ContainsFunc(g.spec.Capacity.Alternatives, func(a provisioning.Alternative) bool { return w.mayBeClosed(g, a) })
}

// needsClosedAlternative reports whether no open alternative could take the place of a closed one. For example, a
// closed spot zone excuses nothing while the cap has room for a machine on demand.
func (w *world) needsClosedAlternative(g *group) bool {
	wouldDo := func(a provisioning.Alternative) bool {
		isAffordable := a.Shape.Interruptible || w.capAllowsAll()
		isSilent := w.during(silentZone) && a.Shape.Zone == "a"
		hasMachines := !w.lacks(a.Shape.Zone) && !isSilent
		return isAffordable && hasMachines && !w.mayBeClosed(g, a)
	}
	return w.hasClosedAlternative(g) && !slices.ContainsFunc(g.spec.Capacity.Alternatives, wouldDo)
}

// awaitsCreate reports whether a create without a clear answer still counts as a machine that is coming.
func (w *world) awaitsCreate(g *group) bool {
	return len(w.doubts) > 0 && w.now-g.doubtedAt < overdueTime
}

// waitStanding says for how long the library has waited for a machine, while it could have given that machine up.
type waitStanding struct {
	bootedFor     time.Duration
	unansweredFor time.Duration // in its drain
	unheardFor    time.Duration // the part of its silence in which the service was down
}

// noteWaits is called once a minute.
func (w *world) noteWaits() {
	canGiveUp := w.serves() && w.mayCallProvider()
	for _, m := range w.held {
		if m.unansweredFor += time.Minute; !canGiveUp || !m.isSilentLeaver() {
			m.unansweredFor = 0
		}
		if canGiveUp && m.readyAt == 0 {
			m.bootedFor += time.Minute
		}
		if m.silentAt == 0 || m.readyAt == 0 {
			m.unheardFor = 0
		} else if w.process == nil {
			m.unheardFor += time.Minute
		}
	}
}

func (m *machine) isSilentLeaver() bool { return m.leaving && m.silentAt != 0 && m.claims == 0 }

// needsPlaceOfSilentLeaver reports whether Max or the cap is used up, in part by a machine that may still answer its drain.
func (w *world) needsPlaceOfSilentLeaver(g *group) bool {
	isFull := w.heldBy(g)+len(w.doubts)+w.sleepingSlots()+w.refusedSlots() >= w.pool.Max || !w.capAllowsAll()
	return isFull && slices.ContainsFunc(w.held, func(m *machine) bool {
		return m.isSilentLeaver() && m.unansweredFor <= overdueTime+g.keepTime()
	})
}

// awaitsLateBoot reports whether a machine has missed its boot, and may still count as coming.
func (w *world) awaitsLateBoot(*group) bool {
	return slices.ContainsFunc(w.held, func(m *machine) bool {
		return m.readyAt == 0 && !w.boots(m) && m.bootedFor <= w.bootLimit(m)+overdueTime
	})
}

// awaitsVanishedBoot reports whether a machine has vanished while it still has time to boot.
func (w *world) awaitsVanishedBoot(*group) bool {
	return slices.ContainsFunc(w.held, func(m *machine) bool { return m.health == gone && w.boots(m) })
}

// awaitsAgent reports whether a scaler has a machine that should take jobs, and whose agent does not ask for any.
func (w *world) awaitsAgent(*group) bool {
	return w.scheduler != nil && slices.ContainsFunc(w.held, func(m *machine) bool {
		isOpen := m.readyAt != 0 && !m.leaving && m.errand == inService
		return isOpen && (m.deaf || !w.isConnected(m))
	})
}

// mayLackPermit reports whether calls that hang may have taken all permits of MaxInFlight.
func (w *world) mayLackPermit(*group) bool {
	hanging := len(w.doubts)
	for _, m := range w.held {
		if m.errand != inReserve && !w.reachable(m) {
			hanging++
		}
	}
	return w.maxInFlight > 0 && hanging >= w.maxInFlight
}

// savesForNeighbor reports whether the other group under the cap has a job without a machine.
func (w *world) savesForNeighbor(*group) bool {
	return w.neighbor != nil && slices.ContainsFunc(w.neighbor.jobs, func(j *job) bool { return j.on == nil })
}
