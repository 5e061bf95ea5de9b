// This file decides when the loop runs the change command and the leave command, and when it fetches a program.

package scriptmodel

type hookVariables struct {
	changerRuns bool
	changing    string // the last version of the list that the change command was to apply

	leaverRuns bool
	overtaken  bool // the turn in which the leave command was started has ended
}

// runsCommand is false during a setup.
func (l *Loop) runsCommand() bool { return l.Running && !l.SetsUp }

// BeginChange reports whether the change command starts now. After a failure, it waits for the next interval.
func (l *Loop) BeginChange() bool {
	switch {
	case !l.HasChange, l.Applied == l.Have:
		l.Applied = l.Have
		l.ForgetChangeFailures()
	case l.runsCommand() && !l.changerRuns && (l.Due || l.changing != l.Have):
		l.changerRuns, l.changing = true, l.Have
		return true
	}
	return false
}

// FinishChange takes the result of the change command.
func (l *Loop) FinishChange(succeeded bool, output string) {
	l.changerRuns = false
	if !succeeded {
		l.FailChange(output)
		return
	}
	l.Applied = l.changing
	l.ForgetChangeFailures()
}

// HasTurn reports whether the member is to hand its data over.
func (l *Loop) HasTurn() bool { return l.Told.Has("swactor_leave") }

// BeginHandover reports whether the leave command starts now. After a failure, it waits for the next interval.
func (l *Loop) BeginHandover() bool {
	switch {
	case !l.HasTurn():
		l.overtaken = true
		if l.Handover == HandoverDone {
			l.Handover = HandoverIdle
		}
	case !l.runsCommand(), l.leaverRuns, l.Handover == HandoverDone:
	case l.Due || l.Handover != HandoverFailed:
		l.leaverRuns, l.overtaken = true, false
		if l.Handover != HandoverFailed {
			l.Handover = HandoverRunning
		}
		return true
	}
	return false
}

// FinishHandover takes the result of the leave command. A success counts only in the turn in which the command was started,
// because the member may get new data between two turns.
func (l *Loop) FinishHandover(succeeded bool) {
	switch l.leaverRuns = false; {
	case !succeeded:
		l.Handover = HandoverFailed
	case l.overtaken:
		l.Handover = HandoverIdle
	default:
		l.Handover = HandoverDone
	}
}

// ProgramToFetch returns the digest of the program that the machine lacks, or "". After a failure, it waits for the next interval.
func (l *Loop) ProgramToFetch() string {
	wanted := l.Told["swactor_program"]
	switch {
	case !l.Told.Has("version"):
	case wanted == "", wanted == l.HooksOf:
		l.FailedFetches = 0
	case l.FailedFetches == 0 || l.Due:
		return wanted
	}
	return ""
}

// TakeHooks follows the fetch of a program. Once the command has been started, its health check counts only after TakeCheck.
func (l *Loop) TakeHooks(digest string) {
	l.HooksOf, l.FailedFetches = digest, 0
	if !l.Started {
		l.TakeCheck()
	}
	if !l.changerRuns { // a change command that has failed need not wait for the next interval
		l.changing = ""
	}
	l.ForgetChangeFailures()
}

// TakeCheck follows the first success of the health check that was fetched last.
func (l *Loop) TakeCheck() { l.CheckOf = l.HooksOf }
