// This file notices a change command that keeps failing.

package machine

import (
	"time"

	"github.com/swactor/provisioning/members/internal/clock"
)

const (
	// failingChangeTime lets a change command fail a few times, as it may while its own command is starting.
	failingChangeTime = 30 * time.Second
	// stuckChangeTime is longer than one run may take. It is for a command that hangs, and for the script of an earlier release,
	// which reports no failures.
	stuckChangeTime = 90 * time.Second
)

// Change is what the keeper remembers about the change command of a machine.
type Change struct {
	lagging clock.Stopwatch // the machine has a list to apply, and its present change command has not succeeded since
}

func (c *Change) noteReport(r, before *Report, now clock.Instant) {
	if r.Applied != before.Applied || r.HooksOf != before.HooksOf || r.Release != before.Release {
		c.lagging = clock.Stopwatch{}
	}
	c.lagging.Set(r.Running && !r.SetsUp && r.Applied != r.Have, now)
}

// ChangeKeepsFailing reports whether the change command of a machine has failed or hung for so long that this is no accident.
func (m *Machine) ChangeKeepsFailing(now clock.Instant) bool {
	limit := stuckChangeTime
	if m.Report.ChangeFailed {
		limit = failingChangeTime
	}
	return m.Changes && m.Reports(now) && m.Change.lagging.HasRun(limit, now)
}

// ChangeHasFailedFor reports whether the change command keeps failing, and has done so for at least this long.
func (m *Machine) ChangeHasFailedFor(d time.Duration, now clock.Instant) bool {
	return m.ChangeKeepsFailing(now) && m.Change.lagging.HasRun(d, now)
}
