// This file tells the silence of one machine from that of all, which says nothing about any of them (M2).
//
// Suppose that the network of the service is cut for 20 seconds. A report is normally too old by then, even if its machine is well.
// Silence remembers that gap, so that the lists can show such machines as up until they have had time to report again.

package group

import (
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members/internal/clock"
	"github.com/swactor/provisioning/members/internal/machine"
)

const (
	// longestGap is the longest time without any report while some machine reaches the service.
	longestGap = machine.ReportInterval + time.Second
	// returnTime is how long a machine may take to report after a cut: its request times out, and its next interval begins.
	returnTime = machine.ReportLife + machine.ReportInterval
)

// Silence is the last time in which a keeper has heard no machine of any group, as when its own network was cut, its
// process was frozen, or it had only just started.
type Silence struct {
	beganAt, endedAt clock.Instant
	lastReportAt     clock.Instant
}

// at returns the silence brought up to now. If a gap begins before all machines have had time to report after the last one, the
// two count as one silence.
func (s Silence) at(now clock.Instant) Silence {
	if now.Since(s.lastReportAt) >= longestGap {
		if s.lastReportAt.Since(s.endedAt) >= returnTime {
			s.beganAt = s.lastReportAt
		}
		s.endedAt = now
	}
	return s
}

// Hear notes a report from any machine.
func (s *Silence) Hear(now clock.Instant) {
	*s = s.at(now) // This comes first, because it measures the gap since the previous report.
	s.lastReportAt = now
}

// explains reports whether a machine was well until the silence began, and has not had time to report since.
func (s Silence) explains(m *machine.Machine, now clock.Instant) bool {
	s = s.at(now)
	wasWell := (m.Health.WasWell() || !m.Contact.IsHeard()) && s.beganAt.Since(m.Health.WellAt()) < m.ReportLife()
	return wasWell && !m.Reports(now) && now.Since(s.endedAt) < returnTime
}

// TakeLookUp reports whether it is time to ask the provider about a silent machine that the controller still tolerates.
// It notes that time, so the next look-up is due after SickTime.
func (v *View) TakeLookUp(m *machine.Machine) bool {
	isTolerated := m.State == machine.Suspected && m.Doubt.State == provisioning.LossReported
	isDue := v.Now.Since(max(m.Contact.HeardAt(), m.Contact.MissedAt(), v.ListensSince)) >= SickTime
	if !isTolerated || !isDue {
		return false
	}
	m.Contact.Miss(v.Now)
	return true
}
