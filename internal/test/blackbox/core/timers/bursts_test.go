// This file has programs that call Run for a few seconds at a time.

package timers_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/jobworld"
)

// burstsUntil runs the loop for ten seconds in every five minutes, and returns how long it takes until an event of a kind.
func (s *service) burstsUntil(kind p.EventKind) time.Duration {
	began := time.Now()
	for s.Saw(kind) == 0 && time.Since(began) < 24*time.Hour {
		s.endLoop()
		s.Run(290 * time.Second)
		s.beginLoop()
		s.Run(10 * time.Second)
	}
	return time.Since(began)
}

func TestAMachineThatHangsGoesDespiteBursts(t *testing.T) {
	hangs := map[string]func(*service) p.EventKind{
		"drain": timers["drain"], "start": timers["boot"], "suspicion": timers["suspicion"],
		"join": func(s *service) p.EventKind {
			s.Group.Shape.Image = s.BadImage
			s.open()
			return p.EventAttemptFailed
		},
		"address": func(s *service) p.EventKind {
			s.Config.Retry.EndpointTimeout = limit
			s.OnCall = func(c fakebackend.Call) fakebackend.Outcome {
				return map[p.OperationKind]fakebackend.Outcome{p.CreateLease: fakebackend.OKNoEndpoint(), p.LookupEndpoint: fakebackend.NotReady()}[c.Kind]
			}
			s.open()
			return p.EventAttemptFailed
		},
	}
	for name, begin := range hangs {
		t.Run(name, func(t *testing.T) {
			inService(t, func(s *service) {
				end := begin(s)
				s.Run(10 * time.Second)
				took := s.burstsUntil(end)
				require.GreaterOrEqual(t, took, limit)
				require.LessOrEqual(t, took, limit+25*time.Minute)
			})
		})
	}
}

func TestAMachineThatWorksKeepsTheTimeBetweenBursts(t *testing.T) {
	inService(t, func(s *service) {
		end := timers["drain"](s)
		s.cut(false)
		require.Greater(t, s.burstsUntil(end), 14*time.Hour)
	})
}

// A process that was suspended has not heard its machines, so the first answers after the gap are bad.
func TestABackendGetsTimeToHearItsMachinesAgain(t *testing.T) {
	for _, name := range []string{"drain", "suspicion"} {
		t.Run(name, func(t *testing.T) {
			inService(t, func(s *service) {
				end := timers[name](s)
				s.Run(3 * time.Minute)
				s.endLoop()
				s.Run(5 * time.Hour)
				s.beginLoop()
				s.Run(10 * time.Second)
				s.cut(false)
				s.Run(20 * time.Minute)
				require.Zero(t, s.Saw(end))
			})
		})
	}
}

// unsent is a backend whose drains can fail before they reach a machine.
type unsent struct {
	jobworld.Backend
	fails *atomic.Bool
}

func (b unsent) DrainNode(ctx context.Context, req p.DrainNodeRequest) error {
	if b.fails.Load() {
		return p.NotStarted(errors.New("the credentials have expired"))
	}
	return b.Backend.DrainNode(ctx, req)
}

func TestACallThatAsksNobodyIsNoBadAnswer(t *testing.T) {
	inService(t, func(s *service) {
		var fails atomic.Bool
		s.Wrap = func(b jobworld.Backend) jobworld.Backend { return unsent{b, &fails} }
		end := timers["drain"](s)
		s.Run(time.Second)
		s.endLoop()
		fails.Store(true)
		s.Run(5 * time.Hour)
		s.beginLoop()
		require.Greater(t, s.until(end), limit-5*time.Minute)
	})
}
