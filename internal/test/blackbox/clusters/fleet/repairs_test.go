// This file shows that by default a repair does not wait because other clusters are in trouble too.

package fleet

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
)

// In clusters of one machine, some machines freeze for good. Their successors work.
func TestFrozenMachinesAreReplacedHoweverManyFreeze(t *testing.T) {
	verify.Slow(t)
	for name, c := range map[string]struct {
		clusters, frozen int
		firewalled       []int                                                      // the sizes of further clusters, whose customer blocks the service
		atProvider       func(*fakebackend.Backend, provisioning.LogicalNodeID) int // nil leaves the machines listed
		newcomer         bool
	}{
		"2 of 2":                    {clusters: 2, frozen: 2},
		"2 of 3":                    {clusters: 3, frozen: 2},
		"3 of 3":                    {clusters: 3, frozen: 3},
		"3 of 5":                    {clusters: 5, frozen: 3},
		"a zone is gone":            {clusters: 10, frozen: 6, atProvider: (*fakebackend.Backend).Remove},
		"a zone is listed as dead":  {clusters: 10, frozen: 6, atProvider: (*fakebackend.Backend).Kill},
		"a zone is still listed":    {clusters: 10, frozen: 6},
		"all, and a newcomer works": {clusters: 10, frozen: 10, newcomer: true},
		"one, beside a firewall":    {clusters: 4, frozen: 1, firewalled: []int{8}},
		"two, beside a firewall":    {clusters: 4, frozen: 2, firewalled: []int{8}},
		"one, beside two firewalls": {clusters: 4, frozen: 1, firewalled: []int{4, 4}},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w world) {
				w.Config.OutageGrace = -1
				w.Start()
				w.reach(web(1), numbered(c.clusters)...)
				blocked := make(map[provisioning.RunID]bool)
				for i, size := range c.firewalled {
					name := fmt.Sprint("big", i)
					w.reach(web(size), name)
					blocked[w.get(name).RunID] = true
				}
				w.Cut(func(key provisioning.ExternalKey) bool { return blocked[key.Run] })
				time.Sleep(12 * time.Minute)

				names := numbered(c.frozen)
				frozen := w.billed(names...)
				w.Cut(func(key provisioning.ExternalKey) bool { return blocked[key.Run] || frozen[key] })
				for key := range frozen {
					if c.atProvider != nil {
						require.Equal(t, 1, c.atProvider(w.Cloud, fakebackend.InRun(key.Run, key.Node)))
					}
				}
				time.Sleep(3 * time.Minute)
				if c.newcomer {
					require.NoError(t, w.Put("newcomer", web(1)))
				}
				within(t, 13*time.Minute, "the repairs", func() bool { return w.countUp(frozen, names...) == c.frozen })
			})
		})
	}
}
