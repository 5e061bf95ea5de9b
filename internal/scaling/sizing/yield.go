// This file gives up machines without work if the jobs of another group wait for the cap or a quota. Package room
// decides when. A group then keeps a lower Warm and Reserve, or it would rent those machines again at once.

package sizing

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/internal/scaling/reserve"
	"github.com/swactor/provisioning/internal/scaling/room"
)

// stock is what a group keeps for future jobs.
type stock struct {
	warm    int // places
	stopped int // machines
}

// spares is what a group could do without, after the other changes of a plan.
type spares struct {
	stock    stock
	machines []spareMachine // the least useful first
	unrented []int          // the seats of slots that would only rent more of them
}

type spareMachine struct {
	room.Machine
	key   provisioning.ExternalKey
	seat  int
	stock stock // its part
}

// spares lists useless machines first, and stopped ones last, which cost little and may not count towards a quota.
// Only a sweep knows which machines are idle.
func (p *planner) spares(sweep bool) *spares {
	places, have := p.config.Places, &p.have
	found := &spares{stock: stock{max(0, have.free+(have.Starting-have.unrented)*places-p.demand.Waiting), have.Stopped}}
	waits := p.demand.Waiting > 0 || p.demand.Hidden
	mayGiveUseless := !waits && !p.view.paused
	for _, s := range p.useless.inOrder() {
		if m := p.asSpare(s); mayGiveUseless && s.counted.kept > 0 && !slices.Contains(p.plan.release, m.seat) {
			found.machines = append(found.machines, m)
		}
	}
	// The idle machines of a group without Warm and Reserve go by themselves. If they went sooner, two such
	// groups would keep renting machines in turn.
	needsMore := waits || len(p.plan.add) > 0
	if needsMore || !sweep || !p.view.stocks {
		return found
	}
	var stopped []spareMachine
	for _, s := range p.candidates() {
		m := p.asSpare(s)
		switch use := s.use(); {
		case s.Jobs > 0, s.Keep, s.Yields, slices.Contains(p.plan.release, m.seat):
		case use == starting && (!s.rented || s.ended):
			found.unrented = append(found.unrented, m.seat)
		case use == starting, use == open && s.power.State == reserve.Running:
			m.stock.warm = s.counted.free + s.counted.Starting*places
			found.machines = append(found.machines, m)
		case use == open && s.power.State == reserve.Stopped:
			m.stock.stopped = 1
			stopped = append(stopped, m)
		}
	}
	found.machines = append(found.machines, stopped...)
	return found
}

func (p *planner) asSpare(s *slot) spareMachine {
	return spareMachine{Machine: room.Machine{Provider: string(s.boot.kind.Provider), Price: s.price}, key: s.key, seat: p.view.seats.of(s.index)}
}

// yielder is the part of a session that deals with the other groups.
type yielder struct {
	board *room.Board
	now   time.Time // of the last reading
	limit *stock    // nil unless the group yields
	given provisioning.ExternalKey

	unspent   float64 // of the cap
	unspentAt time.Time
}

// holdBack lowers the Warm and Reserve of a reading while the group yields.
func (s *Session) holdBack(r *Reading) {
	if s.given != (provisioning.ExternalKey{}) && !s.isBilled(s.given) {
		s.given = provisioning.ExternalKey{}
		s.board.Gone(string(s.group), r.Now)
	}
	standing, why := s.board.Standing(string(s.group), r.Now), ""
	s.now, r.View.asked, r.View.stocks = r.Now, standing.Asked, r.Warm+r.Reserve > 0 && !r.KeepWarm
	switch {
	case standing.YieldsTo == "", r.KeepWarm:
		s.limit = nil
	case s.limit != nil && (s.limit.warm < r.Warm || s.limit.stopped < r.Reserve):
		r.Warm, r.Reserve = min(r.Warm, s.limit.warm), min(r.Reserve, s.limit.stopped)
		limit := "the spending cap"
		if standing.Limit == room.Quota {
			limit = "a quota"
		}
		why = fmt.Sprintf("fewer machines are kept warm or stopped, because jobs of %s need room under %s", standing.YieldsTo, limit)
	}
	s.tenant.mu.Lock()
	defer s.tenant.mu.Unlock()
	s.tenant.yielding = why
}

func (s *Session) isBilled(key provisioning.ExternalKey) bool {
	n, ok := lifecycle.Find(s.controller.Driver(), key)
	return ok && n.Phase != lifecycle.Gone
}

// Yielding says why the group keeps less than its Warm or Reserve for another group. It is empty if it does not.
func (t *Tenant) Yielding() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.yielding
}

// Why is [Link.Why], and tells the other groups the result.
func (s *Session) Why(p Plan, now time.Time) Wait {
	wait := s.Link.Why(p, now)
	queue := room.Queue{Waits: wait.Reason != "", Machines: p.machines}
	switch wait.Reason {
	case Cap:
		queue.Shortage = room.Shortage{Limit: room.Cap, Money: s.lacking(now)}
	case Quota:
		queue.Shortage = room.Shortage{Limit: room.Quota, Provider: string(p.refusedBy)}
	}
	s.board.Post(string(s.group), queue, now)
	return wait
}

// lacking returns how much more money the cheapest alternative needs that the cap forbids. If a cheaper one fits
// and the jobs still wait, that one is probably sold out.
func (s *Session) lacking(now time.Time) (least float64) {
	if now.Sub(s.unspentAt) >= SweepInterval { // the status looks at each node of the cluster
		s.unspent, s.unspentAt = s.view.maxSpend-s.controller.Status().SpendPerHour, now
	}
	for _, price := range s.view.prices {
		if lacks := price - s.unspent; lacks >= room.Rounding && (least == 0 || lacks < least) {
			least = lacks
		}
	}
	return least
}

// Apply is [Link.Apply], and also gives up what the jobs of other groups need.
func (s *Session) Apply(ctx context.Context, p Plan) error {
	for _, key := range p.yielded {
		core.Root.Logger(s.controller).Info("a machine is released, because its agent takes no jobs and another machine needs its place", "group", s.group, "node", key.Node)
	}
	if p.spares != nil {
		p.release = slices.Concat(p.release, s.yield(p.spares))
	}
	return s.Link.Apply(ctx, p)
}

// yield offers the spare machines, and returns the seats to release.
func (s *Session) yield(have *spares) (seats []int) {
	machines := make([]room.Machine, len(have.machines))
	for i, m := range have.machines {
		machines[i] = m.Machine
	}
	answer := s.board.Offer(string(s.group), machines, s.now)
	if !answer.Yields {
		return nil
	}
	left, seats := have.stock, have.unrented
	if answer.Give >= 0 {
		m := have.machines[answer.Give]
		left, s.given, seats = stock{max(0, left.warm-m.stock.warm), left.stopped - m.stock.stopped}, m.key, append(seats, m.seat)
		core.Root.Logger(s.controller).Info("a machine without work makes room for the jobs of another group", "group", s.group, "node", m.key.Node)
	}
	if s.limit != nil {
		left = stock{min(left.warm, s.limit.warm), min(left.stopped, s.limit.stopped)}
	}
	s.limit = &left
	return seats
}
