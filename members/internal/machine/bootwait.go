// This file keeps the boot of a machine from timing out while the machine waits for others (M4).

package machine

import (
	"time"

	"github.com/swactor/provisioning/members/internal/clock"
)

// joinTime is how long the controller may take to learn that a machine has been told to call itself ready.
const joinTime = 30 * time.Second

// bootWait divides the time since the first report of a machine into waiting and running.
type bootWait struct {
	waiting, running clock.Stopwatch
	waited, ran      time.Duration
}

// note takes the order for a report.
func (b *bootWait) note(waits bool, now clock.Instant) {
	if b.waiting.Runs {
		b.waited += now.Since(b.waiting.StartAt)
	} else if b.running.Runs {
		b.ran += now.Since(b.running.StartAt)
	}
	b.waiting, b.running = clock.Stopwatch{Runs: waits, StartAt: now}, clock.Stopwatch{Runs: !waits, StartAt: now}
}

// WaitEndangersBoot reports whether a machine that waits has to become ready now. It has to once the wait has taken
// about half of the time that the boot had left for the command. With a BootstrapTimeout of 5 minutes and a first report
// after 2, that is a wait of 75 seconds.
//
// A shorter wait changes nothing, so that a command which never passes a check still fails at the BootstrapTimeout. That
// also holds for a rank that waits in the last minutes, because a peer with the same bad image has timed out first.
func (m *Machine) WaitEndangersBoot(wall time.Time) bool {
	if !m.Command.boot.waiting.Runs || m.bootTimesOutAt.IsZero() {
		return false
	}
	left := m.bootTimesOutAt.Sub(wall) - joinTime
	return m.Command.boot.waited >= m.Command.boot.ran+left
}
