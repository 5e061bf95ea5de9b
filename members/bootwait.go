// This file keeps the boot of a machine from timing out while the machine waits for others (M4). It is pure.

package members

import "time"

// joinTime is how long the controller may take to learn that a machine has been told to call itself ready.
const joinTime = 30 * time.Second

// bootWait divides the time since the first report of a machine into waiting and running.
type bootWait struct {
	waiting, running stopwatch
	waited, ran      time.Duration
}

// note takes the order for a report.
func (b *bootWait) note(waits bool, now instant) {
	if b.waiting.runs {
		b.waited += now.since(b.waiting.startAt)
	} else if b.running.runs {
		b.ran += now.since(b.running.startAt)
	}
	b.waiting, b.running = stopwatch{waits, now}, stopwatch{!waits, now}
}

// waitEndangersBoot reports whether a machine that waits has to become ready now. It has to once the wait has taken
// about half of the time that the boot had left for the command. With a BootstrapTimeout of 5 minutes and a first report
// after 2, that is a wait of 75 seconds.
//
// A shorter wait changes nothing, so that a command which never passes a check still fails at the BootstrapTimeout. That
// also holds for a rank that waits in the last minutes, because a peer with the same bad image has timed out first.
func (v *view) waitEndangersBoot(m *machine) bool {
	if !m.bootWait.waiting.runs || m.bootTimesOutAt.IsZero() {
		return false
	}
	left := m.bootTimesOutAt.Sub(v.wall) - joinTime
	return m.bootWait.waited >= m.bootWait.ran+left
}
