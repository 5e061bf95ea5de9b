// Package sshlink lets machines report to a service that they cannot reach, such as one on a laptop behind NAT.
//
// The service logs in to the SSH server of each machine, and has it forward one port of the machine's loopback, like
// "ssh -R". That connection is called a link. The scripts of package phonehome then report to https://127.0.0.1:PORT. The
// image needs useradd and OpenSSH 7.8 or later, and each firewall has to let the service reach its SSH port.
//
// These rules hold:
//
//  1. There is no root login. [Script] creates the account swactor-link, with a key for this machine alone. The key opens no
//     shell, and forwards no other TCP port. OpenSSH has no option that keeps a key from listening on a Unix socket.
//  2. SSH only carries bytes. Host keys are not checked, because TLS and the machine's credential travel inside the link.
//     An impostor gets no more than a visitor of a public service would.
//  3. The service dials the address and port that the provider names, and asks again while the link is down.
//  4. The newest login ends the one before it, which could hold the port for hours after the laptop has left its network.
//  5. An absent service judges no machine. The controller stops when the host has slept, and while neither a link nor a provider
//     of the machines answers. It goes on 20 seconds after the first answer, so that the machines are heard first.
//  6. While no link works, the network may block SSH. So a ready machine that its provider still has fails no check for
//     an hour, or for longer; see [Config.Bounded].
//
// A service that sleeps repairs nothing, and gives nothing back. So use links for tasks with a deadline, and run a lasting
// fleet on a server.
package sshlink

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/phonehome"
)

// Config configures [Links]. Home is required.
type Config struct {
	// Home is that of the backends. Its URL must begin with https://127.0.0.1:PORT, with a port from 1024 that is free on the
	// machines. It needs a CA, as from [phonehome.OpenIdentity].
	Home phonehome.Config
	// Addr is where the service listens for machines on this host. Empty means the address in the URL.
	Addr string
	// Providers name the addresses to dial, by the Provider of a spec. If a backend's provider names private addresses, open
	// a second one that names public ones. The machines of a provider without an entry get no link.
	Providers map[provisioning.ProviderKind]phonehome.Provider
	// Bounded names the groups whose bill something else ends, such as tasks with a MaxDuration. Their ready machines stay for as
	// long as no link works. The machines of other groups stay for an hour, because they may all hang.
	Bounded []provisioning.NodeGroupID
}

// ErrAbsent means that the controller is stopped, because this host has slept or is offline.
var ErrAbsent = errors.New("this host has slept or is offline, so no machine is judged or given back until it reaches them or their provider")

// Links keeps a link to each machine of one controller. It is safe for concurrent use.
type Links struct {
	config  Config
	connect connector
	clock   sleepClock
	logger  *slog.Logger // of the controller, or nil

	mu        sync.Mutex
	links     map[provisioning.ExternalKey]*link
	presence  presence
	lookupErr error  // of the last look-up, unless that got an answer
	stopLoop  func() // ends the last loop of the controller
}

// New returns links that dial nothing until [Links.Run]. The error is [provisioning.ErrInvalidConfig].
func New(config Config) (*Links, error) {
	port, err := forwardedPort(config.Home)
	if err != nil {
		return nil, err
	}
	config.Addr = cmp.Or(config.Addr, port)
	if _, _, err := net.SplitHostPort(config.Addr); err != nil {
		return nil, fmt.Errorf("%w: sshlink: Addr: %w", provisioning.ErrInvalidConfig, err)
	}
	config.Providers, config.Bounded = maps.Clone(config.Providers), slices.Clone(config.Bounded)
	s := &Links{config: config, clock: sleepClock{Clock: systemClock{}}, links: make(map[provisioning.ExternalKey]*link), stopLoop: func() {}}
	s.connect = tunnel{secret: config.Home.Secret, far: port, near: config.Addr, log: s.log}.serve
	return s, nil
}

func (s *Links) log() *slog.Logger { return cmp.Or(s.logger, slog.Default()) }

// forwardedPort returns the address on which a machine listens, as 127.0.0.1:PORT.
func forwardedPort(home phonehome.Config) (string, error) {
	const firstUnprivileged, shortestSecret = 1024, 32
	var at netip.AddrPort
	if u, err := url.Parse(home.URL); err == nil && u.Scheme == "https" {
		at, _ = netip.ParseAddrPort(u.Host) // the zero value is refused below
	}
	switch {
	case at.Addr().String() != "127.0.0.1" || at.Port() < firstUnprivileged:
		return "", fmt.Errorf("%w: sshlink: the URL must begin with https://127.0.0.1:PORT, with a port from %d", provisioning.ErrInvalidConfig, firstUnprivileged)
	case home.CA == "" || len(home.Secret) < shortestSecret:
		return "", fmt.Errorf("%w: sshlink: a CA and a secret of at least %d bytes are required", provisioning.ErrInvalidConfig, shortestSecret)
	}
	return at.String(), nil
}

// Configure returns a copy of config whose Clock notices a sleep, and whose checks follow rule 6. For that, its Backend has to be a
// [*phonehome.Backend], or a [provisioning.ByProvider] of those, so add other wrappers afterwards. Call it once, before Run.
// The links log to the Logger of config.
func (s *Links) Configure(config provisioning.ControllerConfig) provisioning.ControllerConfig {
	s.logger = config.Logger
	if config.Clock != nil {
		s.clock.Clock = config.Clock
	}
	config.OutageGrace = -1 // A witness would get no link, so rule 6 takes the place of that wait.
	config.Clock, config.Backend = &s.clock, s.withPatience(config.Backend)
	return config
}

// Run keeps the links, and runs the controller while the service is present. Call it once, in place of [provisioning.Controller.Run], and
// let it run during a teardown, because machines report then too. It returns nil when ctx ends, and otherwise what the controller's Run has
// returned. The links have ended by then, and the machines keep running. An absent service notices only ctx, so cancel that after a Close.
func (s *Links) Run(ctx context.Context, c *provisioning.Controller) error {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s.clock.takeSleep() // the time before Run is none
	running.Go(func() {
		for ; ctx.Err() == nil; pause(ctx, tick) {
			s.updatePresence()
			s.follow(ctx, c, &running)
		}
	})
	for ; ctx.Err() == nil; pause(ctx, tick) {
		// A teardown runs the passes itself if it finds no loop.
		if err := s.runWhilePresent(ctx, c); !errors.Is(err, ErrAbsent) && !errors.Is(err, provisioning.ErrControllerRunning) {
			return err
		}
	}
	return nil
}

// Err returns [ErrAbsent], or why the link of the oldest machine without one is down, or nil. A machine that is not ready is left out until it has
// been dialed for bootTime, because it refuses logins until its user data has run.
func (s *Links) Err(bootTime time.Duration) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.presence.isAbsent {
		if s.lookupErr != nil && s.presence.offline > 0 {
			return fmt.Errorf("%w: %w", ErrAbsent, s.lookupErr)
		}
		return ErrAbsent
	}
	var down []*link
	for _, l := range s.links {
		if isDue := l.wasReady || time.Since(l.beganAt) >= bootTime; isDue && l.failure != nil && l.state != lost {
			down = append(down, l)
		}
	}
	if len(down) == 0 {
		return nil
	}
	oldest := slices.MinFunc(down, func(a, b *link) int { return cmp.Compare(a.machine.Key.Attempt, b.machine.Key.Attempt) })
	machines := string(oldest.machine.Key.Node)
	if len(down) > 1 {
		machines = fmt.Sprintf("%d machines, such as %s", len(down), machines)
	}
	return fmt.Errorf("no SSH link to %s: %w", machines, oldest.failure)
}

func pause(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}
