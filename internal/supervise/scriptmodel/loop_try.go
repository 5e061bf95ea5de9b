// This file decides when the loop starts and stops its command, and notes the checks and the exits of that.

package scriptmodel

import (
	"slices"
	"strings"
	"time"
)

const (
	// StopLimit is the time from SIGTERM to SIGKILL of a command for whose end the script waits.
	StopLimit = defaultGrace
	// CheckLimit is the time after which a health command is killed.
	CheckLimit = 10 * time.Second

	// deadlineSlack covers the differences between the deadlines of ranks.
	deadlineSlack = 5 * time.Second
)

type tryVariables struct {
	starts         int
	founding       bool // of the last start
	switching      bool // the last stop was for a new release, and no check has passed since
	rest, lingered int  // in intervals: until the command may start again, and since its SIGTERM

	cause    string
	exitedAt time.Duration

	hasDeadline bool
	deadline    time.Duration
}

// Action is what the script does with its command after a report.
type Action int

// The actions of the script.
const (
	CarryOn Action = iota
	StartCommand
	StopOnOrder
	StopForAddresses // a needed group is up, but at none of the addresses that the command has got
)

// instant turns a reading of the clock into a time for State, which uses only differences.
func instant(now time.Duration) time.Time { return time.Unix(0, 0).Add(now) }

// Obey follows the last order, or carries on without one. hasCommand is false for a machine that still waits for its first program.
func (l *Loop) Obey(now time.Duration, hasCommand bool) Action {
	switch l.CountWait(l.Due); {
	case l.IsStopping:
	case l.MustStop(l.isStranded):
		if l.Order() == "stop" {
			return StopOnOrder
		}
		return StopForAddresses
	case l.MayStart(l.HooksOf, hasCommand && l.rest <= 0) && !l.isLate(now):
		return StartCommand
	}
	return CarryOn
}

func (l *Loop) isStranded() bool {
	given := Read(strings.ReplaceAll(l.Given, " ", "\n"))
	isLost := func(variable string) bool {
		name, hosts, _ := strings.Cut(variable, "=")
		had := strings.Split(given[name], ",")
		return !slices.ContainsFunc(strings.Split(hosts, ","), func(host string) bool { return host != "" && slices.Contains(had, host) })
	}
	return !l.HasChange && slices.ContainsFunc(strings.Fields(l.Needed), isLost)
}

// Start begins a try, with a setup or with the command. A founder whose first try has not come to its command is still a founder.
func (l *Loop) Start(now time.Duration, setsUp bool) {
	l.founding = l.Order() != "" && !l.Rebooted && l.Told["founding"] == "1" || l.foundsLater && !l.Served
	l.foundsLater = setsUp && (l.foundsLater || l.founding && !l.Started)
	if l.HasNewRelease() {
		l.rest = 0
	}
	l.State.Start()
	l.starts, l.cause, l.isDone = l.starts+1, "", false
	l.SetsUp, l.isUnready, l.Probes = setsUp, setsUp, !l.IsEarlier
	if !setsUp {
		l.beginChecks(now)
	}
}

// IsFounding returns the value of SWACTOR_FOUNDING for the last start.
func (l *Loop) IsFounding() bool { return l.founding }

// FinishSetup notes that the try has come to its command.
func (l *Loop) FinishSetup(now time.Duration) {
	l.SetsUp, l.isUnready, l.foundsLater = false, false, false
	l.beginChecks(now)
}

// beginChecks starts a whole interval, or the first failed check could count a moment after the start.
func (l *Loop) beginChecks(now time.Duration) {
	if !l.Due {
		l.intervalEndsAt = now + Interval
	}
}

// FirstProbe returns the time from the start of the command to its first check. Later probes follow each other after a second.
func (l *Loop) FirstProbe() time.Duration {
	if l.founding || l.switching {
		return time.Second
	}
	return Interval
}

// Check takes the result of a health check.
func (l *Loop) Check(passes bool, now time.Duration) {
	staysStopped := l.Stopped && l.IsStopping
	if l.State.Check(passes); !passes {
		return
	}
	if l.switching && !l.IsStopping { // the next machine waits for further checks of a new release, so the intervals begin with the first
		l.switching, l.intervalEndsAt = false, now+Interval
	}
	l.Probes, l.fresh, l.Stopped = false, true, staysStopped
}

func (l *Loop) isLate(now time.Duration) bool { return l.hasDeadline && now >= l.deadline }

// MustKeepDeadline reports whether the command has to stop, because the time of its task is over.
func (l *Loop) MustKeepDeadline(now time.Duration) bool {
	return l.Running && !l.IsStopping && l.isLate(now-deadlineSlack)
}

// NoteExit follows a command that has ended unasked at a time. After the deadline, its status is no result.
func (l *Loop) NoteExit(status int, at time.Duration) {
	if l.hasDeadline && at > l.deadline {
		l.Stopped = true
		l.FinishStop()
		return
	}
	l.rest = l.State.NoteExit(status, instant(at))
	if l.IsEarlier {
		l.rest = max(l.rest, 1)
	} else if l.rest > 0 && !l.Due { // the rest begins with the next interval
		l.rest++
	}
	l.cause, l.exitedAt, l.isDone = "exit", at, l.Round != "" && status == 0 && !l.IsEarlier
	l.SetsUp, l.Probes, l.switching = false, false, l.HasNewRelease()
}

// BeginStop goes with SIGTERM, and sets IsStopping if the reports go on meanwhile. Otherwise the script waits for up to StopLimit.
func (l *Loop) BeginStop(now time.Duration) {
	l.Stopped = l.Stopped || l.MustKeepDeadline(now)
	l.State.BeginStop(instant(now))
	l.lingered, l.switching = 0, l.HasNewRelease()
	l.IsStopping = (l.Round != "" || l.switching) && !l.IsEarlier
}

// MustKill returns for how long the command has been stopping, and whether its time is over.
func (l *Loop) MustKill() (lingered time.Duration, isOver bool) {
	lingered = time.Duration(l.lingered) * Interval
	return lingered, lingered > l.Grace()
}

// FinishStop notes that the command has ended as it was asked to.
func (l *Loop) FinishStop() {
	l.State.FinishStop()
	l.IsStopping, l.SetsUp, l.Probes = false, false, false
}

// Quit reports whether a script that has got SIGTERM sends a last report, which is never held. After a network cut, the
// drain may arrive before the service has heard of a success.
func (l *Loop) Quit() bool {
	l.roused = true
	return l.isDone && l.cause == "exit"
}
