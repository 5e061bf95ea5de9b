// This file restarts all commands of a group at once, in a gang or because a person has asked for that (M20).

package group

import (
	"cmp"
	"slices"

	"github.com/swactor/provisioning/members/internal/machine"
)

func (v *View) restartsTogether() bool { return v.StartsTogether || v.StoredProgram.Together }

// chooseAll returns the positions of all machines that are behind, or says why none restarts.
func (v *View) chooseAll() (batch []int, whyNone string) {
	var whyNotFetched string
	for i, m := range v.Machines {
		if !v.awaitsRestart(m) {
			continue
		}
		if batch = append(batch, i); whyNotFetched == "" && v.lacksProgram(m) {
			whyNotFetched = notFetched(m)
		}
	}
	switch {
	case len(batch) == 0, v.gangHasSwitched():
	case v.StoredProgram.Together:
		whyNone = whyNotFetched
	default:
		whyNone = cmp.Or(v.whySuspended(), v.ChangingNeed, whyNotFetched)
	}
	if whyNone != "" {
		batch = slices.DeleteFunc(batch, func(i int) bool { return !v.Machines[i].IsUnderWay() })
	}
	return batch, whyNone
}

// oldReleaseRuns does not rely on the last look, because a machine may have been told to start since. A task has none of this:
// its last run is over before the next begins.
func (v *View) oldReleaseRuns() bool {
	return !v.IsFinite && slices.ContainsFunc(v.Machines, func(m *machine.Machine) bool {
		isToStop := m.Reports(v.Now) && m.Report.TakesPrograms && v.Kind.IsBehind(m)
		isUnheard := v.Program.Rolling && v.MayYetReport(m)
		return mayRunLastRelease(m) && isToStop || isUnheard
	})
}

// mayRunLastRelease includes a machine that has been told to start it, and has not reported since.
func mayRunLastRelease(m *machine.Machine) bool {
	return m.Command.Runs() || m.Command.HasOffer() && !m.Program.Switches()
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
	runsAnother := func(rank *machine.Machine) bool { return mayRunLastRelease(rank) && v.haveDifferentCommands(m, rank) }
	return v.StartsTogether && !m.Command.Runs() && slices.ContainsFunc(v.Machines, runsAnother)
}

// haveDifferentCommands compares the last starts of two ranks. The command of a BootSpec has no digest, so it counts as equal
// to a program that has been good, which may be the same command after an upgrade.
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

// RanksAheadOfFallback is for a gang whose halt rents machines with its old image. These start the last good program. It returns
// the ranks that had got a later one before the image changed, and so could never share a round with them.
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
