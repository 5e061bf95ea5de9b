// This file moves the memo of a task between its kind and the store (M14).

package members

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members/internal/task"
)

// runs stores the memo of a task, and has its result. In any other group it does nothing.
type runs struct {
	*base
	task *task.Task // nil unless the group is one

	storedText []byte    // the encoding of StoredRun, or nil if the store may have something else
	endedRun   time.Time // the Began of the last run that ResultOf has called ended

	cancelsIn *provisioning.Controller // for which Cancel was called, until the memo says so
}

// follow is called once, for a group that is a task.
func (ru *runs) follow(kind *task.Task) {
	ru.task = kind
	kind.Keeper = ru
}

func (ru *runs) succeed(was *runs) {
	ru.endedRun = was.endedRun
	ru.cancelsIn = cmp.Or(was.cancelsIn, ru.cancelsIn)
}

// resumeTask is beginTask for a successor, whose memo may be ahead of the store. So it takes only StoredRun from the
// controller, and keeps Run.
func (ru *runs) resumeTask(memosAreStored bool) {
	if ru.task == nil {
		return
	}
	run := ru.task.Run
	ru.task.Run = task.Memo{}
	ru.beginTask(memosAreStored)
	ru.task.Run = run
}

func (ru *runs) isRunStored() bool { return ru.task == nil || ru.task.IsRunStored() }

// describeRun is for the audit of the idler.
func (ru *runs) describeRun() string {
	if ru.task == nil {
		return ""
	}
	return fmt.Sprint(ru.task.Run)
}

// taskKey is a key of its own, so that earlier releases leave the memo alone. Only a manager deletes it. Elsewhere, a group that is
// removed, or is no task for a while, has its result again when it comes back.
func (ru *runs) taskKey() string { return "members/" + string(ru.ID) + "/task" }

// beginTask reads the memo. Unless memosAreStored is set, an earlier Serve may have set it, and that write may
// still be open.
func (ru *runs) beginTask(memosAreStored bool) {
	ru.storedText = nil
	if ru.task == nil {
		return
	}
	for _, record := range ru.controller.Memos(ru.taskKey()) {
		if err := json.Unmarshal(record.Value, &ru.task.Run); err != nil || ru.task.Run.Version == "" {
			ru.log().Warn("what the store has about a task cannot be read", "group", ru.ID, "error", err, "run", ru.runID)
			ru.task.Run = task.Memo{}
			ru.task.Unreadable = true
			continue
		}
		ru.task.Run.Count = cmp.Or(ru.task.Run.Count, ru.Count) // an earlier release has not stored it
		if memosAreStored {
			ru.task.StoredRun = ru.task.Run.Clone()
			ru.storedText = record.Value
		}
	}
}

// storeTask returns once the memo is stored. Only Serve writes it, so the writes keep their order.
func (ru *runs) storeTask(ctx context.Context, c *provisioning.Controller) error {
	if ru.task == nil {
		return nil
	}
	ru.keeper.mu.Lock()
	if ru.IsServed {
		ru.task.NoteEnd()
	}
	run := ru.task.Run.Clone()
	storedText := ru.storedText
	wasOver := ru.hasVerdict(&ru.task.StoredRun) && ru.task.StoredRun.Began.Equal(run.Began)
	ru.keeper.mu.Unlock()
	if run.Version == "" {
		return nil
	}
	text, err := json.Marshal(run)
	if err == nil && bytes.Equal(text, storedText) {
		return nil
	}
	if err == nil {
		err = c.SetMemos(ctx, provisioning.Record{Key: ru.taskKey(), Value: text})
	}
	ru.keeper.mu.Lock()
	defer ru.keeper.mu.Unlock()
	if err != nil {
		ru.storedText = nil
		return fmt.Errorf("the state of its task cannot be stored: %w", err)
	}
	ru.task.StoredRun = run
	ru.storedText = text
	ru.keeper.noteChange()
	ru.tellWaiters()
	switch {
	case !ru.hasVerdict(&run), wasOver:
	case run.Canceled:
		ru.log().Info("a task is canceled, so its machines are given back", "group", ru.ID, "run", ru.runID)
	case !run.OverAt.IsZero() && run.RescueUntil.After(run.OverAt):
		ru.log().Error("a task has failed, and keeps its machines so that its results can be fetched", "group", ru.ID, "reason", run.Failure, "until", run.RescueUntil, "run", ru.runID)
	case ru.given.Task.KeepFor > 0:
		ru.log().Info("a task is over, and keeps its machines for the next run", "group", ru.ID, "for", ru.given.Task.KeepFor, "failure", run.Failure, "run", ru.runID)
	case run.Failure == "":
		ru.log().Info("a task has succeeded, so its machines are given back", "group", ru.ID, "run", ru.runID)
	default:
		ru.log().Error("a task has failed, so its machines are given back", "group", ru.ID, "reason", run.Failure, "run", ru.runID)
	}
	return nil
}

// hasVerdict is false for a success whose outputs may still fail it.
func (ru *runs) hasVerdict(run *task.Memo) bool {
	return run.Over && (run.Failure != "" || !ru.DeliversOutputs || !run.OverAt.IsZero())
}
