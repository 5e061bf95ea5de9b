// This file decides which machines are stopped for the reserve, and which are started for jobs.
//
// The reserve is kept apart from the free places. A running machine never stands for a stopped one, or a job
// system that gives each idle agent a job in turn would keep a whole reserve running. So a job that takes a
// stopped machine leaves a gap, and grow rents a successor at once.

package sizing

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/swactor/provisioning/internal/scaling/reserve"
)

// soldOutPause is how long no machine of an alternative is started after the provider has refused one.
const soldOutPause = time.Minute

// notePower takes the news of the reserve about a slot, before the slot does.
func (g *Group) notePower(s *slot, next *Node, now time.Time) {
	s.awaitsStop = next.power.Postponed || s.awaitsStop && next.key == s.key && next.power.State == reserve.Running
	switch {
	case next.key != s.key:
		s.startedAt = time.Time{}
	case next.power.Refusals > s.power.Refusals:
		g.soldOut[next.alternative] = now.Add(soldOutPause)
	case next.power.State == reserve.Running && s.power.State != reserve.Running:
		s.startedAt = now
	}
}

// Reserved returns how many machines the reserve has, including the unused ones whose stop was postponed.
func (g *Group) Reserved() int {
	n := g.total.Stopped
	for _, s := range g.unused {
		n += one(s.awaitsStop)
	}
	return n
}

func (g *Group) isSoldOut(s *slot, now time.Time) bool {
	return s.power.State == reserve.Stopped && now.Before(g.soldOut[s.alternative])
}

// soldOutSlots returns the stopped machines that cannot be started now.
func (g *Group) soldOutSlots(now time.Time) []*slot {
	maps.DeleteFunc(g.soldOut, func(_ string, until time.Time) bool { return !now.Before(until) })
	if len(g.soldOut) == 0 {
		return nil
	}
	return slices.DeleteFunc(g.stopped.inOrder(), func(s *slot) bool { return !g.isSoldOut(s, now) })
}

// refill returns how many machines have to be rented for the reserve. A start may fail, so a job that waits
// for one gets a new machine too, even if the reserve needs none (V5). If that machine is ready first, the one
// that was started is going to return to the reserve.
func (p *planner) refill() int {
	places := p.config.Places
	returning := min(p.have.Waking, max(0, p.have.free-p.wanted())/places)
	awaitStart := max(0, p.demand.Waiting-(p.have.free-p.have.waking))
	return max(p.demand.Reserve-p.have.Stopped-returning, min(p.have.Waking, (awaitStart+places-1)/places))
}

// move changes what a slot counts for in the rest of this plan.
func (p *planner) move(s *slot, count tally) {
	p.have.add(-1, s.counted)
	p.have.add(1, count)
	if p.plan.moved == nil {
		p.plan.moved = slots{}
	}
	p.plan.moved[s.index] = s
}

// wake starts stopped machines until the running and starting ones cover the demand. Machines that boot do not
// count, because a start is quicker. Those in the surge do, or a rollout would start old machines for Warm (V7).
// The oldest machine goes first, because a rollout or its age would replace that one next.
func (p *planner) wake() {
	covered := func() bool { return p.have.Places+p.have.waking >= p.wanted() }
	if p.view.paused || len(p.stopped) == 0 || covered() {
		return
	}
	oldestFirst := func(a, b *slot) int { return cmp.Or(a.readyAt.Compare(b.readyAt), a.index-b.index) }
	for _, s := range slices.SortedFunc(maps.Values(p.stopped), oldestFirst) {
		if !covered() && !p.isSoldOut(s, p.now) {
			p.move(s, s.asWaking())
			p.plan.start = append(p.plan.start, s.key)
		}
	}
}

// asStopped and asWaking return the part of a desired slot in the tally.
func (s *slot) asStopped() tally { return tally{Counts: Counts{Stopped: 1}, taken: 1, kept: 1} }

func (s *slot) asWaking() tally {
	return tally{Counts: Counts{Waking: 1}, taken: 1, kept: 1, free: s.Free, promised: s.Free, waking: s.Free}
}

// fill gives the running machines that no job needs to the reserve: a new one at once, and a used one after
// IdleTime. A machine in the surge is never stopped, because it tries a new spec and its checks have to go on.
func (p *planner) fill(sweep bool) {
	spare := func() int { return p.have.free - p.have.waking - p.wanted() }
	if p.have.Stopped >= p.demand.Reserve || spare() <= 0 {
		return
	}
	candidates := p.unused.inOrder()
	if sweep {
		candidates = append(candidates, p.used.inOrder()...)
	}
	for _, s := range candidates {
		due := s.Unused || p.now.Sub(p.neededAt(s)) >= p.config.IdleTime
		if !due || s.Free > spare() || p.have.Stopped >= p.demand.Reserve {
			continue
		}
		if p.move(s, s.asStopped()); s.MayStop && !s.power.Postponed && !p.view.paused {
			p.plan.stop = append(p.plan.stop, s.key)
		}
	}
}

// Reserves reports whether the plan has put the machine of a slot aside for the reserve, or starts it. A scaler
// must not enroll it then. If it cannot be stopped yet, each plan puts it aside anew, until a job needs it.
func (p *Plan) Reserves(index int) bool { return p.moved[index] != nil }

// carriesRollout reports whether a spare machine has to stay because it has the new spec, and the reserve still has
// machines with an old one. If it went, its successor would get the fallback, and the rollout would begin anew.
func (p *planner) carriesRollout(s *slot) bool {
	if p.view.halted || !s.standing.NewSpec {
		return false
	}
	for _, other := range p.stopped {
		if !other.standing.NewSpec {
			return true
		}
	}
	return false
}

// makeRoom gives up a machine that cannot be started, if a job needs its place under Max or the spending cap. The
// new machine can come from another alternative. It takes one at a time, and none while creates are refused
// too, so a zone that is sold out does not use up the reserve. Under the cap, refusals do not show that: the
// alternative that has machines may be the one for which the money is lacking.
func (p *planner) makeRoom(added int) {
	coming, full := p.have.Starting+added, p.have.taken+added >= p.config.Max
	if p.view.capped {
		coming -= p.have.unrented + added
	}
	blocked := p.demand.Waiting > p.have.free+coming*p.config.Places && (full || p.view.capped)
	if !blocked || p.view.paused || p.have.refused > 0 && !p.view.capped || p.have.leavingOff > 0 {
		return
	}
	if soldOut := p.soldOutSlots(p.now); len(soldOut) > 0 {
		p.move(soldOut[0], tally{taken: 1, leavingOff: 1})
		p.release(soldOut[0])
	}
}
