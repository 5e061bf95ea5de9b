// This file gets a new order to a machine without a wait for its next report.
//
// The answer to a machine that waits, or to a rank, has a ticket. While the machine has nothing else to do, it sends its
// reports with that ticket, and the keeper holds each of them for an interval. A held report gets no order. It ends with
// sameAnswer, or else the machine asks in the usual way. So a steady rank still sends one report in each interval.

package members

import (
	"context"
	"fmt"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/membership"
)

const (
	sameAnswer    = "# same\n"
	changedAnswer = "# changed\n"

	// leastLookGap limits the looks that reports cause, because each takes time in proportion to the group.
	leastLookGap = 100 * time.Millisecond
)

// holding is the state of a machine that may send held reports.
type holding struct {
	// ticket names the last answer, or is empty. A held report travels in the background, so a later report may overtake it.
	// It then has an old ticket and is dropped. Otherwise a rank that has just started could seem to have stopped.
	ticket   string
	answered gist
	hold     chan string // takes the answer to the report that is held; nil if there is none
}

// gist is the part of an answer that a machine has to know.
type gist struct {
	decision
	version, leave, host string
	ready                bool
	term                 term
}

func (a *answer) gist() gist {
	return gist{a.decision, a.version, a.leave, a.host, a.ready, a.limits.term}
}

// acceptTicket reports whether a report is to be taken. It then takes the place of the one that is held.
func (h *holding) acceptTicket(ticket string) bool {
	if ticket != "" && ticket != h.ticket {
		return false
	}
	h.ticket = ticket
	h.endHold(sameAnswer)
	return true
}

// beginHold holds a report, unless its answer differs from the one that the machine has.
func (h *holding) beginHold(a *answer) <-chan string {
	if a.gist() != h.answered {
		return answeredAtOnce()
	}
	h.hold = make(chan string, 1)
	return h.hold
}

func answeredAtOnce() <-chan string {
	hold := make(chan string, 1)
	hold <- changedAnswer
	return hold
}

// endHold answers the report that is held, if there is one.
func (h *holding) endHold(text string) {
	if h.hold != nil {
		h.hold <- text
		h.hold = nil
	}
}

// holds is the state of a tenant that holds reports.
type holds struct {
	tickets   uint64
	hurriedAt instant // when a report last caused a look
	nudged    bool    // Serve is about to be woken
}

// giveTicket notes an answer, and returns its ticket if the machine may have to act on another one at any moment.
func (t *tenant) giveTicket(m *machine, a *answer) string {
	m.answered = a.gist()
	awaitsOrder := a.order == orderWait && !m.running || t.Membership == Gang
	awaitsRestart := t.isHurried() && t.Task == nil && m.running && t.isBehind(m)
	if (awaitsOrder || awaitsRestart) && !m.leaves() {
		t.tickets++
		m.ticket = fmt.Sprintf("%x-%x", int64(t.now), t.tickets) // the time tells it from those of an earlier process
	}
	return m.ticket
}

// awaitChange returns the answer to a held report, at the latest after an interval.
func (t *tenant) awaitChange(request context.Context, hold <-chan string) string {
	select {
	case text := <-hold:
		return text
	case <-request.Done():
		return changedAnswer
	case <-time.After(t.keeper.pause):
		return sameAnswer
	}
}

// reviewHolds ends the held reports of the machines that have a new order or have to leave, and all of them once the
// keeper has ended. A new list can wait for the next report. Otherwise all ranks would fetch each list of a gang that gathers.
func (t *tenant) reviewHolds() {
	t.keeper.mu.Lock()
	defer t.keeper.mu.Unlock()
	for _, m := range t.machines {
		if m.hold != nil && (!t.serving || m.leaves() || t.hasNewOrder(m)) {
			m.endHold(changedAnswer)
		}
	}
}

func (v *view) hasNewOrder(m *machine) bool {
	d := v.decide(m)
	return d.order != m.answered.order || d.program != m.answered.program
}

// isHurried reports whether a person is likely to wait for the next step of a program. A look at a large group costs too much for that.
func (v *view) isHurried() bool {
	return v.own != nil && len(v.machines) <= membership.MaxNamed && (v.Task != nil || v.isChanging())
}

// movesProgram reports whether a report may begin a batch, or end a run.
func (m *machine) movesProgram(r report) bool {
	mayGetSteady := r.health == passed && r.round == round{}
	return mayGetSteady || r.hooksOf != m.hooksOf || r.running != m.running || r.unsent != m.unsent
}

// movesOthers reports whether a report may change the orders of the other members of a quorum or a gang.
func (m *machine) movesOthers(r report) bool {
	return !m.heard || r.running != m.running || r.exits != m.exits || r.served != m.served || r.applied != m.applied
}

// nudge has Serve take a step soon, which stores the founders and reviews the held reports.
func (t *tenant) nudge() {
	if t.nudged {
		return
	}
	t.nudged = true
	time.AfterFunc(leastLookGap, func() {
		t.keeper.mu.Lock()
		defer t.keeper.mu.Unlock()
		t.nudged = false
		select {
		case t.wake <- struct{}{}:
		default:
		}
	})
}

// find returns a machine that reports, or nil. One that boots quickly may be newer than the last look.
func (t *tenant) find(key provisioning.ExternalKey) *machine {
	if !t.serving {
		return nil
	}
	t.readClock()
	if t.byKey[key] == nil && t.now.since(t.hurriedAt) >= leastLookGap {
		t.hurriedAt = t.now
		t.look()
	}
	return t.byKey[key]
}
