// This file adds what the keeper knows about a program to the slots of the command status. The controller calls a machine
// ready for as long as it has no reason to replace it, whatever its command does.

package cli

import (
	"slices"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/supervise/membership"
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
		} else if trouble := v.Groups[s.Group].troubleOf(s.Node); trouble != "" {
			s.State, s.Summary = "failing", trouble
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

// troubleOf says what is wrong with the program on a machine, or returns "".
func (g groupView) troubleOf(slot string) string {
	switch {
	case g.Program == nil:
	case g.member(slot).Condition == membership.Exited:
		return "its command has exited"
	case g.member(slot).Condition == membership.Failing:
		return "fails its health check"
	case slices.Contains(g.Program.FailsOn, provisioning.LogicalNodeID(slot)):
		return "its program does not work"
	}
	return ""
}
