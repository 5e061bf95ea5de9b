// This file tells the silence of one machine from that of all, which says nothing about any of them (M2). It is pure.

package members

import "time"

const (
	// longestGap is the longest time without any report while some machine reaches the service.
	longestGap = reportInterval + time.Second
	// returnTime is how long a machine may take to report after a cut: its request times out, and its next interval begins.
	returnTime = reportLife + reportInterval
)

// silence is the last time in which a keeper has heard no machine of any group, as when its own network was cut, its
// process was frozen, or it had only just started.
type silence struct {
	beganAt, endedAt instant
	lastReportAt     instant
}

// at returns the silence as it is now. One that follows the last before all had time to report continues it.
func (s silence) at(now instant) silence {
	if now.since(s.lastReportAt) >= longestGap {
		if s.lastReportAt.since(s.endedAt) >= returnTime {
			s.beganAt = s.lastReportAt
		}
		s.endedAt = now
	}
	return s
}

func (s *silence) hear(now instant) {
	*s = s.at(now)
	s.lastReportAt = now
}

// explains reports whether a machine was well until the silence began, and has not had time to report since.
func (s silence) explains(m *machine, now instant) bool {
	s = s.at(now)
	wasWell := (m.well || !m.heard) && s.beganAt.since(m.wellAt) < m.reportLife()
	return wasWell && !m.reports(now) && now.since(s.endedAt) < returnTime
}
