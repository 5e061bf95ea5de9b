// This file restarts all commands of a group at once, in a gang or because a person has asked for that (M20).
//
// The old and the new program must not run side by side then. So chooseAll puts all machines into one batch, and none of them
// starts again while oldReleaseRuns. In a gang, a machine is a rank, and one common run of all commands is a round. The rest
// of the file keeps a round from mixing two programs when ranks are silent, slow or new.

package group

import (
	"cmp"
	"slices"

	"github.com/swactor/provisioning/internal/core/wait"
	"github.com/swactor/provisioning/members/internal/machine"
)

// restartsTogether reports whether all commands of the group restart at once, instead of in batches.
func (v *View) restartsTogether() bool { return v.StartsTogether || v.StoredProgram.Together }

// chooseAll returns the positions of all machines that await their restart. If they have to wait, it says why, and returns
// only those whose restart is under way already.
func (v *View) chooseAll() (batch []int, whyNone wait.Cause) {
	var whyNotFetched wait.Cause
	for i, m := range v.Machines {
		if !v.awaitsRestart(m) {
			continue
		}
		batch = append(batch, i)
		if whyNotFetched.Reason == nil && v.lacksProgram(m) {
			whyNotFetched = notFetched(m)
		}
	}
	switch {
	case len(batch) == 0, v.gangHasSwitched():
		// No machine waits, or all have to follow a rank that has gone ahead.
	case v.StoredProgram.Together:
		whyNone = whyNotFetched
	default:
		whyNone = cmp.Or(v.suspension(), Because(wait.NeededGroup, v.ChangingNeed), whyNotFetched)
	}
	if whyNone.Reason != nil {
		batch = slices.DeleteFunc(batch, func(i int) bool { return !v.Machines[i].IsUnderWay() })
	}
	return batch, whyNone
}

// oldReleaseRuns reports whether some machine that has to stop may still run its old command. It does not rely on the last
// look, because a machine may have been told to start since. It is false in a task, whose last run is over before the next
// begins.
func (v *View) oldReleaseRuns() bool {
	return !v.IsFinite && slices.ContainsFunc(v.Machines, func(m *machine.Machine) bool {
		isToStop := m.Reports(v.Now) && m.Report.TakesPrograms && v.Kind.IsBehind(m)
		isUnheard := v.Program.Rolling && v.MayYetReport(m)
		return mayRunLastRelease(m) && isToStop || isUnheard
	})
}

// mayRunLastRelease reports whether a machine may be running the release that it last reported. That includes a machine that
// has been told to start it, and has not reported since.
func mayRunLastRelease(m *machine.Machine) bool {
	return m.Command.Runs() || m.Command.HasOffer() && !m.Program.Switches()
}

// gangHasSwitched reports whether the group is a gang in which some rank starts with the wanted release in any case.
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
	runsAnother := func(rank *machine.Machine) bool { return mayRunLastRelease(rank) && v.haveDifferentCommands(m, rank) }
	return v.StartsTogether && !m.Command.Runs() && slices.ContainsFunc(v.Machines, runsAnother)
}

// haveDifferentCommands reports whether two ranks last started different commands. The command of a BootSpec has no digest,
// so it counts as equal to a program that has been good, which may be the same command after an upgrade.
func (v *View) haveDifferentCommands(a, b *machine.Machine) bool {
	ofA, ofB := v.startedWith(a).RunDigest, v.startedWith(b).RunDigest
	switch {
	case a.IsNew(), b.IsNew(), ofA == ofB:
		return false
	case ofA == "", ofB == "":
		return !v.isGood(cmp.Or(ofA, ofB))
	}
	return true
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

// RanksAheadOfFallback returns the ranks that could never share a round with the machines that a halted rollout rents. Those
// have the old image, and start the last good program. These ranks had got a later program before the image changed.
func (v *View) RanksAheadOfFallback() (ahead []*machine.Machine) {
	isSuccessor := func(m *machine.Machine) bool { return !m.MayHaveStarted() && !m.Leaves() && v.programFor(m) != nil }
	i := slices.IndexFunc(v.Machines, isSuccessor)
	if i < 0 {
		return nil
	}
	for _, m := range v.Machines {
		runs := m.Report.Release.RunDigest
		if !m.Leaves() && runs != "" && runs != v.programFor(v.Machines[i]).RunDigest {
			ahead = append(ahead, m)
		}
	}
	return ahead
}
