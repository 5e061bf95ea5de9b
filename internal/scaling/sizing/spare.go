// This file decides when a slot goes that no job needs.

package sizing

import (
	"cmp"
	"slices"
	"time"

	"github.com/swactor/provisioning/internal/scaling/reserve"
)

const (
	// lastMinutes is the end of a billed period, in which a spare machine goes.
	lastMinutes = 2 * time.Minute
	// tooLate is the very end of the period. A destroy would not finish before the next one begins.
	tooLate = 10 * time.Second
	// MinBilledPer is the shortest [Config.BilledPer].
	MinBilledPer = 2 * lastMinutes
)

// releaseSpare releases the slots that are not needed and have stayed long enough, and any above Max.
func (p *planner) releaseSpare() {
	for _, s := range p.candidates() {
		before := p.have
		p.have.add(-1, s.counted)
		p.have.taken = before.taken // its machine is still there
		if before.kept > p.config.Max || p.isFree(s) && !p.misses(s) && !p.lingers(s) {
			p.release(s)
		} else {
			p.have = before
		}
	}
}

// isFree reports whether only the demand could keep a slot. That includes the slot of a failed machine. Its
// next attempt would otherwise have an IdleTime of its own, so an image that dies sooner would be rented for ever.
func (p *planner) isFree(s *slot) bool {
	return s.Jobs == 0 && (!s.Keep || s.ended && !p.MayLoseWorkers())
}

// MayLoseWorkers reports whether machines work that a rollout or a maximum age could take. Only the slots that are down
// hold those turns back, so the slot of a failed machine has to stay. Otherwise the smaller group would have the budget
// for the next turn, and so on until no working machine is left.
func (g *Group) MayLoseWorkers() bool {
	return g.view.takesTurns && (g.total.Busy > 0 || g.total.free > g.total.promised)
}

// candidates returns the slots that could be released, the least useful first. So a ready machine
// never goes in favor of one that boots. A silent machine stays for its tolerance.
func (p *planner) candidates() (found []*slot) {
	for _, s := range p.all {
		if s.counted.kept > 0 && !p.plan.Reserves(s.index) && (p.isFree(s) && !s.tolerated || p.have.kept > p.config.Max) {
			found = append(found, s)
		}
	}
	slices.SortFunc(found, func(a, b *slot) int {
		return cmp.Or(a.Jobs-b.Jobs, one(a.Keep)-one(b.Keep), cmp.Compare(a.use(), b.use()), one(b.isEmpty(p.now))-one(a.isEmpty(p.now)),
			p.neededAt(a).Compare(p.neededAt(b)), b.index-a.index)
	})
	return found
}

// misses reports whether the jobs would miss a slot. p.have is the group without it.
func (p *planner) misses(s *slot) bool {
	switch s.use() {
	case starting:
		return (p.have.Starting < p.startsWanted() || p.demand.Hidden) && !(p.pacesTries() && s.failedTry)
	case open:
		if s.counted.Stopped > 0 {
			return p.have.Stopped < p.demand.Reserve || p.need() > 0 && s.power.State == reserve.Stopping
		}
		if s.isUnusable() {
			return false
		}
		if p.carriesRollout(s) {
			return true
		}
		// An unproven machine may never take a job, so its places cannot replace those of a working one.
		return p.need() > 0 || s.unproven && p.demand.Hidden || !s.unproven && p.have.free-p.have.promised < p.wanted()
	case doubtful:
		// It stays while the jobs or a rollout need a machine, because its successor would probably fare no better.
		// A successor would if another machine has booted meanwhile, or if there is no room for it. That
		// says nothing against an overdue create, though: where all creates are slow, it is nearly done.
		overtaken := s.late && s.bootSince.Before(p.bootedAt)
		blocks := s.condemned && p.jobsLackRoom() && !p.mustAsk(s)
		needed := p.startsWanted()
		if s.condemned { // it is billed in full, so it does not stay for the reserve
			needed = p.need()
		}
		// A void try goes first. If a real try went instead, grow would replace it every five minutes, up to Max.
		others := p.have.doubtful
		if s.counted.inDoubt > s.counted.void {
			others -= p.have.void
		}
		isOneTooMany := others >= (p.view.tries+1)*needed
		return !isOneTooMany && !overtaken && !blocks && !p.isSuperseded(s)
	}
	return false
}

// jobsLackRoom reports whether Max or the spending cap keeps waiting jobs from getting machines.
func (p *planner) jobsLackRoom() bool {
	noRoom := p.have.taken >= p.config.Max && p.demand.Waiting > p.have.Starting*p.config.Places
	return noRoom || p.view.capped && p.demand.Waiting > 0
}

// lingers reports whether a spare slot stays a while longer, in case a job comes.
func (p *planner) lingers(s *slot) bool {
	idle := p.now.Sub(p.neededAt(s))
	switch {
	case s.ended && (s.power.State != reserve.Running || p.demand.Failing): // no job has waited for it, and it would only rent again
		return false
	case !p.config.KnowsQueue && p.now.Sub(p.beganAt) < startGrace && !s.standing.Finished:
		return true
	case s.isEmpty(p.now), p.hasLostRace(s):
		return false
	case s.rented && !s.ended && s.use() != doubtful:
		return idle < p.config.IdleTime && !p.wasSpare(s) || p.config.isPaid(p.now.Sub(s.rentedAt))
	}
	// IdleTime may be 0 with BilledPer, but no billed period keeps this slot instead.
	return idle < cmp.Or(p.config.IdleTime, DefaultIdleTime)
}

// peak says that so many machines were needed until some time.
type peak struct {
	machines int
	until    time.Time
}

// notePeak records how many machines the jobs need now.
func (p *planner) notePeak() {
	if !p.config.KnowsQueue { // a pool prefers the machine that it used last, so the spare ones grow idle
		return
	}
	places, have := p.config.Places, &p.have
	beside := max(0, have.Places-have.Idle*places) // free on machines that have a job
	now := peak{have.inUse + (max(0, p.wanted()-beside)+places-1)/places, p.now}
	if last := len(p.peaks) - 1; last >= 0 {
		p.peaks[last].until = p.now
	}
	p.peaks = append(slices.DeleteFunc(p.peaks, func(old peak) bool {
		return old.machines <= now.machines || p.now.Sub(old.until) >= p.config.IdleTime
	}), now)
}

// wasSpare reports whether the group could have done without a machine throughout the last IdleTime.
// A job system may give each idle machine a job in turn, so that none stays idle for long. p.have is
// the group without the slot.
func (p *planner) wasSpare(s *slot) bool {
	return len(p.peaks) > 0 && s.use() == open && s.counted.Waking == 0 && !s.isUnusable() && p.now.Sub(p.beganAt) >= p.config.IdleTime &&
		p.now.Sub(s.readyAt) >= p.config.IdleTime && p.have.inUse+p.have.Idle-p.have.unusable >= p.peaks[0].machines
}

// neededAt returns when a slot was last needed.
func (p *planner) neededAt(s *slot) time.Time {
	if s.use() == starting || s.IdleSince.IsZero() {
		return p.wantedAt
	}
	if s.power.State == reserve.Starting { // its IdleTime begins once it runs
		return p.now
	}
	if s.startedAt.After(s.IdleSince) {
		return s.startedAt
	}
	return s.IdleSince
}

// isPaid reports whether it costs nothing to keep a machine of that age until the next sweep.
func (c *Config) isPaid(age time.Duration) bool {
	if c.BilledPer == 0 {
		return false
	}
	left := c.BilledPer - age%c.BilledPer
	return left > lastMinutes || left < tooLate
}
