// This file follows the health checks of a machine (M4).

package machine

import (
	"time"

	"github.com/swactor/provisioning/members/internal/clock"
)

const maxFailures = 3

type healthState uint8

const (
	healthUnknown   healthState = iota // the last report had no check, or its failures are excused
	healthWell                         // the last check has passed
	healthFaltering                    // one or two checks in a row have failed
	healthFailing                      // at least maxFailures have
)

// Health is what the checks of a machine have shown.
type Health struct {
	state    healthState
	failures int // checks in a row
	remedy   Remedy

	wellSince, wellAt    clock.Instant
	excusedAt, accusedAt clock.Instant
}

// WasWell reports whether the last news was good, however old it is; see [Machine.Passes].
func (h *Health) WasWell() bool { return h.state == healthWell }

func (h *Health) IsFailing() bool { return h.state == healthFailing }

// WellAt returns when good news last came. Before the first, it is when this process saw the machine.
func (h *Health) WellAt() clock.Instant { return h.wellAt }

// WellFor returns for how long good news had come without a break by then.
func (h *Health) WellFor() time.Duration { return h.wellAt.Since(h.wellSince) }

// ExcusedAt returns when the machine last had to wait for others.
func (h *Health) ExcusedAt() clock.Instant { return h.excusedAt }

// AccusedAt returns when the machine was last reported as suspected.
func (h *Health) AccusedAt() clock.Instant { return h.accusedAt }

func (h *Health) Accuse(now clock.Instant) { h.accusedAt = now }

// BeginAnew forgets for how long the machine has been well.
func (h *Health) BeginAnew(now clock.Instant) { h.wellSince = now }

// noteCheck takes the result of a check. isUnbroken says that the good news before it still counts.
func (h *Health) noteCheck(r Result, isUnbroken bool, now clock.Instant) {
	switch r {
	case Untried:
		h.doubt()
	case Passed:
		h.state, h.failures, h.wellAt = healthWell, 0, now
		if !isUnbroken {
			h.wellSince = now
		}
	case Failed:
		h.state, h.failures = healthFaltering, h.failures+1
		if h.failures >= maxFailures {
			h.state = healthFailing
		}
	}
}

// doubt ends good news without counting a failure.
func (h *Health) doubt() {
	if h.state == healthWell {
		h.state = healthUnknown
	}
}

func (h *Health) excuse(now clock.Instant) {
	h.failures, h.excusedAt = 0, now
	if h.state != healthWell {
		h.state = healthUnknown
	}
}

// NoteHealth takes what the record says about a machine without the script.
func (m *Machine) NoteHealth(well bool, now clock.Instant) {
	if well {
		m.Health.noteCheck(Passed, m.Passes(now), now)
	} else {
		m.Health.doubt()
	}
}

// Passes reports whether the last news of the machine is good and still counts. A machine without the
// script sends no news that could age: each look at its record replaces the last.
func (m *Machine) Passes(now clock.Instant) bool {
	return m.Health.WasWell() && (!m.Scripted || now.Since(m.Health.WellAt()) < m.ReportLife())
}

// HasPassedFor reports whether the machine is healthy, and has been so without a break for that long.
func (m *Machine) HasPassedFor(d time.Duration, now clock.Instant) bool {
	return m.Passes(now) && m.Health.WellFor() >= d
}
