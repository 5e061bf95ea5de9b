// This file says how far the change of a program is, and what is wrong with it (M9, M20).

package members

import (
	"cmp"
	"fmt"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/membership"
)

// maxFailedTransfers is how many fetches or deliveries in a row may fail before a person is called. The machine goes on trying.
const maxFailedTransfers = 3

// programConcerns names only the first machine with a trouble, because a bad program gives them all the same.
func (v *view) programConcerns() (all []concern) {
	if v.own == nil && !v.hasTrial() {
		return nil
	}
	if v.hasUnknownProgram() {
		return []concern{waitFor(fmt.Sprintf("A machine of %s has run the program %s, which the store does not know, as after a restore. "+
			"It may have migrated the data, so no machine gets another program. Make sure that yours is the latest, and confirm it with \"reload %[1]s\"",
			v.ID, v.program.Unknown[0]), true)}
	}
	var trouble stay
	for _, m := range v.machines {
		if s := v.programTroubleOf(m); s.needsPerson {
			trouble = s
			break
		} else if trouble.why == "" {
			trouble = s
		}
	}
	if v.program.Failed && !trouble.needsPerson && !v.awaitsProgram() {
		trouble = stay{fmt.Sprintf("The program %s of %s has failed on a machine. Correct it, take the change back, or try again with \"restart %[2]s\"",
			v.releaseOf(v.own), v.ID), true}
	}
	if trouble.why != "" {
		all = append(all, waitFor(trouble.why, trouble.needsPerson))
	}
	if text := v.describeRollout(); text != "" {
		c := concern{Concern: Concern{Text: text}}
		if v.holdUp != "" && v.now.since(v.lastChangeAt()) > v.steadyAfter()+reportLife {
			c.wait = text
		}
		all = append(all, c)
	}
	return all
}

// deliveryConcerns is for a group that goes altogether, and may be held by its outputs.
func (v *view) deliveryConcerns() []concern {
	for _, m := range v.machines {
		if s := v.programTroubleOf(m); m.delivers() && s.needsPerson {
			return []concern{waitFor(s.why, true)}
		}
	}
	return nil
}

func (v *view) lastChangeAt() (last instant) {
	for _, m := range v.machines {
		last = max(last, m.changedAt)
	}
	return last
}

func (v *view) programTroubleOf(m *machine) stay {
	name := m.Key.Node
	switch failures := max(m.failedTransfers, m.cutDeliveries); {
	case !m.reports(v.now), v.awaitsProgram():
	case failures > 0 && m.delivers():
		return stay{fmt.Sprintf("%s cannot deliver its outputs (%s). It stays billed, and tries again. Mend the cause, or give them up with a forced drain, after which an unfinished task runs that part again",
			name, cmp.Or(m.transfer, "the connection breaks off")), failures >= maxFailedTransfers}
	case failures > 0:
		return stay{fmt.Sprintf("%s cannot fetch its program (%s), and tries again", name, m.transfer), failures >= maxFailedTransfers}
	case v.needsReboot(m):
		return stay{fmt.Sprintf("%s has the script of an earlier release, so it goes on with its old program. "+
			"Reboot that machine once while the service runs, which keeps its disk", name), true}
	case m.oldCheck.hasRun(reportLife, v.now):
		return stay{fmt.Sprintf("The new health check of %s has not passed on %s, so the old one still counts there. Its errors are in the log of that machine",
			v.ID, name), m.oldCheck.hasRun(sickTime, v.now)}
	case v.hasFailed(m) && !v.awaitsCorrection(m):
		return stay{v.describeFailure(m), true}
	}
	return stay{}
}

func (v *view) needsReboot(m *machine) bool {
	if v.own == nil || v.Task != nil || m.takesPrograms {
		return false
	}
	return v.rolls(m) && (!m.bootIs || v.isBehind(m))
}

// awaitsCorrection reports whether another program is on its way to a machine, or to a group that it needs.
func (v *view) awaitsCorrection(m *machine) bool {
	return v.changingNeed != "" || v.own != nil && v.isBehind(m)
}

func (v *view) describeFailure(m *machine) string {
	fault := fmt.Sprintf("%s has passed no health check for %v", m.Key.Node, v.patienceWith(m))
	if m.crashes >= maxExits {
		fault = fmt.Sprintf("the command or the setup of %s keeps exiting, last with %s", m.Key.Node, describeStatus(m.status))
	}
	text := fmt.Sprintf("The program of %s does not work: %s", v.ID, fault)
	if v.needIsTried {
		text = fmt.Sprintf("The program of %s does not work since a group that it needs has changed: %s", v.ID, fault)
	}
	text += ". No machine is replaced for that. Look at its log and correct the program, or drain that machine if it is at fault"
	if v.lags {
		text += fmt.Sprintf(". If the old and the new program cannot work side by side, use \"restart -together %s\"", v.ID)
	}
	return text
}

// describeRollout returns "" unless a change is under way.
func (v *view) describeRollout() string {
	switch {
	case v.own == nil, len(v.machines) == 0, v.awaitsProgram():
	case v.Task != nil && v.runsTask() && v.awaitsNeededProgram:
		return fmt.Sprintf("The task %s waits, because %s", v.ID, v.changingNeed)
	case v.isChanging() && v.changesInPlace():
		o := v.outlineProgram()
		text := fmt.Sprintf("The program %s of %s is on %d of %d machines", o.Wanted, v.ID, o.Have, o.Of)
		if v.holdUp != "" {
			return text + ": " + v.holdUp
		}
		for _, m := range v.machines {
			if !m.fits {
				return text + ": machines with another image or boot keep their command until they are replaced"
			}
		}
		return text + ", and has yet to be steady on all"
	}
	return ""
}

// restartsAsPlanned reports whether a change explains each member that is down, as in a quorum of one. If that change
// fails, it has a concern of its own.
func (v *view) restartsAsPlanned() bool {
	if !v.isChanging() || v.hasUnknownProgram() || v.outage.hasRun(v.tolerance, v.now) {
		return false
	}
	for _, m := range v.machines {
		if !m.reports(v.now) && m.hasServed() && !v.mayYetReport(m) {
			return false
		}
	}
	return true
}

func (v *view) outlineProgram() *membership.Rollout {
	if v.own == nil {
		return nil
	}
	o := &membership.Rollout{Wanted: v.releaseOf(v.own).String(), Of: len(v.machines), Failed: v.program.Failed}
	o.Pending = v.isChanging() && len(v.platforms) > 0
	if len(v.machines) <= membership.MaxNamed {
		o.Runs = make(map[provisioning.LogicalNodeID]string)
	}
	for _, m := range v.machines {
		if v.hasWanted(m) {
			o.Have++
		}
		if o.Runs != nil && !m.isNew() {
			o.Runs[m.Key.Node] = cmp.Or(v.startedWith(m).String(), "boot")
		}
	}
	return o
}
