// This file tells package assess what only the keeper knows about a group.

package members

import (
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/conditions/assess"
	"github.com/swactor/provisioning/members/internal/clock"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

var _ assess.Keeper = (*tenant)(nil)

// Want implements [assess.Keeper].
func (t *tenant) Want(slots int) assess.Want {
	t.keeper.mu.Lock()
	defer t.keeper.mu.Unlock()
	if t.isSized() && !t.Removed {
		slots = t.Count
	}
	return assess.Want{ID: t.ID, Count: slots, Needs: t.Needs, Task: t.IsFinite, Sidecar: t.Sidecar}
}

// Changes implements [assess.Keeper].
func (t *tenant) Changes() uint64 {
	t.keeper.mu.Lock()
	defer t.keeper.mu.Unlock()
	return t.keeper.changes
}

// Findings implements [assess.Keeper].
func (t *tenant) Findings(c *provisioning.Controller) (f assess.Findings) {
	r := ResultOf(c, t.ID) // this and the next line take the lock themselves
	f.Resizes = !t.IsAtSize(c)
	f.Run = assess.Run{Began: r.Began, Done: r.Done, Over: r.Over, Canceled: r.Canceled, Ended: r.Ended || !r.IdleUntil.IsZero(), Failure: r.Failure}
	t.keeper.mu.Lock()
	defer t.keeper.mu.Unlock()
	f.RestsForBadSpec = t.Kind.RestsForBadSpec()
	now := clock.Instant(c.ActiveTime())
	wall := time.Now()
	for _, m := range t.readSection(c).Members {
		if m.State == machine.Up && !t.hasUnnoticedSilence(m.Key, now, wall) {
			f.Up++
		} else if m.State != machine.Leaving {
			f.Down++
		}
	}
	lacksSlots := t.StartsTogether && t.Slots < t.Count && !r.Over
	f.AwaitsTurn = lacksSlots && !t.Removed
	if !t.serves(c) {
		return f
	}
	for _, found := range t.findConcerns() {
		f.Concerns = append(f.Concerns, assess.Concern{Node: found.Node, Text: found.Text, NeedsPerson: found.NeedsPerson, Reason: found.Reason})
	}
	f.HasWorkingMember = t.Kind.HasWorkingMember()
	f.SwitchesOver = t.Switchover
	f.Warning = t.DescribeFailingChange()
	if t.Own != nil {
		rollout := t.OutlineProgram()
		f.WantedProgram = rollout.Wanted
		f.Updated = rollout.Have
		if !t.Doubted {
			f.Program = *rollout
			f.HasProven = len(t.StoredProgram.Good) > 0
		}
	}
	awaitsBatch := f.Program.Pending && t.Program.Rolling && !t.Program.Together && slices.ContainsFunc(t.Machines, t.HasOtherRelease)
	f.AwaitsTurn = f.AwaitsTurn || awaitsBatch
	if awaitsBatch && t.IsHead() {
		f.Busy = t.DrainsWorkers
		f.AwaitedTask = t.findRunningTask()
	}
	for _, m := range t.Machines {
		f.AwaitsSuccessor = f.AwaitsSuccessor || t.Switchover && m.Leaves() && m.Passes(t.Now)
		awaitsUser := m.Leave.Held && t.StageOf(m) == group.AwaitsUsers
		if awaitsUser && t.Awaited.IsTask {
			f.AwaitedTask = t.Awaited.Group
		} else if awaitsUser || t.runsTaskOn(m) {
			f.Busy = true
		}
		if kind, try, has := t.stepOf(m); has {
			f.Steps = append(f.Steps, assess.Step{Kind: kind, Node: m.Key.Node, Attempt: m.Attempt(), Try: try})
		}
	}
	return f
}

// hasUnnoticedSilence reports whether the last report of a member seems recent only because the clock of the controller
// stands still, as it does while the store fails. The keeper decides nothing by that, but the group must not be called ready.
func (t *tenant) hasUnnoticedSilence(key provisioning.ExternalKey, now clock.Instant, wall time.Time) bool {
	m := t.ByKey[key]
	return m != nil && m.IsSilentAt(wall) && m.Reports(now)
}

func (t *tenant) runsTaskOn(m *machine.Machine) bool {
	return t.Kind.Stage().Runs && m.Command.Runs() && m.Reports(t.Now)
}

// stepOf returns what a machine is working on. The controller knows of its boot and its drain.
func (t *tenant) stepOf(m *machine.Machine) (kind assess.StepKind, try int64, has bool) {
	switch r := &m.Report; {
	case !m.Reports(t.Now):
	case r.SetsUp:
		return assess.SetupStep, int64(r.Exits), true
	case r.Handover == machine.HandoverRunning:
		return assess.HandoverStep, 0, true
	case r.Delivers():
		return assess.UploadStep, int64(r.FailedTransfers), true
	case m.Command.Stops():
		return assess.StopStep, int64(r.Exits), true
	case m.IsJoining() && m.Command.Runs() && t.CatchesUp(m):
		if try = int64(r.Exits); m.Health.Remedy() == machine.RemedySpent { // a restart for failed checks counts as no exit
			try++
		}
		return assess.CopyStep, try, true
	case m.Passes(t.Now) && m.Health.WellFor() < t.SteadyAfter():
		return assess.SteadyStep, int64(m.Health.WellAt()) - int64(m.Health.WellFor()), true
	}
	return 0, 0, false
}
