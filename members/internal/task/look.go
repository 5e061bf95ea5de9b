// This file has the entry points for a look at a task (M14). LookAtRecords turns the records of the task's own group into a
// Rollout, from which run.go decides. LookAtNeeds then follows the needed groups and the sidecars, for the rules in needs.go.

package task

import (
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

// JudgesSpecOf reports whether the keeper has to find out NewSpec for a machine. It has to for ranks, as in any gang.
func (t *Task) JudgesSpecOf(*machine.Machine) bool { return t.Ranks != nil }

func (t *Task) FollowSpec(spec *provisioning.NodeGroupSpec) {
	if t.Ranks != nil {
		t.Ranks.FollowSpec(spec)
	}
}

// LookAtRecords begins or ends the run as the records demand, and then applies a cancellation.
func (t *Task) LookAtRecords(l group.Look) {
	// This comes first, because it sets the Version that CancelRun reads.
	t.Look(t.readRollout(l, t.Keeper.TakeMishaps(t.ID)))

	// A cancellation waits for the shape of a new keeper, whose version would otherwise begin a run just after the canceled one.
	if t.Keeper.OwesCancel() && t.KnowsShape() {
		t.CancelRun()
		t.Keeper.NoteCancel()
	}
	t.FinishCancel()
}

// LookAtNeeds excuses the tries that have lost a needed machine. Until the run has worked, it also checks that the sidecars
// come up.
func (t *Task) LookAtNeeds() {
	t.WatchNeeds(func(key provisioning.ExternalKey) *machine.Machine { return t.Peers[group.Of(key.Node)].ByKey[key] })
	for _, sidecar := range appendSidecars(nil, t.View) {
		id := sidecar.ID
		mishaps := t.Keeper.TakeMishaps(id) // They are taken even if unused, so that they do not count against a later run.
		if !t.Run.Over && t.Run.Work == "" {
			l := group.Look{Spec: t.Records.EffectiveGroup(id), Status: t.Records.StatusOf(id), Records: t.Records.NodesOf(id)}
			t.JudgeSidecar(sidecar, t.readRollout(l, mishaps))
		}
	}
}

// appendSidecars appends the sidecars that user needs, and those that they need in turn, each once.
func appendSidecars(all []*group.View, user *group.View) []*group.View {
	for _, id := range user.Needs {
		if needed := user.Peers[id]; needed.Sidecar && !slices.Contains(all, needed) {
			all = appendSidecars(append(all, needed), needed)
		}
	}
	return all
}

// readRollout collects what the controller says about a group, which is the task or one of its sidecars.
func (t *Task) readRollout(l group.Look, mishaps []Mishap) *Rollout {
	r := Rollout{Spec: l.Spec, Status: l.Status, Mishaps: mishaps}
	for i := range l.Records {
		r.Nodes = append(r.Nodes, lifecycle.FromRecord(&l.Records[i]))
	}
	if l.Status.Halted > 0 && l.Spec != nil {
		if fallback, has := t.Records.Fallback(l.Spec.GroupID); has {
			r.Fallback = &fallback
		}
	}
	return &r
}

// IsPresentRun reports whether the memo is about the work that is desired now. It reads the shape itself, because a
// program that has just changed the command must not get the result of the old command until the next look.
func (t *Task) IsPresentRun() bool {
	version := t.VersionOf(t.Records.ShapeOf(t.ID).Group(t.ID))
	if version != "" {
		return version == t.Run.Version && !t.HasNewCount()
	}
	return t.Run.Over && slices.Contains([]string{"", t.Run.Version}, t.settings.Version)
}
