// This file notices that the clusters of an account need a shared rate limiter.

package clusters

import "github.com/swactor/provisioning/internal/core"

// adviseLimiter warns if a provider throttles several clusters that have no limiter, and reports whether it has warned.
// One cluster finds the limit well by itself, but many take each other's calls for a lower limit.
func (m *Manager) adviseLimiter() bool {
	throttled := 0
	for _, name := range m.Names() {
		if s := m.snapshotOf(name); s != nil && s.controller != nil && core.LacksLimiter(s.controller) {
			throttled++
		}
	}
	if throttled < 2 {
		return false
	}
	m.log().Warn("the provider throttles several clusters, and each has to find the limit alone; let them share a rate limiter",
		"clusters", throttled, "see", "provisioning.RateLimited")
	return true
}
