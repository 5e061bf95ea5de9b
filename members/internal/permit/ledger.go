// This file keeps what is stored about a deploy up to date: its permits, its lost canaries and its timers.
//
// This file covers two ways in which a bad release shows itself, and package group counts the exits and the reboots. The command
// may run and fail its check, and the timer of the slot then reaches the tolerance, which is the deadline. Or it may take the
// whole machine down. The service cannot tell that from an accident, so it counts the loss, and passes the permit on to the
// successor in the same slot.

package permit

import (
	"slices"
	"time"

	"github.com/swactor/provisioning/internal/supervise/program"
)

const (
	// maxUnexcusedLosses is the number of unexcused losses of canaries at which a deploy fails. The first may be an accident.
	maxUnexcusedLosses = 2
	// maxLosses is that limit for all losses. It is high because spot machines are often taken.
	maxLosses = 20
	// maxResets gives a command three starts, as the limit on its exits does.
	maxResets = 2
	// MaxReboots fails a program that reboots its machine, and leaves room for a setup that installs a kernel and for accidents.
	MaxReboots = 5
)

// Grant gives a batch its permits, and revokes the unused permits of all other slots.
func (g *Group) Grant(batch []int) {
	for i := range g.Slots {
		switch s := &g.Slots[i]; {
		case g.hasUsedPermit(s):
			// It is too late to change this permit.
		case slices.Contains(batch, i):
			s.Permit = program.Permit{
				Attempt: s.Machine,
				Release: g.Release,
				Grace:   s.Permit.Grace,
				WasUsed: s.hasRestarted(),
				WasDown: g.wasDown(s),
				Excused: s.MayBeLost,
			}
		case s.Permit.Release == g.Release:
			s.Permit.Release = ""
		}
	}
}

// wasDown reports whether a slot is down for another reason than an earlier permit.
func (g *Group) wasDown(s *Slot) bool {
	state := g.StateOf(s)
	if s.hasRestarted() && state != Ready {
		return s.Permit.WasDown
	}
	return state <= Down
}

// LostCanaries returns the positions of the slots that have the permit of a canary, and no machine in service.
func (g *Group) LostCanaries() (lost []int) {
	if g.isProven() {
		return nil
	}
	for i := range g.Slots {
		if s := &g.Slots[i]; s.Health == Absent && s.Permit.Release == g.Release && !s.IsSurplus {
			lost = append(lost, i)
		}
	}
	return lost
}

// Review brings the permits, the losses and the timers up to date. elapsed is the time since the last review by this process.
func (g *Group) Review(elapsed time.Duration) {
	isProven := g.isProven()
	if g.IsDeploying && !isProven {
		g.enrollNewMachines()
	}
	for i := range g.Slots {
		s := &g.Slots[i]
		// The order matters: endsPermit reads the permit and the timer that these two update.
		g.followMachine(s)
		g.advanceTimer(s, elapsed)
		if g.endsPermit(s, isProven) {
			g.endPermit(s)
		}
	}
	if isProven {
		g.Losses = program.Losses{}
	}
}

// enrollNewMachines makes a canary of each new machine that starts with the wanted release before that is proven. A
// release that kills its machines could otherwise do so for ever in a slot that happened to be empty.
func (g *Group) enrollNewMachines() {
	passing := 0
	for i := range g.Slots {
		if g.Slots[i].Health >= Passing {
			passing++
		}
	}
	for i := range g.Slots {
		s := &g.Slots[i]
		isNew := s.MayHaveStarted && !s.HasServed && !s.hasOldRelease()
		if isNew && s.Permit == (program.Permit{}) {
			s.Permit = program.Permit{Attempt: s.Machine, Release: g.Release, WasDown: passing <= len(g.Slots)/2}
		}
	}
}

// followMachine keeps the permit of a slot with the slot's present machine. If the machine that had a permit for the wanted
// release is gone, it counts the loss, and the successor takes the permit over once it may have started.
func (g *Group) followMachine(s *Slot) {
	p := &s.Permit
	if p.Attempt != 0 && p.Attempt != s.Machine {
		g.countLoss(s) // This comes first, because it reads the excuse of the lost machine.
		*p = program.Permit{Release: p.Release, WasDown: p.WasDown}
	}
	if p.Release == g.Release && s.MayHaveStarted {
		p.WasUsed = p.WasUsed || g.hasUsedPermit(s)
		p.Excused = p.Excused || s.MayBeLost
		p.Attempt = s.Machine
	}
}

// countLoss counts the loss of a slot's machine against the wanted release, if the slot has a permit for that and is still
// desired. The loss is excused if the permit says so, or if another machine survives the release, as when the canary is slow
// to start.
func (g *Group) countLoss(s *Slot) {
	if s.Permit.Release != g.Release || s.IsSurplus {
		return
	}
	survives := func(other Slot) bool {
		hasLasted := other.Health == Sick || other.Health >= Passing
		return other.Version == Wanted && other.Runs && hasLasted
	}
	g.Losses.All++
	if !s.Permit.Excused && !slices.ContainsFunc(g.Slots, survives) {
		g.Losses.Unexcused++
	}
}

// endPermit takes the permit from a slot. If its machine is leaving, that may count as a loss, and the permit is only
// revoked, because the command keeps its time to stop.
func (g *Group) endPermit(s *Slot) {
	if !s.hasPermit() || s.Health != Absent {
		s.Permit = program.Permit{}
		return
	}
	g.countLoss(s)
	s.Permit.Release = ""
}

// endsPermit reports whether the permit of a slot has to end now. A machine in service keeps its permit until it is steady.
//
// A slot without a machine keeps its permit only as the canary. The service cannot tell an accident from a program that kills
// its machine, so the successor has to show which it was. Only a quorum waits for a successor that is sold out.
func (g *Group) endsPermit(s *Slot, isProven bool) bool {
	isCurrent := s.Permit.Release == g.Release
	getsNoMachine := s.IsSoldOut || s.Timer.Absent >= g.Tolerance // as when its creates or its destroy keep failing
	mayReturn := s.hasPermit() && g.IsQuorum                      // a member that leaves stays after all if the others fail meanwhile
	switch {
	case s.Health == Steady:
		hasYetToRestart := isCurrent && s.Version == Behind
		return !hasYetToRestart
	case s.hasPermit() && s.Health != Absent, mayReturn:
		return false
	case s.IsSurplus, getsNoMachine && !g.IsQuorum && !s.IsUncounted:
		return true
	}
	return isProven || !isCurrent
}

// advanceTimer adds elapsed to the timer of a slot while its command runs and fails, or while it lacks the successor of a
// canary. A boot, a setup and a silence do not count as failing, because they have limits of their own.
//
// In a quorum it also times the old commands, because two members whose checks flap would wait for each other for ever.
func (g *Group) advanceTimer(s *Slot, elapsed time.Duration) {
	t := &s.Timer
	hasSwitched := s.Version != Unknown && t.IsOld != s.hasOldRelease()
	isOver := s.Health == Steady || s.AwaitsOthers
	if isOver || hasSwitched || t.Attempt != s.Machine {
		*t = program.Timer{}
	}

	isVacantCanary := s.Health == Absent && s.Permit.Release == g.Release
	if isVacantCanary && !g.IsPaused {
		t.Attempt = s.Machine
		t.IsOld = s.hasOldRelease()
		t.Absent = min(t.Absent+elapsed, g.Tolerance)
	}

	isTimed := s.Version == Wanted || s.Version == Behind && g.IsQuorum
	shouldPass := s.Runs && s.HasServed && !s.AwaitsOthers
	fails := s.Health > Silent && s.Health < Passing
	countsAsFailing := isTimed && shouldPass && fails
	if countsAsFailing && !g.IsPaused {
		t.Attempt = s.Machine
		t.IsOld = s.hasOldRelease()
		t.Failing = min(t.Failing+elapsed, g.Tolerance)
	}
}

// Interrupted returns t with its failing time reset, for a command that has had to begin again, as after a reboot. A program
// that needs eight minutes to warm up needs them again then. The resets are limited, or a command that is interrupted often
// would never fail.
func Interrupted(t program.Timer) program.Timer {
	if t.Failing > 0 && t.Resets < maxResets {
		t.Failing = 0
		t.Resets++
	}
	return t
}

// IsOverdue reports whether a slot has missed the deadline with the wanted release.
func IsOverdue(t program.Timer, tolerance time.Duration) bool {
	return !t.IsOld && t.Failing >= tolerance
}

// HasLostTooMany reports whether the release probably kills its machines.
func HasLostTooMany(l program.Losses) bool {
	return l.Unexcused >= maxUnexcusedLosses || l.All >= maxLosses
}
