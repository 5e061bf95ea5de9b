// This file chooses the buttons that the page offers for the cluster, for a group and for a slot.

package status

import (
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/supervise/membership"
)

// button opens the preview of an action.
type button struct {
	Label string `json:"label"`
	Route string `json:"route"`
	ID    string `json:"id,omitempty"`   // of a slot or a group
	Size  *int   `json:"size,omitempty"` // with which the dialog of Resize begins
}

const takeBackLabel = "Take the drain back"

// buttons collects those of the allowed actions.
type buttons struct {
	allowed Actions
	list    []button
}

// add adds a button if its action is allowed, and applies.
func (b *buttons) add(applies bool, action Actions, next button) {
	if applies && b.allowed&action != 0 {
		next.Route = action.names()[0]
		b.list = append(b.list, next)
	}
}

func (h *handler) buttonsOfCluster(s provisioning.Status) []button {
	b := buttons{allowed: h.actions}
	b.add(!s.Paused, Pause, button{Label: "Pause"})
	b.add(!s.PausedAll, PauseAll, button{Label: "Pause everything"})
	b.add(s.Paused, Resume, button{Label: "Resume"})
	return b.list
}

// buttonsOfGroup takes a status that is zero if the group has no slots.
func (h *handler) buttonsOfGroup(id provisioning.NodeGroupID, o *membership.Outline, status provisioning.GroupStatus, isDesired, hasFallback bool) []button {
	b, label := buttons{allowed: h.actions}, labelOfRetry(o, status)
	b.add(label != "", Retry, button{Label: label, ID: string(id)})
	b.add(hasFallback, RollBack, button{Label: "Roll back", ID: string(id)})
	b.add(isDesired && h.controller.Tenant(id) == nil, Resize, button{Label: "Resize", ID: string(id), Size: &status.Desired})
	return b.list
}

// labelOfRetry names the main effect that Retry has on a group now, or returns "" if it has none.
func labelOfRetry(o *membership.Outline, status provisioning.GroupStatus) string {
	switch {
	case isOver(o.Task) && o.Task.State == membership.TaskFailed:
		return "Retry the task"
	case isOver(o.Task):
		return "Run the task again"
	case o.Rest != nil:
		return "Retry now"
	case len(o.MayStay) > 0:
		return takeBackLabel
	case status.Halted > 0:
		return "Retry the rollout"
	}
	return ""
}

// isOver reports whether a task, which may be nil, has a run that Retry would repeat.
func isOver(t *membership.Task) bool {
	return t != nil && t.Count > 0 && (t.State == membership.TaskFailed || t.State == membership.TaskSucceeded)
}

func (h *handler) buttonsOfSlot(e *provisioning.Explanation) []button {
	b, id := buttons{allowed: h.actions}, string(e.Node)
	canEnd := e.Attempt != 0 && (e.Intent == provisioning.Active || stateOf(e) == kept)
	canRelease := e.Group != orphanGroup && e.Leaving != "undesired" && h.controller.Tenant(e.Group) == nil
	b.add(slices.Contains(outlineOf(h.controller, e.Group).MayStay, e.Node), Retry, button{Label: takeBackLabel, ID: string(e.Group)})
	b.add(canEnd, Retire, button{Label: "Retire", ID: id})
	b.add(canEnd, Replace, button{Label: "Replace", ID: id})
	b.add(canRelease, Release, button{Label: "Release the slot", ID: id})
	b.add(e.Held || stateOf(e) == draining, EndDrain, button{Label: "End the drain", ID: id})
	return b.list
}
