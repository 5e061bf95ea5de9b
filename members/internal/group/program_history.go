// This file remembers which commands have worked (M20).
//
// That decides how careful a deploy has to be. A machine that fails with a command that has never worked loses little in a
// restart, but a member of a quorum that fails with a good command may only have a broken check, and still vote.
//
// The memo has the good program of each platform, which is the last that has worked there, and the command that was good
// before. For a quorum it also has the trusted commands, against which failed checks say nothing.

package group

import (
	"slices"

	programs "github.com/swactor/provisioning/internal/supervise/program"
	"github.com/swactor/provisioning/members/internal/machine"
	"github.com/swactor/provisioning/members/internal/permit"
)

// isGood reports whether a command is the last that has worked on the desired spec.
func (v *View) isGood(runDigest string) bool {
	return len(v.platforms) > 0 && v.isGoodOn(v.platforms[0], runDigest)
}

// isGoodOn reports whether a command is the last that has worked on a platform.
func (v *View) isGoodOn(platform programs.Platform, runDigest string) bool {
	good := v.Programs[v.Program.Good[platform]]
	return good != nil && good.RunDigest == runDigest
}

// isRollback reports whether the wanted command has been good, and replaces another. A mere Restart is none, because it
// may bring a wrong secret.
func (v *View) isRollback() bool {
	hasBeenGood := v.isGood(v.Own.RunDigest) || v.Own.RunDigest == v.Program.Previous
	return hasBeenGood && slices.ContainsFunc(v.Machines, func(m *machine.Machine) bool {
		return v.Kind.IsBehind(m) && v.startedWith(m).RunDigest != v.Own.RunDigest
	})
}

// HasDoubtfulCommand reports whether a machine runs neither the wanted command nor the last good one.
func (v *View) HasDoubtfulCommand(m *machine.Machine) bool {
	runs := m.Report.Release.RunDigest
	return !m.RunsBoot() && !v.isGoodOn(m.Footing.Platform, runs) && runs != v.Own.RunDigest
}

// HasUntriedCommand reports whether failed checks are more likely the fault of a machine's command than of the check.
func (v *View) HasUntriedCommand(m *machine.Machine) bool { return v.historyOf(m) == permit.Untried }

// trustCommand makes a command [permit.Trusted]. Only a quorum needs that, whose member may vote despite its checks.
func (v *View) trustCommand(runDigest string) {
	if p := &v.Program; v.KeepsData && runDigest != "" && !slices.Contains(p.Trusted, runDigest) {
		p.Trusted = append(p.Trusted, runDigest)
	}
}

// hasPassedUnrecorded reports whether a member that the store had forgotten says that it has passed a check since its last
// restart. Its command is trusted on that word. A broken check would otherwise make the command look as if it had never
// worked, and so safe to stop.
func (v *View) hasPassedUnrecorded(m *machine.Machine) bool {
	_, hasPermit := v.permitOf(m)
	saysSo := m.Report.Served && !m.Report.Stopped
	return m.Adopted && saysSo && !hasPermit
}

// noteGood records the wanted program as the good one on each desired platform, and the command that it replaces as Previous.
func (v *View) noteGood() {
	p := &v.Program
	if p.Good == nil {
		p.Good = make(map[programs.Platform]string)
	}
	for _, platform := range v.platforms {
		if last := v.Programs[p.Good[platform]]; last != nil && last.RunDigest != v.Own.RunDigest {
			p.Previous = last.RunDigest
		}
		p.Good[platform] = v.Own.Digest
	}
}
