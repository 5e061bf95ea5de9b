// This file says how far a group may go beyond Health.MaxUnreplaced.
//
// A group cannot tell a shortage from a few hosts that are gone for good. In the first case, each
// further machine that it gives up is lost. In the second, that machine frees its own host, and the
// repair succeeds. So a group at its limit tries one more from time to time, which is a probe. Each
// success also raises the limit, so that a real failure of half the group is repaired as fast as the
// brake allows.
//
// For example, a faulty check accuses 18 machines of 40 in a shortage. Four go at once, and one more
// after 1, 3, 7 and 15 hours, so the group has lost eight after a day.

package provisioning

import "time"

const (
	// firstProbeDelay is how long a group stays at its limit before its first probe. Each probe
	// doubles the delay.
	firstProbeDelay = time.Hour

	// maxProbeDoublings keeps the shift of that delay within range.
	maxProbeDoublings = 16
)

// A leeway is what a group has been allowed beyond its limit. It is part of the rolloutState, so a
// restart neither adds a probe nor delays one.
type leeway struct {
	// extra is added to the limit. What is not in use lapses when no node waits for it.
	extra uint32

	// probes counts the probes since a successor last came up at the first try.
	probes uint32

	// reachedAt is when the group reached its limit, or 0 if it is below MaxUnreplaced.
	reachedAt instant

	// probeAt is when the next probe is allowed. It is 0 once that time has come. The probe then waits
	// until a machine needs it, and no second one is saved up.
	probeAt instant
}

func (l *leeway) hasProbe() bool { return l.reachedAt != 0 && l.probeAt == 0 }

// isNewTrouble reports whether trouble has begun after the limit was reached. It then probably has
// another cause than that which has filled the limit.
func (l *leeway) isNewTrouble(since instant) bool { return l.reachedAt != 0 && since > l.reachedAt }

// forTrouble returns how far above MaxUnreplaced the limit is for trouble that began at this time.
func (l *leeway) forTrouble(since instant) int {
	if l.isNewTrouble(since) {
		return int(l.extra) + 1
	}
	return int(l.extra)
}

// asOf returns l at the time now. excess is the result of excessUnreplaced, and anyWaits says whether
// a further machine of the group is suspected.
func (l leeway) asOf(now instant, excess int, anyWaits bool) leeway {
	if !anyWaits {
		l.extra = min(l.extra, uint32(max(excess, 0)))
	}
	switch {
	case excess < 0:
		return leeway{extra: l.extra}
	case l.reachedAt == 0 && excess >= int(l.extra):
		l.reachedAt = now
		l.probeAt = now.Plus(firstProbeDelay)
	case l.probeAt.Due(now):
		l.probeAt = 0
	}
	return l
}

// afterLoss returns l once a further machine is given up. That uses the probe if there is no other room.
func (l leeway) afterLoss(now instant, excess int, troubleSince instant) leeway {
	if lack := excess + 1 - l.forTrouble(troubleSince); lack > 0 && l.hasProbe() {
		l.extra += uint32(lack)
		l.probes = min(l.probes+1, maxProbeDoublings)
		l.probeAt = now.Plus(firstProbeDelay << l.probes)
	}
	return l
}

// afterSuccess returns l once a successor has come up at the first try.
func (l leeway) afterSuccess(now instant) leeway {
	if l.reachedAt != 0 {
		l.extra++
		l.probes = 0
		l.probeAt = min(l.probeAt, now.Plus(firstProbeDelay))
	}
	return l
}
