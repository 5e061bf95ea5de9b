// This file brings the program of a group up to date at each look (M20).

package group

import (
	"cmp"
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	programs "github.com/swactor/provisioning/internal/supervise/program"
	"github.com/swactor/provisioning/members/internal/machine"
)

// placeMachines compares the machines with the desired spec. Without a spec, as in a quorum that is retained, none fits.
func (v *View) placeMachines(spec *provisioning.NodeGroupSpec, records []provisioning.ManagedNode) {
	if v.Own == nil {
		return
	}
	v.spec, v.platforms = spec, v.platforms[:0]
	if spec != nil {
		for _, image := range machine.ImagesOf(spec) {
			v.platforms = append(v.platforms, programs.Platform(HomeDigest(&spec.Boot, image)))
		}
	}
	if slices.ContainsFunc(v.Machines, func(m *machine.Machine) bool { return m.Footing.Platform == "" || m.Adopted }) {
		for i := range records {
			n := lifecycle.FromRecord(&records[i])
			if m := v.ByKey[n.Key]; m != nil && (m.Footing.Platform == "" || m.Adopted) {
				m.Footing = v.footingOf(&n.Spec.Boot, n.Spec.Shape.Image)
			}
		}
	}
	for _, m := range v.Machines {
		// The spec of a member that was taken back is a guess, and a person drains it if that is wrong.
		m.Footing.Fits = slices.Contains(v.platforms, m.Footing.Platform) && !(m.Adopted && m.Leave.Requested)
	}
}

func (v *View) footingOf(boot *provisioning.BootSpec, image string) machine.Footing {
	return machine.Footing{
		Platform: programs.Platform(HomeDigest(boot, image)), Pinned: boot.Env[programs.Variable],
		Bare: len(machine.ArgvOf(boot)) == 0, BootRuns: v.Own.RunsAs(boot), BootIs: v.Own.IsBoot(boot),
	}
}

// nodesOf rounds a percentage down, as a rollout does for MaxUnavailable.
func nodesOf(share provisioning.Share, count int) int {
	if percent := int(share-provisioning.Percent(1)) + 1; percent > 0 {
		return count * percent / 100
	}
	return int(share)
}

// TakeNeighbors is also for a group without a program, because it may need a group with one.
func (v *View) TakeNeighbors(n Neighbors) {
	v.Neighbors = n
	v.SomeFail = v.NeedIsTried && slices.ContainsFunc(v.Machines, v.HasFailed) && !v.mostHaveWorked()
}

// FollowProgram makes the program of this keeper the wanted one. It reports whether that is stored, and may go to the machines.
func (v *View) FollowProgram() bool {
	p := &v.Program
	if v.KnowsShape() || len(v.Machines) == 0 { // a new program may need the image of that shape
		isFirst := p.Wanted == "" && !v.specLacksScript()
		if v.takeProgram(); isFirst && slices.ContainsFunc(v.Machines, (*machine.Machine).HasOtherBoot) {
			v.beginChange()
		}
	}
	if v.Doubted && !v.IsFinite { // the store may have forgotten that this program is a change
		p.Trial = programs.ChangedTrial
	}
	if v.Slots+v.Count == 0 && len(v.Machines)+len(v.Orphans) == 0 && !v.Doubted {
		p.Unknown, p.Permits, p.Timers, p.Losses = nil, nil, nil, programs.Losses{}
	}
	v.hasWitness = !slices.ContainsFunc(v.Machines, v.MayYetReport) || slices.ContainsFunc(v.Machines, func(m *machine.Machine) bool { return m.Command.HasStarted() })
	v.holdUp = ""
	isStored := v.deliversProgram() && p.Restarts == v.StoredProgram.Restarts
	if !isStored || v.Doubted || len(v.platforms) == 0 {
		v.DrainsWorkers = false
		return false
	}
	return true
}

// Roll judges the wanted program, and chooses the machines that get it next.
func (v *View) Roll(around Surroundings) {
	hookHoldUp := v.judgeHook()
	d := v.reviewDeploy(around)
	v.judgeProgram()
	mayBegin := v.whySuspended() == "" && v.ChangingNeed == ""
	v.DrainsWorkers = v.DrainsWorkers && mayBegin && slices.ContainsFunc(v.Machines, v.Kind.IsBehind)
	v.holdUp = cmp.Or(hookHoldUp, v.advanceDeploy(d, around))
	v.bootWorks = slices.ContainsFunc(v.Machines, func(m *machine.Machine) bool { return m.RunsBoot() && m.Passes(v.Now) })
}

// TidyPrograms keeps the programs that a machine may still get, and no others. mayHalt says whether the spec of a machine can still halt.
func (v *View) TidyPrograms(mayHalt func(provisioning.ExternalKey) bool) {
	if v.ReplacesMachines { // the controller chooses among the specs, so each needs its program
		v.noteGood()
	}
	if hasOthers := len(v.Program.Known) > 2 || len(v.Program.Good) > len(v.platforms); hasOthers && v.hasOnlyWanted() {
		v.forgetPrograms(!v.IsFinite && mayHalt(v.Machines[0].Key))
	}
}
