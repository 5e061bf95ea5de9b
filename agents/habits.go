// This file stores how long the machines of a group usually take. Without that, each new process would take
// the first slow boot for a bad one.

package agents

import (
	"encoding/json"
	"fmt"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/scaling/sizing"
)

// habitsKey is outside registration.Prefix, under which earlier releases expect only enrollments.
func habitsKey(group provisioning.NodeGroupID) string { return "agents-habits/" + string(group) + "/" }

// habitsMemo is what the store has under habitsKey.
type habitsMemo struct {
	exists bool
	sizing.Habits
}

// recallHabits passes the stored habits to the sizing. The group can learn them again, so a damaged memo is no error.
func (t *term) recallHabits() {
	for _, memo := range t.controller.Memos(habitsKey(t.config.Group)) {
		var stored sizing.Habits
		if err := json.Unmarshal(memo.Value, &stored); err != nil {
			t.log().Warn("the stored boot times of a group are damaged, so its scaler measures them again", "group", t.config.Group, "err", err)
			stored = sizing.Habits{}
		}
		t.habits = habitsMemo{true, stored}
	}
	t.group.Recall(t.habits.Habits)
}

// noteHabits stores the habits if they have clearly changed, and deletes them with the group.
func (t *term) noteHabits(d *decision, r *sizing.Reading) {
	memo, learned := provisioning.Record{Key: habitsKey(r.Group)}, t.group.Habits()
	switch {
	case r.Ends() && t.habits.exists:
		t.habits = habitsMemo{}
	case r.View.Err == nil && !t.habits.Covers(learned):
		text, err := json.Marshal(learned)
		if err != nil { // it has only strings, numbers and booleans
			panic(fmt.Sprintf("agents: no JSON for memo %q: %v", memo.Key, err))
		}
		t.habits, memo.Value = habitsMemo{true, learned}, text
	default:
		return
	}
	d.memos = append(d.memos, memo)
}
