// This file tells the log when a hand-over begins and ends (M22).
//
// Each line follows a change of the stored turn. So a service that restarts in the middle of a hand-over does not announce it again.

package members

import "github.com/swactor/provisioning/members/internal/group"

// announceHandover compares the memo that has just been stored with the one before it.
func (t *tenant) announceHandover(was *group.Memo) {
	if !t.Switchover {
		return
	}
	announce := func(message string, turn group.Turn) {
		log := t.log().With("group", t.ID)
		for _, m := range t.Machines {
			if m.Attempt() == turn.Attempt {
				log = log.With("node", m.Key.Node)
			}
		}
		log.Info(message, "attempt", turn.Attempt, "run", t.runID)
	}
	is := &t.Stored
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
