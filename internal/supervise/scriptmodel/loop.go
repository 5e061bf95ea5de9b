// This file has the rules of the script's loop: when an interval begins, what is news, and which report may be held.

package scriptmodel

import (
	"strings"
	"time"
)

const (
	maxExtras    = 10 // the reports for news in an interval
	hurriedTries = 5  // the short intervals of a new machine, which the service may not know for a second
)

// Loop is a State with the remaining variables of the script, so that its host has to play only the processes and the network.
// Each now is a reading of the machine's clock. Call [Loop.Recall] when the script starts. In each pass of the loop, the host
//
//  1. calls [Loop.BeginPass], and tells the loop of the processes that have ended,
//  2. sends a report if [Loop.BeginReport] says so, and does what [Loop.Obey] returns,
//  3. starts the hooks and the fetch that are due, and
//  4. waits until [Loop.NextPass], or until a process or a held report ends.
type Loop struct {
	State
	HasChange bool // the machine has a change command

	HooksOf, CheckOf string // the digests of the programs whose hooks and whose health check count
	FailedFetches    int    // in a row

	isDone      bool // the command has exited with status 0 in its last round
	isUnready   bool // the last try has not come to its command
	foundsLater bool // that try was the first of a founder

	Boot
}

// Boot has the variables of a Loop that are not on the disk.
type Boot struct {
	// IsEarlier makes it the script of an earlier release; see earlier.go.
	IsEarlier bool

	Due      bool // this pass begins an interval
	Rebooted bool // the command has been started in an earlier boot

	SetsUp, IsStopping bool
	Probes             bool // the checks run in the background, because none has passed since the start

	intervalEndsAt  time.Duration
	hurried, extras int
	fresh           bool // the present health has not been reported
	roused          bool // a held report has ended without the answer "same"
	held            string
	reported        condition

	tryVariables
	hookVariables
}

// condition is all that is reported at once when it changes.
type condition struct {
	starts, exits, failedFetches       int
	runs, probes, setsUp, unsent       bool
	handover                           Handover
	applied, release, hooksOf, checkOf string
}

func (l *Loop) condition() condition {
	return condition{l.starts, l.Exits, l.FailedFetches, l.Running, l.Probes, l.SetsUp, l.Unsent, l.Handover,
		choose(l.HasChange, l.Applied, ""), l.Release, l.HooksOf, l.CheckOf}
}

// BeginBoot forgets what is not on the disk.
func (l *Loop) BeginBoot() {
	l.State.BeginBoot()
	l.Boot = Boot{}
}

// Recall continues where an earlier boot has ended. group is that of the machine.
func (l *Loop) Recall(group string) {
	l.Rebooted = l.Started
	if !l.Started {
		return
	}
	l.cause = choose(l.Round != "", "reboot", "")
	if l.isDone {
		l.Exits, l.cause, l.Health = 1, "exit", Failed
	}
	l.recallList(group)
}

// recallList counts the members of a needed group even if they were suspected, because a power cut may have reached them first.
func (l *Loop) recallList(own string) {
	var groups []string
	hosts := make(map[string][]string)
	for line := range strings.Lines(l.List) {
		fields := strings.Fields(line)
		group, host, state := fields[0], fields[3], fields[4]
		if _, isKnown := hosts[group]; !isKnown {
			groups, hosts[group] = append(groups, group), nil
		}
		if group == own || state == "up" || state == "suspected" {
			hosts[group] = append(hosts[group], host)
		}
	}
	var needed []string
	for _, group := range groups {
		if variable := hostsVariable(group) + "=" + strings.Join(hosts[group], ","); group == own {
			l.Own = variable
		} else {
			needed = append(needed, variable)
		}
	}
	l.Needed = strings.Join(needed, " ")
}

func hostsVariable(group string) string {
	return "SWACTOR_HOSTS_" + strings.Map(func(r rune) rune {
		switch {
		case 'a' <= r && r <= 'z':
			return r - 'a' + 'A'
		case 'A' <= r && r <= 'Z', '0' <= r && r <= '9':
			return r
		}
		return '_'
	}, group)
}

// BeginPass sets Due, and begins an interval if the last one is over.
func (l *Loop) BeginPass(now time.Duration) {
	l.Due = now >= l.intervalEndsAt
	if !l.Due {
		return
	}
	l.intervalEndsAt = now + Interval
	awaitsFirstList := !l.Told.Has("version") && !l.Started
	if awaitsFirstList && l.hurried < hurriedTries && !l.IsEarlier {
		l.hurried, l.intervalEndsAt = l.hurried+1, now+time.Second
	}
	l.Tick()
	l.fresh, l.extras, l.rest, l.lingered = true, 0, l.rest-1, l.lingered+1
}

// NextPass returns the time of the next pass, unless a process ends before.
func (l *Loop) NextPass(now time.Duration) time.Duration {
	if l.hasNews() {
		return now
	}
	return max(now, l.intervalEndsAt)
}

// MayHold reports whether the next report has a ticket. The script goes on with the last answer while the service holds it.
func (l *Loop) MayHold() bool {
	if l.roused || l.IsStopping {
		return false
	}
	return l.Ticket() != "" && l.Have == l.Told["version"]
}

func (l *Loop) hasNews() bool {
	if l.IsEarlier || l.extras >= maxExtras {
		return false
	}
	if l.roused || l.condition() != l.reported {
		return true
	}
	return l.MayHold() && l.held != l.Ticket()
}

// BeginReport reports whether this pass has a report.
func (l *Loop) BeginReport() bool {
	if l.Due && l.MustReport() || l.hasNews() {
		return true
	}
	l.fresh = false
	return false
}

// FillReport calls add for each field of the report. timer is the time until the machine ends itself, or nil.
func (l *Loop) FillReport(now time.Duration, timer *time.Duration, add func(name, value string)) {
	d := Details{IsRepeat: !l.fresh, Cause: l.cause, IsStopping: l.IsStopping, LeaverRuns: l.leaverRuns, Uptime: now, Timer: timer,
		HooksOf: l.HooksOf, CheckOf: l.CheckOf, SetsUp: l.SetsUp, FailedTransfers: l.FailedFetches}
	if l.cause == "exit" {
		d.ExitUptime, d.SetupFailed = l.exitedAt, l.isUnready
	}
	if l.MayHold() {
		d.Ticket, l.held = l.Ticket(), l.Ticket()
		l.NoteHeld()
	}
	l.Describe(&d, func(name, value string) {
		if !l.IsEarlier || isEarlierField(name) {
			add(name, value)
		}
	})
	if l.Probes && l.fresh { // a slow check must not count in two intervals
		l.Health = Untried
	}
	l.reported, l.fresh, l.extras = l.condition(), false, l.extras+1
}

// Rouse follows a held report that has ended with anything but "same", including a failure. The next report is not held.
func (l *Loop) Rouse() { l.roused = true }

// Hear takes the answer to a report that was not held, and returns false if that is missing or cut off.
func (l *Loop) Hear(answer string, now time.Duration) bool {
	hadData := l.HasData
	l.roused = false
	if !l.State.Hear(answer) {
		return false
	}
	if l.IsEarlier {
		l.ignoreLaterVariables(hadData)
	}
	switch left := l.Told["swactor_left"]; left {
	case "keep":
	case "":
		l.hasDeadline = false
	default:
		l.hasDeadline, l.deadline = true, now+l.Told.Seconds("swactor_left", 0)
	}
	return true
}

// Timer returns the time that the last answer has left to a machine that can end itself. It is not new if that answer said "keep".
func (l *Loop) Timer() (left time.Duration, isNew bool) {
	const off = 2_000_000_000 * time.Second
	if l.IsEarlier || l.Told["swactor_timer"] == "keep" {
		return 0, false
	}
	return l.Told.Seconds("swactor_timer", off), true
}
