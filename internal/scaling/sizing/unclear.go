// This file keeps a job from waiting while an unclear create is settled.
//
// After a create without a clear answer, the backend looks for the machine during its settle time, often two
// minutes, before it creates again. If the first look finds nothing, the machine is missing: the slot is no
// supply, and the job gets another one. A machine that appears after all is a spare one.
//
// Two limits keep that cheap. A slot that begins while a create is unclear stays supply, or an outage of the
// provider would fill the group. And the provider has to be known to answer at once, because a slow provider reports
// each create as unclear until it is done, for example while it clones a disk.

package sizing

import "github.com/swactor/provisioning/internal/core/lifecycle"

// create is what the controller has said about the create of a machine.
type create struct {
	repeated bool // more than one look has followed it
	unclear  bool // its result is still unknown after a look, and the node is wanted
	outdated bool // it has given no machine yet, and its attempt is being replaced
}

func createOf(n *lifecycle.Node) create {
	return create{
		repeated: n.Create.Looks > 1,
		unclear:  n.Create.Unclear && n.Create.Looks > 0 && !n.HasMachine(),
		outdated: n.Leave.Why == lifecycle.Replaced && !n.HasMachine(),
	}
}

// createWatch follows the create in a slot.
type createWatch struct {
	beganInDoubt bool // another create was unclear when its attempt began
	missing      bool
}

// creates is what a group knows about its creates.
type creates struct {
	prompt  bool // the last machine came with its create, or with the first look
	unclear slots
}

// followCreate takes the next state of a slot, before the slot does.
func (g *Group) followCreate(s *slot, next *Node) {
	if g.config.BootTime == 0 {
		return
	}
	delete(g.creates.unclear, s.index)
	isNew := next.key != s.key
	if isNew {
		s.beganInDoubt = len(g.creates.unclear) > 0
	}
	if next.rented && (isNew || !s.rented) {
		g.creates.prompt = !next.create.repeated
	}
	if next.create.unclear {
		g.creates.unclear[s.index] = s
	}
	shouldHaveCome := s.missing || g.creates.prompt // a slow provider may still be at work on it
	s.missing = next.create.unclear && !s.beganInDoubt && shouldHaveCome
}

// isSuperseded reports whether other slots have got the machines for which a missing one was meant. If it stayed
// until those are ready, it could rent again meanwhile.
func (p *planner) isSuperseded(s *slot) bool {
	return s.missing && p.have.Starting-p.have.unrented >= p.startsWanted()
}
