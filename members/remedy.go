// This file restarts a command that keeps failing its checks, before its machine is replaced (M4).

package members

import "time"

// remedyLead is how long before the end of the tolerance the restart is ordered. It covers the gap between two reports
// whose checks hang. The first failed check came 10 seconds or more before the suspicion.
const remedyLead = 20 * time.Second

// remedy says where a machine stands with its one restart.
type remedy uint8

const (
	remedyLeft    remedy = iota
	remedyOrdered        // the order stop is repeated until a report shows its effect
	remedySpent
)

// updateRemedy follows a report. It goes by the suspicion on record, whose time outlasts a restart of the service, and
// not by the controller's verdict, which waits for an hour if most of the group fails. The order stop then excuses the
// machine like any other wait. So the new command has three checks and a whole tolerance.
func (v *view) updateRemedy(m *machine) {
	if !v.RestartUnhealthy {
		return
	}
	isAccused := m.doubt.Accused && m.wasReady && !m.leaves()
	isSuspected := isAccused && m.running && m.health == failed
	switch {
	case m.stopped, m.remedy == remedyOrdered && (!m.running || m.health == passed || m.leaves()):
		m.remedy = remedySpent
	case m.remedy == remedySpent && m.passes(v.now) && m.wellAt.since(m.wellSince) >= exitWindow:
		m.remedy = remedyLeft
	case m.remedy == remedyLeft && isSuspected && m.toleratedUntil().Sub(v.wall) <= remedyLead:
		m.remedy = remedyOrdered
	case v.mayCure(m) && v.isOnTrial(m) && m.unwell.hasRun(v.patienceWith(m), v.now): // a trial has no suspicions (M20)
		m.remedy = remedyOrdered
	}
}
