//go:build proof

// This file is an operator who does only what the condition of a blocked group says: its first remedy that can be carried out.
// It refuses a last resort that would erase a disk which could be saved, so a condition that offers nothing else stays blocked.

package judge

import (
	"fmt"
	"slices"
	"strings"
	"time"

	conditions "github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/conditions/reasons"
	"github.com/swactor/provisioning/members"
)

// These are counted in verdict.seen.
const (
	followedRemedy incident = "remedy that the operator follows"
	lastResort     incident = "last resort that the operator takes"
)

// answerBlock follows the condition of a group, and reports whether the operator has carried out a remedy. A condition is
// untrue if it waits for a person, and that person can do nothing that it says.
func (w *world) answerBlock(g *group) bool {
	switch c := g.shown; {
	case c.State == "" || g.omission != notOmitted:
	case c.State != conditions.Blocked:
		w.pursueWishes(g)
	case c.Group != g.spec.GroupID:
	case w.followRemedies(g, c):
		g.answeredAt = w.now
		return true
	case min(time.Since(c.Since), w.now-max(w.calmSince, g.answeredAt)) > 2*operatorPatience:
		w.charge(uselessRemedy, "%s (%s): %s: %v", c.State, c.Reason, c.Message, w.machines)
	}
	return false
}

// pursueWishes ends the mistakes of a story, and repeats the orders that a kill or a restore may have lost.
func (w *world) pursueWishes(g *group) {
	if w.correctAll(g); g.role == quorumRole {
		w.retirePresumed(g)
	}
	w.retireAgain(g)
}

func (w *world) followRemedies(g *group, c conditions.Condition) bool {
	for _, r := range c.Remedies {
		if w.carryOut(g, c, r) {
			w.logf("the operator answers %s of %s with %s", c.Reason, c.Group, r.Action)
			if w.verdict.seen[followedRemedy]++; r.Erases {
				w.verdict.seen[lastResort]++
			}
			return true
		}
	}
	return false
}

// carryOut returns false if a remedy is impossible, or has been tried in vain. For example, no story can bring a lost store back.
func (w *world) carryOut(g *group, c conditions.Condition, r conditions.Remedy) bool {
	p, id := w.process, g.spec.GroupID
	isNamed := func(m *machine) bool { return c.Node == "" || c.Node == m.key.Node }
	isMentioned := func(m *machine) bool { return isMentionedIn(c, m) }
	onEach := func(act func(*machine) bool) bool {
		return g.count(func(m *machine) bool { return m.hasDisk() && act(m) }) > 0
	}
	isWorthATry := func(on any) bool {
		key := fmt.Sprint(r.Action, on, c.Reason, g.image.name, g.deployed, w.now/(2*time.Hour))
		g.tried[key]++
		return g.tried[key] == 1
	}
	reboot := func(m *machine) bool {
		// A bad program or image may bring the machine down again before the service has dealt with it.
		isWorthThisTry := func(try int) bool { return isWorthATry(fmt.Sprint(m.key, "/", try)) }
		if !slices.ContainsFunc([]int{1, 2, 3}, isWorthThisTry) {
			return false
		}
		w.reboot(m, step{})
		w.switchOn(m)
		return true
	}
	switch r {
	case reasons.Resume:
		p.request(func() error { return p.controller.Resume(p.ctx) })
		return true
	case reasons.Confirm:
		if !w.correctAll(g) {
			p.request(func() error { return members.ConfirmProgram(p.ctx, p.controller, id) })
		}
		return true
	case reasons.Retry:
		takesBack := c.Reason == conditions.NoSpareMember && (onEach((*machine).takeDrainBack) || g.hasFailedRetry)
		if c.Reason != conditions.NoSpareMember || takesBack {
			for _, m := range g.rented {
				m.retireIsStored = false
			}
			p.request(func() error {
				err := members.Retry(p.ctx, p.controller, id)
				g.hasFailedRetry = err != nil
				return err
			})
			return true
		}
	case reasons.Repair:
		offersErasure := slices.Contains(c.Remedies, reasons.Erase)
		return onEach(w.endHang) || w.correctAll(g) || !offersErasure && g.recoverFromSurvivors()
	case reasons.Correct:
		return w.correctAll(g)
	case reasons.Restart, reasons.RestartTogether:
		// A restart that has failed on a faulty machine may work once that machine is drained.
		return isWorthATry(fmt.Sprint(id, "/", g.drains)) && w.restartGroup(g, r == reasons.RestartTogether)
	case reasons.Undo:
		return c.Reason == conditions.NoSpareMember && onEach(w.returnToImageOf)
	case reasons.SwitchOn:
		return onEach(func(m *machine) bool { return (m.health != running || m.stopped || m.draining) && reboot(m) })
	case reasons.Reboot:
		return onEach(func(m *machine) bool { return isMentioned(m) && reboot(m) })
	case reasons.Drain:
		hasDrained := onEach(func(m *machine) bool { return isMentioned(m) && isWorthATry(m.key) && w.retire(m, step{}) })
		if hasDrained {
			g.drains++
		}
		return hasDrained
	case reasons.RenewGang:
		return isWorthATry(id) && w.retireAll(g, step{})
	case reasons.GiveUp:
		return slices.ContainsFunc(g.rented, func(m *machine) bool {
			isOnRecord := m.hasDisk() && (!m.forgotten || w.isListed(m))
			blocksFounders := c.Reason == conditions.ForgottenMachine && m.wasAdopted && isMentioned(m) && m.hasEmptyDisk()
			isStuck := isOnRecord && isNamed(m) && (w.canNeverLeave(m) || w.wasAdoptedEmpty(m) || blocksFounders)
			return (isStuck || w.isEmptyOrphan(m)) && w.giveUp(m, step{})
		}) || w.giveUpAllButSurvivors(g, c)
	case reasons.Erase:
		return w.isBeyondRepair(g) && w.erase(g)
	}
	return false
}

func isMentionedIn(c conditions.Condition, m *machine) bool {
	return strings.Contains(c.Message, string(m.key.Node))
}

// giveUpAllButSurvivors takes the last step that docs/members.md gives for a lost majority. While a member passes its check, the
// condition offers no erasure, and asks to give up only the members that are down. The operator keeps those that could recover,
// and gives up none for the sake of a member that is about to fail too.
func (w *world) giveUpAllButSurvivors(g *group, c conditions.Condition) bool {
	withholdsErasure := slices.Contains(reasons.Remedies(c.Reason), reasons.Erase) && !slices.Contains(c.Remedies, reasons.Erase)
	isSurvivor := func(m *machine) bool { return w.passesCheck(m) && m.canRecover() }
	if !withholdsErasure || g.count(isSurvivor) == 0 {
		return false
	}
	return g.count(func(m *machine) bool {
		isDownForGood := m.hasDisk() && !w.passesCheck(m) && !m.canRecover()
		return isDownForGood && isMentionedIn(c, m) && w.isBeyondRepair(g) && w.giveUp(m, step{})
	}) > 0
}

// correctAll replaces a bad image or program, and reports whether there was one.
func (w *world) correctAll(g *group) bool {
	image, program := g.image, g.deployed
	if image.flaw != sound {
		w.newImage(g, sound)
	}
	if w.hasPrograms() {
		w.correct(g)
		w.backport(g)
	}
	return g.image != image || g.deployed != program
}

// returnToImageOf takes a change of the image back, unless that would bring a bad one back.
func (w *world) returnToImageOf(m *machine) bool {
	g := m.group
	if m.image == g.image || m.image.flaw != sound || m.wasAdopted || w.hasPrograms() && m.image.number < g.wanted.code.leastImage {
		return false
	}
	g.image = m.image
	w.putImage(g.spec, g.image)
	w.reshaped(g)
	return true
}

// recoverFromSurvivors repairs a database that has lost most of its disks, as etcd's --force-new-cluster does. No erasure is
// offered while the survivors pass their checks, so this is then the only way on.
func (g *group) recoverFromSurvivors() (hasRecovered bool) {
	for _, db := range g.databases {
		survivors := slices.DeleteFunc(slices.Clone(db.voters), func(m *machine) bool { return !m.hasDisk() })
		if db.hasServed && !db.hasMostDisks() && len(survivors) > 0 {
			db.voters = survivors
			hasRecovered = true
		}
	}
	return hasRecovered
}

func (w *world) endHang(m *machine) bool {
	hangs := m.command != nil && m.command.hungUntil > w.now
	if hangs {
		m.command.hungUntil = w.now
	}
	return hangs
}

// takeDrainBack keeps the drain of an adopted member with an old image, which retirePresumed would only repeat.
func (m *machine) takeDrainBack() bool {
	if !m.retired || m.wasAdopted && m.image != m.group.image {
		return false
	}
	m.retired = false
	return true
}
