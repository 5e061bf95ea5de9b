// This file makes the sizing obey Health.MaxUnreplaced.
//
// A plan may give up a suspected machine because jobs need its place, and that does not wait for the brake of the
// controller. With a faulty health check and a provider that is sold out, a full group would lose all such machines.
// So the plan only asks for the place. The controller has the count, and decides. If both
// decided, they could use up the last of the limit at the same moment.
//
// A machine that the jobs do not need is released as ever, because it needs no successor.

package sizing

// mustAsk reports whether only the controller may give up the machine of a slot. One whose agent has never connected is no loss.
func (p *planner) mustAsk(s *slot) bool { return !s.unproven }

// ask asks the controller to give up the machine of a slot, unless the answer is known. A pause keeps suspected machines.
func (p *planner) ask(s *slot) {
	if !p.view.atLimit && !p.view.paused {
		p.plan.inTheWay = append(p.plan.inTheWay, s.key)
	}
}

// askForPlaces asks for the places of the idle machines whose tolerance is over, if waiting jobs have no other room.
func (p *planner) askForPlaces() {
	if !p.jobsLackRoom() {
		return
	}
	for _, s := range p.all.inOrder() {
		if s.condemned && s.counted.doubtful > 0 && p.isFree(s) && p.mustAsk(s) {
			p.ask(s)
		}
	}
}

// reportSupplied tells a controller that waits for successors when no more will come. It would count them as missing for
// ever, and at the limit it would keep the suspected machines. There are two such cases:
//
//   - The jobs lack no machine. For example, the successors were rented at the first suspicion, and were up before the
//     machines were given up. A suspected machine that runs a job is needed, though, so the limit goes on protecting it.
//   - Max has been lowered, and leaves no room for them. The controller sees only the count, which is never lowered.
func (p *planner) reportSupplied() {
	if !p.view.isShort || p.total.Starting > 0 || p.plan.Resizes() {
		return
	}
	isFull := p.total.kept >= p.config.Max && p.config.Max < p.view.count
	p.plan.isSupplied = isFull || p.need() == 0 && !p.hasBusySuspect()
}

func (g *Group) hasBusySuspect() bool {
	for _, s := range g.all {
		if s.state == doubtful && s.Jobs > 0 {
			return true
		}
	}
	return false
}
