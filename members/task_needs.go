// This file says what the needed groups mean for a task: which failures they excuse, and when a sidecar fails it (M14). It is pure.

package members

import (
	"fmt"
	"slices"

	"github.com/swactor/provisioning"
)

// maxWatched is how many machines of each needed group the memo has room for.
const maxWatched = 64

// needsMemo lets a new process see what has happened to the needed machines while no service ran.
type needsMemo struct {
	// Boots has the boot ID of each that has been up. It is never changed in place.
	Boots map[provisioning.NodeAttemptID]string `json:"boots,omitempty"`
	// Lost says that one has left or rebooted in a try that may still be open.
	Lost bool `json:"lost,omitzero"`
}

func (v *view) countsAllFailures() bool { return v.Task != nil && v.rules.CountsAllFailures }

// hasExcuse reports whether a needed group explains a fault of a machine's present try. A job can make its head exit or
// fail a check in every try, but it hardly takes the machine away.
func (v *view) hasExcuse(m *machine) bool {
	if v.countsAllFailures() {
		return m.hasLostNeed
	}
	return v.needIsDown
}

// watchNeeds excuses the open tries if a needed machine has left or rebooted since the last look. find returns nil for a
// machine whose group has another tenant.
func (v *view) watchNeeds(find func(provisioning.ExternalKey) *machine) {
	memo := &v.task.Needs
	if v.mayLoseNeed = false; !v.countsAllFailures() || v.task.Over {
		*memo = needsMemo{}
		return
	}
	boots := make(map[provisioning.NodeAttemptID]string)
	for _, s := range v.list.sections {
		if s.group == v.ID {
			continue
		}
		for _, member := range s.members {
			boot, isWatched := memo.Boots[member.Key.Attempt]
			m := find(member.Key)
			if m != nil && m.bootID != "" {
				boot = m.bootID
			}
			isKnown := m == nil || m.heard || !m.scripted
			joins := member.State == Up && isKnown && member.Index < maxWatched
			if joins || isWatched && member.State != Leaving {
				boots[member.Key.Attempt] = boot
				isSilent := m == nil || !m.reports(v.now)
				v.mayLoseNeed = v.mayLoseNeed || v.needIsDown && isSilent
			}
		}
	}
	isLost := lacksAny(boots, memo.Boots)
	for _, m := range v.machines {
		wasLost := memo.Lost && m.inherited && !m.heard
		m.hasLostNeed = m.hasLostNeed || isLost || wasLost
		m.fault.forgiven = m.fault.forgiven || m.hasLostNeed
	}
	if *memo = (needsMemo{}); len(boots) > 0 {
		memo.Boots = boots
	}
	memo.Lost = slices.ContainsFunc(v.machines, func(m *machine) bool { return m.hasLostNeed && !v.isOver(m.Index) })
}

func lacksAny(boots, earlier map[provisioning.NodeAttemptID]string) bool {
	for attempt, was := range earlier {
		if is, has := boots[attempt]; !has || is != was {
			return true
		}
	}
	return false
}

// countExcused counts a failed try that costs no restart. It neither adds to the lost tries in a row nor resets them.
func (v *view) countExcused(m *machine) {
	if !v.runsTask() || v.isCounted(m, m.round) {
		return
	}
	row := v.task.Lost[v.unitOf(m)]
	row.Last = v.nameTry(m, m.round)
	setTries(&v.task.Lost, v.unitOf(m), row)
	v.task.Excused++
}

// judgeSidecar is for a run that has not worked yet, and fails it if a sidecar does not come up. r is about that sidecar.
func (v *view) judgeSidecar(sidecar *view, r *rollout) {
	t := &v.task
	if !v.runsTask() || r.spec == nil {
		return
	}
	if slices.ContainsFunc(sidecar.machines, func(m *machine) bool { return m.passes(v.now) }) {
		delete(t.Sidecars, sidecar.ID)
		return
	}
	boots := t.Sidecars[sidecar.ID]
	if boots.count(r); len(r.mishaps) > 0 {
		if t.Sidecars == nil {
			t.Sidecars = make(map[provisioning.NodeGroupID]failedBoots)
		}
		t.Sidecars[sidecar.ID] = boots
	}
	if r.fallback != nil { // the spec that a halt brings back gets as many machines
		boots.Count -= r.spec.Rollout.HaltAfter
	}
	mayWork := func(m *machine) bool { return !sidecar.hasFailed(m) || sidecar.awaitsCorrection(m) }
	switch {
	case boots.isHopeless(r):
		t.end(fmt.Sprintf("no machine of its sidecar %s has come up: %s", sidecar.ID, boots.Last), statusFailed)
	case len(sidecar.machines) == sidecar.Count && sidecar.Count > 0 && !slices.ContainsFunc(sidecar.machines, mayWork): // a bad program costs no machine (M20)
		m := sidecar.machines[0]
		t.end(fmt.Sprintf("the program of its sidecar %s does not work: %s %s", sidecar.ID, m.Key.Node, m.withoutOutput(sidecar.conditionOf(m))), statusFailed)
	}
}
