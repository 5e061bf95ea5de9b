// This file has what the script reports.

package scriptmodel

import (
	"cmp"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// Health is the result of the last check. An exit counts as a failed check.
type Health string

// The results of a check.
const (
	Untried Health = ""
	Passed  Health = "passed"
	Failed  Health = "failed"
)

// Handover is the state of the leave command. Empty stands for idle.
type Handover string

// The states of the leave command.
const (
	HandoverIdle    Handover = "idle"
	HandoverRunning Handover = "running"
	HandoverFailed  Handover = "failed"
	HandoverDone    Handover = "done"
)

// Round names a round of a gang or a task. It is empty in other groups.
type Round string

// Number returns the part of the name that counts the rounds.
func (r Round) Number() string {
	number, _, _ := strings.Cut(string(r), "-")
	return number
}

// Report is what the script says about its command. To let a machine forget its past, set it to zero.
type Report struct {
	Started, Served, Running bool
	Stopped, OwnDirectory    bool
	Health                   Health
	Exits, Status            int
	Round                    Round
	Have, Applied            string // versions of the list
	Handover                 Handover
	Output, HandoverOutput   string // of the check and of the leave command
	ChangeFailures           int    // in a row
	ChangeOutput             string
}

// Details are the parts of a report that come from the processes, the disk and the clock of a machine.
type Details struct {
	IsRepeat bool // no check has run since the last report
	Ticket   string

	Cause                  string
	IsStopping, LeaverRuns bool
	Uptime, ExitUptime     time.Duration
	Timer                  *time.Duration // nil without one

	HooksOf, CheckOf                 string
	SetsUp, SetupFailed, SetupWaived bool
	HoldsNewChange, HasOldChange     bool
	FailedTransfers                  int
	Transfer                         string
}

// Describe calls add for each field of the next report. It leaves out an empty field, unless that has a meaning.
func (s *State) Describe(d *Details, add func(name, value string)) {
	text := func(name, value string) {
		if value != "" {
			add(name, value)
		}
	}
	flag := func(name string, isSet bool) { text(name, choose(isSet, "1", "")) }
	clock := func(name string, uptime time.Duration) {
		if s.Round != "" && uptime != 0 {
			add(name, strconv.FormatInt(uptime.Milliseconds()/10, 10))
		}
	}
	add("protocol", "2")
	flag("started", s.Started)
	flag("served", s.Served)
	flag("running", s.Running)
	flag("stopped", s.Stopped)
	flag("stopping", d.IsStopping)
	flag("work", s.OwnDirectory)
	flag("repeats", d.IsRepeat)
	text("health", choose(d.IsRepeat && s.Health == Failed, "", string(s.Health)))
	text("output", s.Output)
	add("exits", strconv.Itoa(s.Exits))
	add("status", strconv.Itoa(s.Status))
	text("cause", d.Cause)
	text("round", string(s.Round))
	clock("clock", d.Uptime)
	clock("exited_at", d.ExitUptime)
	text("have", s.Have)
	text("applied", s.Applied)
	text("ticket", d.Ticket)
	add("handover", string(cmp.Or(s.Handover, HandoverIdle)))
	text("handover_output", s.HandoverOutput)
	add("leaver", choose(d.LeaverRuns, "running", "idle"))

	add("release", s.Release)
	text("program", d.HooksOf)
	text("check", d.CheckOf)
	flag("setup", d.SetsUp)
	flag("setup_failed", d.SetupFailed)
	flag("setup_waived", d.SetupWaived)
	flag("unsent", s.Unsent)
	flag("written", s.Written)
	flag("untaken", s.Written && s.Outputs == "")
	if d.HoldsNewChange {
		add("kept_change", choose(d.HasOldChange, "1", ""))
	}
	if d.FailedTransfers > 0 {
		add("failed", strconv.Itoa(d.FailedTransfers))
		text("transfer", d.Transfer)
	}
	if s.ChangeFailures >= reportedChangeFailures {
		add("change_failed", "1")
		text("change_output", s.ChangeOutput)
	}
	if d.Timer != nil {
		add("timer", strconv.FormatFloat(d.Timer.Seconds(), 'f', 0, 64))
	}
}

// Encode returns the next report as the body of a request.
func (s *State) Encode(d *Details) string {
	body := make([]byte, 0, 512)
	s.Describe(d, func(name, value string) {
		body = append(append(append(append(body, '&'), name...), '='), url.QueryEscape(value)...)
	})
	return string(body[1:])
}

func choose(holds bool, then, otherwise string) string {
	if holds {
		return then
	}
	return otherwise
}
