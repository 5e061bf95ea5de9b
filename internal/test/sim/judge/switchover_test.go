//go:build proof

// This file draws quorums with switchover, and is their operator. They meet the accidents of all other quorums, including lost
// and restored stores. replica_test.go has their database, and verdict_replica_test.go says what must not happen to it.

package judge

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

func TestProp_Switchovers(t *testing.T) {
	played := judge(t, switchoverStories, length{full: 500, short: 6})
	played.hasIncidents(oneIn(250), switchoverIncidents)
	played.atLeast("acknowledged writes", played.seen[acknowledgedWrite], perStory(100))
	played.hasCases(oneIn(2), switchedPrimary)
	played.hasCases(oneIn(10), adoptedDisk, troubledSwitchover)
	played.hasCases(oneIn(100), promotedOrphan, idleHandOver, failedHandOver)
	played.noteCases(calledToSwitchOn, calledToGiveUp, calledToPromote)
}

// These defects are mistakes in the user's scripts, from which the library cannot protect a database.
const (
	promotesEarly defect = "the leave command promotes the heir before it stops the writes"
	trustsStandby defect = "the health command accepts any standby"
)

func TestSwitchoverOffencesAreNoticed(t *testing.T) {
	for _, c := range []struct {
		defect   defect
		incident incident
		want     offence
	}{
		{promotesEarly, "good image", twoPrimaries},
		{trustsStandby, "hand-overs that do nothing", lostWrite},
	} {
		t.Run(string(c.defect), func(t *testing.T) {
			s := switchoverOf(1)
			s.steps = []step{{incident: c.incident, lasts: 20 * time.Minute}}
			require.Empty(t, play(t, s, nil).first)
			s.cluster.defect = c.defect
			require.Positive(t, play(t, s, nil).counts[c.want], c.want)
		})
	}
}

// switchoverOf returns a story with a primary and its standbys, and without steps.
func switchoverOf(count int) story {
	s := clusterOf(clusterSetting{roles: []role{quorumRole}, handsOver: true, switchesOver: true}, count)
	s.incidents, s.groups[0].Rollout.Surge, s.groups[0].Capacity.KeepStandIns = switchoverIncidents, 1, true
	return s
}

// These are counted in verdict.seen.
const (
	calledToPromote    incident = "standby that the operator has to promote"
	troubledSwitchover incident = "accident while a successor is there"
)

// switchoverLapses make the service forget a switchover, or a part of one.
var switchoverLapses = incidents{
	"lost store":                   (*world).loseStore,
	"old backup":                   (*world).restoreOldBackup,
	"restore":                      (*world).restore,
	"backup from before a rollout": (*world).restoreAcrossRollout,
}

var switchoverIncidents = func() incidents {
	all := joined(clusterIncidents, joined(switchoverLapses, incidents{}))
	all["count of 0 by mistake"] = omitQuorum(lacksCount)
	all["count"] = (*world).resizeReplicas
	all["revert"] = (*world).revertImage
	all["hand-overs that do nothing"] = func(w *world, s step) bool {
		s.lasts += 10 * time.Minute // the successor has to copy first
		return troubleHandOvers(idleHandOvers)(w, s)
	}
	for name, happen := range all {
		all[name] = func(w *world, s step) bool {
			isSwitching := len(w.machines) > w.quorum().size()
			hasHappened := happen(w, s)
			if hasHappened && isSwitching {
				w.verdict.seen[troubledSwitchover]++
			}
			return hasHappened
		}
	}
	return all
}()

// switchoverStories begin with a replacement, and have few steps that follow each other closely, so that most of them meet it.
var switchoverStories = rapid.Custom(func(t *rapid.T) story {
	s := drawCluster(t, []role{quorumRole})
	random := s.generator(1087 + uint64(s.steps[0].pick)<<32 + uint64(s.steps[1].pick)<<40) // rapid prefers the first values of a list
	c, g := s.cluster, &s.groups[0]
	s.incidents, s.abrupt = switchoverIncidents, false
	c.switchesOver, c.handsOver, c.keepsBackup = true, true, true
	c.warmUp, c.passesEarly = 6*time.Minute, false
	g.Count, g.Rollout.Surge, g.Capacity.KeepStandIns = anyOf(random, 1, 1, 1, 2, 2, 3), 1, true

	s.steps = s.steps[:5]
	for i, some := range random.Perm(len(s.steps) - 1) {
		choices := []incidents{switchoverLapses, powerIncidents, switchoverIncidents, switchoverIncidents}[some]
		s.steps[i+1] = step{incident: anyOf(random, slices.Sorted(maps.Keys(choices))...), pick: random.IntN(240),
			wait: between(random, time.Second, 5*time.Minute), lasts: anyOf[time.Duration](random, 1, 1, 3, 3, 8, 15) * time.Minute}
	}
	s.steps[0] = step{incident: anyOf[incident](random, "good image", "good image", "good image", "drain of a group", "drain of a group", "hand-overs that do nothing")}
	return s
})

func (w *world) switchesOver() bool { return w.cluster != nil && w.cluster.switchesOver }

// resizeReplicas sets another count from 1 to 3.
func (w *world) resizeReplicas(s step) bool {
	g := w.quorum()
	if g.spec.Count == 0 {
		return false
	}
	g.spec.Count = (g.spec.Count+s.pick%2)%3 + 1
	w.reshaped(g)
	return true
}

// revertImage goes back to the image of the oldest machine.
func (w *world) revertImage(step) bool {
	g := w.quorum()
	if len(w.machines) == 0 || w.machines[0].image == g.image {
		return false
	}
	g.image = w.machines[0].image
	w.putImage(g.spec, g.image)
	w.reshaped(g)
	return true
}

// repairReplicas is the last resort of an operator whom the service has called, and whose reboots have not helped. The operator
// gives up only a machine that can never work, or a forgotten one that the database does not need.
func (w *world) repairReplicas(g *group) bool {
	primary := g.primary()
	for _, m := range slices.Backward(g.rented) {
		isSpare := m != primary && (!m.replica.hasData || primary != nil && m.replica.log.isPrefixOf(primary.replica.log))
		isDoubtful := m.forgotten || m.stops > 0 && !m.model.Started && !w.isListed(m)
		isStuck := !m.canRecover() || isDoubtful && isSpare
		if m.hasDisk() && !m.givenUp && isStuck && w.accepts(brokenReplica, true) && w.giveUp(m, step{}) {
			w.verdict.seen[calledToGiveUp]++
			return true
		}
	}
	standbys := slices.DeleteFunc(slices.Clone(g.rented), func(m *machine) bool { return !w.answers(m) })
	if primary != nil || len(standbys) == 0 {
		return false
	}
	w.verdict.seen[calledToPromote]++
	w.promote(slices.MaxFunc(standbys, byLength))
	return true
}

// replicasHaveSettled reports whether a group has exactly its machines, and all of them work with the desired image. They may be
// in any slots.
func (w *world) replicasHaveSettled(g *group) bool {
	works := func(m *machine) bool {
		return w.passesCheck(m) && m.readyAt != 0 && m.image == g.image && !m.retired && !m.forgotten && m.endsAt == 0
	}
	return w.serves() && g.size() > 0 && g.count(works) == g.size() && g.count((*machine).isBilled) == g.size()
}
