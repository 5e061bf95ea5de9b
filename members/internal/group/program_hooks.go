// This file tries a new change command on one machine, the canary, before the others get it, in a group with HoldsChange (M20).
// The names here call the change command the hook.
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
	"github.com/swactor/provisioning/internal/core/wait"
	"github.com/swactor/provisioning/members/internal/machine"
)

// hookTrial is the trial of the change command of one program.
type hookTrial struct {
	digest string // of that program
	stage  hookStage
	canary provisioning.NodeAttemptID // or 0
}

// hookStage says how far a hookTrial is. Stages are compared, so their order matters.
type hookStage uint8

const (
	hookPending  hookStage = iota // it cannot be tried yet
	hookRuns                      // on the canary
	hookCompared                  // it keeps failing, so the other machines run the old command
	hookFailed                    // it has failed for the tolerance, and the old command works
	hookUnneeded                  // no machine works with the old command at present, so there is nothing to protect
	hookPassed                    // it has succeeded, or the old command fails too
)

// hookStage returns how far the trial of the wanted change command is. That is hookPending until a look has seen the program.
func (v *View) hookStage() hookStage {
	if v.Own == nil || v.hookTrial.digest != v.Own.Digest {
		return hookPending
	}
	return v.hookTrial.stage
}

// triesHook reports whether the wanted change command has yet to pass its trial before the other machines get it. A new image
// has no good program to compare with, and its rollout does not wait for a hook.
func (v *View) triesHook() bool {
	takesTurns := v.changesInPlace() && !v.HasRounds && !v.Program.Together
	if !v.HoldsChange || !takesTurns || len(v.platforms) == 0 {
		return false
	}
	good := v.Programs[v.Program.Good[v.platforms[0]]]
	isNewHook := len(v.Own.Change) > 0 && good != nil && !good.hasHookOf(v.Own)
	return isNewHook && v.hookStage() < hookUnneeded
}

// hasHookOf reports whether two programs have the same change command, with the same files, setup and variables.
func (p *Packed) hasHookOf(other *Packed) bool {
	return slices.Equal(p.Change, other.Change) &&
		p.Files == other.Files &&
		slices.Equal(p.Setup, other.Setup) &&
		maps.Equal(p.Env, other.Env)
}

// runsWantedCommand reports whether a machine last started the wanted command. Unlike hasWanted, it ignores the number of the
// release.
func (v *View) runsWantedCommand(m *machine.Machine) bool {
	return v.startedWith(m).RunDigest == v.Own.RunDigest
}

// hasNewHook reports whether a machine has the wanted change command, with the wanted command or ahead of it.
func (v *View) hasNewHook(m *machine.Machine) bool {
	return v.runsWantedCommand(m) && !v.lacksProgram(m) || v.hasHookAhead(m)
}

// letsHookGoAhead reports whether machines may get the new change command before their restart, because that waits for the
// deploy of a needed group. It is false with ChangeInTurn, which promises that no change command runs beside an older
// command.
func (v *View) letsHookGoAhead() bool {
	return !v.ChangeInTurn && v.ChangingNeed != "" && !v.Program.Failed
}

// hasHookAhead reports whether a machine that could hold the new change command back has it beside its old command.
func (v *View) hasHookAhead(m *machine.Machine) bool {
	couldHold := !v.ChangeInTurn && m.Report.TakesOptions && !m.RunsBoot()
	letsHookCount := couldHold && !v.lacksProgram(m) && !m.Report.HoldsNewChange
	return letsHookCount && !v.runsWantedCommand(m)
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

// worksWithOldHook reports whether a machine other than the canary works with the old change command, so that the trial
// protects it. The trial cannot protect one that takes the new change command as soon as it has fetched the program, because
// its script is of an early release, or because it runs the command of its boot.
func (v *View) worksWithOldHook(m *machine.Machine) bool {
	hasOldHook := v.lacksProgram(m) || m.Report.HoldsNewChange && !v.hasNewHook(m)
	takesPart := v.Rolls(m) && m.Report.TakesPrograms
	works := takesPart && m.Report.Served && !v.IsSick(m)
	return works && hasOldHook && m.Attempt() != v.hookTrial.canary
}

// judgeHook advances the trial. It returns what the deploy waits for, if anything.
func (v *View) judgeHook() (holdUp wait.Cause) {
	// Only a passed trial keeps its stage. Any other is reset first, because triesHook goes by the stage.
	t := &v.hookTrial
	if t.digest != v.Own.Digest || t.stage != hookPassed {
		*t = hookTrial{digest: v.Own.Digest, canary: t.canary}
	}
	if !v.triesHook() || slices.ContainsFunc(v.Machines, v.MayYetReport) {
		return wait.Cause{}
	}
	canary := v.chooseHookCanary() // It prefers the last canary, so that is cleared only afterwards.
	t.canary = 0
	if canary != nil {
		t.canary = canary.Attempt()
	}
	switch {
	case !slices.ContainsFunc(v.Machines, v.worksWithOldHook):
		t.stage = hookUnneeded
		return wait.Cause{}
	case canary == nil:
		return wait.Cause{}
	}
	t.stage = v.stageOfHook(canary)
	if t.stage == hookPassed || !canary.Passes(v.Now) {
		return wait.Cause{}
	}
	return Because(wait.Command, fmt.Sprintf("its change command has yet to succeed on %s", canary.Key.Node))
}

// These rank the machines as the canary of a change command. The highest wins.
const (
	candidateUnfit          = iota
	candidateReports        // it does not pass its check, but the program may bring the health check that it lacks
	candidatePasses         // it passes its check
	candidateWasCanary      // it may be fetching the program, or have the last command that has failed
	candidateHookAhead      // it has the new hook beside its old command
	candidateHasHook        // it has the new hook with the wanted command
	candidatePassesWithHook // it also passes its check
	candidatePassesAsCanary // it is also the canary already
)

// chooseHookCanary returns the machine that is to try the new change command. It chooses no second machine while one has that
// command, because the command may be what has brought that one down.
//
// It returns nil if no machine is fit. That is so until the first machine has restarted, if the program has a new command too
// and its hook cannot go ahead.
func (v *View) chooseHookCanary() (best *machine.Machine) {
	rank := func(m *machine.Machine) int {
		isCanary := m.Attempt() == v.hookTrial.canary || strings.HasSuffix(m.Report.Have, v.hookMark(newHook))
		switch {
		case !v.Rolls(m) || !m.Report.TakesPrograms:
			return candidateUnfit
		case v.hasHookAhead(m):
			return candidateHookAhead
		case !v.runsWantedCommand(m) && !v.letsHookGoAhead():
			return candidateUnfit
		case v.hasNewHook(m) && m.Passes(v.Now) && isCanary:
			return candidatePassesAsCanary
		case v.hasNewHook(m) && m.Passes(v.Now):
			return candidatePassesWithHook
		case v.hasNewHook(m):
			return candidateHasHook
		case isCanary && m.Reports(v.Now):
			return candidateWasCanary
		case m.Passes(v.Now):
			return candidatePasses
		case m.Reports(v.Now):
			return candidateReports
		}
		return candidateUnfit
	}
	highest := candidateUnfit
	for _, m := range v.Machines {
		if r := rank(m); r > highest {
			best, highest = m, r
		}
	}
	return best
}

// stageOfHook works the stage of the trial out from the reports. The trial is pending while a needed group is down, because
// no change command may be able to succeed then.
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

	// The new change command keeps failing on the canary, so find out how the old one fares on the others.
	failing, undecided := 0, 0
	for _, m := range v.Machines {
		switch {
		case !v.worksWithOldHook(m), !m.Reports(v.Now), !m.RunsCommand():
			// It shows nothing about the old change command.
		case !m.Changes, strings.HasSuffix(m.Report.Applied, v.hookMark(oldHook)):
			// It has no old change command, or that has succeeded, so the new one is worse.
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
	hookMarkStart = "."
	newHook       = "new"
	oldHook       = "old"
	hookAhead     = "ahead" // the new one, beside the old command
)

// hookMark returns the mark for newHook, oldHook or hookAhead in the trial of the wanted program.
func (v *View) hookMark(which string) string { return hookMarkStart + which + v.Own.Digest }

// trialMark returns the mark under which the canary gets its list. A hook that has gone ahead has its own mark, because the
// machine may go back to the old hook, whose success must not count.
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
	r := &m.Report
	stage := v.hookStage()
	isTrying := stage >= hookRuns && v.triesHook()
	isComparing := isTrying && stage >= hookCompared
	switch {
	case isTrying && m.Attempt() == v.hookTrial.canary && v.hasNewHook(m):
		return v.List.Version + v.trialMark(m)
	case isComparing && m.Changes && v.worksWithOldHook(m):
		return v.List.Version + v.hookMark(oldHook)
	case r.HoldsNewChange && strings.Contains(r.Have, hookMarkStart+hookAhead):
		// It has gone back to the old hook. It loses its mark, so that it can be tried again.
	case m.Changes && r.Applied == r.Have && withoutHookMark(r.Have) == v.List.Version:
		return r.Have
	}
	return v.List.Version
}

// withholdsHook reports whether a machine must not fetch the wanted program yet, because its command is unchanged and the new
// hook would count at once. With another command, the script itself keeps the old hook until the restart.
func (v *View) withholdsHook(m *machine.Machine) bool {
	isInTrial := v.triesHook() && v.Rolls(m)
	if !isInTrial || !v.runsWantedCommand(m) || !v.lacksProgram(m) {
		return false
	}
	return !v.isHookCanary(m) && !v.mayRestartNow(m)
}

// hasUntriedHook reports whether a machine has the wanted command with a change command that is still on trial. It must not
// count as steady yet, so that no further machine restarts.
func (v *View) hasUntriedHook(m *machine.Machine) bool {
	return v.triesHook() && v.hasNewHook(m) && !v.hasHookAhead(m)
}

// failsNewHook reports whether a machine is the canary of a change command that has failed its trial.
func (v *View) failsNewHook(m *machine.Machine) bool {
	return v.hookStage() == hookFailed && m.Attempt() == v.hookTrial.canary
}
