// This file has what a machine says, and what it is told. protocol.go in package members has the form of both on the wire.

package machine

import (
	"fmt"
	"strings"
	"time"
)

// Report is the whole state of a machine.
type Report struct {
	Started, Served, Running bool
	Health                   Result
	Exits, Status            int
	Round                    Round
	Have, Applied            string
	Handover, Leaver         Handover
	Output, HandoverOutput   string
	Repeats, Stopped         bool
	OwnDirectory             bool // the field work
	LacksSecrets             bool
	BootID                   string // no field, because phonehome has it; empty in the first boot
	HeldWith                 string // the ticket
	Cause                    Cause
	Lingers                  bool          // the field stopping
	Uptime, ExitUptime       time.Duration // the fields clock and exited_at, or 0
	Timer                    time.Duration // or 0

	TakesPrograms    bool // it has the field release
	Release          Release
	Revision         int64  // the last part of that field
	HooksOf, CheckOf string // the fields program and check
	SetsUp, Unsent   bool
	Written, Untaken bool
	FailedTransfers  int
	Transfer         string

	TakesOptions                 bool // it has the field protocol
	SetupFailed, SetupWaived     bool
	HoldsNewChange, HasOldChange bool // it has the field kept_change, and that is 1

	ChangeFailed bool
	ChangeOutput string
}

// HasNews reports whether a report differs from the one before in more than its clocks and the way in which it was sent.
func (r Report) HasNews(before *Report) bool {
	r.Uptime, r.HeldWith, r.Repeats = before.Uptime, before.HeldWith, before.Repeats
	if r.Timer > 0 && before.Timer > 0 {
		r.Timer = before.Timer
	}
	return r != *before
}

// IsFromDisk reports whether the machine has rebooted, and has had no list since.
func (r *Report) IsFromDisk() bool { return strings.HasSuffix(r.Have, "-disk") }

// ShowsExit reports whether the command has exited unasked. The script of an earlier release names no cause, but a
// command that it has stopped has no result of a check.
func (r *Report) ShowsExit() bool {
	endedWithFailedCheck := r.Started && !r.Running && r.Health == Failed
	return r.Cause == CauseExit || endedWithFailedCheck
}

// HasExited reports whether the command has exited unasked, and has left nothing running.
func (r *Report) HasExited() bool { return r.ShowsExit() && !r.Running }

// Delivers reports whether a try has ended, and its outputs have yet to arrive.
func (r *Report) Delivers() bool { return r.Unsent && !r.Running }

// Result is the outcome of the last health check.
type Result uint8

const (
	Untried Result = iota
	Passed
	Failed
)

// Cause is what has ended a command unasked.
type Cause string

const (
	CauseExit   Cause = "exit"
	CauseReboot Cause = "reboot"
)

// Handover is the state of the leave command, as a machine reports it.
type Handover string

const (
	HandoverUnknown Handover = "" // the script is that of a release without leave commands
	HandoverRunning Handover = "running"
	HandoverFailed  Handover = "failed"
	HandoverDone    Handover = "done"
)

// Round is one run of the commands of all ranks. It is not stored: each rank reports the last round that it
// has started, so a new process reads the present round off the reports.
type Round struct {
	Number uint64 // 0 before the first
	Layout uint64 // a digest of the machines that it began with
}

func (r Round) String() string {
	if r.Number == 0 {
		return ""
	}
	return fmt.Sprintf("%d-%x", r.Number, r.Layout)
}

type Order string

const (
	OrderRun  Order = "run"
	OrderWait Order = "wait"
	OrderStop Order = "stop"
)

// Decision is what a machine has to do.
type Decision struct {
	Order    Order
	Why      string
	Founding bool
	Round    Round
	Program  string  // a digest, or ""
	Release  Release // zero unless the next start takes that program
	Revision int64   // goes with the release
}

// Hold keeps a command from starting.
func (d *Decision) Hold(why string) {
	if d.Order == OrderRun {
		d.Order, d.Why = OrderWait, why
	}
}

// signalNames has the signals that end a program, by their numbers on Linux.
var signalNames = map[int]string{
	1: "SIGHUP", 2: "SIGINT", 3: "SIGQUIT", 4: "SIGILL", 5: "SIGTRAP", 6: "SIGABRT", 7: "SIGBUS", 8: "SIGFPE",
	9: "SIGKILL, often for lack of memory", 10: "SIGUSR1", 11: "SIGSEGV", 12: "SIGUSR2", 13: "SIGPIPE", 14: "SIGALRM",
	15: "SIGTERM", 24: "SIGXCPU", 25: "SIGXFSZ", 31: "SIGSYS",
}

// DescribeStatus names the signal that a shell reports as 128 plus its number.
func DescribeStatus(status int) string {
	if name, isSignal := signalNames[status-128]; isSignal {
		return fmt.Sprintf("status %d (killed by %s)", status, name)
	}
	return fmt.Sprintf("status %d", status)
}

// Exiter names what has exited last, for a message: the setup or the command.
func (r *Report) Exiter() string {
	if r.SetupFailed {
		return "setup"
	}
	return "command"
}
