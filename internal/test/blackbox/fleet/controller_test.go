// This file tests one controller behind RateLimited.

package fleet

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/service"
)

// runController runs a controller with the safe defaults until the test ends.
func runController(t *testing.T, config provisioning.ControllerConfig) *provisioning.Controller {
	config.OnEvent = func(provisioning.Event) {}
	c, err := provisioning.NewController(service.Safe(config))
	require.NoError(t, err)
	var running sync.WaitGroup
	running.Go(func() { _ = c.Run(t.Context()) }) // it ends with the context
	t.Cleanup(func() {
		running.Wait()
		_, err := c.Close(context.Background())
		assert.NoError(t, err)
	})
	return c
}

func shapeOf(size int) provisioning.ClusterShape {
	return provisioning.ClusterShape{RunID: "one", Groups: []provisioning.NodeGroupSpec{{GroupID: "g", Count: size}}}
}

func checkerOf(cloud *fakebackend.Backend) fakebackend.Checker {
	return fakebackend.Checker{Drainer: fakebackend.Drainer{Backend: cloud}}
}

// remote is a backend whose checks are requests. The machines of its group "slow" never get an address.
type remote struct {
	fakebackend.Checker
	checked sync.Map // of slots
}

func (b *remote) CheckNode(ctx context.Context, req provisioning.CheckNodeRequest) error {
	b.checked.Store(req.Key.Node, true)
	return b.Checker.CheckNode(ctx, req)
}

func (b *remote) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	result, err := b.Checker.CreateLease(ctx, req)
	result.Endpoint = nil
	return result, err
}

func (b *remote) LookupEndpoint(ctx context.Context, req provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	if strings.HasPrefix(string(req.Key.Node), "slow-") {
		return provisioning.LookupEndpointResult{}, nil
	}
	return b.Checker.LookupEndpoint(ctx, req)
}

// One call a second is too little for a check of each machine in each minute, or for the polls of 20 booting machines.
func TestEveryMachineIsCheckedBehindALimiter(t *testing.T) {
	verify.Slow(t)
	for _, c := range []struct{ ready, booting int }{{20, 20}, {200, 0}} {
		t.Run(fmt.Sprintf("%d ready, %d booting", c.ready, c.booting), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cloud, shape := &remote{Checker: checkerOf(fakebackend.New(fakebackend.Config{}))}, shapeOf(c.ready)
				controller := runController(t, provisioning.ControllerConfig{Shape: shape, Defaults: service.SafeGroup,
					Backend: provisioning.RateLimited(cloud, &clusterworld.Limiter{Every: time.Second})})
				within(t, 5*time.Hour, "the start", func() bool { return controller.Status().Ready == c.ready })
				time.Sleep(15 * time.Minute)
				cloud.checked.Clear()
				round := within(t, time.Hour, "a check of each machine", func() bool {
					checked := 0
					for range cloud.checked.Range {
						checked++
					}
					return checked == c.ready
				})

				shape.Groups = append(shape.Groups, provisioning.NodeGroupSpec{GroupID: "slow", Count: c.booting})
				require.NoError(t, controller.UpdateDesired(t.Context(), shape))
				created := make(map[provisioning.LogicalNodeID]int)
				for i := range 5 {
					slot := provisioning.LogicalNodeID(fmt.Sprint("g-", i))
					created[slot] = cloud.Created(slot)
					require.Equal(t, 1, cloud.KillAgent(slot))
				}
				repairs := within(t, time.Hour, "the repairs", func() bool {
					for slot, before := range created {
						if cloud.Created(slot) == before {
							return false
						}
					}
					return true
				})
				t.Logf("a round of checks takes %v, and five repairs take %v", round, repairs)
			})
		})
	}
}
