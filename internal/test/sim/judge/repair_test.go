//go:build proof

// This file is the operator of a quorum, who switches machines on, gives one up, erases the group, or leaves it out of
// the shape by mistake.

package judge

import (
	"slices"
	"strings"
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
	lacksMembership   // the keeper has it as an ordinary group
	lacksCount        // the shape has it with a count of 0, which erases nothing
)

// quorum returns the quorum of the story, or nil.
func (w *world) quorum() *group {
	if i := slices.IndexFunc(w.groups, func(g *group) bool { return g.role == quorumRole }); i >= 0 {
		return w.groups[i]
	}
	return nil
}

// omitQuorum makes a slip with a retained quorum, and corrects it later. A new keeper takes a deploy.
func omitQuorum(how omission) func(*world, step) bool {
	return func(w *world, s step) bool {
		g := w.quorum()
		if g == nil || g.omission != notOmitted || !w.serves() || !w.survives(g, how) {
			return false
		}
		set := func(to omission) {
			g.omission = to
			w.operator.revision++
			if how == omittedWithKeeper || how == lacksMembership {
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

// survives reports whether the manual promises that a slip erases nothing.
func (w *world) survives(g *group, how omission) bool {
	return how == lacksCount || how == omittedFromShape || w.hasStoredQuorum(g)
}

// holdsStrays reports whether the present slip erases nothing even without the store.
func (w *world) holdsStrays() bool {
	how := w.quorum().omission
	hasKeeper := how != omittedWithKeeper || len(w.groups) > 1
	return hasKeeper && how != lacksMembership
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
	m.isErased = m.group.omission != notOmitted && m.group.omission != lacksMembership
	return true
}

// erase gives up the data of a group, as the manual says: the operator sets the count to 0, gives up the
// members, and sets the count back a little after the last machine has gone.
func (w *world) erase(g *group) bool {
	count := g.spec.Count
	if count == 0 || !g.role.keepsData() || g.omission != notOmitted {
		return false
	}
	g.spec.Count = 0
	w.condemnAtZero(g)
	w.reshaped(g)
	var emptyFor time.Duration
	var await func()
	await = func() {
		w.condemnAtZero(g) // the service may have rented another before it got the order
		for _, m := range g.rented {
			w.giveUp(m, step{})
		}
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

// condemnAtZero records that a count of 0 is an order to erase, unless the group is a quorum.
func (w *world) condemnAtZero(g *group) {
	if g.role != quorumRole {
		g.condemn()
	}
}

// retirePresumed drains the members that were taken back with an old image.
func (w *world) retirePresumed(g *group) {
	for _, m := range g.rented {
		isOutdated := m.hasDisk() && m.image != g.image && !m.retired
		if w.accepts(presumedSpec, m.wasAdopted && isOutdated) {
			w.retire(m, step{})
		}
	}
}

// answerCall acts only if the service says that a quorum needs a person, and tries the harmless remedy first.
// A disk is given up only if the operator can see that nothing else helps, so a needless call does not converge.
func (w *world) answerCall(g *group) (hasActed bool) {
	concerns := members.Concerns(w.process.controller, g.spec.GroupID)
	concerns = slices.DeleteFunc(concerns, func(c members.Concern) bool { return !c.NeedsPerson })
	if len(concerns) == 0 {
		return false
	}
	w.logf("the service calls for a person: %s", concerns[0].Text)
	if g.calledAt == 0 {
		g.calledAt = w.now
	}
	if w.now-g.calledAt >= operatorPatience && w.takeLastResort(g, concerns) {
		g.calledAt = 0
		return true
	}
	for _, m := range g.rented {
		if m.hasDisk() && (m.health != running || m.stopped || m.draining) {
			w.verdict.seen[calledToSwitchOn]++
			w.reboot(m, step{})
			w.switchOn(m)
			hasActed = true
		}
	}
	return hasActed
}

func (w *world) takeLastResort(g *group, concerns []members.Concern) bool {
	if w.switchesOver() {
		return w.repairReplicas(g) || isNeverFounded(g, concerns) && w.erase(g)
	}
	isNamed := func(slot provisioning.LogicalNodeID) bool {
		return slices.ContainsFunc(concerns, func(c members.Concern) bool { return c.Node == slot })
	}
	for _, m := range g.rented {
		isOnRecord := m.hasDisk() && (!m.forgotten || w.isListed(m)) // it may have been taken back without a report
		isStuck := isOnRecord && isNamed(m.key.Node) && (w.canNeverLeave(m) || w.wasAdoptedEmpty(m))
		if (isStuck || w.isEmptyOrphan(m)) && w.giveUp(m, step{}) {
			w.verdict.seen[calledToGiveUp]++
			return true
		}
	}
	if (w.isBeyondRepair(g) || w.hasDrainedLoneFounder(g, concerns)) && w.erase(g) {
		w.verdict.seen[lostMajority]++
		return true
	}
	return false
}

// hasDrainedLoneFounder reports whether the operator has drained a founder that runs, before any database has served. The others
// wait for it, and the service asks for an erasure, because it does not know that this disk is empty.
func (w *world) hasDrainedLoneFounder(g *group, concerns []members.Concern) bool {
	asks := slices.ContainsFunc(concerns, func(c members.Concern) bool { return strings.Contains(c.Text, neverPassed) })
	hasServed := slices.ContainsFunc(g.databases, func(db *database) bool { return db.hasServed })
	return asks && !hasServed && g.count(func(m *machine) bool { return m.retired && w.commandRuns(m) }) > 0
}

// isNeverFounded reports whether the service asks if a database was new when the store forgot its members, and it was.
func isNeverFounded(g *group, concerns []members.Concern) bool {
	asks := slices.ContainsFunc(concerns, func(c members.Concern) bool { return strings.Contains(c.Text, "none may found a database") })
	return asks && g.count(func(m *machine) bool { return m.hasDisk() && m.replica.hasData }) == 0
}

// canRecover reports whether a member works for good once it is switched on.
func (m *machine) canRecover() bool {
	return m.hasDisk() && m.image.flaw == sound && (m.startsAtBoot || m.health == running && !m.stopped && !m.draining)
}

// canNeverLeave reports whether a member has to leave, but is the only one, or cannot hand its data over. A single database
// that can serve has to do so first.
func (w *world) canNeverLeave(m *machine) bool {
	if m.group.size() == 1 {
		isDue := m.image != m.group.image || m.retired
		return w.accepts(loneMember, isDue && (w.passesCheck(m) || m.database == nil) || !m.canRecover())
	}
	return w.accepts(stuckShards, m.group.handsOver && !m.canRecover() && slices.ContainsFunc(m.group.databases, w.hasMajority))
}

// isEmptyOrphan reports whether a look at the disk of a forgotten machine shows that the database does not need it. That
// includes a machine that was off before its address was on record, and so might have been a member.
func (w *world) isEmptyOrphan(m *machine) bool {
	isUnlocated := m.stops > 0 && !m.model.Started && !w.isListed(m)
	if !m.hasDisk() || !m.forgotten && !isUnlocated {
		return false
	}
	return m.hasEmptyDisk()
}

// wasAdoptedEmpty is isEmptyOrphan for a member that was taken back, and whose bad image has never let it join.
func (w *world) wasAdoptedEmpty(m *machine) bool {
	return m.wasAdopted && m.image.flaw != sound && m.hasEmptyDisk()
}

func (m *machine) hasEmptyDisk() bool {
	isVoter := func(db *database) bool { return slices.Contains(db.voters, m) }
	return len(m.shards) == 0 && !slices.ContainsFunc(m.group.databases, isVoter)
}

// hasLostItsFounders reports whether the store was lost when only a minority of the founders had started. The others
// are no founders once they are taken back, so they may create no database, and there is none that they could join.
// No database has served then, so erasing the group loses no data.
func (g *group) hasLostItsFounders() bool {
	mayFound := func(m *machine) bool { return m.database != nil || !m.wasAdopted }
	mayServe := func(db *database) bool { return db.hasServed || isMajority(db.voters, mayFound) }
	return len(g.databases) > 0 && !slices.ContainsFunc(g.databases, mayServe)
}

// isBeyondRepair reports whether a quorum has lost its majority for good.
func (w *world) isBeyondRepair(g *group) bool {
	mostAre := func(is func(*machine) bool) bool {
		return slices.ContainsFunc(g.databases, func(db *database) bool { return isMajority(db.voters, is) })
	}
	switch {
	case g.hasLostItsFounders():
		return true
	case mostAre((*machine).canRecover):
		return false
	case !slices.ContainsFunc(g.databases, (*database).hasMostDisks):
		return true
	}
	isSound := func(m *machine) bool { return m.hasDisk() && m.image.flaw == sound }
	return w.accepts(brokenMajority, !mostAre(isSound)) || w.accepts(disarmedMember, w.cluster.earlierScript)
}
