package ec2provisioning

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/ec2/internal/ec2test"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

func TestLeaseEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, req := ec2test.New(), providertest.Request(group.Shape)
		req.Spec.Shape.Interruptible = true
		var attempts []sshboot.Attempt
		for _, fixed := range []bool{true, false} {
			req.Key.Attempt++
			made, err := wired(t, s, Config{Lifetime: time.Hour, FixedLifetime: fixed}).CreateLease(t.Context(), req)
			require.NoError(t, err)
			attempts = append(attempts, sshboot.Attempt{Spec: req.Spec, Lease: made.Lease})
		}
		for i := range maxFilterValues {
			attempts = append(attempts, sshboot.Attempt{Lease: provisioning.ProviderLeaseID(fmt.Sprint("i-gone", i))})
		}
		p, first := wired(t, s, Config{Lifetime: time.Minute, FixedLifetime: true}), s.Billed()[0] // after a restart
		endsAt := func(want time.Time) error {
			ends, err := p.LeaseEnds(t.Context(), attempts)
			require.Len(t, ends, 1)
			require.WithinDuration(t, want, ends[attempts[0].Lease], 0)
			return err
		}
		s.Refuse("DescribeSpotInstanceRequests", "UnauthorizedOperation")
		for range 2 { // the second does not ask
			require.ErrorContains(t, endsAt(first.Launched.Add(time.Hour)), "UnauthorizedOperation")
		}
		time.Sleep(deniedDelay)
		s.Interrupt(first.ID)
		interruption := time.Now().Add(2 * time.Minute)
		for range 2 { // the second no longer sees the mark
			time.Sleep(90 * time.Second)
			require.NoError(t, endsAt(interruption))
		}
	})
}

// A caller must not take it for a machine without an end.
func TestAThrottledLifetimeIsAnIncompleteAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := ec2test.New()
		p := wired(t, s, Config{Lifetime: time.Hour, FixedLifetime: true})
		made, err := p.CreateLease(t.Context(), providertest.Request(group.Shape))
		require.NoError(t, err)
		time.Sleep(time.Minute)
		s.Refuse("DescribeInstances", "RequestLimitExceeded")
		ends, err := p.LeaseEnds(t.Context(), []sshboot.Attempt{{Lease: made.Lease}})
		require.ErrorIs(t, err, provisioning.ErrStillWorking)
		require.Empty(t, ends)
		ends, err = p.LeaseEnds(t.Context(), []sshboot.Attempt{{Lease: made.Lease}})
		require.NoError(t, err)
		require.Len(t, ends, 1)
	})
}

// A node is drained and given back before EC2 ends its machine.
func TestDrainsInTime(t *testing.T) {
	for name, left := range map[string]time.Duration{"spot": 2 * time.Minute, "lifetime": 6 * time.Hour} {
		virtual(t, name, func(t *testing.T) {
			s, g, drains := ec2test.New(), group, make(chan provisioning.LogicalNodeID, 100)
			g.Count, g.Shape.Interruptible = 1, name == "spot"
			providertest.Start(t, provisioning.ControllerConfig{OnEvent: func(e provisioning.Event) {
				if e.Kind == provisioning.EventDispatch && e.Operation == provisioning.DrainNode {
					drains <- e.Node
				}
			}}, wired(t, s, Config{Lifetime: 6 * time.Hour, FixedLifetime: true}), g, 0).Up()
			time.Sleep(time.Minute)
			first := s.Billed()[0].ID
			if g.Shape.Interruptible {
				s.Interrupt(first)
			}
			require.Empty(t, drains)
			time.Sleep(left * 9 / 10)
			require.Len(t, drains, 1)
			require.False(t, slices.ContainsFunc(s.Billed(), func(i ec2test.Instance) bool { return i.ID == first }))
		})
	}
}
