//go:build proof

// This file is the operator of a quorum, who switches machines on, gives one up, erases the group, or leaves it out of
// the shape by mistake.

package judge

import (
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members"
)

// These are counted in verdict.seen.
const (
	calledToSwitchOn incident = "machine that the operator has to start again"
	calledToGiveUp   incident = "machine that the operator has to give up"
	lostMajority     incident = "quorum that the operator has to erase"
)

// An omission says what the service lacks of a quorum that still has its machines.
type omission int

const (
	notOmitted omission = iota
	omittedFromShape
	omittedWithKeeper // the keeper lacks the group too, so nothing but the store says that it has data
)

// quorum returns the quorum of the story, or nil.
func (w *world) quorum() *group {
	if i := slices.IndexFunc(w.groups, func(g *group) bool { return g.role == quorumRole }); i >= 0 {
		return w.groups[i]
	}
	return nil
}

// omitQuorum takes a retained quorum out of the shape, and puts it back later. A new keeper takes a deploy.
func omitQuorum(how omission) func(*world, step) bool {
	return func(w *world, s step) bool {
		g := w.quorum()
		if g == nil || !w.cluster.retainsQuorum || g.omission != notOmitted || !w.serves() || how == omittedWithKeeper && !w.hasStoredQuorum(g) {
			return false
		}
		set := func(to omission) {
			g.omission = to
			w.operator.revision++
			if how == omittedWithKeeper {
				w.deploy(step{lasts: 10 * time.Second})
			}
		}
		set(how)
		w.until[quorumOmitted] = w.now + s.lasts + time.Second
		w.after(s.lasts, func() {
			w.logf("%s is in the shape again", g.spec.GroupID)
			set(notOmitted)
		})
		return true
	}
}

// hasStoredQuorum reports whether the store knows the machines of a quorum, and no restore is about to change that.
func (w *world) hasStoredQuorum(g *group) bool {
	isUnknown := func(m *machine) bool { return m.isBilled() && m.forgotten }
	return w.now > w.operator.restoredBy && g.count(isUnknown) == 0 && g.count((*machine).isBilled) > 0
}

// giveUp has a member destroyed with its disk.
func (w *world) giveUp(m *machine, _ step) bool {
	if m.group.role != quorumRole || !w.serves() || !w.process.controller.Lost(m.key.Token(), "the operator has given it up") {
		return false
	}
	w.logf("%v is given up", m)
	m.givenUp, m.dismissed = true, true
	return true
}

// erase gives up the data of a group, as the manual says: the operator sets the count to 0, and sets it
// back a little after the last machine has gone.
func (w *world) erase(g *group) bool {
	count := g.spec.Count
	if count == 0 || !g.role.keepsData() || g.omission != notOmitted {
		return false
	}
	g.spec.Count = 0
	g.condemn()
	w.reshaped(g)
	var emptyFor time.Duration
	var await func()
	await = func() {
		g.condemn() // the service may have rented another before it got the order
		if !lasts(&emptyFor, w.serves() && g.omission == notOmitted && g.count((*machine).isBilled) == 0, time.Minute) {
			w.after(time.Minute, await)
			return
		}
		g.spec.Count, g.databases, g.lastStopped = count, nil, nil
		w.reshaped(g)
	}
	w.after(time.Minute, await)
	return true
}

// answerCall acts only if the service says that a quorum needs a person, and tries the harmless remedy first.
// A disk is given up only if the operator can see that nothing else helps, so a needless call does not converge.
func (w *world) answerCall(g *group) {
	concerns := members.Concerns(w.process.controller, g.spec.GroupID)
	concerns = slices.DeleteFunc(concerns, func(c members.Concern) bool { return !c.NeedsPerson })
	if len(concerns) == 0 {
		return
	}
	w.logf("the service calls for a person: %s", concerns[0].Text)
	if g.calledAt == 0 {
		g.calledAt = w.now
	}
	if w.now-g.calledAt >= operatorPatience && w.takeLastResort(g, concerns) {
		g.calledAt = 0
		return
	}
	for _, m := range g.rented {
		if m.hasDisk() && (m.health != running || m.stopped) {
			w.verdict.seen[calledToSwitchOn]++
			w.reboot(m, step{})
			w.switchOn(m)
		}
	}
}

func (w *world) takeLastResort(g *group, concerns []members.Concern) bool {
	isNamed := func(slot provisioning.LogicalNodeID) bool {
		return slices.ContainsFunc(concerns, func(c members.Concern) bool { return c.Node == slot })
	}
	for _, m := range g.rented {
		if m.hasDisk() && !m.forgotten && isNamed(m.key.Node) && w.canNeverLeave(m) && w.giveUp(m, step{}) {
			w.verdict.seen[calledToGiveUp]++
			return true
		}
	}
	if w.isBeyondRepair(g) && w.erase(g) {
		w.verdict.seen[lostMajority]++
		return true
	}
	return false
}

// canRecover reports whether a member works for good once it is switched on.
func (m *machine) canRecover() bool {
	return m.hasDisk() && m.image.flaw == sound && (m.startsAtBoot || m.health == running && !m.stopped && !m.draining)
}

// canNeverLeave reports whether a member has to leave, but is the only one, or cannot hand its data over.
func (w *world) canNeverLeave(m *machine) bool {
	if m.group.size() == 1 {
		return m.image != m.group.image || m.retired || !m.canRecover()
	}
	return m.group.handsOver && !m.canRecover() && slices.ContainsFunc(m.group.databases, w.hasMajority)
}

// isBeyondRepair reports whether a quorum has lost its majority for good, or the store has forgotten a machine with its data.
func (w *world) isBeyondRepair(g *group) bool {
	canRecover := func(db *database) bool { return isMajority(db.voters, (*machine).canRecover) }
	return !slices.ContainsFunc(g.databases, canRecover) || g.count(func(m *machine) bool { return m.forgotten && m.isBilled() }) > 0
}
