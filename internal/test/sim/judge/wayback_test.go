//go:build proof

// This file draws quorums whose service forgets them, in its store or in its program. Whatever else happens, a database
// that still has a majority of its disks has to serve again.

package judge

import (
	"maps"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"
)

func TestProp_KeptDisksServeAgain(t *testing.T) {
	played := judge(t, wayBackStories, length{full: 1000, short: 2})
	played.hasIncidents(oneIn(500), clusterIncidents)
	played.hasCases(oneIn(50), slices.Concat(slices.Sorted(maps.Keys(lapses)), []incident{adoptedDisk, movedShard, newAddress})...)
	played.noteCases(lostMajority, unrecordedShard)
}

// lapses make the service forget something about a quorum.
var lapses = incidents{
	"lost store":                     (*world).loseStore,
	"old backup":                     (*world).restoreOldBackup,
	"backup from before a rollout":   (*world).restoreAcrossRollout,
	"program without the membership": omitQuorum(lacksMembership),
	"count of 0 by mistake":          omitQuorum(lacksCount),
}

var wayBackIncidents = joined(clusterIncidents, joined(lapses, incidents{
	"failure beside a hand-over":      (*world).shrinkBesideFailure,
	"loss beside a member that stops": (*world).loseBesideLeaver,
}))

// wayBackStories have few steps that follow each other closely, so that the other trouble meets a lapse and its repair.
var wayBackStories = rapid.Custom(func(t *rapid.T) story {
	s := drawCluster(t, oneOf(t, []role{quorumRole}, []role{quorumRole, workerRole}, []role{quorumRole}, []role{headRole, quorumRole}))
	random := s.generator(1069 + uint64(s.steps[0].pick)<<32 + uint64(s.steps[1].pick)<<40) // rapid prefers the first values of a list
	c := s.cluster
	s.incidents, s.abrupt, c.keepsBackup = wayBackIncidents, false, true
	c.warmUp = anyOf[time.Duration](random, 1, 4, 6, 6) * time.Minute
	c.earlierScript, c.addressesChange = random.IntN(4) == 0, random.IntN(2) == 0

	s.steps = s.steps[:6]
	for i := range s.steps {
		s.steps[i].wait, s.steps[i].lasts = min(s.steps[i].wait, 5*time.Minute), min(s.steps[i].lasts, 15*time.Minute)
	}
	order := random.Perm(len(s.steps))
	for i, some := range []incidents{lapses, anyOf(random, lapses, powerIncidents), wayBackIncidents} {
		s.steps[order[i]].incident = anyOf(random, slices.Sorted(maps.Keys(some))...)
	}
	return s
})

func (w *world) restoreOldBackup(step) bool {
	isVoid := !slices.Contains(w.operator.backups, w.cluster.warmUp/2)
	if isVoid || w.during(quorumOmitted) && !w.holdsStrays() {
		return false
	}
	w.operator.restoreOld()
	return true
}

// restoreAcrossRollout takes a backup, replaces the members, and puts the backup back during or after that.
func (w *world) restoreAcrossRollout(s step) bool {
	w.restore(step{lasts: s.lasts + 5*time.Minute})
	w.newImage(w.quorum(), sound)
	return true
}

// loseBesideLeaver drains a quorum. The first member takes minutes to stop, and meanwhile half of the group vanishes.
func (w *world) loseBesideLeaver(s step) bool {
	g, end := w.quorum(), w.now+reactionTime
	var await func()
	await = func() {
		i := slices.IndexFunc(g.rented, func(m *machine) bool { return m.draining && w.busy(m) })
		if i < 0 {
			if w.now < end {
				w.after(time.Second, await)
			}
			return
		}
		g.rented[i].busyUntil = w.now + 3*time.Minute
		others := slices.DeleteFunc(slices.Clone(g.rented), func(m *machine) bool { return !w.votes(m) })
		for _, m := range others[:(len(others)+1)/2] {
			w.fail(m, gone)
		}
	}
	await()
	return w.retireAll(g, s)
}
