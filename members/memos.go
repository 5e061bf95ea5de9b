// This file stores the memo of a group, and tells the log when a hand-over begins and ends (M22).
//
// Each line follows a change of the stored turn. So a service that restarts in the middle of a hand-over does not announce it again.

package members

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members/internal/group"
)

// memos moves View.Memo between the view and the store.
type memos struct{ *base }

func (me *memos) memoKey() string { return "members/" + string(me.ID) + "/state" }

func (me *memos) loadMemo() group.Memo { return me.loadMemoOf(me.controller) }

func (me *memos) loadMemoOf(c *provisioning.Controller) (m group.Memo) {
	for _, record := range c.Memos(me.memoKey()) {
		if err := json.Unmarshal(record.Value, &m); err != nil {
			me.log().Warn("what the store has about a group cannot be read, so the group counts as having data", "group", me.ID, "error", err, "run", me.runID)
			return group.Memo{WasUp: true}
		}
	}
	m.Rent.Rest.Migrate()
	return m
}

// storeMemo returns once the memo is stored. Only Serve writes it, so the writes keep their order.
func (me *memos) storeMemo(ctx context.Context, c *provisioning.Controller) (err error) {
	me.keeper.mu.Lock()
	m := me.Memo
	me.IsStored = me.IsStored && me.Stored.Equal(m) // from here until the write ends, nobody knows which one the store has
	done := me.IsStored || !me.declared
	me.keeper.mu.Unlock()
	if done {
		return nil
	}
	record := provisioning.Record{Key: me.memoKey()}
	if !m.Equal(group.Memo{}) {
		record.Value, err = json.Marshal(m)
	}
	if err == nil {
		err = c.SetMemos(ctx, record)
	}
	if err != nil {
		return fmt.Errorf("its state cannot be stored: %w", err)
	}
	me.keeper.mu.Lock()
	defer me.keeper.mu.Unlock()
	was := me.Stored
	me.Stored = m
	me.IsStored = true
	me.announceHandover(&was)
	me.keeper.noteChange()
	return nil
}

// announceHandover compares the memo that has just been stored with the one before it.
func (me *memos) announceHandover(was *group.Memo) {
	if !me.Switchover || !me.Kind.Turns().HasLeaveCommand() {
		return
	}
	announce := func(message string, turn group.Turn) {
		log := me.log().With("group", me.ID)
		for _, m := range me.Machines {
			if m.Attempt() == turn.Attempt {
				log = log.With("node", m.Key.Node)
			}
		}
		log.Info(message, "attempt", turn.Attempt, "run", me.runID)
	}
	is := &me.Stored
	isSameTurn := is.Turn.Attempt == was.Turn.Attempt
	if !isSameTurn && isHandingOver(was) {
		announce("a hand-over was abandoned before its leave command had succeeded", was.Turn)
	}
	if !isSameTurn && isHandingOver(is) {
		announce("a hand-over has begun", is.Turn)
	}
	if isSameTurn && is.Turn.HandedOver && !was.Turn.HandedOver {
		announce("a hand-over has ended", is.Turn)
	}
}

// isHandingOver reports whether the holder of the turn has yet to finish its leave command. A successor that has failed may get a
// turn too, but has nothing to hand over.
func isHandingOver(m *group.Memo) bool {
	isFailedSuccessor := m.Turn.Attempt == m.Switchover.Successor && m.Turn.Unhealthy && !m.Switchover.MayLead
	return m.Turn.Attempt != 0 && !m.Turn.HandedOver && !m.Turn.Taken && !isFailedSuccessor
}
