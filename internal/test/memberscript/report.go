// This file decides when the script reports, and what.

package memberscript

import (
	"cmp"
	"net/url"
	"time"

	"github.com/swactor/provisioning/internal/supervise/scriptmodel"
)

// Ask sends a report to the keeper, and returns "" if there is no answer. If the keeper holds the report, Ask returns
// at once, and its owner calls [Script.Wake] if the hold ends with a change.
type Ask func(form url.Values) (answer string, isHeld bool)

// Talk sends the report of an interval, unless that may be skipped, and obeys the answer.
func (s *Script) Talk(ask Ask) {
	if !s.ReportsNews || s.MustReport() {
		s.exchange(ask, true)
	}
}

// Wake asks for the order that has ended a held report.
func (s *Script) Wake(ask Ask) {
	delete(s.Told, "swactor_ticket")
	s.exchange(ask, false)
}

// exchange sends one report, and further ones as long as there is news.
func (s *Script) exchange(ask Ask, isDue bool) {
	wasRunning, ticket := s.Running, s.Told["swactor_ticket"]
	s.Reports++
	if text, isHeld := ask(s.Form(isDue)); isHeld {
		s.NoteHeld()
	} else if s.Hear(text) {
		s.take(s.Told)
	}
	s.deliver()
	s.obey(isDue)
	hasNews := s.Running != wasRunning || s.MayHold() && s.Told["swactor_ticket"] != ticket
	if s.ReportsNews && hasNews {
		s.exchange(ask, false)
	}
}

// MayHold reports whether the next report has a ticket.
func (s *Script) MayHold() bool { return s.ReportsNews && s.Ticket() != "" }

// Form returns the next report. One that is not due repeats the result of the last check.
func (s *Script) Form(isDue bool) url.Values {
	d := scriptmodel.Details{IsRepeat: !isDue, Ticket: s.Ticket(), HooksOf: s.Hooks.Digest, CheckOf: s.check.Digest, FailedTransfers: s.Failures}
	if s.TimesExits && s.Round != "" {
		s.describeRound(&d)
	}
	if !s.EndsAt.IsZero() {
		d.Timer = new(time.Until(s.EndsAt))
	}
	form := make(url.Values, 12)
	s.Describe(&d, func(name, value string) {
		if s.hasField(name) {
			form[name] = []string{value}
		}
	})
	return form
}

// hasField reports whether a script with these features sends a field.
func (f *Features) hasField(name string) bool {
	switch name {
	case "leaver", "protocol":
		return false
	case "ticket":
		return f.ReportsNews
	case "stopped":
		return f.ReportsNews || f.TakesPrograms
	case "handover", "handover_output":
		return f.HandsOver
	case "release", "program", "check", "unsent", "failed":
		return f.TakesPrograms
	}
	return true
}

func (s *Script) describeRound(d *scriptmodel.Details) {
	sentAt := time.Now()
	if s.Latency != nil {
		sentAt = sentAt.Add(-s.Latency())
	}
	switch d.Uptime = s.Uptime(sentAt); {
	case s.Running && !s.signaledAt.IsZero():
		d.IsStopping = true
	case !s.Running && s.Health == scriptmodel.Failed:
		d.Cause, d.ExitUptime = "exit", s.Uptime(cmp.Or(s.ExitedAt, s.NoticedAt))
	case s.RebootedIn == s.Round:
		d.Cause = "reboot"
	}
}
