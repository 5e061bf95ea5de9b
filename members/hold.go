// This file gets a new order to a machine without a wait for its next report.
//
// The answer to a machine that waits, or to a rank, has a ticket. While the machine has nothing else to do, it sends its
// reports with that ticket, and the keeper holds each of them for an interval. A held report gets no order. It ends with
// sameAnswer, or else the machine asks in the usual way. So a steady rank still sends one report in each interval.

package members

import (
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/supervise/membership"
	"github.com/swactor/provisioning/members/internal/clock"
	"github.com/swactor/provisioning/members/internal/machine"
	"github.com/swactor/provisioning/members/internal/task"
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
	machine.Decision
	version, leave, host string
	ready                bool
	term                 task.Term
}

func (a *answer) gist() gist {
	return gist{a.Decision, a.version, a.leave, a.host, a.ready, a.limits.Term}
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
	holdings   map[*machine.Machine]*holding
	tickets    uint64
	hurriedAt  clock.Instant // when a report last caused a look
	rousesSoon bool          // Serve is about to be woken
}

func (h *holds) holdingOf(m *machine.Machine) *holding {
	if h.holdings[m] == nil {
		h.holdings[m] = new(holding)
	}
	return h.holdings[m]
}

// giveTicket notes an answer, and returns its ticket if the machine may have to act on another one at any moment.
func (t *tenant) giveTicket(m *machine.Machine, a *answer) string {
	h := t.holdingOf(m)
	h.answered = a.gist()
	m.NoteAnswer(a.version, a.leave != "")
	awaitsOrder := a.Order == machine.OrderWait && !m.Command.Runs() || t.StartsTogether
	awaitsRestart := t.isHurried() && !t.IsFinite && m.Command.Runs() && t.Kind.IsBehind(m)
	if (awaitsOrder || awaitsRestart) && !m.Leaves() {
		t.tickets++
		h.ticket = fmt.Sprintf("%x-%x", int64(t.Now), t.tickets) // the time tells it from those of an earlier process
	}
	return h.ticket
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
	maps.DeleteFunc(t.holdings, func(m *machine.Machine, _ *holding) bool { return t.ByKey[m.Key] != m })
	for _, m := range t.Machines {
		if h := t.holdings[m]; h != nil && h.hold != nil && t.endsHold(m, h) {
			h.endHold(changedAnswer)
		}
	}
}

func (t *tenant) endsHold(m *machine.Machine, h *holding) bool {
	if !t.IsServed || m.Leaves() {
		return true
	}
	d := t.Decide(m)
	return d.Order != h.answered.Order || d.Program != h.answered.Program
}

// isHurried reports whether a person is likely to wait for the next step of a program. A look at a large group costs too much for that.
func (t *tenant) isHurried() bool {
	return t.Own != nil && len(t.Machines) <= membership.MaxNamed && (t.IsFinite || t.IsChanging())
}

// movesProgram reports whether a report may begin a batch, or end a run.
func movesProgram(m *machine.Machine, r machine.Report) bool {
	mayGetSteady := r.Health == machine.Passed && r.Round == machine.Round{}
	return mayGetSteady || r.HooksOf != m.Report.HooksOf || r.Running != m.Command.Runs() || r.Unsent != m.Report.Unsent
}

// movesOthers reports whether a report may change the orders of the other members of a quorum or a gang.
func movesOthers(m *machine.Machine, r machine.Report) bool {
	return !m.Contact.IsHeard() || r.Running != m.Command.Runs() || r.Exits != m.Report.Exits || r.Served != m.Report.Served || r.Applied != m.Report.Applied
}

// rouseSoon has Serve take a step soon, which stores the founders and reviews the held reports.
func (t *tenant) rouseSoon() {
	if t.rousesSoon {
		return
	}
	t.rousesSoon = true
	time.AfterFunc(leastLookGap, func() {
		t.keeper.mu.Lock()
		defer t.keeper.mu.Unlock()
		t.rousesSoon = false
		t.rouse()
	})
}

// find returns a machine that reports, or nil. One that boots quickly may be newer than the last look.
func (t *tenant) find(key provisioning.ExternalKey) *machine.Machine {
	if !t.IsServed {
		return nil
	}
	t.readClock()
	if t.ByKey[key] == nil && t.Now.Since(t.hurriedAt) >= leastLookGap {
		t.hurriedAt = t.Now
		t.look()
	}
	return t.ByKey[key]
}
