// This file says how far the change of a program is, and what is wrong with it (M9, M20).
//
// A program that fails replaces no machine and is not rolled back, so a person has to learn of it, and of what to do.
// programTroubleOf finds what is wrong on one machine, and ProgramConcerns chooses what to report for the group.
// DescribeRollout and OutlineProgram give the progress, as a sentence and as data.

package group

import (
	"cmp"
	"fmt"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/conditions/wording"
	"github.com/swactor/provisioning/internal/core/wait"
	"github.com/swactor/provisioning/internal/supervise/membership"
	"github.com/swactor/provisioning/members/internal/clock"
	"github.com/swactor/provisioning/members/internal/machine"
	"github.com/swactor/provisioning/members/internal/permit"
)

// maxFailedTransfers is how many fetches or deliveries in a row may fail before a person is called. The machine goes on trying.
const maxFailedTransfers = 3

// ProgramConcerns returns at most one concern about what is wrong with the program, followed by one with progress, which says
// how far a change is. progress may be empty.
//
// It names only one machine, because a bad program gives them all the same trouble. It prefers the first that needs a person,
// but passes over one that the operator has drained already, whose turn to leave may have to wait until the next one is
// drained too.
func (v *View) ProgramConcerns(progress string) (all []Concern) {
	if v.Own == nil && !v.HasTrial() {
		return v.deliveryConcerns()
	}
	if v.HasUnknownProgram() {
		return []Concern{CallFor(condition.UnknownProgram, fmt.Sprintf("A machine of %s has run the program %s, which the store does not know, as after a restore. "+
			"It may have migrated the data, so no machine gets another program. Make sure that yours is the latest, and confirm it with %s",
			v.ID, v.Program.Unknown[0], v.do(wording.ConfirmProgram)))}
	}
	var trouble Concern
	for _, m := range v.Machines {
		s := v.programTroubleOf(m)
		if s.NeedsPerson && !m.Leave.Requested {
			trouble = s
			break
		}
		if trouble.Text == "" || s.NeedsPerson && !trouble.NeedsPerson {
			trouble = s
		}
	}
	if lost := v.Program.Losses; permit.HasLostTooMany(lost) && !trouble.NeedsPerson && !v.AwaitsProgram() {
		trouble = CallFor(condition.CanariesLost, fmt.Sprintf("The program %s of %s may bring its machines down: %d of them were lost before any had stayed healthy with it. %s. "+
			"If the losses had another cause, go on with %s", v.releaseOf(v.Own), v.ID, lost.All, v.wayBack(string(v.ID)), v.do(wording.Retry)))
	}
	if v.Program.Failed && !trouble.NeedsPerson && !v.AwaitsProgram() {
		trouble = CallFor(v.reasonOfFailure(), fmt.Sprintf("The program %s of %s has failed on a machine. %s, or try again with %s",
			v.releaseOf(v.Own), v.ID, v.wayBack(string(v.ID)), v.do(wording.Restart)))
	}
	if trouble.Text != "" {
		all = append(all, trouble)
	}
	if progress != "" {
		c := Concern{Text: progress + v.describeDeadline(), Detail: progress, Wait: v.reasonOfProgress()}
		if v.holdUp.Reason != nil && v.Now.Since(v.lastChangeAt()) > v.SteadyAfter()+machine.ReportLife {
			c.Complaint = progress
		}
		all = append(all, c)
	}
	return all
}

// reasonOfProgress returns what a change of the program waits for. A machine that has the turn has a wait of its own.
func (v *View) reasonOfProgress() *wait.Reason {
	if v.IsFinite && v.ChangingNeed != "" {
		return wait.NeededGroup
	}
	return cmp.Or(v.holdUp.Reason, wait.OtherMembers)
}

// describeDeadline returns a further sentence about a machine that keeps failing with the wanted release, or "".
func (v *View) describeDeadline() string {
	for _, m := range v.Machines {
		t := v.Program.Timers[m.Index]
		fails := !t.IsOld && t.Failing >= SteadyTime && !m.Passes(v.Now)
		if fails && !v.Program.Failed {
			minutes := (v.Tolerance - t.Failing + time.Minute - 1) / time.Minute // rounded up
			return fmt.Sprintf(". The deploy fails if %s goes on failing its health check for %d min", m.Key.Node, minutes)
		}
	}
	return ""
}

// deliveryConcerns returns a concern about the first machine that needs a person while it delivers its outputs. It is for a
// group that has no program or goes altogether, and may be held by those outputs.
func (v *View) deliveryConcerns() []Concern {
	for _, m := range v.Machines {
		if s := v.programTroubleOf(m); m.Report.Delivers() && s.NeedsPerson {
			return []Concern{s}
		}
	}
	return nil
}

// lastChangeAt returns when any machine last got another release or health check.
func (v *View) lastChangeAt() (last clock.Instant) {
	for _, m := range v.Machines {
		last = max(last, m.Program.Track().ChangedAt)
	}
	return last
}

// setback returns a concern that waits for r at first, and calls a person once it has lasted.
func setback(text string, r *wait.Reason, hasLasted bool, reason condition.Reason) Concern {
	if hasLasted {
		return CallFor(reason, text)
	}
	return WaitFor(r, text)
}

// programTroubleOf returns what is wrong with the program of a machine, or the zero Concern. If several things are, the first case wins.
func (v *View) programTroubleOf(m *machine.Machine) Concern {
	name := m.Key.Node
	failures := max(m.Report.FailedTransfers, m.Tries.CutDeliveries())
	switch {
	case v.keepsRebooting(m) && !v.AwaitsProgram():
		// This comes before the next case, because such a machine is silent for most of the time.
		return CallFor(condition.ProgramFails, v.describeFailure(m))
	case !m.Reports(v.Now), v.AwaitsProgram():
		// Its last report is out of date, or another program is about to be stored.
	case failures > 0 && m.Report.Delivers():
		return setback(fmt.Sprintf("%s cannot deliver its outputs (%s). The machine stays billed and keeps trying. "+
			"Fix the cause, or discard the outputs with a forced drain. If the task has not finished, it then repeats the work of that machine",
			name, cmp.Or(m.Report.Transfer, "the connection breaks off")), wait.Outputs, failures >= maxFailedTransfers, condition.UploadFails)
	case failures > 0:
		return setback(fmt.Sprintf("%s cannot fetch its program (%s), and tries again", name, m.Report.Transfer), wait.Fetch, failures >= maxFailedTransfers, condition.FetchFails)
	case v.needsReboot(m):
		return CallFor(condition.NeedsReboot, fmt.Sprintf("%s has the script of an earlier release, which cannot install a new program, so it still runs the old one. "+
			"Reboot that machine once while the service runs, which keeps its disk", name))
	case m.Program.Track().OldCheck.HasRun(machine.ReportLife, v.Now):
		return setback(fmt.Sprintf("The new health check of %s has not passed on %s, so the old one still counts there. Its errors are in the log of that machine",
			v.ID, name), wait.Command, m.Program.Track().OldCheck.HasRun(SickTime, v.Now), condition.ProgramFails)
	case v.needsCorrection(m) && v.onlyLacksMajority(m):
		return CallFor(condition.DeployLacksMajority, fmt.Sprintf("It is unclear whether the program of %s works on %s, because no majority passes its health check. "+
			"If the database is down, use %s. Otherwise correct the check", v.ID, name, v.do(wording.RestartTogether)))
	case v.needsCorrection(m):
		return CallFor(v.reasonOfFailure(), v.describeFailure(m))
	}
	return Concern{}
}

// needsReboot reports whether a machine should get the wanted program, but has a script that is too old to install it.
func (v *View) needsReboot(m *machine.Machine) bool {
	if v.Own == nil || v.IsFinite || m.Report.TakesPrograms {
		return false
	}
	return v.Rolls(m) && (!m.Footing.BootIs || v.Kind.IsBehind(m))
}

// AwaitsCorrection reports whether another program is on its way to a machine, or to a group that it needs.
func (v *View) AwaitsCorrection(m *machine.Machine) bool {
	return v.ChangingNeed != "" || v.Own != nil && v.Kind.IsBehind(m)
}

// needsCorrection reports whether the program has failed on a machine, and no other program is on its way.
func (v *View) needsCorrection(m *machine.Machine) bool {
	return v.HasFailed(m) && !v.AwaitsCorrection(m)
}

// onlyLacksMajority reports whether a member runs a program that has been good, and may fail because the others still lack it.
func (v *View) onlyLacksMajority(m *machine.Machine) bool {
	runs := m.RunsCommand() && m.Program.Track().Crashes == 0
	return runs && v.Own != nil && v.Kind.IsInOutage() && v.isRollback()
}

// reasonOfFailure returns RestartFails if the program was only restarted and no needed group is on trial, and ProgramFails
// otherwise.
func (v *View) reasonOfFailure() condition.Reason {
	if v.Program.OnlyRestarted && !v.NeedIsTried {
		return condition.RestartFails
	}
	return condition.ProgramFails
}

// wayBack says what to do about a program that fails. Only a reload that names a group reads its files again.
func (v *View) wayBack(slotOrGroup string) string {
	if v.reasonOfFailure() == condition.RestartFails {
		return fmt.Sprintf("%s shows why. The program was restarted but not changed, so a secret may be wrong. Correct that, then use %s",
			v.Reader.Logs(slotOrGroup), v.do(wording.Restart))
	}
	apply := v.do(wording.Apply)
	if v.NeedIsTried {
		apply = v.Reader.ApplyToEditedGroup()
	}
	return fmt.Sprintf("%s shows why. Correct or undo the edit, then use %s", v.Reader.Logs(slotOrGroup), apply)
}

// describeFailure says how the program fails on a machine, and what a person can do about it.
func (v *View) describeFailure(m *machine.Machine) string {
	// Of the faults that apply, the last one is named.
	fault := fmt.Sprintf("%s has passed no health check for %v", m.Key.Node, v.patienceWith(m))
	if v.hasDeadline(m) && !m.Program.Track().Unwell.HasRun(v.Tolerance-machine.ReportLife, v.Now) {
		fault = fmt.Sprintf("%s has failed its health check for %v in all, and has never stayed healthy for long enough", m.Key.Node, v.Tolerance)
	}
	if m.Program.Track().Crashes >= machine.MaxExits {
		fault = fmt.Sprintf("the command or the setup of %s keeps exiting, last with %s", m.Key.Node, machine.DescribeStatus(m.Report.Status))
	} else if m.Report.SetsUp {
		fault = fmt.Sprintf("the setup of %s has not finished within its %s", m.Key.Node, v.Reader.Name(wording.BootTimeout))
	}
	if v.keepsRebooting(m) {
		fault = fmt.Sprintf("%s keeps rebooting", m.Key.Node)
	}
	if v.failsNewHook(m) {
		fault = fmt.Sprintf("its new change command keeps failing on %s, and the other machines keep the old one", m.Key.Node)
	}
	text := fmt.Sprintf("The program of %s does not work: %s", v.ID, fault)
	deploysChange := v.Program.Rolling && !v.Program.OnlyRestarted
	hasOwnChange := deploysChange && v.Own != nil && v.hasWanted(m)
	switch {
	case v.NeedIsTried && hasOwnChange:
		text += ". That program has just been changed, and a group that it needs has changed recently too"
	case v.NeedIsTried:
		text = fmt.Sprintf("The program of %s does not work since a group that it needs has changed: %s", v.ID, fault)
	}
	text += ". " + v.wayBack(string(m.Key.Node)) + ". Machines are not replaced when a program fails, so drain this one if it is at fault"
	if v.lags && !v.Program.OnlyRestarted {
		text += ". If the old and the new program cannot work side by side, use " + v.do(wording.RestartTogether)
	}
	return text
}

// HasProgramToShow reports whether the group has machines, and a program that is stored.
func (v *View) HasProgramToShow() bool {
	return v.Own != nil && len(v.Machines) > 0 && !v.AwaitsProgram()
}

// DescribeRollout says how many machines have the wanted program, and what the deploy waits for. It returns "" unless a
// change in place is under way.
func (v *View) DescribeRollout() string {
	if !v.HasProgramToShow() || !v.IsChanging() || !v.changesInPlace() {
		return ""
	}
	o := v.OutlineProgram()
	text := fmt.Sprintf("The program %s of %s is on %d of %d machines", o.Wanted, v.ID, o.Have, o.Of)
	if v.holdUp.Reason != nil {
		return text + ": " + v.holdUp.Detail
	}
	for _, m := range v.Machines {
		if !m.Footing.Fits {
			return text + ": machines with another image or boot keep their command until they are replaced"
		}
	}
	return text + ", and the deploy ends once all of them have stayed healthy with it"
}

// OutlineProgram returns the state of the deploy as data for a status, or nil if the group has no program.
func (v *View) OutlineProgram() *membership.Rollout {
	if v.Own == nil {
		return nil
	}
	o := &membership.Rollout{Wanted: v.releaseOf(v.Own).String(), Of: len(v.Machines), Failed: v.Program.Failed}
	if at := v.Program.DeployedAt; at > 0 && !v.AwaitsProgram() {
		o.DeployedAt = time.Unix(at, 0)
	}
	o.Pending = v.IsChanging() && len(v.platforms) > 0
	if len(v.Machines) <= membership.MaxNamed {
		o.Runs = make(map[provisioning.LogicalNodeID]string)
	}
	for _, m := range v.Machines {
		if v.hasWanted(m) {
			o.Have++
		}
		if len(o.FailsOn) < membership.MaxNamed && v.needsCorrection(m) {
			o.FailsOn = append(o.FailsOn, m.Key.Node)
		}
		if o.Runs != nil && !m.IsNew() {
			o.Runs[m.Key.Node] = cmp.Or(v.startedWith(m).String(), "boot")
		}
	}
	return o
}
