// This file decides when a wait is over, and with which exit status.

package progress

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/swactor/provisioning"
)

// The exit statuses that are not those of a task.
const (
	// NeedsPerson is for a group that is Stuck.
	NeedsPerson = 1
	// NoResult is for a command that cannot tell the result, as with timeout(1) and docker run. Few programs exit with it.
	NoResult = 125
)

// Failure is the end of a wait other than a success.
type Failure struct {
	Status int // for the exit of the command
	Text   string
}

func (f *Failure) Error() string { return f.Text }

func failure(status int, format string, args ...any) error {
	return &Failure{status, fmt.Sprintf(format, args...)}
}

// Watch follows one wait. It is not safe for concurrent use.
type Watch struct {
	// Group is the only group to wait for. If it is empty, the watch waits for all groups.
	Group provisioning.NodeGroupID

	tasks []provisioning.NodeGroupID // that have had a count above 0 in any report
	said  map[provisioning.NodeGroupID]string
	ranAt map[provisioning.NodeGroupID]time.Time // when each task was last seen Running
}

// exitTime covers the moment between the exit of a command and its result, in which a task seems to wait again.
const exitTime = 15 * time.Second

func (w *Watch) awaited(r *Report) []Group {
	return slices.DeleteFunc(slices.Clone(r.Groups), func(g Group) bool { return w.Group != "" && g.ID != w.Group })
}

// News returns a sentence for each awaited group whose progress has changed since the last call.
func (w *Watch) News(r *Report) (sentences []string) {
	if w.said == nil {
		w.said, w.ranAt = make(map[provisioning.NodeGroupID]string), make(map[provisioning.NodeGroupID]time.Time)
	}
	for _, g := range w.awaited(r) {
		switch {
		case g.Task == nil || g.Phase != Pending:
		case g.Task.State == Running:
			w.ranAt[g.ID] = time.Now()
		case g.Task.State == Waiting && time.Since(w.ranAt[g.ID]) < exitTime:
			continue
		}
		if w.said[g.ID] != g.Text {
			w.said[g.ID], sentences = g.Text, append(sentences, fmt.Sprintf("%s %s", g.ID, g.Text))
		}
	}
	return sentences
}

// Pending returns a sentence about each awaited group that is not Settled, or "".
func (w *Watch) Pending(r *Report) string {
	var sentences []string
	for _, g := range w.awaited(r) {
		if g.Phase != Settled {
			sentences = append(sentences, fmt.Sprintf("%s %s", g.ID, g.Text))
		}
	}
	return strings.Join(sentences, ". ")
}

// Judge reports whether the wait is over. The outcome is then nil or a [*Failure].
//
// A group that is Stuck ends the wait at once. A task that has failed does not, because the others still use their
// machines. If several have failed, the first in the file gives the status.
func (w *Watch) Judge(r *Report) (isOver bool, outcome error) {
	groups := w.awaited(r)
	for _, g := range groups {
		if g.Task != nil && g.Task.State != Off && !slices.Contains(w.tasks, g.ID) {
			w.tasks = append(w.tasks, g.ID)
		}
	}
	if w.Group != "" && len(groups) == 0 {
		return true, unknownGroup(w.Group, r)
	}
	if i := slices.IndexFunc(groups, func(g Group) bool { return g.Phase == Stuck }); i >= 0 {
		return true, failure(NeedsPerson, "%s %s", groups[i].ID, groups[i].Text)
	}
	if i := slices.IndexFunc(groups, func(g Group) bool { return g.Phase != Settled }); i >= 0 {
		if r.TearingDown && r.Billed == 0 {
			return true, failure(NoResult, "the run is torn down, so %s has no result; to start again, give the run another name in the file", groups[i].ID)
		}
		return false, nil
	}
	return true, w.outcomeOf(groups)
}

// outcomeOf is for groups that are all Settled. A task that was switched off or removed during the wait is no success.
func (w *Watch) outcomeOf(groups []Group) error {
	var failed *Failure
	for _, g := range groups {
		if g.Task == nil || g.Task.State != Failed {
			continue
		}
		if text := fmt.Sprintf("the task %s %s", g.ID, g.Text); failed == nil {
			failed = &Failure{max(g.Task.Result.Status, 1), text}
		} else {
			failed.Text += "\n" + text
		}
	}
	if failed != nil {
		return failed
	}
	for _, id := range w.tasks {
		if !slices.ContainsFunc(groups, func(g Group) bool { return g.ID == id && g.Task != nil && g.Task.State == Succeeded }) {
			return failure(NoResult, "%s has no result, because that task was removed from the file or got a count of 0", id)
		}
	}
	if isOneTask := len(groups) == 1 && groups[0].Task != nil; isOneTask && groups[0].Task.State == Off {
		return failure(NoResult, "%s has no result, because its count is 0", groups[0].ID)
	}
	return nil
}

// HasSeenTasks reports whether a report that Judge has got had a task with a count above 0.
func (w *Watch) HasSeenTasks() bool { return len(w.tasks) > 0 }

func unknownGroup(id provisioning.NodeGroupID, r *Report) error {
	var ids []string
	for _, g := range r.Groups {
		ids = append(ids, string(g.ID))
	}
	return failure(NoResult, "the file has no group %q; its groups are: %s", id, strings.Join(ids, ", "))
}
