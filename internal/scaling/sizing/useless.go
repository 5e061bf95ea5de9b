// This file gives up machines that are of no use to the waiting jobs, if those jobs need their places.
//
// If three of four agents hang, the controller takes that for an outage, and keeps their machines for an hour. That is
// right while there is room for other machines. In a full group, the jobs would wait for that hour. So such a machine
// yields: its slot is released, which the brake of the controller does not hold back. It is still drained.
//
// It may be an outage after all, in which no successor would do better. So only one machine goes at first, and two
// more for each new agent that comes online.

package sizing

import (
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/scaling/reserve"
)

// yieldBrake limits how many machines yield. It starts anew once the group has no useless machine.
type yieldBrake struct {
	beganAt    time.Time // when the first machine yielded
	yielded    map[provisioning.ExternalKey]bool
	successors map[provisioning.ExternalKey]bool // rented since then, and their agents have come online
}

// admit reports whether a machine may yield. It admits the same machine again, because a plan may not be applied.
func (b *yieldBrake) admit(key provisioning.ExternalKey, now time.Time) bool {
	if b.yielded == nil {
		*b = yieldBrake{now, map[provisioning.ExternalKey]bool{}, map[provisioning.ExternalKey]bool{}}
	}
	if len(b.yielded) < 1+2*len(b.successors) {
		b.yielded[key] = true
	}
	return b.yielded[key]
}

// see takes the latest state of a node. A stopped machine counts as proven, but has no agent.
func (b *yieldBrake) see(n *Node) {
	cameOnline := !n.readyAt.IsZero() && !n.unproven && n.power.State == reserve.Running
	if b.yielded != nil && cameOnline && !n.rentedAt.Before(b.beganAt) {
		b.successors[n.key] = true
	}
}

// releaseUseless releases as many useless machines as the waiting jobs lack.
//
// After the hour of an outage, warm places count too, if money is what they lack. The brake of the controller waits for
// the successor of the last machine that it let go. If another slot has taken that money, it would wait for ever.
func (p *planner) releaseUseless(added int) {
	if len(p.useless) == 0 {
		p.brake = yieldBrake{}
		return
	}
	forJobs, forWarm := p.placesLacking(max(p.demand.Waiting, p.demand.Unnamed), added), p.placesLacking(p.wanted(), added)
	lacksMoney := p.have.taken < p.config.Max || p.view.capped
	for _, s := range p.useless.inOrder() {
		// If jobs wait beside idle agents, the free places may all be of no use. Only a new agent can show that.
		isIdle := s.use() == open && s.isUnusable()
		toWarm := s.YieldsToWarm && lacksMoney || isIdle && p.demand.Waiting > 0
		// A stand-in cannot be released. If it is only idle, it is retired, and the rollout rents another.
		retires := p.view.isSurge(s.index) && isIdle
		if forJobs <= 0 && (forWarm <= 0 || !toWarm) || s.counted.kept == 0 && !retires || !p.brake.admit(s.key, p.now) {
			continue
		}
		if forJobs, forWarm = forJobs-p.config.Places, forWarm-p.config.Places; p.mustAsk(s) {
			p.ask(s)
			continue
		}
		if retires {
			p.plan.retire = append(p.plan.retire, retirement{s.key, "its agent takes no jobs"})
			continue
		}
		p.plan.yielded = append(p.plan.yielded, s.key)
		p.move(s, tally{taken: 1})
		p.release(s)
	}
}

// placesLacking returns for how many of the wanted places Max, the spending cap or a quota leaves no room, even after the
// machines have gone that are leaving already.
//
// It is 0 while the provider refuses creates for another reason, because then no successor would come. That does
// not hold at the cap: the slot may have been unable to ask since its refusal, or a dearer alternative may have machines.
// It is also 0 while a create is due or under way, whose answer may be such a refusal.
func (p *planner) placesLacking(wanted, added int) int {
	refused, coming := p.have.refused > 0, p.have.Starting
	switch {
	case p.view.paused, added > 0, refused && p.refusal.Reason != Quota && !p.view.capped:
		return 0
	case refused, p.view.capped:
		coming -= p.have.unrented
	case p.have.taken < p.config.Max:
		return 0
	}
	for _, s := range p.all {
		aboutToCreate := !p.view.capped && !s.ended && s.setback.Reason == ""
		if s.counted.unrented > 0 && (s.firstCall || aboutToCreate) {
			return 0
		}
		coming += one(s.counted.taken > s.counted.kept && (s.Yields || !s.mayWork()))
	}
	return max(0, wanted-p.have.free-coming*p.config.Places)
}
