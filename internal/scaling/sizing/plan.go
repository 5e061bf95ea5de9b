// This file decides which slots come, and what becomes of those that drain or are used up.

package sizing

import (
	"slices"
	"time"

	"github.com/swactor/provisioning"
)

// startGrace is how long a new process keeps spare slots. No queue is stored, so the jobs
// that waited need time to ask again. The slot of a finished agent was not waiting for any of
// them, and would only rent again, so it goes at once.
const startGrace = time.Minute

// leastRest follows each failure while new machines fail. In that time a router can pass the jobs on to a group that works.
const leastRest = time.Minute

// Demand is what the jobs need.
type Demand struct {
	Waiting int // jobs without a place
	Warm    int // free places to keep for future jobs
	Reserve int // machines to keep stopped
	// Hidden says that more jobs wait, and that they can ask for a machine only once another has gone.
	// No slot is added for them, but those that are between two machines stay. A full group would
	// otherwise shrink with each turn of a rollout, and that would allow the next turn.
	Hidden bool
	// Unnamed counts waiting jobs for which the job system has no name left to ask for. No slot is added for
	// them, but useless machines yield to them.
	Unnamed int
	// Failing says that new machines fail. A slot then goes with its failed machine, and the next slot is added
	// TryEvery after that machine was rented. The restart delay of a slot would not do: it may be a second or an
	// hour, and it would outlast a repair. Only with alternatives does the slot stay, because its failures lead it to the next.
	Failing  bool
	TryEvery time.Duration
}

// Plan is a change of a group; see [Link.Apply]. The zero value changes nothing.
type Plan struct {
	add, release []int // seats, in ascending order
	width        int   // to which Count has to be raised, or 0
	lost, failed []provisioning.ExternalKey
	yielded      []provisioning.ExternalKey // are among those to release; see useless.go
	retire       []retirement
	inTheWay     []provisioning.ExternalKey // see unreplaced.go
	isSupplied   bool                       // no further successors will come; see reportSupplied
	stop, start  []provisioning.ExternalKey
	moved        slots // into the reserve or out of it; nil if there are none
	outlook      outlook

	// For the other groups; see yield.go.
	machines  int
	refusedBy provisioning.ProviderKind
	spares    *spares // nil unless another group is short
}

// retirement gives a machine back without a failure.
type retirement struct {
	key    provisioning.ExternalKey
	reason string
}

// Resizes reports whether the plan changes the shape.
func (p *Plan) Resizes() bool { return len(p.add) > 0 || len(p.release) > 0 || p.width > 0 }

// planner makes one plan.
type planner struct {
	*Group
	demand Demand
	now    time.Time
	have   tally // Group.total, with the changes that matter to later steps
	plan   Plan
}

// Plan decides which slots come and go. A sweep looks at all slots, and other plans mostly at
// those that leave. A plan that was not applied is made again, at the latest by the next sweep.
func (g *Group) Plan(d Demand, now time.Time, sweep bool) Plan {
	if g.view.paused { // it stops no machine, so the reserve keeps only those that it has
		d.Reserve = min(d.Reserve, g.Reserved())
	}
	p := planner{Group: g, demand: d, now: now, have: g.total}
	if g.view.count < g.view.width {
		p.plan.width = g.view.width
	}
	g.rests = p.pacesTries() && (now.Sub(g.failedTryAt) < d.TryEvery || now.Sub(g.failure.at) < min(d.TryEvery, leastRest))
	p.notePeak()
	p.reopen()
	p.wake()
	p.fill(sweep)
	added := p.grow()
	p.releaseUseless(added)
	if sweep {
		p.makeRoom(added)
	}
	if p.need() > p.have.Starting+added && p.have.taken <= g.config.Max {
		p.takeBack()
	} else {
		p.relieve(added)
	}
	if d.Waiting > 0 || len(p.plan.add) > 0 {
		g.wantedAt = now
	}
	// A slot whose attempt has ended does not wait for a sweep, or it would rent again.
	surplus := d.Failing || p.have.ended > 0 && p.have.Starting > p.startsWanted()
	if sweep || surplus || p.have.kept > g.config.Max {
		p.releaseSpare()
	}
	p.releaseUsedUp()
	if sweep {
		p.reportSilent()
		p.askForPlaces()
		p.reportSupplied()
	}
	p.replaceDeadBoot(added)
	if d.Waiting > 0 {
		p.plan.outlook = g.outlook(d.Waiting, now)
	}
	if p.plan.machines, p.plan.refusedBy = g.total.rented, g.refusedBy; g.view.asked && (sweep || len(g.useless) > 0) {
		p.plan.spares = p.spares(sweep)
	}
	slices.Sort(p.plan.add)
	slices.Sort(p.plan.release)
	return p.plan
}

// pacesTries reports whether [Demand.TryEvery] applies.
func (p *planner) pacesTries() bool { return p.demand.Failing && len(p.view.prices) <= 1 }

// wanted returns how many places should be free.
func (p *planner) wanted() int { return p.demand.Waiting + p.demand.Warm }

// need returns how many more machines have to get ready.
func (p *planner) need() int {
	return max(0, (p.wanted()-p.have.free+p.config.Places-1)/p.config.Places)
}

// rents returns how many more machines have to get ready, for the jobs and for the reserve.
func (p *planner) rents() int { return p.need() + p.refill() }

// startsWanted returns how many slots should be starting. That includes the successors of
// relieved slots even if no job needs them, because the rollout waits for them.
func (p *planner) startsWanted() int { return max(p.rents(), p.have.relieved) }

func (p *planner) add(index int) { p.plan.add = append(p.plan.add, p.view.seats.of(index)) }

func (p *planner) release(s *slot) {
	p.plan.release = append(p.plan.release, p.view.seats.of(s.index))
	if s.condemned && !s.mayWork() { // a release alone would hide that it has died
		p.plan.lost = append(p.plan.lost, s.key)
	}
	if p.hasFailedToBoot(s) { // likewise
		p.plan.failed = append(p.plan.failed, s.key)
	}
}

// reopen takes released machines back that still work, as they do during a PauseAll.
func (p *planner) reopen() {
	if p.need() == 0 {
		return
	}
	for _, s := range p.released.inOrder() {
		if s.use() == open && !s.Yields && p.need() > 0 && p.have.kept < p.config.Max {
			p.add(s.index)
			p.have.kept++
			p.have.free += s.Free
			p.have.Places += s.Free
		}
	}
}

// grow adds slots for the missing machines and for successors, and returns their number.
//
// A slot that waits for its next attempt is supply, so the backoff of the controller holds. An
// overdue create is not, because another slot may get an alternative that answers. But each
// machine that is needed gets only so many tries, or one job would fill Max with creates in doubt.
// The same holds for late boots, and for idle machines that the waiting jobs cannot use, until the
// user gives those up.
func (p *planner) grow() (added int) {
	tried := p.have.inDoubt - p.have.void + p.have.unusable - p.have.givenUp
	missing := p.rents() - p.have.Starting - max(0, tried-p.view.tries*p.rents())
	if p.rests {
		missing = 0
	}
	successors := 0
	for _, s := range p.draining {
		successors += one(s.standing.HadTurn && s.mayWork() && !s.Last && !p.triesSpec(s))
	}
	limit := min(max(missing, successors), p.config.Max-p.have.taken)
	for seat := range p.view.unused {
		if added >= limit {
			break
		}
		// Suppose that the stand-in w-8 covers the empty slot w-3, so the two have swapped seats. After a release of
		// w-3, seat 3 is unused but still leads to w-8, so it is skipped until that cover has ended. Seat 8 leads to
		// the empty w-3, which can get a machine if the group has grown that far.
		if index := p.view.seats.of(seat); p.all[index] == nil && index <= seat {
			p.add(index)
			added++
		}
	}
	return added
}

// triesSpec reports whether a draining slot has to stay so that the new spec is tried. The slot
// has had its turn and gets that spec, but a successor would get the fallback.
func (p *planner) triesSpec(s *slot) bool { return s.standing.HadTurn && p.view.awaitsCanary }

// takeBack desires the released slots again that drain with a job. It is for jobs that find no
// room under Max: only a desired slot gets a stand-in, and that comes on top of Max.
func (p *planner) takeBack() {
	for _, s := range p.released.inOrder() {
		if s.use() == draining {
			p.add(s.index)
		}
	}
}

// relieve releases draining slots, so that a long job does not hold a rollout up.
//
// A busy slot that has had its turn goes only in exchange for one of the added slots. If the group
// shrank instead, its budget would allow the next turn at once, and so on for all machines. In a
// full group every busy slot stays, and its stand-in takes the jobs. After Max was lowered, only
// the slots that are too many go without an exchange.
func (p *planner) relieve(added int) {
	room, excess := p.config.Max-p.have.taken, p.have.kept+len(p.draining)-p.config.Max
	for _, s := range p.draining.inOrder() {
		switch {
		case excess > 0:
			p.release(s)
			excess--
		case p.triesSpec(s), p.demand.Hidden && !s.mayWork():
		case !s.mayWork(), room != 0 && (!s.standing.HadTurn || s.Last):
			p.release(s)
		case added > 0:
			p.release(s)
			added--
		}
	}
}

// releaseUsedUp gives spent machines back with their slots, so they get no successor without
// need. A surge slot cannot be released, so its machine is retired.
func (p *planner) releaseUsedUp() {
	for _, s := range p.usedUp.inOrder() {
		switch {
		case s.condemned && p.mustAsk(s) && p.need() > 0:
			p.ask(s)
		case p.view.isSurge(s.index):
			p.plan.retire = append(p.plan.retire, retirement{s.key, "it takes no more jobs"})
		default:
			p.release(s)
		}
	}
}

// reportSilent reports the silent machines as lost that have no job and that no release can end.
// They would count towards Max, or block the surge, until DrainTimeout. That is longer than the
// longest job.
func (p *planner) reportSilent() {
	for _, s := range p.silent.inOrder() {
		switch {
		case s.mayWork():
		case s.condemned && p.mustAsk(s):
			p.ask(s)
		default:
			p.plan.lost = append(p.plan.lost, s.key)
		}
	}
}
