// This file adds the jobs of pools to the page.

package status

import (
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/pool"
)

// addPools shows each tenant that has the method Stats of a pool.
func (v *view) addPools(c *provisioning.Controller) {
	for _, g := range v.Status.Groups {
		tenant, ok := c.Tenant(g.Group).(interface{ Stats() pool.Stats })
		if !ok {
			continue
		}
		stats := tenant.Stats()
		v.Pools = append(v.Pools, stats)
		if stats.Err != nil && !v.Status.TearingDown {
			v.Attention = slices.Insert(v.Attention, 0, concern{Urgency: 2, Text: cut("The pool of " + string(g.Group) + " cannot size its group: " + stats.Err.Error())})
		}
	}
}
