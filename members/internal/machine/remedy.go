// This file restarts a command that keeps failing its checks, before its machine is replaced (M4).

package machine

import (
	"time"

	"github.com/swactor/provisioning/members/internal/clock"
)

// remedyLead is how long before the end of the tolerance the restart is ordered. It covers the gap between two reports
// whose checks hang. The first failed check came 10 seconds or more before the suspicion.
const remedyLead = 20 * time.Second

// Remedy says where a machine stands with its one restart.
type Remedy uint8

const (
	RemedyLeft    Remedy = iota
	RemedyOrdered        // the order stop is repeated until a report shows its effect
	RemedySpent
)

// Remedy says where the machine stands with its one restart.
func (h *Health) Remedy() Remedy { return h.remedy }

func (h *Health) setRemedy(r Remedy) { h.remedy = r }

// UpdateRemedy follows a report. It goes by the suspicion on record, whose time outlasts a restart of the service, and
// not by the controller's verdict, which waits for an hour if most of the group fails. The order stop then excuses the
// machine like any other wait. So the new command has three checks and a whole tolerance.
//
// The trial of a program has no suspicions (M20), so failsTrial takes their place.
func (m *Machine) UpdateRemedy(failsTrial bool, now clock.Instant, wall time.Time) {
	isAccused := m.Doubt.Accused && m.WasReady && !m.Leaves()
	isSuspected := isAccused && m.Command.Runs() && m.Report.Health == Failed
	isMoot := !m.Command.Runs() || m.Report.Health == Passed || m.Leaves()
	switch h := &m.Health; {
	case m.Report.Stopped, h.remedy == RemedyOrdered && isMoot:
		h.setRemedy(RemedySpent)
	case h.remedy == RemedySpent && m.HasPassedFor(ExitWindow, now):
		h.setRemedy(RemedyLeft)
	case h.remedy == RemedyLeft && isSuspected && m.toleratedUntil().Sub(wall) <= remedyLead, failsTrial:
		h.setRemedy(RemedyOrdered)
	}
}
