// This file keeps one bad boot from holding a job up until BootstrapTimeout.
//
// That limit is long, by default half an hour, because some machines really take that long. So a boot is
// compared with the usual one instead; see habits.go. A boot that takes twice as long is late: it no longer counts
// as supply, and the job gets another machine. The late one may still come up. It is ended only if it is also
// silent, the group has seen a boot to compare it with, and its successor has come or has no room under Max.

package sizing

import (
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/lifecycle"
)

// guessedBootTime stands for the usual time until a group has seen a boot, so the first boot is late after eight and
// a half minutes. That spares many slow images a second machine, and a bad boot still costs less than ten minutes.
const guessedBootTime = 255 * time.Second

// overtakenGrace is how long a late machine may stay silent after another has come. When a network cut ends, the
// machines report one by one.
const overtakenGrace = time.Minute

// boot is what the controller has said about the boot of a machine.
type boot struct {
	lifecycle.Boot
	kind     BootKind
	underWay bool // the machine is rented, and has neither got ready nor left
}

func bootOf(n *lifecycle.Node) boot {
	return boot{Boot: n.Boot, kind: BootKind{n.Spec.Provider, n.Spec.Shape.Image, n.Spec.Shape.InstanceType}, underWay: n.IsBooting()}
}

// bootWatch follows the boot in a slot. Its times begin anew with a process and after a pause, because
// nobody has listened to the machine before.
type bootWatch struct {
	bootSince  moment
	quietSince moment // when it was last known to report
	late       bool
	secondTry  bool // its attempt began while another boot was late

	lateAt      time.Time // when it was first late
	overtakenAt time.Time // when another machine got ready after that
}

// followBoot takes the next state of a slot, before the slot does.
func (g *Group) followBoot(s *slot, next *Node, now moment) {
	if g.config.BootTime == 0 {
		return
	}
	isNew := next.key != s.key
	if !next.readyAt.IsZero() && (isNew || s.readyAt.IsZero()) {
		g.boots.gaveUp = false
		if g.canMeasure(s, next, now) {
			g.boots.learn(next.boot.kind, next.readyAt.Sub(next.rentedAt))
		}
	}
	isSameBoot := !isNew && s.boot.underWay && next.boot.underWay
	if !isSameBoot || g.view.paused {
		secondTry := s.secondTry
		if isNew {
			secondTry = len(g.late) > 0
		}
		s.bootWatch = bootWatch{bootSince: now, quietSince: now, secondTry: secondTry && next.readyAt.IsZero()}
		return
	}
	if s.boot.InTouch || next.boot.InTouch {
		s.quietSince = now
	}
	// A new kind of machine may just be slower. So it is late only if it is silent too, and no other machine is booting.
	usual, basis := g.boots.usual(next.boot.kind)
	isSilentAlone := g.isSilent(s) && (s.late || g.total.booting == 1)
	looksBad := basis == measured || isSilentAlone
	s.late = looksBad && now.since(s.bootSince) >= max(g.config.BootTime, 2*usual)
	switch {
	case !s.late:
		s.lateAt, s.overtakenAt = time.Time{}, time.Time{}
	case s.lateAt.IsZero():
		s.lateAt = now.Time
	case s.overtakenAt.IsZero() && basis == measured && g.bootedAt.After(s.lateAt):
		s.overtakenAt = g.bootedAt
	}
}

// canMeasure reports whether the times of a node that has got ready say how long it took to boot.
func (g *Group) canMeasure(s *slot, next *Node, now moment) bool {
	switch {
	case next.readyAt.Before(g.beganAt): // an earlier process has counted it, unless that stored nothing
		return !g.boots.recalled
	case next.rentedAt.Before(g.beganAt): // it may have waited for this process, unless it was slow afterwards too
		if _, basis := g.boots.usual(next.boot.kind); basis == measured || now.since(s.bootSince) < g.config.BootTime {
			return false
		}
	}
	stoodStill := now.Sub(s.bootSince.Time)-now.since(s.bootSince) >= time.Second
	return !stoodStill
}

// Boots reports whether the machine of an attempt was booting when its slot was last seen, and whether the backend
// was in touch with it.
func (g *Group) Boots(index int, key provisioning.ExternalKey) (boots, reports bool) {
	s := g.all[index]
	if s == nil || s.key != key {
		return false, false
	}
	return s.boot.underWay, s.boot.InTouch
}

func (g *Group) isSilent(s *slot) bool {
	return g.view.Active-s.quietSince.active >= g.config.BootTime
}

// isOutOfTouch reports whether a machine does not report now, and has not for BootTime. A slow image that still pulls
// its layers is in touch, for example.
func (g *Group) isOutOfTouch(s *slot) bool { return !s.boot.InTouch && g.isSilent(s) }

// hasLostRace reports whether a machine was one of two tries for a job, and the other has come first.
// It is not worth keeping for IdleTime then. A late machine that reports may still be of use.
func (p *planner) hasLostRace(s *slot) bool {
	if !s.late {
		return s.secondTry && len(p.late) == 0
	}
	graceIsOver := !s.overtakenAt.IsZero() && p.now.Sub(s.overtakenAt) >= overtakenGrace
	return graceIsOver && p.isOutOfTouch(s)
}

// hasFailedToBoot reports whether a machine that is ended counts as a failure of its spec.
func (p *planner) hasFailedToBoot(s *slot) bool {
	_, basis := p.boots.usual(s.boot.kind)
	isSurelyLate := s.late && basis == measured
	return isSurelyLate && s.boot.Running && p.isOutOfTouch(s)
}

// replaceDeadBoot ends a late and silent machine if jobs need its place under Max. Its slot then starts again.
func (p *planner) replaceDeadBoot(added int) {
	blocked := p.demand.Waiting > 0 && p.have.taken >= p.config.Max && p.need() > p.have.Starting+added
	if !blocked || p.boots.gaveUp || p.view.paused {
		return
	}
	for _, s := range p.late.inOrder() {
		if _, basis := p.boots.usual(s.boot.kind); basis == guessed || !p.isOutOfTouch(s) {
			continue
		}
		if p.boots.gaveUp = true; p.hasFailedToBoot(s) {
			p.plan.failed = append(p.plan.failed, s.key)
		} else {
			p.plan.retire = append(p.plan.retire, retirement{s.key, "the machine does not report, and jobs wait for its place"})
		}
		return
	}
}
