// This file says whether and when a machine has been heard.

package machine

import (
	"time"

	"github.com/swactor/provisioning/members/internal/clock"
)

const (
	ReportInterval = 5 * time.Second
	// ReportLife is how long a report stays valid. It covers two intervals, so the next report may fail quickly
	// without harm. A request that times out takes 10 s, which makes the gap too long.
	ReportLife = 12 * time.Second
	// SkippedReports is how many reports in a row a steady machine leaves out if nothing depends on them.
	SkippedReports = 5
	// SilentAfter is how long a member that waits for its turn stays up without a good report.
	SilentAfter = 30 * time.Second
)

type contactState uint8

const (
	contactUnheard  contactState = iota
	contactFollowed              // still unheard, but the keeper has asked the backend to take its reports
	contactHeard
)

// Contact is the state of the connection to a machine.
type Contact struct {
	state     contactState
	heardAt   clock.Instant
	missedAt  clock.Instant
	inherited bool
	skips     bool
}

func (c *Contact) IsHeard() bool { return c.state == contactHeard }

// HeardAt returns the time of the last report, or 0.
func (c *Contact) HeardAt() clock.Instant { return c.heardAt }

// IsInherited reports whether the machine was there at the first look, so that an earlier process may have let it start.
func (c *Contact) IsInherited() bool { return c.inherited }

// HasUnknownPast reports whether an inherited machine has yet to say what it has done.
func (c *Contact) HasUnknownPast() bool { return c.inherited && !c.IsHeard() }

// Skips reports whether the machine may leave out routine reports.
func (c *Contact) Skips() bool { return c.skips }

func (c *Contact) AllowSkips(skips bool) { c.skips = skips }

// MissedAt returns when the provider was last asked about the machine because it was silent, or 0.
func (c *Contact) MissedAt() clock.Instant { return c.missedAt }

func (c *Contact) Miss(now clock.Instant) { c.missedAt = now }

// Follow notes that the backend takes the reports of the machine.
func (c *Contact) Follow() { c.state = max(c.state, contactFollowed) }

// Unfollow is for a new controller, whose backend has to be asked again.
func (c *Contact) Unfollow() {
	if c.state == contactFollowed {
		c.state = contactUnheard
	}
}

func (c *Contact) noteReport(now clock.Instant) { c.state, c.heardAt = contactHeard, now }

// Reports says that the last report is still valid.
func (m *Machine) Reports(now clock.Instant) bool {
	return m.Contact.IsHeard() && now.Since(m.Contact.HeardAt()) < m.ReportLife()
}

func (m *Machine) ReportLife() time.Duration {
	if m.Contact.Skips() {
		return ReportLife + SkippedReports*ReportInterval
	}
	return ReportLife
}

// IsUnknownToBackend reports whether the backend may refuse the reports of the machine. After a restart, the controller
// tells it only of nodes that have been ready.
func (m *Machine) IsUnknownToBackend() bool {
	isInTouch := m.Contact.state != contactUnheard || m.Departure.IsReleased()
	return m.Contact.IsInherited() && !m.WasReady && !isInTouch
}
