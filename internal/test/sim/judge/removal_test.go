//go:build proof

// This file removes and renames the group of a scaler, and renames a group of a fixed size.

package judge

import (
	"slices"
	"strings"
	"time"

	"github.com/swactor/provisioning"
)

// A farewell is the way in which the operator gets rid of a group's old name.
type farewell string

const (
	keepsScaler farewell = "keeps its scaler" // removes the group while its scaler still runs
	dropsScaler farewell = "drops its scaler" // removes the group in the deploy that drops the scaler
	forgetsIt   farewell = "forgets it"       // drops the scaler, and removes the group only if the status complains
)

// removeGroup takes the group out of the shape for a while. Its scaler keeps running.
func (w *world) removeGroup(s step) bool {
	begin(groupRemoved)(w, s)
	w.beginAnew(w.groups[0])
	w.after(s.lasts, func() { w.operator.revision++ })
	return true
}

// renameGroup deploys the service with another name for its group.
//
// Without its scaler, nobody can close an agent, so a job could begin just before any deadline. An
// operator who drops the scaler therefore sends new jobs to the new group only.
func (w *world) renameGroup(s step) bool {
	if len(w.renamed) == 2 || !w.deploy(step{lasts: time.Minute}) { // each scaler that is kept slows the story down
		return false
	}
	g := w.groups[0]
	old := *g
	old.spec, old.farewell = new(*g.spec), []farewell{dropsScaler, keepsScaler, forgetsIt}[s.pick%3]
	w.logf("the operator renames %s, and %s", g.spec.GroupID, old.farewell)
	for _, m := range old.rented {
		m.group = &old
	}
	w.renamed = append(w.renamed, &old)
	g.spec.GroupID += "w"
	g.rented, g.shapes, w.pool.Group = nil, nil, g.spec.GroupID
	w.beginAnew(g)
	return true
}

// A removal is the end of a group of a fixed size that was renamed.
type removal struct {
	successor *group // or nil
	removedAt time.Duration
}

// renameFixedGroup gives a group another name in one edit.
func (w *world) renameFixedGroup(s step) bool {
	if len(w.renamed) > 0 {
		return false
	}
	g := w.groups[s.pick%len(w.groups)]
	old := *g
	old.spec, old.removal = new(*g.spec), removal{g, w.now}
	for _, m := range old.rented {
		m.group = &old
	}
	w.renamed = append(w.renamed, &old)
	g.spec.GroupID += "w"
	g.rented, g.shapes, g.emptied, g.overdrawn = nil, nil, 0, false
	w.beginAnew(g)
	return true
}

// judgeRemoval demands that a machine of a renamed group serves until the new group is up. That takes at most an hour, or ten
// minutes if machines are sold out. It takes no time at a quota, or for a group that must never run twice. A restore
// or another deploy may end the wait too.
func (w *world) judgeRemoval(m *machine) {
	g, next := m.group, m.group.successor
	patience, size := time.Hour, next.size()
	for _, s := range next.shapes {
		size = min(size, s.count-len(s.except))
	}
	switch {
	case w.until[atQuota] > g.removedAt, size == 1 && next.surge() == 0, w.operator.restoredBy > g.removedAt, next.image != g.image:
		return
	case w.until[soldOut] > g.removedAt, len(g.spec.Capacity.Alternatives) > 0:
		patience = 10 * time.Minute
	}
	wasToStay := m.image == g.image && !m.dismissed && !m.standIn && !m.dear && !g.ages && !g.floats()
	if !wasToStay || !m.takesJobs() || !m.isReadyOnRecord() || m.bootedAt >= g.removedAt {
		return
	}
	if joined := next.count(func(m *machine) bool { return m.joined }); joined >= size {
		w.verdict.seen[relievedMachine]++
	} else if w.now-g.removedAt < patience {
		w.charge(belowBudget, "%v leaves when %d of its %d successors have joined", m, joined, size)
	}
}

// beginAnew gives a good image to a group that has lost its fallback. It gets no more bad ones,
// because it could not halt.
func (w *world) beginAnew(g *group) {
	if g.lacksFallback = true; g.image.flaw != sound {
		w.newImage(g, sound)
	}
	w.reshaped(g)
	for _, m := range w.machines {
		m.wasUnwanted = true
		w.verdict.seen["job in a group that is removed"] += m.claims
	}
}

func (g *group) hasLostScaler() bool { return g.farewell == dropsScaler || g.farewell == forgetsIt }

// isUnwanted reports whether the operator wants to be rid of the group of a machine.
func (w *world) isUnwanted(m *machine) bool { return m.group.farewell != "" || w.during(groupRemoved) }

// scaledGroups returns the groups for which a new process has a scaler.
func (w *world) scaledGroups() []provisioning.NodeGroupID {
	ids := []provisioning.NodeGroupID{w.pool.Group}
	for _, g := range w.groups[1:] {
		if !g.role.keepsData() {
			ids = append(ids, g.spec.GroupID)
		}
	}
	for _, g := range w.renamed {
		if g.farewell == keepsScaler {
			ids = append(ids, g.spec.GroupID)
		}
	}
	return ids
}

// removedGroups returns the groups that the operator deletes from the shape.
func (w *world) removedGroups() (ids []provisioning.NodeGroupID) {
	if w.during(groupRemoved) {
		ids = append(ids, w.pool.Group)
	}
	for _, g := range w.renamed {
		if g.farewell != forgetsIt {
			ids = append(ids, g.spec.GroupID)
		}
	}
	return ids
}

// heedStatus removes the forgotten groups that the status of a process complains about.
func (w *world) heedStatus(p *process) {
	for _, g := range w.renamed {
		if g.farewell != forgetsIt {
			continue
		}
		if err := p.controller.Status().NotInForce; err != nil && strings.Contains(err.Error(), `"`+string(g.spec.GroupID)+`"`) {
			w.logf("the operator reads: %v", err)
			g.farewell = dropsScaler
			w.operator.revision++
		}
	}
}

// awaitUnguardedJobs waits for the jobs of the groups without a scaler, and for those whose claims a restore has lost.
// A teardown does not, because the library cannot know them.
func (w *world) awaitUnguardedJobs() {
	for slices.ContainsFunc(w.machines, func(m *machine) bool { return m.group.hasLostScaler() && w.busy(m) || w.hidesJob(m) }) {
		w.run(time.Minute)
	}
}

// hasScaler reports whether the service could still remove the registration of an agent.
func (w *world) hasScaler(agent string) bool {
	return slices.ContainsFunc(w.scaledGroups(), func(id provisioning.NodeGroupID) bool { return strings.HasPrefix(agent, string(id)+"-") })
}
