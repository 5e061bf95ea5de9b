package pace

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

type providers = map[provisioning.ProviderKind]provider

// slow takes two calls a second, and its machines boot in 40 s.
var slow = provider{rate: 2, burst: 5, apart: 20, createTakes: time.Second, boots: 40 * time.Second, exact: true, looksUp: true}

func simulate(t *testing.T, at providers, groups ...provisioning.NodeGroupSpec) *simulation {
	s, err := newSimulation(1, rules[0], at, groups...)
	require.NoError(t, err)
	return s
}

func (s *simulation) await(t *testing.T, done func() bool) time.Duration {
	took, ok, err := s.until(time.Hour, done)
	require.NoError(t, err)
	require.True(t, ok)
	return took
}

func (s *simulation) awaitReady(t *testing.T, nodes int) time.Duration {
	return s.await(t, func() bool { return s.ready() == nodes })
}

func (s *simulation) ready() int { return s.driver.ExplainCluster(s.now).Ready }

func within(t *testing.T, what string, took, bound time.Duration, limit float64) {
	t.Helper()
	ratio := float64(took) / float64(bound)
	t.Logf("%s: %.0f s, %.2f times %.0f s", what, took.Seconds(), ratio, bound.Seconds())
	assert.LessOrEqual(t, ratio, limit, what)
}

// Creates and look-ups have 3,600 requests an hour together.
func TestShareAnHourlyBudget(t *testing.T) {
	for _, exact := range []bool{true, false} {
		for nodes, limit := range map[int]float64{300: 1.5, 1000: 3} {
			p := provider{rate: 1, burst: 3600, createTakes: time.Second, boots: 40 * time.Second, exact: exact, looksUp: true}
			bound, _ := p.bounds(nodes)
			if exact {
				bound = 44 * time.Second
			}
			s := simulate(t, providers{"p": p}, workers("w", "p", nodes))
			took := s.awaitReady(t, nodes)
			within(t, fmt.Sprintf("%d nodes, equal boots %v, %d calls", nodes, exact, s.calls), took, bound, limit)
		}
	}
}

// Rationed look-ups cost little time at a provider that would have taken them all.
func TestShareNoLimit(t *testing.T) {
	for _, boots := range []time.Duration{5 * time.Second, 40 * time.Second, 5 * time.Minute} {
		p := provider{createTakes: time.Second, boots: boots, looksUp: true}
		bound, _ := p.bounds(1000)
		within(t, fmt.Sprint("boots of ", boots), simulate(t, providers{"p": p}, workers("w", "p", 1000)).awaitReady(t, 1000), bound, 1.25)
	}
}

func TestShareALaneWithARepair(t *testing.T) {
	repair := func(small provisioning.NodeGroupID, growth int) time.Duration {
		s := simulate(t, providers{"p": slow}, workers(small, "p", 1))
		s.awaitReady(t, 1)
		require.NoError(t, s.driver.UpdateDesired(t.Context(), provisioning.ClusterShape{RunID: "pace", Generation: 2,
			Groups: []provisioning.NodeGroupSpec{workers(small, "p", 1), workers("m", "p", growth)}}))
		later := false
		s.after(time.Minute, func() { later = true })
		s.await(t, func() bool { return later })
		slot := provisioning.NewLogicalNodeID(small, 0)
		old, err := s.driver.Replace(slot, "it is broken")
		require.NoError(t, err)
		return s.await(t, func() bool { n, _ := s.driver.Node(slot); return n.Attempt != old && n.Record.Ready })
	}
	for _, name := range []provisioning.NodeGroupID{"a", "z"} {
		within(t, "a repair in group "+string(name), repair(name, 1000), repair(name, 0), 1.5)
	}
}

func inRegion(region string, count int) provisioning.NodeGroupSpec {
	g := workers(provisioning.NodeGroupID(region), "p", count)
	g.Shape.Region = region
	return g
}

func TestShareAProviderWithARegionThatRefusesAll(t *testing.T) {
	closed := slow
	closed.outage, closed.full = [2]time.Duration{0, 24 * time.Hour}, true
	at := providers{"a": closed, "m": slow, "z": closed}
	alone := simulate(t, at, inRegion("m", 100)).awaitReady(t, 100)
	for _, other := range []string{"a", "z"} {
		within(t, "beside region "+other, simulate(t, at, inRegion("m", 100), inRegion(other, 100)).awaitReady(t, 100), alone, 1.5)
	}
}

func TestShareOneLimitAmongRegions(t *testing.T) {
	bound, _ := standard.bounds(1000)
	s := simulate(t, providers{"p": standard}, inRegion("a", 250), inRegion("b", 250), inRegion("c", 250), inRegion("d", 250))
	within(t, "four regions", s.awaitReady(t, 1000), bound, 1.25)
}
