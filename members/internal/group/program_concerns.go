// This file says how far the change of a program is, and what is wrong with it (M9, M20).

package group

import (
	"cmp"
	"fmt"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/membership"
	"github.com/swactor/provisioning/internal/reasons"
	"github.com/swactor/provisioning/members/internal/clock"
	"github.com/swactor/provisioning/members/internal/machine"
	"github.com/swactor/provisioning/members/internal/permit"
)

// maxFailedTransfers is how many fetches or deliveries in a row may fail before a person is called. The machine goes on trying.
const maxFailedTransfers = 3

// ProgramConcerns names only the first machine with a trouble, because a bad program gives them all the same.
// progress says how far a change is, or is empty.
func (v *View) ProgramConcerns(progress string) (all []Concern) {
	if v.Own == nil && !v.HasTrial() {
		return nil
	}
	if v.HasUnknownProgram() {
		return []Concern{WaitFor(fmt.Sprintf("A machine of %s has run the program %s, which the store does not know, as after a restore. "+
			"It may have migrated the data, so no machine gets another program. Make sure that yours is the latest, and confirm it with \"reload %[1]s\"",
			v.ID, v.Program.Unknown[0]), true).Because(reasons.UnknownProgram)}
	}
	var trouble setback
	for _, m := range v.Machines {
		if s := v.programTroubleOf(m); s.needsPerson {
			trouble = s
			break
		} else if trouble.why == "" {
			trouble = s
		}
	}
	if lost := v.Program.Losses; permit.HasLostTooMany(lost) && !trouble.needsPerson && !v.AwaitsProgram() {
		trouble = setback{fmt.Sprintf("The program %s of %s may bring its machines down: %d were lost before it was steady on any. %s. "+
			"If those were accidents, go on with \"retry %[2]s\"", v.releaseOf(v.Own), v.ID, lost.All, v.wayBack(string(v.ID))), true, reasons.CanariesLost}
	}
	if v.Program.Failed && !trouble.needsPerson && !v.AwaitsProgram() {
		trouble = setback{fmt.Sprintf("The program %s of %s has failed on a machine. %s, or try again with \"restart %[2]s\"",
			v.releaseOf(v.Own), v.ID, v.wayBack(string(v.ID))), true, v.reasonOfFailure()}
	}
	if trouble.why != "" {
		all = append(all, WaitFor(trouble.why, trouble.needsPerson).Because(trouble.reason))
	}
	if progress != "" {
		c := Concern{Text: progress + v.describeDeadline()}
		if v.holdUp != "" && v.Now.Since(v.lastChangeAt()) > v.SteadyAfter()+machine.ReportLife {
			c.Wait = progress
		}
		all = append(all, c)
	}
	return all
}

// describeDeadline returns a further sentence about a machine that keeps failing with the wanted release, or "".
func (v *View) describeDeadline() string {
	for _, m := range v.Machines {
		t := v.Program.Timers[m.Index]
		if fails := !t.IsOld && t.Failing >= SteadyTime && !m.Passes(v.Now); fails && !v.Program.Failed {
			minutes := (v.Tolerance - t.Failing + time.Minute - 1) / time.Minute
			return fmt.Sprintf(". The deploy fails if %s goes on failing its health check for %d min", m.Key.Node, minutes)
		}
	}
	return ""
}

// deliveryConcerns is for a group that goes altogether, and may be held by its outputs.
func (v *View) deliveryConcerns() []Concern {
	for _, m := range v.Machines {
		if s := v.programTroubleOf(m); m.Report.Delivers() && s.needsPerson {
			return []Concern{WaitFor(s.why, true).Because(s.reason)}
		}
	}
	return nil
}

func (v *View) lastChangeAt() (last clock.Instant) {
	for _, m := range v.Machines {
		last = max(last, m.Program.Track().ChangedAt)
	}
	return last
}

// setback is what is wrong with the program of a machine. Its zero value is nothing.
type setback struct {
	why         string
	needsPerson bool
	reason      reasons.Reason
}

func (v *View) programTroubleOf(m *machine.Machine) setback {
	name := m.Key.Node
	switch failures := max(m.Report.FailedTransfers, m.Conduct.CutDeliveries()); {
	case v.keepsRebooting(m) && !v.AwaitsProgram(): // it is silent for most of the time
		return setback{v.describeFailure(m), true, reasons.ProgramFails}
	case !m.Reports(v.Now), v.AwaitsProgram():
	case failures > 0 && m.Report.Delivers():
		return setback{fmt.Sprintf("%s cannot deliver its outputs (%s). It stays billed, and tries again. Mend the cause, or give them up with a forced drain, after which an unfinished task runs that part again",
			name, cmp.Or(m.Report.Transfer, "the connection breaks off")), failures >= maxFailedTransfers, reasons.UploadFails}
	case failures > 0:
		return setback{fmt.Sprintf("%s cannot fetch its program (%s), and tries again", name, m.Report.Transfer), failures >= maxFailedTransfers, reasons.FetchFails}
	case v.needsReboot(m):
		return setback{fmt.Sprintf("%s has the script of an earlier release, so it goes on with its old program. "+
			"Reboot that machine once while the service runs, which keeps its disk", name), true, reasons.NeedsReboot}
	case m.Program.Track().OldCheck.HasRun(machine.ReportLife, v.Now):
		return setback{fmt.Sprintf("The new health check of %s has not passed on %s, so the old one still counts there. Its errors are in the log of that machine",
			v.ID, name), m.Program.Track().OldCheck.HasRun(SickTime, v.Now), reasons.ProgramFails}
	case v.needsCorrection(m) && v.onlyLacksMajority(m):
		return setback{fmt.Sprintf("The program of %s cannot show on %s whether it works, because no majority passes its health check. "+
			"If the database is down, use \"restart -together %[1]s\". Otherwise correct the check", v.ID, name), true, reasons.DeployLacksMajority}
	case v.needsCorrection(m):
		return setback{v.describeFailure(m), true, v.reasonOfFailure()}
	}
	return setback{}
}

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

func (v *View) needsCorrection(m *machine.Machine) bool {
	return v.HasFailed(m) && !v.AwaitsCorrection(m)
}

// onlyLacksMajority reports whether a member runs a program that has been good, and may fail because the others still lack it.
func (v *View) onlyLacksMajority(m *machine.Machine) bool {
	runs := m.RunsCommand() && m.Program.Track().Crashes == 0
	return runs && v.Own != nil && v.Kind.IsInOutage() && v.isRollback()
}

func (v *View) reasonOfFailure() reasons.Reason {
	if v.Program.OnlyRestarted && !v.NeedIsTried {
		return reasons.RestartFails
	}
	return reasons.ProgramFails
}

// wayBack says what to do about a program that fails. Only a reload that names a group reads its files again.
func (v *View) wayBack(slotOrGroup string) string {
	if v.reasonOfFailure() == reasons.RestartFails {
		return fmt.Sprintf(`The command "logs %s" shows why. It was only restarted, so a secret may be wrong. Correct that, then use "restart %s"`, slotOrGroup, v.ID)
	}
	reload := fmt.Sprintf(`"reload %s"`, v.ID)
	if v.NeedIsTried {
		reload = `"reload GROUP" for the group that you have edited`
	}
	return fmt.Sprintf(`The command "logs %s" shows why. Correct or undo the edit, then use %s`, slotOrGroup, reload)
}

func (v *View) describeFailure(m *machine.Machine) string {
	fault := fmt.Sprintf("%s has passed no health check for %v", m.Key.Node, v.patienceWith(m))
	if v.hasDeadline(m) && !m.Program.Track().Unwell.HasRun(v.Tolerance-machine.ReportLife, v.Now) {
		fault = fmt.Sprintf("%s has failed its health check for %v in all, without becoming steady", m.Key.Node, v.Tolerance)
	}
	if m.Program.Track().Crashes >= machine.MaxExits {
		fault = fmt.Sprintf("the command or the setup of %s keeps exiting, last with %s", m.Key.Node, machine.DescribeStatus(m.Report.Status))
	} else if m.Report.SetsUp {
		fault = fmt.Sprintf("the setup of %s has not finished within its bootTimeout", m.Key.Node)
	}
	if v.keepsRebooting(m) {
		fault = fmt.Sprintf("%s keeps rebooting", m.Key.Node)
	}
	text := fmt.Sprintf("The program of %s does not work: %s", v.ID, fault)
	if v.NeedIsTried {
		text = fmt.Sprintf("The program of %s does not work since a group that it needs has changed: %s", v.ID, fault)
	}
	text += ". " + v.wayBack(string(m.Key.Node)) + ". No machine is replaced for that, so drain this one if it is at fault"
	if v.lags && !v.Program.OnlyRestarted {
		text += fmt.Sprintf(". If the old and the new program cannot work side by side, use \"restart -together %s\"", v.ID)
	}
	return text
}

// HasProgramToShow reports whether the group has machines, and a program that is stored.
func (v *View) HasProgramToShow() bool {
	return v.Own != nil && len(v.Machines) > 0 && !v.AwaitsProgram()
}

// DescribeRollout returns "" unless a change is under way.
func (v *View) DescribeRollout() string {
	switch {
	case !v.HasProgramToShow():
	case v.IsChanging() && v.changesInPlace():
		o := v.OutlineProgram()
		text := fmt.Sprintf("The program %s of %s is on %d of %d machines", o.Wanted, v.ID, o.Have, o.Of)
		if v.holdUp != "" {
			return text + ": " + v.holdUp
		}
		for _, m := range v.Machines {
			if !m.Footing.Fits {
				return text + ": machines with another image or boot keep their command until they are replaced"
			}
		}
		return text + ", and has yet to be steady on all"
	}
	return ""
}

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
