// This file decides when the script reports, and what.

package memberscript

import (
	"cmp"
	"fmt"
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

// Handover is the state of the leave command. It is empty until the first answer.
type Handover string

// The states of the leave command, which takes no time here.
const (
	HandoverIdle   Handover = "idle"
	HandoverFailed Handover = "failed"
	HandoverDone   Handover = "done"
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
}

// Ask sends a report to the keeper, and returns "" if there is no answer. If the keeper holds the report, Ask returns
// at once, and its owner calls [Script.Wake] if the hold ends with a change.
type Ask func(form url.Values) (answer string, isHeld bool)

// Talk sends the report of an interval, unless that may be skipped, and obeys the answer.
func (s *Script) Talk(ask Ask) {
	if skips := s.ReportsNews && s.Health == Passed && s.skipped <= s.told.number("swactor_skip"); !skips {
		s.exchange(ask, true)
	}
}

// Wake asks for the order that has ended a held report.
func (s *Script) Wake(ask Ask) {
	delete(s.told, "swactor_ticket")
	s.exchange(ask, false)
}

// exchange sends one report, and further ones as long as there is news.
func (s *Script) exchange(ask Ask, isDue bool) {
	wasRunning, ticket := s.Running, s.told["swactor_ticket"]
	s.skipped, s.Reports = 0, s.Reports+1
	if text, isHeld := ask(s.Form(isDue)); !isHeld {
		if s.told = Read(text); s.told.has("order") {
			s.take(s.told)
		}
	}
	s.deliver()
	s.obey(s.told, isDue)
	hasNews := s.Running != wasRunning || s.MayHold() && s.told["swactor_ticket"] != ticket
	if s.ReportsNews && hasNews {
		s.exchange(ask, false)
	}
}

// MayHold reports whether the next report has a ticket.
func (s *Script) MayHold() bool {
	isIdle := s.Running || s.told["order"] == "wait"
	return s.ReportsNews && isIdle && s.told.has("swactor_ticket")
}

// Form returns the next report. One that is not due repeats the result of the last check.
func (s *Script) Form(isDue bool) url.Values {
	f := make(form, 12)
	f.flag("started", s.Started)
	f.flag("served", s.Served)
	f.flag("running", s.Running)
	f.flag("stopped", s.Stopped && (s.ReportsNews || s.TakesPrograms))
	f.flag("work", s.OwnDirectory)
	f.flag("repeats", !isDue)
	f.text("exits", strconv.Itoa(s.Exits))
	f.text("status", strconv.Itoa(s.Status))
	f.text("round", string(s.Round))
	f.text("have", s.Have)
	f.text("applied", s.Applied)
	f.text("output", s.Output)
	if isDue || s.Health != Failed {
		f.text("health", string(s.Health))
	}
	if s.MayHold() {
		f.text("ticket", s.told["swactor_ticket"])
	}
	if s.HandsOver {
		f.text("handover", string(cmp.Or(s.Handover, HandoverIdle)))
		f.text("handover_output", s.HandoverOutput)
	}
	if s.TimesExits && s.Round != "" {
		s.describeRound(f)
	}
	if s.TakesPrograms {
		s.describePrograms(f)
	}
	if !s.EndsAt.IsZero() {
		f.text("timer", fmt.Sprintf("%.0f", time.Until(s.EndsAt).Seconds()))
	}
	return url.Values(f)
}

func (s *Script) describeRound(f form) {
	sentAt := time.Now()
	if s.Latency != nil {
		sentAt = sentAt.Add(-s.Latency())
	}
	f.hundredths("clock", s.Uptime(sentAt))
	switch {
	case s.Running && !s.signaledAt.IsZero():
		f.flag("stopping", true)
	case !s.Running && s.Health == Failed:
		f.text("cause", "exit")
		f.hundredths("exited_at", s.Uptime(cmp.Or(s.ExitedAt, s.NoticedAt)))
	case s.RebootedIn == s.Round:
		f.text("cause", "reboot")
	}
}

// form leaves out the fields that are empty.
type form url.Values

func (f form) text(name, value string) {
	if value != "" {
		f[name] = []string{value}
	}
}

func (f form) flag(name string, isSet bool) {
	if isSet {
		f.text(name, "1")
	}
}

func (f form) hundredths(name string, d time.Duration) {
	f.text(name, strconv.FormatInt(d.Milliseconds()/10, 10))
}
