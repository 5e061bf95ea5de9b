package gceprovisioning

import (
	"fmt"
	"net/http"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/api/compute/v1"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/gce/internal/gcetest"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest/trouble"
)

// A pool grows and shrinks to zero although its first zone is sold out, requests fail in every
// way, and the service is killed in the middle of inserts and deletes.
func TestPoolInTrouble(t *testing.T) {
	for seed := range uint64(2) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inProject(t, func(t *testing.T, p *project) {
				p.SoldOut = gcetest.Zone
				if seed%2 == 1 { // longer than a call may last
					p.CreateTime, p.DeleteTime = 150*time.Second, 150*time.Second
				}
				group := group
				group.Capacity.Alternatives = []provisioning.Alternative{
					{Name: "near"}, {Name: "far", Rank: 1, Shape: provisioning.NodeShape{Zone: gcetest.OtherZone}}}
				trouble.Check(t, seed, trouble.Subject{
					Group: group, Server: p, Settle: DefaultSettle, Billed: p.Instances,
					Open: func(network http.RoundTripper) (sshboot.Provider, error) {
						return New(Config{Service: newService(t, "http://127.0.0.1", network, goodToken), Project: gcetest.Project, Secret: secret})
					},
					Writes: func(r *http.Request) bool {
						return r.Method == http.MethodDelete || strings.HasSuffix(r.URL.Path, "/instances") && r.Method == http.MethodPost
					},
					Runs: func(lease provisioning.ProviderLeaseID) (runs bool) {
						p.Edit(string(lease), func(in *compute.Instance) { runs = in != nil && in.Status == "RUNNING" })
						return runs
					},
				})
				p.requireEmpty()

				inserts := func(zone string) (made []string, failed int) {
					list, err := p.open(Config{}).config.Service.ZoneOperations.List(gcetest.Project, zone).Filter(`targetLink eq ".*"`).Do()
					require.NoError(t, err)
					for _, operation := range list.Items {
						if operation.Error != nil {
							failed++
						} else if operation.OperationType == "insert" {
							require.NotContains(t, made, path.Base(operation.TargetLink), "an attempt had two instances")
							made = append(made, path.Base(operation.TargetLink))
						}
					}
					return made, failed
				}
				_, refused := inserts(gcetest.Zone)
				require.Positive(t, refused)
				made, _ := inserts(gcetest.OtherZone)
				require.NotEmpty(t, made)
			})
		})
	}
}
