// This file keeps sums over the slots of a group, so that a job costs the same at any size.

package sizing

import (
	"maps"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/scaling/reserve"
)

// Counts are the figures of a group that users see.
type Counts struct {
	Busy     int // machines with a job
	Idle     int // machines without a job that would take one
	Starting int // desired slots that boot or wait for their next attempt
	Places   int // free places that a job could take now
	Stopped  int // machines of the reserve, including those that are stopping
	Waking   int // machines that are being started again
}

// tally counts slots. A surge slot is no supply, so it appears only in Busy, Idle, Places and rented.
type tally struct {
	Counts
	taken    int // count towards Max: they are desired or still have a node
	rented   int // have a machine
	kept     int // are desired, and neither drain nor are used up
	free     int // places on the machines of kept slots
	promised int // those of the free places that are on unproven machines
	arriving int // count as Idle, but their agents are not online yet
	unrented int // are starting, and have no machine yet
	refused  int // are starting or doubtful, and the provider has not given them a machine
	ended    int // are starting, and empty because their attempt has ended
	doubtful int // are desired and doubtful, and have no job
	inDoubt  int // are doubtful because their create is overdue and not overtaken, or their boot is late
	void     int // are in doubt, and do not count as tries; see isVoidTry
	unusable int // are desired and idle, and the waiting jobs cannot use them
	givenUp  int // are unusable, and yield
	inUse    int // may have a job
	booting  int // are desired, and their machine boots
	relieved int // are released, and drain with a job after their turn

	waking     int // those of the promised places that are on waking machines
	leavingOff int // are released, and do not run
}

func (t *tally) add(sign int, u tally) {
	t.Busy += sign * u.Busy
	t.Idle += sign * u.Idle
	t.Starting += sign * u.Starting
	t.Places += sign * u.Places
	t.Stopped += sign * u.Stopped
	t.Waking += sign * u.Waking
	t.taken += sign * u.taken
	t.rented += sign * u.rented
	t.kept += sign * u.kept
	t.free += sign * u.free
	t.promised += sign * u.promised
	t.arriving += sign * u.arriving
	t.unrented += sign * u.unrented
	t.refused += sign * u.refused
	t.ended += sign * u.ended
	t.doubtful += sign * u.doubtful
	t.inDoubt += sign * u.inDoubt
	t.void += sign * u.void
	t.unusable += sign * u.unusable
	t.givenUp += sign * u.givenUp
	t.inUse += sign * u.inUse
	t.booting += sign * u.booting
	t.relieved += sign * u.relieved
	t.waking += sign * u.waking
	t.leavingOff += sign * u.leavingOff
}

// one counts a condition.
func one(holds bool) int {
	if holds {
		return 1
	}
	return 0
}

// slots is a set of slots by their indices.
type slots map[int]*slot

func (set slots) inOrder() []*slot {
	if len(set) == 0 { // as in most rounds
		return nil
	}
	return slices.SortedFunc(maps.Values(set), func(a, b *slot) int { return a.index - b.index })
}

// Group follows the slots of a group, and plans its size. It is not safe for concurrent use.
type Group struct {
	config Config
	view   View
	all    slots
	total  tally

	// The slots that each plan looks at.
	usedUp   slots // spent, and without a job
	draining slots // still desired
	released slots // not desired, but they could serve or get a stand-in
	silent   slots // their drain is overdue, or they are in the surge and their tolerance is over
	late     slots // desired, and their boot is late
	stopped  slots // desired, and they could be started
	unused   slots // desired and running, and they have never had a job
	used     slots // desired and idle after a job, and they could be stopped
	useless  slots // they yield to jobs that need their places

	soldOut map[string]time.Time // until when no machine of an alternative is started

	brake    yieldBrake
	creates  creates
	boots    bootTimes
	peaks    []peak // of the last IdleTime; each is lower than the one before
	beganAt  time.Time
	bootedAt time.Time // when a machine last got ready
	servedAt time.Time // when the latest attempt began that has got a machine
	wantedAt time.Time // when a job last waited, or a slot was added
	refusal  setback   // the last create that gave no machine
	failure  setback   // the last machine that did not work

	stalledAt time.Time // when Offer last found a slot that gets no machine

	failedTryAt time.Time // when the latest machine was rented that has failed
	rests       bool      // new machines fail, and the next try is not due

	refusedBy provisioning.ProviderKind // the provider of the refusal
	sample    int                       // see someUnrented
}

// New returns a group without slots.
func New(config Config, now time.Time) *Group {
	return &Group{config: config, beganAt: now, wantedAt: now, creates: creates{unclear: slots{}},
		all: slots{}, usedUp: slots{}, draining: slots{}, released: slots{}, silent: slots{}, late: slots{},
		stopped: slots{}, unused: slots{}, used: slots{}, useless: slots{}, soldOut: map[string]time.Time{}}
}

// Counts returns the figures of the group.
func (g *Group) Counts() Counts { return g.total.Counts }

// IsFull reports whether [Config.Max] leaves no room for another slot.
func (g *Group) IsFull() bool { return g.total.taken >= g.config.Max }

// Unrented returns how many of the starting slots have no machine yet.
func (g *Group) Unrented() int { return g.total.unrented }

// RefusedNewSpecs returns how many of the starting slots ask for a new spec that the provider refuses.
func (g *Group) RefusedNewSpecs() (n int) {
	for _, s := range g.all {
		n += one(s.counted.unrented > 0 && s.standing.NewSpec && s.setback.Reason != "")
	}
	return n
}

// Slots returns the indices of the slots that are desired or had a node when they were last
// seen, in ascending order.
func (g *Group) Slots() []int { return slices.Sorted(maps.Keys(g.all)) }

// SetMax changes [Config.Max]. SetView has to follow before the next plan.
func (g *Group) SetMax(most int) { g.config.Max = most }

// SetView takes the latest view. It returns the slots whose [Role] may have changed.
func (g *Group) SetView(next View, now time.Time) (changed []int) {
	next.width = max(next.count, g.config.Max)
	if next.generation != g.view.generation || next.width != g.view.width || !maps.Equal(next.seats, g.view.seats) {
		changed = g.view.differences(&next.layout)
	}
	g.view = next
	for _, index := range changed {
		g.recount(g.at(index, now))
	}
	return changed
}

// See takes the node of a slot, and the work of its machine.
func (g *Group) See(index int, n Node, load Load, now time.Time) {
	s := g.at(index, now)
	g.followCreate(s, &n)
	g.followBoot(s, &n, moment{now, g.view.Active})
	g.notePower(s, &n, now)
	g.brake.see(&n)
	s.see(n, moment{now, g.view.Active})
	s.setLoad(load, g.MayLoseWorkers())
	g.remember(s)
	g.recount(s)
}

// SetLoad takes the work of a machine that See has shown.
func (g *Group) SetLoad(index int, load Load) {
	s := g.all[index]
	s.setLoad(load, g.MayLoseWorkers())
	g.recount(s)
}

// hasOvertaken reports whether an attempt that began much later than that of a slot has got a machine. The slot
// then hangs for a reason of its own, such as its region, so it says nothing against another try.
func (g *Group) hasOvertaken(s *slot) bool { return g.servedAt.Sub(s.beganAt) >= overdueAfter }

// isVoidTry reports whether an overdue create must not use up a try, because the job would then never get past a
// silent region. There are two such creates:
//
//   - A deploy has outdated it, so it says nothing about the new spec.
//   - Its machine is missing, and the group has other alternatives. The job then got its second slot within seconds,
//     before the controller knew that this alternative is silent, so both slots have asked the same one.
func (g *Group) isVoidTry(s *slot) bool {
	return s.create.outdated || s.missing && len(g.view.prices) > 1
}

// Role says whether a slot may get a job.
type Role uint8

// The roles.
const (
	Closed  Role = iota // it gets no job
	Regular             // it takes jobs
	Surge               // it takes jobs, but goes when the rollout no longer needs it
)

// Role returns the role of a slot. Its machine may be full in any role.
func (g *Group) Role(index int) Role {
	switch s := g.all[index]; {
	case s == nil || s.use() != open || s.power.State != reserve.Running:
		return Closed
	case g.view.isSurge(index):
		return Surge
	case g.view.desires(index):
		return Regular
	}
	return Closed
}

// IsSurge reports whether a slot belongs to the surge. Unlike [Group.Role] it does not depend on the machine in the
// slot, so it is also right for a node that has changed since See.
func (g *Group) IsSurge(index int) bool { return g.view.isSurge(index) }

func (g *Group) at(index int, now time.Time) *slot {
	s := g.all[index]
	if s == nil {
		s = &slot{index: index, bareSince: now}
		s.bootSince = moment{now, g.view.Active}
		g.all[index] = s
	}
	return s
}

// recount has to follow every change of a slot.
func (g *Group) recount(s *slot) {
	for _, set := range [...]slots{g.usedUp, g.draining, g.released, g.silent, g.late, g.stopped, g.unused, g.used, g.useless} {
		delete(set, s.index)
	}
	use, desired, surge := s.use(), g.view.desires(s.index), g.view.isSurge(s.index)
	var count tally
	count.Busy, count.taken = one(s.Jobs > 0), one(desired || s.exists() && !surge)
	count.booting = one(desired && s.boot.underWay)
	runs := s.power.State == reserve.Running
	if use == open && runs && (desired || surge) {
		count.Idle, count.Places, count.inUse = one(!s.mayWork()), s.Free, one(s.mayWork())
		count.arriving = count.Idle * one(s.unproven || s.Keep)
	}
	if s.Yields {
		g.useless[s.index] = s
	}
	if use == draining && s.overdue || surge && s.condemned {
		g.silent[s.index] = s
	}
	switch {
	case use == spent && s.Jobs == 0 && (desired || surge):
		g.usedUp[s.index] = s
	case desired && use == draining:
		g.draining[s.index] = s
	case desired && use == starting:
		count.kept, count.Starting = 1, 1
		count.unrented, count.refused, count.ended = one(!s.rented), one(s.setback.isRefusal()), one(s.ended && !s.hadRoom)
	case desired && use == doubtful && !s.mayWork():
		count.kept, count.doubtful = 1, 1
		count.refused = one(s.overdue && !s.rented)
		if count.inDoubt = count.refused*one(!g.hasOvertaken(s)) + one(s.late); s.late {
			g.late[s.index] = s
		}
		count.void = count.inDoubt * one(g.isVoidTry(s))
		count.refused = max(count.refused, one(s.missing))
	case desired && use == open && s.power.State == reserve.Starting:
		count = s.asWaking()
	case desired && use == open && !runs:
		if count = s.asStopped(); s.power.State == reserve.Stopped {
			g.stopped[s.index] = s
		}
	case desired:
		count.kept, count.free, count.promised = 1, count.Places, count.Places*one(s.unproven)
		count.unusable = one(use == open && s.isUnusable())
		count.givenUp = count.unusable * one(s.Yields)
		if idle := use == open && s.Jobs == 0; idle && s.Unused {
			g.unused[s.index] = s
		} else if idle && s.MayStop {
			g.used[s.index] = s
		}
	case !s.exists():
		delete(g.all, s.index)
	case !surge && !runs && s.Jobs == 0:
		count.leavingOff = 1
	case !surge && (use == open || use == draining && s.mayWork()):
		g.released[s.index] = s
		count.relieved = one(s.standing.HadTurn && !s.Last)
	}
	count.rented = one(s.rented)
	g.total.add(-1, s.counted)
	g.total.add(1, count)
	s.counted = count
}
