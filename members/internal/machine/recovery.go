// This file says when a command that has kept exiting seems to work again. That ends a warning, and decides nothing.

package machine

import (
	"time"

	"github.com/swactor/provisioning/internal/supervise/exits"
	"github.com/swactor/provisioning/members/internal/clock"
)

// Recovery compares the present run of a command with those that have ended in exits. A command that has never passed a check
// between its exits has recovered within seconds, whereas one that worked for five minutes each time needs ten.
type Recovery struct {
	exitAt   clock.Instant // or 0
	longest  time.Duration // for which it was healthy between two recent exits
	isProven bool
}

// IsProven stays true until the next exit, so a later silence or failure is not taken for more of the same.
func (r *Recovery) IsProven() bool { return r.isProven }

// NoteReport follows each report, once h has taken it.
func (r *Recovery) NoteReport(h *Health, exited bool, now clock.Instant) {
	wellFor := max(0, h.wellAt.Since(max(h.wellSince, r.exitAt)))
	switch {
	case !exited:
		r.isProven = r.isProven || h.WasWell() && wellFor >= 2*(r.longest+ReportInterval)
	case r.exitAt == 0 || now.Since(r.exitAt) >= exits.ProofTime:
		*r = Recovery{exitAt: now}
	default:
		*r = Recovery{exitAt: now, longest: max(r.longest, wellFor)}
	}
}
