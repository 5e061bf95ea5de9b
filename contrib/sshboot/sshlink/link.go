// This file keeps one link to each machine that has an address, and asks the provider about those whose link is down.

package sshlink

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/swactor/provisioning"
)

const (
	// maxDialDelay lets all ranks of a gang return before the last one counts as lost.
	maxDialDelay  = 5 * time.Second
	lookupDelay   = 30 * time.Second
	lookupTimeout = time.Minute
)

// state is the latest news of a machine, from the least to the best.
type state uint8

const (
	unknown state = iota // the link is down, and the provider has not answered
	lost                 // the provider calls the machine dead, stopped or gone
	listed               // the provider has given any other answer
	up                   // the link works
)

// connector makes one connection, calls onUp once it works, and returns why it has ended.
type connector func(ctx context.Context, key provisioning.ExternalKey, at *provisioning.SSHEndpoint, onUp func()) error

type link struct {
	machine provisioning.LookupEndpointRequest
	beganAt time.Time
	end     context.CancelFunc

	// Links.mu guards these.
	state    state
	address  *provisioning.SSHEndpoint // nil while the machine has none
	hangUp   func()                    // ends the last connection
	failure  error                     // of the last connection; nil while the link is up
	wasReady bool
}

// follow starts the links of new machines, and ends those of machines that are gone.
func (s *Links) follow(ctx context.Context, c *provisioning.Controller, running *sync.WaitGroup) {
	nodes := make(map[provisioning.ExternalKey]provisioning.ManagedNode)
	for _, slot := range c.Billed() {
		n, _ := c.Driver().Node(slot.Key.Node)
		mayHaveAddress := n.Record.Connection != nil || n.Record.Orphan != nil // an orphan is drained, but never looked up
		if mayHaveAddress && n.Record.Lease == slot.Lease && s.config.Providers[n.Record.Spec.Provider] != nil {
			nodes[*cmp.Or(n.Record.Orphan, &slot.Key)] = n
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, l := range s.links {
		if _, isBilled := nodes[key]; !isBilled {
			l.end()
			delete(s.links, key)
		}
	}
	for key, n := range nodes {
		if s.links[key] == nil {
			ctx, end := context.WithCancel(ctx)
			l := &link{beganAt: time.Now(), end: end, hangUp: func() {}, address: n.Record.Connection, machine: provisioning.LookupEndpointRequest{
				Key: key, Spec: n.Record.Spec, Lease: n.Record.Lease, CreatesSent: n.Retry.CreatesSent, LastCreateAt: n.Retry.LastCreateAt}}
			s.links[key] = l
			running.Go(func() {
				s.lookUp(ctx, l) // the address in the record may be a private one
				running.Go(func() { s.keepLookingUp(ctx, l) })
				s.keepDialing(ctx, l)
			})
		}
		s.links[key].wasReady = !n.Record.ReadyAt.IsZero()
	}
}

func (s *Links) locked(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
}

func (s *Links) keepDialing(ctx context.Context, l *link) {
	for delay := tick; ctx.Err() == nil; delay = min(2*delay, maxDialDelay) {
		var at *provisioning.SSHEndpoint
		connection, hangUp := context.WithCancel(ctx)
		s.locked(func() { at, l.hangUp = l.address, hangUp })
		err := s.connect(connection, l.machine.Key, at, func() {
			s.log().Debug("an SSH link is up", "node", l.machine.Key.Node, "address", at)
			s.locked(func() { l.state, l.failure = up, nil })
		})
		hangUp()
		s.log().Debug("an SSH link is down", "node", l.machine.Key.Node, "error", err)
		s.locked(func() {
			if l.state == up { // that is no trouble unless the next dial fails
				l.state, delay = unknown, tick
			} else {
				l.failure = err
			}
		})
		pause(ctx, delay)
	}
}

// keepLookingUp asks as soon as the link is down, and again while it stays so. It is apart from the dials, which must not wait
// for a provider that does not answer.
func (s *Links) keepLookingUp(ctx context.Context, l *link) {
	for wait := lookupDelay; ctx.Err() == nil; pause(ctx, tick) {
		var isUp bool
		s.locked(func() { isUp = l.state == up })
		if wait -= tick; isUp {
			wait = 0
		} else if wait <= 0 {
			s.lookUp(ctx, l)
			wait = lookupDelay
		}
	}
}

func (s *Links) lookUp(ctx context.Context, l *link) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	req := l.machine
	req.Now = s.clock.Now()
	found, err := s.config.Providers[req.Spec.Provider].LookupEndpoint(ctx, req)
	s.mu.Lock()
	defer s.mu.Unlock()
	if found.Endpoint != nil {
		l.address = found.Endpoint
	}
	switch s.lookupErr = nil; {
	case l.state == up:
	case errors.Is(err, provisioning.ErrLeaseLost):
		l.state, l.address = lost, nil // somebody else may get that address
	case err == nil, errors.Is(err, provisioning.ErrThrottled):
		l.state = listed
	default:
		l.state, s.lookupErr = unknown, err
	}
}
