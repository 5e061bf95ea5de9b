package azureprovisioning

import (
	"fmt"
	"maps"
	"net/http"
	"path"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/contrib/sshboot/providertest/trouble"
)

// A pool grows and shrinks to zero although its first zone is sold out, requests fail in every
// way, and the service is killed in the middle of creates and deletes.
func TestPoolInTrouble(t *testing.T) {
	for seed := range uint64(2) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				sub := newSubscription()
				sub.soldOut, sub.lag = "1", 10*time.Second
				if seed%2 == 1 { // longer than a call may last
					sub.createTime, sub.deleteTime = 150*time.Second, 150*time.Second
				}
				group := group
				group.Capacity.Alternatives = []provisioning.Alternative{
					{Name: "near", Shape: provisioning.NodeShape{Zone: "1"}}, {Name: "far", Rank: 1, Shape: provisioning.NodeShape{Zone: "2"}}}
				zones := make(map[string]string) // of each VM that was ever made, by its name
				server := &providertest.Wire{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					before := sub.made
					if sub.ServeHTTP(w, r); sub.made > before {
						sub.edit(path.Base(r.URL.Path), func(m *machine) {
							// No client can stop a late create from making a VM again that has just been deleted.
							assert.True(t, zones[m.name] == "" || r.Header.Get("Late") != "", "an attempt had two VMs")
							zones[m.name] = *m.order.Zones[0]
						})
					}
				})}
				trouble.Check(t, seed, trouble.Subject{
					Group: group, Server: server, Settle: DefaultSettle, Billed: sub.billed,
					Open: func(network http.RoundTripper) (sshboot.Provider, error) {
						return New(complete(Config{}, sub.url, &http.Client{Transport: network}))
					},
					Writes: func(r *http.Request) bool { return r.Method != http.MethodGet },
					Runs: func(lease provisioning.ProviderLeaseID) (runs bool) {
						sub.edit(string(lease), func(m *machine) { runs = m != nil && m.progress() == "Succeeded" })
						return runs
					},
				})
				defer sub.lock()()
				require.Contains(t, slices.Collect(maps.Values(zones)), sub.soldOut)
				require.Zero(t, sub.updates)
			})
		})
	}
}
