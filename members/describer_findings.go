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
func (ds *describer) Want(slots int) assess.Want {
	ds.keeper.mu.Lock()
	defer ds.keeper.mu.Unlock()
	if ds.isSized() && !ds.Removed {
		slots = ds.Count
	}
	return assess.Want{ID: ds.ID, Count: slots, Needs: ds.Needs, Task: ds.IsFinite, Sidecar: ds.Sidecar}
}

// Changes implements [assess.Keeper].
func (ds *describer) Changes() uint64 {
	ds.keeper.mu.lockQuietly()
	defer ds.keeper.mu.Unlock()
	return ds.keeper.changes
}

// Findings implements [assess.Keeper].
func (ds *describer) Findings(c *provisioning.Controller) (f assess.Findings) {
	r := ResultOf(c, ds.ID) // this and the next line take the lock themselves
	f.Resizes = !ds.sizer.IsAtSize(c)
	f.Run = assess.Run{Began: r.Began, Done: r.Done, Over: r.Over, Canceled: r.Canceled, Ended: r.Ended || !r.IdleUntil.IsZero(), Failure: r.Failure}
	ds.keeper.mu.Lock()
	defer ds.keeper.mu.Unlock()
	f.RestsForBadSpec = ds.Kind.RestsForBadSpec()
	now := clock.Instant(c.ActiveTime())
	wall := time.Now()
	for _, m := range ds.roster.readSection(c).Members {
		if m.State == machine.Up && !hasUnnoticedSilence(ds.ByKey[m.Key], now, wall) {
			f.Up++
		} else if m.State != machine.Leaving {
			f.Down++
		}
	}
	lacksSlots := ds.StartsTogether && ds.Slots < ds.Count && !r.Over
	f.AwaitsTurn = lacksSlots && !ds.Removed
	if !ds.serves(c) {
		return f
	}
	ds.addConcernsAndWaits(&f)
	f.HasWorkingMember = ds.Kind.HasWorkingMember()
	f.SwitchesOver = ds.Switchover
	f.Warning = ds.DescribeFailingChange()
	if ds.Own != nil {
		rollout := ds.OutlineProgram()
		f.WantedProgram = rollout.Wanted
		f.Updated = rollout.Have
		if !ds.Doubted {
			f.Program = *rollout
			f.HasProven = len(ds.StoredProgram.Good) > 0
		}
	}
	awaitsBatch := f.Program.Pending && ds.Program.Rolling && !ds.Program.Together && slices.ContainsFunc(ds.Machines, ds.HasOtherRelease)
	f.AwaitsTurn = f.AwaitsTurn || awaitsBatch
	if awaitsBatch && ds.IsHead() {
		f.Busy = ds.DrainsWorkers
		f.AwaitedTask = ds.relations.findRunningTask()
	}
	for _, m := range ds.Machines {
		f.AwaitsSuccessor = f.AwaitsSuccessor || ds.Switchover && m.Leaves() && m.Passes(ds.Now)
		awaitsUser := m.Leave.Held && ds.StageOf(m) == group.AwaitsUsers
		if awaitsUser && ds.Awaited.IsTask {
			f.AwaitedTask = ds.Awaited.Group
		} else if awaitsUser || ds.runsTaskOn(m) {
			f.Busy = true
		}
		if kind, try, has := ds.stepOf(m); has {
			f.Steps = append(f.Steps, assess.Step{Kind: kind, Node: m.Key.Node, Attempt: m.Attempt(), Try: try})
		}
	}
	return f
}

func (ds *describer) runsTaskOn(m *machine.Machine) bool {
	return ds.Kind.Stage().Runs && m.Command.Runs() && m.Reports(ds.Now)
}

// stepOf returns what a machine is working on. The controller knows of its boot and its drain.
func (ds *describer) stepOf(m *machine.Machine) (kind assess.StepKind, try int64, has bool) {
	switch r := &m.Report; {
	case !m.Reports(ds.Now):
	case r.SetsUp:
		return assess.SetupStep, int64(r.Exits), true
	case r.Handover == machine.HandoverRunning:
		return assess.HandoverStep, 0, true
	case r.Delivers():
		return assess.UploadStep, int64(r.FailedTransfers), true
	case m.Command.Stops():
		return assess.StopStep, int64(r.Exits), true
	case m.IsJoining() && m.Command.Runs() && ds.CatchesUp(m):
		try = int64(r.Exits)
		if m.Health.Remedy() == machine.RemedySpent { // a restart for failed checks counts as no exit
			try++
		}
		return assess.CopyStep, try, true
	case m.Passes(ds.Now) && m.Health.WellFor() < ds.SteadyAfter():
		return assess.SteadyStep, int64(m.Health.WellAt()) - int64(m.Health.WellFor()), true
	}
	return 0, 0, false
}

var _ assess.Supervisor = (*tenant)(nil)

// FailingMembers implements [assess.Supervisor].
func (ds *describer) FailingMembers() (n int) {
	ds.keeper.mu.Lock()
	defer ds.keeper.mu.Unlock()
	for _, m := range ds.Machines {
		if hasFailed := m.Report.Health == machine.Failed || m.Program.Track().Crashes > 0; hasFailed && !m.Passes(ds.Now) {
			n++
		}
	}
	return n
}

var _ assess.Adopter = (*tenant)(nil)

// AdoptedMember implements [assess.Adopter].
func (ds *describer) AdoptedMember() provisioning.LogicalNodeID {
	if !ds.KeepsData {
		return ""
	}
	ds.keeper.mu.Lock()
	defer ds.keeper.mu.Unlock()
	for _, m := range ds.Machines {
		if m.Adopted {
			return m.Key.Node
		}
	}
	return ""
}
