// This file follows the command of a machine from its first order to its end.

package machine

import (
	"time"

	"github.com/swactor/provisioning/members/internal/clock"
)

// commandState follows the reports, except that an order leads to commandAdmitted. A command never returns to the first two states.
type commandState uint8

const (
	commandWaits    commandState = iota // for its first start
	commandAdmitted                     // it has been allowed to start, and no report shows that yet
	commandRuns                         // or its program is being set up
	commandStops                        // it has had SIGTERM, and it or one of its children still runs
	commandEnded                        // it may start again
)

// Command is the state of the command of a machine.
type Command struct {
	state commandState
	// These are about the last answer, and end with the next report.
	offered  Round
	restarts bool

	trying   clock.Stopwatch // since it was admitted or set up; a silence does not count
	rebooted clock.Stopwatch // since the first reboot
	boot     bootWait

	restartIsNewsUntil clock.Instant
	// These run from the last two exits that this process has seen happen.
	lastExit, exitBefore clock.Stopwatch
}

// IsAdmitted reports whether the command has started, or has been allowed to.
func (c *Command) IsAdmitted() bool { return c.state >= commandAdmitted }

func (c *Command) HasStarted() bool { return c.state >= commandRuns }

// Runs also holds while the command stops.
func (c *Command) Runs() bool { return c.state == commandRuns || c.state == commandStops }

func (c *Command) Stops() bool { return c.state == commandStops }

func (c *Command) HasEnded() bool { return c.state == commandEnded }

// Offered returns the round in which the command may have started since the last report, or the zero value.
func (c *Command) Offered() Round { return c.offered }

func (c *Command) HasOffer() bool { return c.offered.Number > 0 }

// MayRestart reports whether the last answer may have restarted the command.
func (c *Command) MayRestart() bool { return c.restarts }

// HasTried reports whether the command has had that long since it was admitted or set up. After a power cut it gets a moment more,
// because its peers may have been off for most of that time. It gets that only once, or reboots could put the end off for ever.
func (c *Command) HasTried(d time.Duration, now clock.Instant) bool {
	isJustBack := c.rebooted.Runs && !c.rebooted.HasRun(SilentAfter, now)
	return c.trying.HasRun(d, now) && !isJustBack
}

// HasRebooted reports whether this process has seen a reboot.
func (c *Command) HasRebooted() bool { return c.rebooted.Runs }

// SkipSilence takes a silence off that time, because a founder that was off has not used it.
func (c *Command) SkipSilence(d time.Duration) { c.trying.Skip(d) }

// AllowRestart notes an answer that may restart the command for new addresses.
func (c *Command) AllowRestart() { c.restarts = true }

// HasJustRestarted reports whether an exit or a reboot is so recent that the clients of the machine may not have noticed it yet.
func (c *Command) HasJustRestarted(now clock.Instant) bool { return now < c.restartIsNewsUntil }

// crashLoopTime is well above two of the longest pauses that the script makes between the starts of a command.
const crashLoopTime = 5 * time.Minute

// KeepsExiting reports whether the command had exited twice shortly before a moment. Unlike [Exits], it knows no excuses.
func (c *Command) KeepsExiting(at clock.Instant) bool {
	return c.exitBefore.Runs && !c.exitBefore.HasRun(crashLoopTime, at)
}

func (c *Command) noteReport(r, before *Report, now clock.Instant) {
	hasRebooted := r.IsFromDisk() && !before.IsFromDisk()
	c.rebooted.Set(c.rebooted.Runs || hasRebooted, now)
	if r.Exits > before.Exits || hasRebooted {
		c.restartIsNewsUntil = now + clock.Instant(SilentAfter)
	}
	if r.Exits > before.Exits && before.Started {
		c.exitBefore = c.lastExit
		c.lastExit = clock.Started(now)
	}
	if isSetUp := before.SetsUp && !r.SetsUp && r.Running; isSetUp {
		c.trying = clock.Started(now)
	}
	c.offered, c.restarts = Round{}, false
	switch {
	case r.Lingers:
		c.state = commandStops
	case r.Running:
		c.state = commandRuns
	case r.Started:
		c.state = commandEnded
	}
}

func (c *Command) noteDecision(d Decision, onTrial bool, now clock.Instant) {
	c.restarts = d.Release != Release{} && c.Runs()
	if d.Order == OrderRun && !c.Runs() {
		c.state, c.offered = max(c.state, commandAdmitted), d.Round
	}
	c.trying.Set(c.IsAdmitted(), now)
	c.boot.note(d.Order == OrderWait || onTrial, now)
}
