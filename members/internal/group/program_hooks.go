// This file tries a new change command on one machine before the others get it, in a group with HoldsChange (M20).
//
// A change command runs only when the list changes, so a broken one would get through its deploy, and fail on all machines
// at once days later. The canary therefore gets its list once more under another version. That makes the script of any
// release run the command, and report that version as applied if it succeeds.
//
// Some change commands always fail without doing harm, and their groups have to stay deployable. So if the new command keeps
// failing, the other machines run the old one in the same way. The deploy fails only if that succeeds, and only after
// the tolerance of the group, because a change command may fail for as long as its restarted server warms up.
//
// A machine normally gets a new change command together with its new command. But its restart waits for the deploy of a
// needed group, which may be moving to a port that only the new change command knows. So during such a deploy, the change
// command goes ahead of the restart, first on the canary and then on the others.
//
// Nothing of this is stored. A new process repeats the trial, or finds its result in the reports.

package group

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members/internal/machine"
)

// hookTrial is the trial of the change command of one program.
type hookTrial struct {
	digest string // of that program
	stage  hookStage
	canary provisioning.NodeAttemptID // or 0
}

type hookStage uint8

const (
	hookPending  hookStage = iota // it cannot be tried yet
	hookRuns                      // on the canary
	hookCompared                  // it keeps failing, so the other machines run the old command
	hookFailed                    // it has failed for the tolerance, and the old command works
	hookUnneeded                  // no machine works with the old command at present, so there is nothing to protect
	hookPassed                    // it has succeeded, or the old command fails too
)

// hookStage returns hookPending for a program that no look has seen yet.
func (v *View) hookStage() hookStage {
	if v.Own == nil || v.hookTrial.digest != v.Own.Digest {
		return hookPending
	}
	return v.hookTrial.stage
}

// triesHook reports whether the wanted change command has yet to earn its way to the other machines. A new image has no good
// program to compare with, and its rollout does not wait for a hook.
func (v *View) triesHook() bool {
	if !v.HoldsChange || !v.changesInPlace() || v.HasRounds || v.Program.Together || len(v.platforms) == 0 {
		return false
	}
	good := v.Programs[v.Program.Good[v.platforms[0]]]
	return len(v.Own.Change) > 0 && good != nil && !good.hasHookOf(v.Own) && v.hookStage() < hookUnneeded
}

// hasHookOf reports whether two programs have the same change command, with the same files and variables.
func (p *Packed) hasHookOf(other *Packed) bool {
	return slices.Equal(p.Change, other.Change) && p.Files == other.Files && slices.Equal(p.Setup, other.Setup) && maps.Equal(p.Env, other.Env)
}

func (v *View) runsWantedCommand(m *machine.Machine) bool {
	return v.startedWith(m).RunDigest == v.Own.RunDigest
}

func (v *View) hasNewHook(m *machine.Machine) bool {
	return v.runsWantedCommand(m) && !v.lacksProgram(m) || v.hasHookAhead(m)
}

// letsHookGoAhead is false with ChangeInTurn, which promises that no change command runs beside an older command.
func (v *View) letsHookGoAhead() bool {
	return !v.ChangeInTurn && v.ChangingNeed != "" && !v.Program.Failed
}

// hasHookAhead reports whether a machine that could hold the new change command back has it beside its old command.
func (v *View) hasHookAhead(m *machine.Machine) bool {
	couldHold := !v.ChangeInTurn && m.Report.TakesOptions && !m.RunsBoot()
	return couldHold && m.Report.HooksOf == v.Own.Digest && !m.Report.HoldsNewChange && !v.runsWantedCommand(m)
}

// KeepsOldHook reports whether a machine has to keep the change command of its running command until that restarts.
func (v *View) KeepsOldHook(m *machine.Machine) bool {
	switch {
	case !v.HoldsChange:
		return false
	case v.runsWantedCommand(m), !v.Rolls(m):
		return true
	case v.letsHookGoAhead() && (!v.triesHook() || v.isHookCanary(m)):
		return false
	}
	// A trial that has not succeeded by the end of the other deploy starts over, because it may need the new command.
	isUndecided := v.triesHook() && v.hookStage() != hookPending
	return isUndecided || !v.hasHookAhead(m)
}

func (v *View) isHookCanary(m *machine.Machine) bool {
	return v.hookTrial.digest == v.Own.Digest && m.Attempt() == v.hookTrial.canary
}

// worksWithOldHook reports whether the trial protects a machine. It cannot protect one that takes the new change command as soon
// as it has fetched the program, because its script is of an early release, or because it runs the command of its boot.
func (v *View) worksWithOldHook(m *machine.Machine) bool {
	hasOldHook := v.lacksProgram(m) || m.Report.HoldsNewChange && !v.hasNewHook(m)
	return v.Rolls(m) && m.Report.TakesPrograms && m.Report.Served && !v.IsSick(m) && hasOldHook && m.Attempt() != v.hookTrial.canary
}

// judgeHook advances the trial. It says what the deploy waits for, or returns "".
func (v *View) judgeHook() (holdUp string) {
	t := &v.hookTrial
	if t.digest != v.Own.Digest || t.stage != hookPassed {
		*t = hookTrial{digest: v.Own.Digest, canary: t.canary}
	}
	if !v.triesHook() || slices.ContainsFunc(v.Machines, v.MayYetReport) {
		return ""
	}
	canary := v.chooseHookCanary()
	t.canary = 0
	if canary != nil {
		t.canary = canary.Attempt()
	}
	switch {
	case !slices.ContainsFunc(v.Machines, v.worksWithOldHook):
		t.stage = hookUnneeded
		return ""
	case canary == nil:
		return ""
	}
	t.stage = v.stageOfHook(canary)
	if t.stage == hookPassed || !canary.Passes(v.Now) {
		return ""
	}
	return fmt.Sprintf("its change command has yet to succeed on %s", canary.Key.Node)
}

// chooseHookCanary gives the new command to no second machine while one has it, because it may be what has brought that one
// down. It returns nil until the first machine has restarted, if the program has a new command too and its hook cannot go ahead.
func (v *View) chooseHookCanary() (best *machine.Machine) {
	rank := func(m *machine.Machine) int {
		isCanary := m.Attempt() == v.hookTrial.canary || strings.HasSuffix(m.Report.Have, v.hookMark(newHook))
		switch {
		case !v.Rolls(m) || !m.Report.TakesPrograms:
			return 0
		case v.hasHookAhead(m):
			return 4
		case !v.runsWantedCommand(m) && !v.letsHookGoAhead():
			return 0
		case v.hasNewHook(m) && m.Passes(v.Now) && isCanary:
			return 7
		case v.hasNewHook(m) && m.Passes(v.Now):
			return 6
		case v.hasNewHook(m):
			return 5
		case isCanary && m.Reports(v.Now): // it may be fetching the program, or have the last command that has failed
			return 3
		case m.Passes(v.Now):
			return 2
		case m.Reports(v.Now): // the program may bring the health check that it lacks
			return 1
		}
		return 0
	}
	highest := 0
	for _, m := range v.Machines {
		if r := rank(m); r > highest {
			best, highest = m, r
		}
	}
	return best
}

// stageOfHook waits while a needed group is down, because no change command may be able to succeed then.
func (v *View) stageOfHook(canary *machine.Machine) hookStage {
	mark := v.trialMark(canary)
	isAsked := strings.HasSuffix(canary.Report.Have, mark)
	switch {
	case !v.hasNewHook(canary), v.NeedIsDown, !isAsked && !canary.Passes(v.Now):
		return hookPending
	case strings.HasSuffix(canary.Report.Applied, mark) && canary.Passes(v.Now):
		return hookPassed
	case !isAsked || !canary.ChangeKeepsFailing(v.Now):
		return hookRuns
	}
	failing, undecided := 0, 0
	for _, m := range v.Machines {
		switch {
		case !v.worksWithOldHook(m), !m.Reports(v.Now), !m.RunsCommand():
		case !m.Changes, strings.HasSuffix(m.Report.Applied, v.hookMark(oldHook)):
			if canary.ChangeHasFailedFor(v.Tolerance, v.Now) && !v.hasHookAhead(canary) {
				return hookFailed
			}
			return hookCompared
		case m.ChangeKeepsFailing(v.Now):
			failing++
		default:
			undecided++
		}
	}
	if failing > 0 && undecided == 0 {
		return hookPassed
	}
	return hookCompared
}

// A mark is appended to the version of a list, after hookMarkStart. It says which of these commands is to run.
const (
	hookMarkStart    = "."
	newHook, oldHook = "new", "old"
	hookAhead        = "ahead" // the new one, beside the old command
)

func (v *View) hookMark(which string) string { return hookMarkStart + which + v.Own.Digest }

// trialMark differs for a hook that has gone ahead. The machine may go back to the old one, whose success must not count.
func (v *View) trialMark(canary *machine.Machine) string {
	if v.hasHookAhead(canary) {
		return v.hookMark(hookAhead)
	}
	return v.hookMark(newHook)
}

// withoutHookMark returns the version of the list that a machine has got under this name.
func withoutHookMark(version string) string {
	version, _, _ = strings.Cut(version, hookMarkStart)
	return version
}

// VersionFor returns the name under which a machine gets the present list. A mark stays until the list changes, because its
// removal would run the change command once more.
func (v *View) VersionFor(m *machine.Machine) string {
	switch stage, r := v.hookStage(), &m.Report; {
	case stage >= hookRuns && v.triesHook() && m.Attempt() == v.hookTrial.canary && v.hasNewHook(m):
		return v.List.Version + v.trialMark(m)
	case stage >= hookCompared && v.triesHook() && m.Changes && v.worksWithOldHook(m):
		return v.List.Version + v.hookMark(oldHook)
	case r.HoldsNewChange && strings.Contains(r.Have, hookMarkStart+hookAhead): // it has gone back, and may be tried again
	case m.Changes && r.Applied == r.Have && withoutHookMark(r.Have) == v.List.Version:
		return r.Have
	}
	return v.List.Version
}

// withholdsHook reports whether a machine must not fetch the wanted program yet, because its command is unchanged and the new
// hook would count at once. With another command, the script itself keeps the old hook until the restart.
func (v *View) withholdsHook(m *machine.Machine) bool {
	if !v.triesHook() || !v.Rolls(m) || !v.runsWantedCommand(m) || !v.lacksProgram(m) {
		return false
	}
	return !v.isHookCanary(m) && !v.mayRestartNow(m)
}

// hasUntriedHook reports whether a machine must not count as steady yet, so that no further one restarts.
func (v *View) hasUntriedHook(m *machine.Machine) bool {
	return v.triesHook() && v.hasNewHook(m) && !v.hasHookAhead(m)
}

func (v *View) failsNewHook(m *machine.Machine) bool {
	return v.hookStage() == hookFailed && m.Attempt() == v.hookTrial.canary
}
