// This file chooses the machines that restart next for a program (M20).

package group

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/swactor/provisioning/members/internal/machine"
)

func (v *View) restartsTogether() bool { return v.StartsTogether || v.StoredProgram.Together }

// oldReleaseRuns does not rely on the last look, because a machine may have been told to start since. A task has none of this:
// its last run is over before the next begins.
func (v *View) oldReleaseRuns() bool {
	return !v.IsFinite && slices.ContainsFunc(v.Machines, func(m *machine.Machine) bool {
		mayRun := m.Command.Runs() || m.Command.HasOffer() && !m.Program.Switches()
		isToStop := m.Reports(v.Now) && m.Report.TakesPrograms && v.Kind.IsBehind(m)
		isUnheard := v.Program.Rolling && v.MayYetReport(m)
		return mayRun && isToStop || isUnheard
	})
}

// mayRestartNow asks a quorum once more, because another member may have failed since the batch was chosen. A rank that
// was silent then follows its gang.
func (v *View) mayRestartNow(m *machine.Machine) bool {
	switch {
	case !v.Kind.IsBehind(m):
		return false
	case m.Program.Place() == machine.NotInBatch:
		return !m.Command.Runs() && v.gangHasSwitched()
	}
	return m.Program.Place() == machine.AtOnce || m.Report.Stopped || v.Kind.WhyNoTurn(m) == ""
}

// chooseBatch says what the rollout waits for, or returns "". whyAwaitWork does the same for the users of a head.
func (v *View) chooseBatch(whyAwaitWork func() string) string {
	why := v.whyNoBatch()
	var behind []*machine.Machine
	for _, m := range v.Machines {
		keepsPlace := m.IsUnderWay() || why == "" && !v.IsCoupled
		if !v.Kind.IsBehind(m) || !m.Reports(v.Now) || !keepsPlace {
			m.Program.Enlist(machine.NotInBatch)
		}
		if v.Kind.IsBehind(m) && m.Report.TakesPrograms && m.Reports(v.Now) {
			behind = append(behind, m)
		}
	}
	switch {
	case len(behind) == 0:
		return ""
	case v.gangHasSwitched():
		enlist(behind, machine.AtOnce)
		return ""
	case why != "" && !v.StoredProgram.Together:
		return why
	case v.restartsTogether():
		if i := slices.IndexFunc(behind, v.lacksProgram); i >= 0 {
			return notFetched(behind[i])
		}
		enlist(behind, machine.AtOnce)
		return ""
	}
	for _, m := range behind {
		if v.isDown(m) && !v.lacksProgram(m) {
			m.Program.Enlist(machine.AtOnce)
		}
	}
	return v.chooseTurns(behind, whyAwaitWork)
}

func enlist(machines []*machine.Machine, place machine.BatchPlace) {
	for _, m := range machines {
		m.Program.Enlist(place)
	}
}

// whyNoBatch says why not even a machine that is down gets the wanted release.
func (v *View) whyNoBatch() string {
	switch {
	case v.Paused:
		return "the cluster is paused"
	case v.Program.Failed && !v.isGood(v.Own.RunDigest):
		return "it has failed"
	case v.ChangingNeed != "":
		return v.ChangingNeed
	case v.NeedIsDown || v.Missing != "":
		return "a needed group is down"
	}
	return ""
}

func (v *View) gangHasSwitched() bool {
	return v.StartsTogether && slices.ContainsFunc(v.Machines, v.leadsGang)
}

// leadsGang reports whether a rank starts with the wanted release in any case. All others then have to, because a round has one program.
func (v *View) leadsGang(m *machine.Machine) bool {
	if !v.Rolls(m) || !m.Contact.IsHeard() {
		return false
	}
	return m.IsNew() || m.IsUnderWay() || v.hasWanted(m)
}

// wouldMixRound reports whether a rank would join others that run another program. That happens if it was slow to fetch
// their program, and yet another is wanted by now.
func (v *View) wouldMixRound(m *machine.Machine) bool {
	own := m.Report.Release.RunDigest
	runsAnother := func(rank *machine.Machine) bool {
		runs := rank.Report.Release.RunDigest
		return rank.Command.Runs() && runs != "" && runs != own
	}
	wouldStartOwn := own != "" && !m.Command.Runs()
	return v.StartsTogether && wouldStartOwn && slices.ContainsFunc(v.Machines, runsAnother)
}

// StartsWanted reports whether a machine that gets no change in place would start the wanted command.
func (v *View) StartsWanted(m *machine.Machine) bool {
	if !m.IsNew() {
		return v.startedWith(m).RunDigest == v.Own.RunDigest
	}
	if p := v.programFor(m); p != nil {
		return p.RunDigest == v.Own.RunDigest
	}
	return m.Footing.BootRuns
}

func (v *View) lacksProgram(m *machine.Machine) bool { return m.Report.HooksOf != v.Own.Digest }

func notFetched(m *machine.Machine) string { return fmt.Sprintf("%s has yet to fetch it", m.Key.Node) }

// isGood reports whether a command is the last that has worked on the desired spec.
func (v *View) isGood(runDigest string) bool {
	good := v.Programs[v.Program.Good[v.platforms[0]]]
	return good != nil && good.RunDigest == runDigest
}

// HasDoubtfulCommand reports whether a machine runs neither the wanted command nor the last good one.
func (v *View) HasDoubtfulCommand(m *machine.Machine) bool {
	runs, good := m.Report.Release.RunDigest, v.Programs[v.Program.Good[m.Footing.Platform]]
	hasWorked := m.RunsBoot() || good != nil && good.RunDigest == runs
	return !hasWorked && runs != v.Own.RunDigest
}

// BlamesCommand reports whether failed checks are more likely the fault of a machine's command than of the check.
func (v *View) BlamesCommand(m *machine.Machine) bool {
	return v.HasDoubtfulCommand(m) && !slices.Contains(v.Program.Acquitted, m.Report.Release.RunDigest)
}

// acquit keeps BlamesCommand from blaming a command. Only a quorum needs that, whose member may vote despite its checks.
func (v *View) acquit(runDigest string) {
	if p := &v.Program; v.KeepsData && runDigest != "" && !slices.Contains(p.Acquitted, runDigest) {
		p.Acquitted = append(p.Acquitted, runDigest)
	}
}

// isDown reports whether a machine needs no turn, because its command keeps exiting or has never worked. A failed check is
// not enough, since the check may be at fault. Neither is a reboot, after which the old command would soon serve again.
func (v *View) isDown(m *machine.Machine) bool {
	runs := v.startedWith(m).RunDigest
	isGood := v.isGood(runs)
	isTrusted := isGood || slices.Contains(v.Program.Acquitted, runs)
	mayWorkAgain := isTrusted && m.Command.Runs() && !m.Command.Stops() // as when the service restarts in its turn
	failsSinceRestart := m.Report.Stopped && !mayWorkAgain
	failsSinceBoot := !m.Report.Served && !isGood && !v.mayVoteUnchecked(m)
	hasNeverWorked := failsSinceRestart || failsSinceBoot
	isBetweenRuns := !m.Command.Runs() || m.Report.SetsUp
	return hasNeverWorked || isBetweenRuns && m.Program.Track().Crashes > 1
}

// mayVoteUnchecked reports whether a member of a quorum has just begun to run a command that works on another member.
func (v *View) mayVoteUnchecked(m *machine.Machine) bool {
	runsCommand := m.Command.Runs() && !m.Command.Stops() && !m.Report.SetsUp
	hasBegun := runsCommand && !v.IsSick(m)
	return v.KeepsData && hasBegun && v.commandWorks(m)
}

// commandWorks reports whether any machine passes its check with the command that m has.
func (v *View) commandWorks(m *machine.Machine) bool {
	return slices.ContainsFunc(v.Machines, func(other *machine.Machine) bool {
		return other.Passes(v.Now) && v.startedWith(other) == v.startedWith(m)
	})
}

// IsSick reports whether a machine has failed its checks for so long that its group will not miss it.
func (v *View) IsSick(m *machine.Machine) bool {
	return m.Program.Track().Unwell.HasRun(SickTime, v.Now)
}

// awaitsCorrection reports whether a machine fails its check with a new command that works nowhere. It may have been down
// since its restart, which a reboot hides from isDown. This only bridges the time until it is sick, so a machine that
// cannot fetch the correction holds the others up no longer. A member of a quorum may still vote, and has to wait for that.
func (v *View) awaitsCorrection(m *machine.Machine) bool {
	hasJustFailed := m.Report.Health == machine.Failed && !v.IsSick(m)
	suspectsCommand := hasJustFailed && v.HasDoubtfulCommand(m) && !v.commandWorks(m)
	return suspectsCommand && !v.KeepsData
}

// chooseTurns begins a batch once the last one is steady. A sick machine goes first, and alone. A machine that the previous
// program has broken comes next. It is down already, so trying the new program there stops no healthy machine.
func (v *View) chooseTurns(behind []*machine.Machine, whyAwaitWork func() string) string {
	if i := slices.IndexFunc(behind, func(m *machine.Machine) bool { return m.Program.Place() != machine.NotInBatch }); i >= 0 {
		return fmt.Sprintf("it is the turn of %s", behind[i].Key.Node)
	}
	goesFirst := func(m *machine.Machine) bool {
		isFetching := v.lacksProgram(m) && m.Report.FailedTransfers == 0
		return isFetching && (v.isDown(m) || v.awaitsCorrection(m))
	}
	if i := slices.IndexFunc(behind, goesFirst); i >= 0 {
		return notFetched(behind[i])
	}
	next := behind[0]
	if behind = slices.DeleteFunc(behind, v.lacksProgram); len(behind) == 0 {
		return notFetched(next)
	}
	isSurelySick := func(m *machine.Machine) bool { return v.IsSick(m) && v.IsFaulty(m) }
	for _, hasPriority := range []func(*machine.Machine) bool{isSurelySick, v.IsSick, v.awaitsCorrection} {
		if i := slices.IndexFunc(behind, hasPriority); i >= 0 {
			behind = behind[i:]
			break
		}
	}
	next = behind[0]
	size, why := v.sizeOfBatch(next)
	if why == "" && v.IsHead() && !next.Program.Track().Unwell.HasRun(v.Tolerance, v.Now) {
		why = whyAwaitWork()
	}
	if why = cmp.Or(why, v.Kind.WhyNoTurn(next)); why == "" {
		enlist(behind[:min(size, len(behind))], machine.InTurn)
		if v.IsSick(next) && !v.IsFaulty(next) && !v.BlamesCommand(next) { // the check fails on a good command already
			v.acquit(v.Own.RunDigest)
		}
	}
	return why
}

// sizeOfBatch returns how many machines may restart, beginning with next, or says why none may.
func (v *View) sizeOfBatch(next *machine.Machine) (size int, whyNone string) {
	// The machines with the wanted release may be unable to recover without a sick one, as when it is needed for a majority.
	mayNeedNext := func(m *machine.Machine) bool {
		mayBeSound := m.Program.Track().Crashes == 0 && !m.Report.SetsUp || v.isGood(v.Own.RunDigest)
		// A command that has just started may have restored the majority, and the checks have yet to show that.
		isStarting := m.Reports(v.Now) && m.Program.Track().Crashes == 0 && !v.IsSick(m)
		waitsForNext := mayBeSound && !isStarting && v.BlamesCommand(next)
		return v.IsSick(next) && (waitsForNext || !m.Report.Served)
	}
	size, down, isProven := 1, 0, false
	for _, m := range v.Machines {
		switch {
		case m == next, m.Leaves() && !v.IsHeld(&m.Node):
		case v.MayYetReport(m):
			return 0, NotListened
		case !v.hasWanted(m) || m.Leaves() && !m.Reports(v.Now):
			if !m.Passes(v.Now) {
				down++
			}
		case v.WhyUnsteady(m, false) == "":
			size, isProven = v.budget, true
		case !mayNeedNext(m):
			return 0, v.WhyUnsteady(m, false)
		}
	}
	mayHaveGoneFirst := func(m *machine.Machine) bool { return v.Rolls(m) && m.WasReady && !m.Contact.IsHeard() && !m.Leaves() }
	switch first := slices.IndexFunc(v.Machines, mayHaveGoneFirst); {
	case v.IsSick(next), v.KeepsData:
		return 1, ""
	case first >= 0 && !isProven && v.ResumesRollout:
		return 0, fmt.Sprintf("%s is silent, and may have been the first to get it", v.Machines[first].Key.Node)
	case down >= v.budget:
		return 0, "too few machines are healthy"
	}
	return min(size, v.budget-down), ""
}

// MayYetReport reports whether a machine has worked for an earlier process, and has had no time to tell this one what it runs.
func (v *View) MayYetReport(m *machine.Machine) bool {
	hasWorked := m.Scripted && m.Contact.IsInherited() && m.WasReady
	return hasWorked && !m.Contact.IsHeard() && !v.HasListened(m.ReportLife())
}

func (v *View) IsFaulty(m *machine.Machine) bool { return slices.Contains(v.Memo.Faulty, m.Attempt()) }
