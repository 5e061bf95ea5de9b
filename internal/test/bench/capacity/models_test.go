// This file has simple models of other systems, and a bound.

package capacity

import (
	"slices"
	"time"
)

// karpenter is a model of Karpenter's policy. A refusal or a notice hides a pool for three
// minutes. A machine is replaced from its notice on, and counts as ready until its end. A
// tenth of the nodes at a time move back to spot, the new machine first. As with an EC2
// fleet, one call offers all pools that are not hidden, and the provider chooses.
func karpenter(m *market) {
	hidden := make([]time.Duration, len(m.pools))
	replaces := make(map[*machine]*machine)
	offered := func() (pools []int) {
		for pool, until := range hidden {
			if until <= m.now {
				pools = append(pools, pool)
			}
		}
		return pools
	}
	fleet := func(pools []int) *machine {
		x := m.create(slices.MaxFunc(pools, func(a, b int) int { return m.free(a) - m.free(b) }))
		if x != nil {
			x.onNotice = func() { hidden[x.pool] = m.now + 3*time.Minute; delete(replaces, x) }
			return x
		}
		for _, pool := range pools {
			hidden[pool] = m.now + 3*time.Minute
		}
		return nil
	}
	missing := 0 // as seen one call ago
	m.every(callTime, func() {
		if missing > 0 {
			pools := offered()
			for range missing {
				if len(pools) > 0 {
					fleet(pools)
				} else if !m.spotOnly {
					m.create(m.onDemand())
				}
			}
		}
		missing = m.count + len(replaces) - m.having(func(x *machine) bool { return !x.doomed })
	})
	m.every(16*time.Second, func() {
		i := slices.IndexFunc(m.machines, func(x *machine) bool {
			for _, old := range replaces {
				if old == x {
					return false
				}
			}
			return x.ready && x.pool == m.onDemand()
		})
		if pools := offered(); i >= 0 && len(pools) > 0 && len(replaces) < (m.count+9)/10 {
			if old, x := m.machines[i], fleet(pools); x != nil {
				replaces[x] = old
				x.onReady = func() {
					if replaces[x] != nil {
						delete(replaces, x)
						m.destroy(old)
					}
				}
			}
		}
	})
	m.run()
}

// spotHedge is a model of SpotHedge. Every 30 s it asks for count+extra spot machines in
// pools without recent trouble, unused pools first. It keeps a machine on demand for each
// one that is not ready. It does not use notices.
func spotHedge(extra int) func(*market) {
	return func(m *market) {
		troubled := make(map[int]bool)
		trouble := func(pool int) {
			if troubled[pool] = true; len(m.pools)-len(troubled) < 2 {
				clear(troubled)
			}
		}
		isDear := func(x *machine) bool { return x.pool == m.onDemand() }
		m.every(30*time.Second, func() {
			used := make([]int, len(m.pools)+1)
			for _, x := range m.machines {
				used[x.pool] = 1
			}
			dear := m.having(isDear)
			for range m.count + extra - (len(m.machines) - dear) {
				pools := slices.DeleteFunc(m.random.Perm(len(m.pools)), func(pool int) bool { return troubled[pool] })
				pool := slices.MinFunc(pools, func(a, b int) int { return used[a] - used[b] })
				used[pool] = 1
				m.after(callTime, func() {
					if x := m.create(pool); x == nil {
						trouble(pool)
					} else {
						x.onLost, x.onReady = func() { trouble(pool) }, func() { delete(troubled, pool) }
					}
				})
			}
			want := min(m.count, m.count+extra-m.having(func(x *machine) bool { return x.ready && !isDear(x) }))
			for ; dear < want && !m.spotOnly; dear++ {
				m.after(callTime, func() { m.create(m.onDemand()) })
			}
			for _, x := range slices.Backward(slices.Clone(m.machines)) {
				if dear > want && isDear(x) {
					m.destroy(x)
					dear--
				}
			}
		})
		m.run()
	}
}

// clairvoyant uses every spot machine that could be ready, fills up on demand, and pays for
// no boot. No policy that is as ready costs less, if a boot takes longer than a notice.
func clairvoyant(m *market) {
	for at := warmUp; at < m.length(); at += callTime {
		spot := 0
		for _, steps := range m.pools {
			spot += slices.Min(steps[(at-max(m.boot, m.notice))/m.step : (at-m.notice)/m.step+1])
		}
		spot = min(spot, m.count)
		dear := m.count - spot
		if m.spotOnly {
			dear = 0
		}
		m.measure(callTime.Seconds(), spot+dear, spot, dear)
	}
}
