// This file times the setup of a machine (M20).

package machine

import (
	"time"

	"github.com/swactor/provisioning/members/internal/clock"
)

// Setup is what the keeper remembers about the setup of a machine.
type Setup struct {
	running      clock.Stopwatch
	warned       Warnings  // at the last report
	extendedFrom time.Time // the deadline of the boot before its last extension
}

func (s *Setup) noteReport(r, before *Report, now clock.Instant) {
	if r.Release != before.Release {
		s.running = clock.Stopwatch{}
	}
	s.running.Set(r.SetsUp, now)
}

// Lasted returns for how long this process has seen the setup run.
func (s *Setup) Lasted(now clock.Instant) time.Duration { return now.Since(s.running.StartAt) }

// Warnings has a sentence or "" for a slow setup, a waived one, options that the machine ignores, and a change command
// that keeps failing.
type Warnings [4]string

// TakeWarnings returns those whose kind the last call has lacked.
func (s *Setup) TakeWarnings(all Warnings) (news []string) {
	for kind, text := range all {
		if text != "" && s.warned[kind] == "" {
			news = append(news, text)
		}
	}
	s.warned = all
	return news
}

// BootTimeLeft returns false if the boot is over, or has no limit.
func (m *Machine) BootTimeLeft(wall time.Time) (left time.Duration, isLimited bool) {
	return m.bootTimesOutAt.Sub(wall), !m.bootTimesOutAt.IsZero()
}

// TakeExtension returns what a setup lacks of a limit that was raised during the boot, or 0. It returns that only once,
// because the record shows it a moment later.
//
// The record does not say which limit it was given. But that began after the rental, so a deadline that is
// closer to the rental than the present limit comes from a shorter one.
func (m *Machine) TakeExtension(limit time.Duration) time.Duration {
	if !m.Report.SetsUp || m.bootTimesOutAt.IsZero() || m.bootTimesOutAt.Equal(m.Setup.extendedFrom) {
		return 0
	}
	lacking := m.rentedAt.Add(limit).Sub(m.bootTimesOutAt)
	if lacking < time.Second {
		return 0
	}
	m.Setup.extendedFrom = m.bootTimesOutAt
	return lacking
}
