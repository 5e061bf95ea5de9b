package pace

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/verify"
)

// For two hours a provider takes few calls, then 10 a second again. The cluster is up
// soon after that.
func TestRecovery(t *testing.T) {
	const nodes, slow = 1000, 2 // hours
	for _, gap := range []time.Duration{5 * time.Minute, 2 * time.Minute, 30 * time.Second, 12 * time.Second} {
		t.Run(fmt.Sprint("a call in ", gap), func(t *testing.T) {
			p := standard
			p.hourly = func(hour int) (float64, time.Duration) {
				if hour < slow {
					return 1 / gap.Seconds(), 0
				}
				return standard.rate, 0
			}
			s, err := newSimulation(1, rules[0], map[provisioning.ProviderKind]provider{"p": p}, workers("w", "p", nodes))
			require.NoError(t, err)
			_, _, err = s.converge(slow * time.Hour)
			require.NoError(t, err)
			before := s.ready()
			took, up, err := s.converge(time.Hour)
			require.NoError(t, err)
			require.True(t, up)
			least := float64(nodes-before) / standard.rate
			t.Logf("up after %v, %.2f times the bound", took, took.Seconds()/least)
			require.Less(t, took.Seconds(), 3*least)
		})
	}
}

// All nodes of a cluster are replaced at once. Creates and destroys share a limit, or
// destroys have one of their own, which is slow.
func TestReplaceAll(t *testing.T) {
	verify.Slow(t)
	for _, c := range []struct {
		old, new    int
		rate, apart float64
		least       float64 // seconds until all new nodes can be up
		most        float64 // multiple of least
	}{
		{1000, 1000, 10, 0, 200, 1.5},
		{100, 100, 2, 0, 100, 1.5},
		{1000, 1000, 100, 0, 20, 1.5},
		{1000, 100, 5, 0, 220, 1.5},
		{5000, 500, 10, 0, 550, 1.5},
		{100, 300, 10, 0.1, 30, 2},
	} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			p := standard
			p.rate, p.apart = c.rate, c.apart
			s, err := newSimulation(1, rules[0], map[provisioning.ProviderKind]provider{"p": p}, workers("old", "p", c.old))
			require.NoError(t, err)
			_, up, err := s.converge(time.Hour)
			require.NoError(t, err)
			require.True(t, up)
			s.now = s.now.Add(time.Hour)
			require.NoError(t, s.driver.UpdateDesired(context.Background(),
				provisioning.ClusterShape{RunID: "pace", Generation: 2, Groups: []provisioning.NodeGroupSpec{workers("new", "p", c.new)}}))
			began, ready := s.now, 0
			for ready < c.new {
				_, _, err := s.converge(time.Second)
				require.NoError(t, err)
				ready = s.ready()
				require.Less(t, s.now.Sub(began).Seconds(), c.most*c.least)
			}
			t.Logf("up after %v, %.2f times the bound", s.now.Sub(began), s.now.Sub(began).Seconds()/c.least)
		})
	}
}
