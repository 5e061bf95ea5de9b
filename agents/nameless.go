// This file deals with the machines that have booted and find no name. A Namer has as many names as the group may
// have machines, but the stand-ins of a rollout come on top of those.

package agents

import (
	"fmt"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/scaling/sizing"
)

// nameless returns the machines that wait for a name, except for stand-ins.
func (t *term) nameless() (waiting []*machine) {
	for index, m := range t.bySlot {
		if m.stage == enrolling && m.memo.Name == "" && t.group.Role(index) == sizing.Regular {
			waiting = append(waiting, m)
		}
	}
	return waiting
}

// reclaimName retires a stand-in if a machine waits for a name, and no other is about to get free. In a full
// group, a rollout would otherwise never end:
//
//  1. The last old machine leaves, and the stand-in has taken one of the names by then.
//  2. The successor of that machine finds no name, so it never counts as up.
//  3. The stand-in stays until the successor is up.
func (t *term) reclaimName(d *decision, now time.Time) {
	if t.system.namer == nil || t.paused || t.trust() != believed || !t.lacksNames(now) ||
		!slices.ContainsFunc(t.nameless(), func(m *machine) bool { return now.Sub(m.enrolledAt) >= reopenTime }) {
		return
	}
	var chosen *machine
	for _, index := range t.group.Slots() {
		m := t.bySlot[index]
		works := m != nil && (m.stage == idle || m.stage == busy) // or its retirement could hide a failure
		if works && t.group.Role(index) == sizing.Surge && (chosen == nil || chosen.hasJob()) {
			chosen = m
		}
	}
	if chosen != nil {
		d.tell = append(d.tell, observation(provisioning.RetireRequested, chosen.key, "another machine needs its name"))
	}
}

// lacksNames reports whether no name is free, and none is about to be.
func (t *term) lacksNames(now time.Time) bool {
	return now.Sub(t.returningAt) >= reopenTime && len(t.freeNames()) == 0
}

// discountNameless takes the machines that can get no name out of those that are on their way. They could neither
// take a job nor settle a doubt.
func (t *term) discountNameless() {
	if t.system.namer == nil {
		return
	}
	most := len(t.freeNames())
	for _, m := range t.bySlot {
		most += one(m.memo.Name != "" && m.isComing())
	}
	t.coming = min(t.coming, most)
}

// namelessErr reports a rollout or a return that cannot begin. Its stand-in waits for a name, and no machine will
// give one back before that stand-in is up. The pause between two turns of a rollout is no such case.
func (t *term) namelessErr() error {
	now := t.surveyedAt // no round runs while the store fails, and that time shows nothing
	if t.system.namer == nil || !t.lacksNames(now) || now.Sub(t.movedAt) < t.config.OfflineTime+t.minReady || t.paused {
		return nil
	}
	for index, m := range t.bySlot {
		if m.stage != enrolling || t.group.Role(index) != sizing.Surge || now.Sub(m.enrolledAt) < t.config.OfflineTime {
			continue
		}
		advice := "for a rollout, set rollout.maxUnavailable to 1 or more, so that an old machine leaves first"
		if t.returns {
			advice += "; a return to a better alternative needs a spare name, so set capacity.returnAfterSeconds to 0 if the group stays full"
		}
		return fmt.Errorf("agents: a stand-in waits and is billed, because none of the %d names is free; %s", t.config.Max, advice)
	}
	return nil
}
