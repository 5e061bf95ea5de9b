// This file notes how and when the command of a rank or a share has failed. Package gang judges these faults (M15).

package machine

import (
	"fmt"

	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/members/internal/clock"
)

type FaultKind uint8

const (
	NoFault    FaultKind = iota
	FaultExit            // the command has exited unasked
	FaultHang            // it keeps failing its checks, and has passed one in this round
	FaultStall           // likewise, but it has passed none, so it may only be slow to start
)

// faultStage says how far the verdict on a fault is. It only advances.
type faultStage uint8

const (
	faultOpen     faultStage = iota
	faultJudged              // it has counted against a share; a gang judges whole rounds instead
	faultForgiven            // a needed group explains it, or it is of an earlier run
)

// Fault is the first thing that has gone wrong with a command since its last start.
type Fault struct {
	Kind   FaultKind
	Round  Round
	exits  int // as reported, which tells two runs of a share apart
	Status int // of an exit

	At     clock.Instant // of the exit, or of the first failed check
	Timed  bool          // the machine has said when that was. Otherwise only the time of its report is known
	SeenAt clock.Instant

	Overdue bool // the checks have failed for so long that this has ended the round
	stage   faultStage
}

// IsFailure is false for an exit with status 0.
func (f Fault) IsFailure() bool { return f.Kind != NoFault && (f.Kind != FaultExit || f.Status != 0) }

func (f Fault) IsOpen() bool { return f.stage == faultOpen }

func (f Fault) IsForgiven() bool { return f.stage == faultForgiven }

// Fault returns that of the last start.
func (m *Machine) Fault() Fault { return m.Tries.fault }

func (m *Machine) DescribeFault() string {
	if m.Fault().Kind == FaultExit && m.Report.SetupFailed {
		return fmt.Sprintf("%s has exited with %s in its setup", m.Key.Node, DescribeStatus(m.Fault().Status))
	}
	if m.Fault().Kind == FaultExit {
		return fmt.Sprintf("%s has exited with %s", m.Key.Node, DescribeStatus(m.Fault().Status))
	}
	return fmt.Sprintf("%s has failed its health checks", m.Key.Node)
}

// A Replacement is the decision that a machine has to go. The zero value lets it stay.
type Replacement struct {
	Why   string
	DueAt clock.Instant
}

// Tries is what is known about the starts of the command on a machine of a gang or a task.
type Tries struct {
	fault       Fault
	replacement Replacement
	failing     clock.Stopwatch
	passedIn    Round
	boot        bootClock

	// Only a task has these.
	hasLostNeed   bool
	stayedAt      clock.Instant // the last look at which it did not have to leave, or 0
	cutDeliveries int
	deliveredAt   clock.Instant
}

// Failing runs while the command runs and fails its checks.
func (c *Tries) Failing() clock.Stopwatch { return c.failing }

// PassedIn returns the last round in which the machine has passed a check.
func (c *Tries) PassedIn() Round { return c.passedIn }

func (c *Tries) Replacement() Replacement { return c.replacement }

func (m *Machine) MustBeReplaced() bool { return m.Tries.replacement.Why != "" }

// HasLostNeed reports whether a needed machine has left or rebooted since this one was last told to start.
func (c *Tries) HasLostNeed() bool { return c.hasLostNeed }

// CutDeliveries returns how many deliveries in a row have broken off.
func (c *Tries) CutDeliveries() int { return c.cutDeliveries }

// NoteReport follows a report, and notes an exit. A share may start again in the same round, and then its last fault is over.
func (c *Tries) NoteReport(r *Report, isShare, hasExcuse bool, now clock.Instant) {
	isStillFailing := r.Repeats && r.Health == Untried && c.failing.Runs
	c.failing.Set(r.Running && (r.Health == Failed || isStillFailing), now)
	if r.Health == Passed {
		c.passedIn = r.Round
	}
	if r.Uptime > 0 {
		c.boot.note(r.Uptime, now)
	}
	isOtherRun := isShare && (c.fault.exits != r.Exits || !r.ShowsExit())
	if c.fault.Round != r.Round || isOtherRun {
		c.fault = Fault{}
	}
	if r.ShowsExit() {
		c.noteExit(r, hasExcuse, now)
	}
}

func (c *Tries) noteExit(r *Report, hasExcuse bool, now clock.Instant) {
	f := &c.fault
	if f.Kind == NoFault || f.Kind == FaultStall && !f.Overdue {
		c.NoteFault(Fault{Kind: FaultExit, Round: r.Round, exits: r.Exits, Status: r.Status, At: now, SeenAt: now})
		c.ForgiveIf(hasExcuse)
	}
	if f.Kind == FaultExit && r.ExitUptime > 0 && r.Uptime > 0 {
		f.At = min(f.At, c.boot.instantOf(r.ExitUptime))
		f.Timed = true
	}
}

func (c *Tries) NoteFault(f Fault) { c.fault = f }

func (c *Tries) NoteJudged() { c.fault.stage = max(c.fault.stage, faultJudged) }

func (c *Tries) ForgiveIf(hasExcuse bool) {
	if hasExcuse {
		c.fault.stage = faultForgiven
	}
}

func (c *Tries) OrderReplacement(why string, dueAt clock.Instant) {
	c.replacement = Replacement{why, dueAt}
}

func (c *Tries) CancelReplacement() { c.replacement = Replacement{} }

// NoteNeeds takes whether a needed machine has left or rebooted since the last look, which excuses the present try.
func (c *Tries) NoteNeeds(isLost bool) {
	c.hasLostNeed = c.hasLostNeed || isLost
	c.ForgiveIf(c.hasLostNeed)
}

// NoteStay notes that the machine does not have to leave yet.
func (c *Tries) NoteStay(now clock.Instant) { c.stayedAt = now }

func (c *Tries) NoteDelivery(isCut bool) {
	c.cutDeliveries++
	if !isCut {
		c.cutDeliveries = 0
	}
}

// NoteArrival follows a delivery that is whole.
func (c *Tries) NoteArrival(now clock.Instant) { c.deliveredAt = now }

func (c *Tries) HasDeliveredSince(t clock.Instant) bool { return c.deliveredAt >= t }

func (c *Tries) beginTry() { c.hasLostNeed = false }

// excuse spares no rank that hangs while it stops, because that one waits for nobody.
func (c *Tries) excuse(stops bool, now clock.Instant) { c.failing.Set(c.failing.Runs && stops, now) }

// WorksIn reports whether the command of a rank runs in a round, and has neither had SIGTERM nor a fault.
func (m *Machine) WorksIn(r Round) bool {
	isWell := !m.Command.Stops() && m.Fault().Kind == NoFault
	return m.Report.Round == r && m.Command.Runs() && isWell
}

// HasSucceededBeforeLeaving reports whether the command of a share has exited with 0, and not because its machine goes. A
// program may see the notice of its provider before the service does. But it cannot know that it leaves for being silent
// or unhealthy, except by SIGTERM, and after that its script reports no exit.
func (m *Machine) HasSucceededBeforeLeaving() bool {
	if !m.Report.HasExited() || m.Report.Status != 0 || m.HasNotice() {
		return false
	}
	return m.Leave.Why == lifecycle.Unhealthy || m.Tries.stayedAt != 0 && m.Fault().At <= m.Tries.stayedAt
}
