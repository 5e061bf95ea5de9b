//go:build proof

// This file visits every state of the stages of three members (M17). It has no clock: a member has been well, failing or
// silent for long, and the keeper knows which. So it says nothing about a death in the last seconds before a step.

package quorum

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members/internal/clock"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

type seatGate uint8

const (
	seatStays seatGate = iota
	seatHeld
	seatDrains
	seatDrained
)

// seat is one member, with what its machine, its record and the keeper have.
type seat struct {
	gone, failing, cut      bool
	signalled               bool
	moves, moved, overtaken bool // the leave command
	gate                    seatGate
	wasLetGo, released      bool
}

func (s seat) reports() bool { return !s.gone && !s.cut && !s.signalled }

type trio struct {
	seats        [3]seat
	turn, stored group.Turn
	faults       int // that are left
}

// view returns what the keeper sees, and its machine in each slot.
func (q trio) view(leave []string) (*Quorum, [3]*machine.Machine) {
	v := New(new(group.View), leave)
	v.Now, v.Slots, v.Tolerance, v.ByKey = clock.Instant(time.Hour), 3, machine.CheckedTolerance, make(map[provisioning.ExternalKey]*machine.Machine)
	v.Memo, v.Stored, v.IsStored = group.Memo{WasUp: true, Turn: q.turn}, group.Memo{WasUp: true, Turn: q.stored}, true
	var all [3]*machine.Machine
	for i, s := range q.seats {
		if s.gone {
			v.Vacant++
			continue
		}
		m := new(machine.Machine)
		m.Key.Attempt, m.State, m.Scripted, m.WasReady, m.MayWork = provisioning.NodeAttemptID(i+1), machine.Up, true, true, s.gate != seatDrained
		if s.gate != seatStays {
			m.State, m.Leave = machine.Leaving, lifecycle.Leave{Why: lifecycle.Replaced, Held: s.gate == seatHeld, WasLetGo: s.wasLetGo}
		}
		if s.released {
			m.Departure.Release(0)
		}
		r := machine.Report{Started: true, Served: true, Running: true, Handover: "idle", Leaver: "idle"}
		if s.moves {
			r.Leaver = machine.HandoverRunning
		} else if s.moved {
			r.Handover = machine.HandoverDone
		}
		if m.Take(r, 0); !s.failing {
			r.Health = machine.Passed
		}
		if s.reports() {
			m.Take(r, v.Now)
			m.Health.BeginAnew(0)
		}
		v.Machines, v.ByKey[m.Key], all[i] = append(v.Machines, m), m, m
	}
	v.UpdateTurn()
	v.tally = v.countMembers()
	return v, all
}

func (q trio) count(holds func(seat) bool) (n int) {
	for _, s := range q.seats {
		if holds(s) {
			n++
		}
	}
	return n
}

// next calls visit with each state that can follow.
func (q trio) next(leave []string, visit func(event string, after trio)) {
	stored, restarted := q, q
	stored.stored = q.turn
	visit("the turn is stored", stored)
	restarted.turn, restarted.faults = q.stored, q.faults-1
	for i := range restarted.seats {
		s := &restarted.seats[i]
		if s.released = false; s.gate == seatDrains {
			s.gate = seatHeld
		}
	}
	visit("the service restarts", restarted)

	for i, s := range q.seats {
		happen := func(possible bool, event string, faults int, change func(*trio, *seat)) {
			if after := q; possible {
				after.faults -= faults
				change(&after, &after.seats[i])
				visit(event, after)
			}
		}
		if s.gone { // its number is used again, so no turn may name it
			happen(q.stored.Attempt != provisioning.NodeAttemptID(i+1), "a successor catches up", 0, func(_ *trio, s *seat) { *s = seat{} })
			continue
		}
		happen(s.gate == seatStays, "it has to leave", 0, func(_ *trio, s *seat) { s.gate = seatHeld })
		happen(s.gate == seatHeld && !s.wasLetGo, "it comes back", 1, func(_ *trio, s *seat) { s.gate, s.released = seatStays, false })
		happen(!s.failing, "it fails", 1, func(_ *trio, s *seat) { s.failing = true })
		happen(!s.cut, "it is cut off", 1, func(_ *trio, s *seat) { s.cut = true })
		happen(s.failing || s.cut, "it recovers", 0, func(_ *trio, s *seat) { s.failing, s.cut = false, false })
		happen(true, "it is lost", 1, func(_ *trio, s *seat) { *s = seat{gone: true} })
		happen(s.gate == seatHeld, "it reboots", 1, func(_ *trio, s *seat) { *s = seat{gate: seatHeld} })
		happen(s.moves, "its leave command ends", 0, func(_ *trio, s *seat) { s.moves, s.moved, s.overtaken = false, !s.overtaken, false })
		happen(s.gate == seatDrains, "its drain ends", 0, func(_ *trio, s *seat) { s.gate = seatDrained })
		happen(s.reports() && leave != nil, "it reports", 0, func(after *trio, s *seat) {
			v, all := q.view(leave)
			v.noteHandover(all[i])
			if after.turn = v.Memo.Turn; v.HandsOver(all[i]) {
				s.moves = !s.moved
			} else {
				s.moved, s.overtaken = false, s.moves
			}
		})
		if s.gate == seatStays {
			continue
		}
		v, all := q.view(leave)
		isHeld, after, event := v.Advance(all[i]) != "", q, "it is let go"
		after.turn, s.released = v.Memo.Turn, all[i].Departure.IsReleased()
		switch {
		case isHeld && s.gate == seatDrained:
			event, s.gate = "its destroy is refused", seatHeld
		case isHeld:
			event, s.gate = "it is held", seatHeld
		case s.gate == seatHeld:
			s.gate, s.wasLetGo = seatDrains, true
		case s.gate == seatDrains:
			event, s.signalled = "it gets SIGTERM", s.signalled || !s.cut
		default:
			event, s = "it is destroyed", seat{gone: true}
		}
		after.seats[i] = s
		visit(event, after)
	}
}

func TestExhaustiveStages(t *testing.T) {
	verify.NotWithRace(t)
	for _, leave := range [][]string{nil, {"move-shards"}} {
		type origin struct {
			from  trio
			event string
		}
		first := trio{faults: verify.Target(5, 2)}
		origins, events := map[trio]origin{first: {}}, make(map[string]int)
		for queue := []trio{first}; len(queue) > 0; queue = queue[1:] {
			q := queue[0]
			q.next(leave, func(event string, after trio) {
				if after.faults < 0 {
					return
				}
				v, _ := after.view(leave)
				after.turn = v.Memo.Turn
				if law := after.brokenLaw(v, event); law != "" {
					story := fmt.Sprintf("%s: %v", event, after)
					for at := q; at != first; at = origins[at].from {
						story = fmt.Sprintf("%s: %v\n%s", origins[at].event, at, story)
					}
					require.FailNow(t, law, story)
				}
				events[event]++
				if _, seen := origins[after]; !seen {
					origins[after], queue = origin{q, event}, append(queue, after)
				}
			})
		}
		verify.AtLeast(t, fmt.Sprint("states of three members with the leave command ", leave), len(origins), 1000)
		for _, event := range []string{"it is destroyed", "its destroy is refused", "it gets SIGTERM", "it comes back"} {
			require.NotZero(t, events[event], event)
		}
		require.Equal(t, leave != nil, events["its leave command ends"] > 0)
	}
}

func (q trio) brokenLaw(v *Quorum, event string) string {
	past := 0
	for _, m := range v.Machines {
		if v.StageOf(m) > group.AwaitsTurn {
			past++
		}
	}
	switch {
	case past > 1:
		return "two members are past the wait for their turn"
	case q.count(func(s seat) bool { return s.moves || s.signalled }) > 1:
		return "two members hand over or stop at once"
	case event == "it is destroyed" && q.count(func(s seat) bool { return s.gone }) > 1:
		return "a destroy has left less than a majority of the disks"
	}
	return ""
}
