// This file keeps a new shape or a drain from erasing a database that has never passed a health check (M6).
//
// Founders have no majority with which to take turns, so a new image would replace them all at once. That is right if the image
// lacks the database. But if their commands run, only the check may be wrong, and the disks may have the data of several hours.

package quorum

import (
	"fmt"
	"slices"

	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/core/wait"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

const whyKeepUnchecked = "no member has ever passed its health check, but their commands run, so their disks may have data. " +
	"If only the check is wrong, correct that first. Otherwise " + howToStartAfresh

// runsUnchecked reports whether a founder may be serving although its group has never been up. A silent one is judged by its
// last report. A command that is down for a moment counts too, or a reboot of all founders would erase them.
func (q *Quorum) runsUnchecked(m *machine.Machine) bool {
	mayHaveData := m.Command.HasStarted() && !m.Leave.Forfeited
	isFailing := m.Report.SetsUp || m.Command.KeepsExiting(m.Contact.HeardAt())
	return !q.Memo.WasUp && mayHaveData && !isFailing
}

// staysUnchecked reports whether a founder still runs unchecked after it has had SickTime to become healthy.
func (q *Quorum) staysUnchecked(m *machine.Machine) bool {
	return q.runsUnchecked(m) && m.Command.HasTried(group.SickTime, q.Now)
}

// WhyRefuseShape says why the founders must not be replaced, or returns "". In their first minutes they are expected to become
// healthy, and then to leave in turn, so a shape is accepted and isKeptUnchecked protects them.
func (q *Quorum) WhyRefuseShape() string {
	if slices.ContainsFunc(q.Machines, func(m *machine.Machine) bool { return m.Command.Runs() && q.staysUnchecked(m) }) {
		return whyKeepUnchecked
	}
	return ""
}

// isKeptUnchecked reports whether a founder stays although it is drained, or the shape has no place for it. A person can still
// give it up.
func (q *Quorum) isKeptUnchecked(m *machine.Machine) bool {
	isUnwanted := m.Outdated || !m.Desired || m.Leave.Requested
	return isUnwanted && m.Command.IsAdmitted() && slices.ContainsFunc(q.Machines, q.runsUnchecked)
}

// uncheckedConcerns calls a person once the founders that keep a shape or a drain waiting have had their time.
func (q *Quorum) uncheckedConcerns() []group.Concern {
	if !slices.ContainsFunc(q.Machines, q.staysUnchecked) || !slices.ContainsFunc(q.Machines, q.isKeptUnchecked) {
		return nil
	}
	text := fmt.Sprintf("The quorum %s keeps its old machines: %s", q.ID, whyKeepUnchecked)
	c := group.CallFor(condition.DataRetained, text)
	isKeptForChange := func(m *machine.Machine) bool { return q.isKeptUnchecked(m) && !leavesUnchanged(m) }
	if !slices.ContainsFunc(q.Machines, isKeptForChange) {
		c.Wait = wait.OnlyCopy
	}
	return []group.Concern{c}
}
