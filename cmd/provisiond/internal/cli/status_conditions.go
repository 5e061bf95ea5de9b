// This file adds the phases of programs, and the machines that a task keeps, to the slots of the command status.

package cli

import (
	"slices"
	"strings"
)

// withConditions leaves a slot alone if there is more to say about its machine than that it is ready.
func (v *statusView) withConditions(slots []slotView) []slotView {
	slots = slices.Clone(slots)
	for i := range slots {
		s := &slots[i]
		isMerelyReady := strings.HasPrefix(s.sentence(), "ready") && s.Leaving == "" && s.CrashLoop == 0
		phase := string(v.Groups[s.Group].member(s.Node).Phase)
		isKept := !v.tasks.find(s.Group).Result.IdleUntil.IsZero()
		endedEarly := isKept && s.State == "booting" // a short task ends before its machine is ready
		if !isMerelyReady && !endedEarly {
			if phase != "" {
				s.Summary = phase + "; " + s.sentence()
			}
			continue
		}
		if isKept {
			s.State, s.Summary = "kept", "kept for the next run of its task"
		} else if phase != "" {
			s.State, s.Summary = phase, phase
		}
	}
	return slots
}

// member returns the zero value in a large group.
func (g groupView) member(slot string) memberView {
	if i := slices.IndexFunc(g.Members, func(m memberView) bool { return m.Node == slot }); i >= 0 {
		return g.Members[i]
	}
	return memberView{}
}
