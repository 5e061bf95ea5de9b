// This file reads the records for a task and for its sidecars (M14).

package task

import (
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

func (t *Task) JudgesSpecOf(*machine.Machine) bool { return t.Ranks != nil }

func (t *Task) FollowSpec(spec *provisioning.NodeGroupSpec) {
	if t.Ranks != nil {
		t.Ranks.FollowSpec(spec)
	}
}

func (t *Task) LookAtRecords(l group.Look) {
	t.Look(t.readRollout(l, t.Keeper.TakeMishaps(t.ID)))

	// A cancellation waits for the shape of a new keeper, whose version would otherwise begin a run just after the canceled one.
	if t.Keeper.OwesCancel() && t.KnowsShape() {
		t.CancelRun()
		t.Keeper.NoteCancel()
	}
	t.FinishCancel()
}

func (t *Task) LookAtNeeds() {
	t.WatchNeeds(func(key provisioning.ExternalKey) *machine.Machine { return t.Peers[group.Of(key.Node)].ByKey[key] })
	for _, sidecar := range appendSidecars(nil, t.View) {
		id := sidecar.ID
		mishaps := t.Keeper.TakeMishaps(id)
		if !t.Run.Over && t.Run.Work == "" {
			l := group.Look{Spec: t.Records.EffectiveGroup(id), Status: t.Records.StatusOf(id), Records: t.Records.NodesOf(id)}
			t.JudgeSidecar(sidecar, t.readRollout(l, mishaps))
		}
	}
}

// appendSidecars appends those of a group, and the sidecars that they need in turn.
func appendSidecars(all []*group.View, user *group.View) []*group.View {
	for _, id := range user.Needs {
		if needed := user.Peers[id]; needed.Sidecar && !slices.Contains(all, needed) {
			all = appendSidecars(append(all, needed), needed)
		}
	}
	return all
}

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
