// This file keeps a silence that may be the service's own from counting against the machines (rules 5 and 6).

package sshlink

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/phonehome"
)

const (
	tick = time.Second
	// offlineAfter is long enough for a new dial or a look-up, and shorter than any silence that counts against a machine.
	offlineAfter = 8 * time.Second
	// settleTime lets the other links follow the first, and their machines report.
	settleTime = 20 * time.Second
	// patience is for the groups that are not bounded.
	patience = time.Hour
)

// presence says whether the service can judge its machines. It adds up ticks, because the clocks of a laptop jump.
type presence struct {
	isAbsent bool
	// How long some link or provider has answered, or none has. One of the two is 0.
	online, offline time.Duration
	linked          time.Duration // how long some link has been up
	blocked         time.Duration // how long the service has been present without a link that lasted
}

// after returns the presence one tick later. best is the highest state of any link.
func (p presence) after(best state) presence {
	next := presence{isAbsent: p.isAbsent}
	if best == unknown {
		next.offline = p.offline + tick
	} else {
		next.online = p.online + tick
	}
	if best == up {
		next.linked = p.linked + tick
	}
	switch {
	case next.offline >= offlineAfter:
		next.isAbsent = true
	case next.online >= settleTime:
		next.isAbsent = false
	}
	if !next.isAbsent && next.linked < settleTime {
		next.blocked = p.blocked + tick
	}
	return next
}

func (s *Links) updatePresence() {
	s.mu.Lock()
	defer s.mu.Unlock()
	wasAbsent, best := s.presence.isAbsent, unknown
	if len(s.links) == 0 { // there is nobody to miss
		best = up
	}
	for _, l := range s.links {
		best = max(best, l.state)
	}
	s.presence = s.presence.after(best)
	if s.clock.takeSleep() {
		s.presence = presence{isAbsent: true}
		for _, l := range s.links { // a dead link would seem to be up for a while
			l.hangUp()
			l.state = unknown
		}
	}
	switch isAbsent := s.presence.isAbsent; {
	case isAbsent && !wasAbsent:
		s.stopLoop()
		s.log().Info("this host has slept or is offline; its machines run on, and stay billed")
	case wasAbsent && !isAbsent:
		s.log().Info("this host is online again")
	}
}

// runWhilePresent returns ErrAbsent or the result of the controller, which holds the time between two loops against no machine.
func (s *Links) runWhilePresent(ctx context.Context, c *provisioning.Controller) error {
	present, stop := context.WithCancel(ctx)
	defer stop()
	defer s.clock.release()
	s.mu.Lock()
	s.stopLoop = stop
	mayRun := !s.presence.isAbsent && s.clock.guard(stop)
	s.mu.Unlock()
	if !mayRun {
		return ErrAbsent
	}
	err := c.Run(present)
	if present.Err() != nil {
		return cmp.Or(err, ErrAbsent)
	}
	return err
}

// mayBeBlocked reports whether the network of this host can explain why a machine is silent.
func (s *Links) mayBeBlocked(key provisioning.ExternalKey) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.links[key]
	if l == nil || l.state == lost || s.presence.linked >= settleTime {
		return false
	}
	return s.presence.blocked < patience || slices.Contains(s.config.Bounded, l.machine.Spec.GroupID)
}

// patientBackend lets the controller run while SSH may be blocked. So deadlines, commands and the provider's lists still work.
type patientBackend struct {
	*phonehome.Backend
	links *Links
}

func (b patientBackend) CheckNode(ctx context.Context, req provisioning.CheckNodeRequest) error {
	err := b.Backend.CheckNode(ctx, req)
	if err != nil && b.links.mayBeBlocked(req.Key) {
		return provisioning.NotStarted(err)
	}
	return err
}

func (s *Links) withPatience(backend provisioning.EffectBackend) provisioning.EffectBackend {
	switch backend := backend.(type) {
	case *phonehome.Backend:
		return patientBackend{backend, s}
	case provisioning.ByProvider:
		all := make(provisioning.ByProvider, len(backend))
		for kind, one := range backend {
			all[kind] = s.withPatience(one)
		}
		return all
	}
	return backend
}
