// This file tests one controller behind RateLimited.

package fleet

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/pool"
	"github.com/swactor/provisioning/service"
)

// runController runs a controller with the safe defaults until the test ends.
func runController(t *testing.T, config provisioning.ControllerConfig) *provisioning.Controller {
	config.OnEvent, config.Store = func(provisioning.Event) {}, cmp.Or(config.Store, provisioning.NoStore)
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
	for _, c := range []struct{ ready, booting int }{{20, 20}, {40, 20}, {100, 0}, {200, 0}, {300, 0}} {
		t.Run(fmt.Sprintf("%d ready, %d booting", c.ready, c.booting), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cloud, shape := &remote{Checker: checkerOf(fakebackend.New(fakebackend.Config{}))}, shapeOf(c.ready)
				controller := runController(t, provisioning.ControllerConfig{Shape: shape, Defaults: service.SafeGroup,
					Backend: provisioning.RateLimited(cloud, &clusterworld.Limiter{Every: time.Second})})
				within(t, 5*time.Hour, "the start", func() bool { return controller.Status().Ready == c.ready })
				time.Sleep(15 * time.Minute)
				cloud.checked.Clear()
				round := within(t, 15*time.Minute, "a check of each machine", func() bool {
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
				repairs := within(t, 30*time.Minute, "the repairs", func() bool {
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

// counted counts its requests. If boot is not 0, a machine gets its address that long after its create.
type counted struct {
	fakebackend.Checker
	boot     time.Duration
	requests *atomic.Int64 // the operations are counted by OnCall
}

func (b counted) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	result, err := b.Checker.CreateLease(ctx, req)
	if b.boot > 0 {
		result.Endpoint = nil
	}
	return result, err
}

func (b counted) LookupEndpoint(ctx context.Context, req provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	result, err := b.Checker.LookupEndpoint(ctx, req)
	if time.Since(req.LastCreateAt) < b.boot {
		result.Endpoint = nil
	}
	return result, err
}

func (b counted) CheckNode(ctx context.Context, req provisioning.CheckNodeRequest) error {
	b.requests.Add(1)
	return b.Checker.CheckNode(ctx, req)
}

func (b counted) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	b.requests.Add(1)
	return b.Checker.ListMachines(ctx, run)
}

// unchecked hides the checks and drains of a backend.
type unchecked struct {
	provisioning.EffectBackend
	provisioning.Lister
}

// Fairness among runs must not cost a single run anything. The seconds in the table are the medians of five runs of this
// test with release ddca8b1e.
func TestOneControllerUsesItsWholeLimitAndNoMore(t *testing.T) {
	verify.Slow(t)
	for _, c := range []struct {
		kind     string
		machines int
		every    time.Duration
		up, down float64
	}{
		{"plain", 20, time.Second, 60, 19},
		{"plain", 100, time.Second, 300, 99},
		{"plain", 300, time.Second / 4, 225, 75},
		{"plain", 20, 5 * time.Second, 300, 95},
		{"plain", 30, 12 * time.Second, 1360, 576},
		{"checked", 20, time.Second, 60, 39},
		{"checked", 100, time.Second, 610, 234},
		{"checked", 300, time.Second / 4, 290, 167},
		{"checked", 20, 5 * time.Second, 300, 285},
		{"checked", 30, 12 * time.Second, 1550, 923},
		{"booting", 20, time.Second, 125, 40},
		{"booting", 100, time.Second, 610, 234},
		{"booting", 300, time.Second / 4, 365, 167},
		{"booting", 20, 5 * time.Second, 405, 240},
		{"booting", 30, 12 * time.Second, 1995, 923},
		{"pool", 20, time.Second, 60, 0},
		{"pool", 100, time.Second, 300, 0},
		{"pool", 300, time.Second / 4, 225, 0},
		{"pool", 20, 5 * time.Second, 300, 0},
		{"pool", 30, 12 * time.Second, 1370, 0},
	} {
		t.Run(fmt.Sprint(c.kind, "/", c.machines, "/", c.every), func(t *testing.T) {
			if c.machines > 100 && !verify.Full() {
				t.Skip("make verify runs it")
			}
			synctest.Test(t, func(t *testing.T) {
				var requests atomic.Int64
				cloud := counted{requests: &requests, Checker: checkerOf(fakebackend.New(fakebackend.Config{
					OnCall: func(c fakebackend.Call) fakebackend.Outcome { requests.Add(1); return c.Outcome }}))}
				config := provisioning.ControllerConfig{Backend: unchecked{cloud, cloud}, Shape: shapeOf(c.machines)}
				var jobs *pool.Pool
				switch c.kind {
				case "checked":
					config.Backend = cloud
				case "booting":
					cloud.boot = time.Minute
					config.Backend = cloud
				case "pool":
					var err error
					jobs, err = pool.New(pool.Config{Group: "g", Max: c.machines, MaxJobTime: 9 * time.Hour})
					require.NoError(t, err)
					config.Shape = shapeOf(0)
					config = jobs.Configure(config)
				}
				config.Backend = provisioning.RateLimited(config.Backend, &clusterworld.Limiter{Every: c.every})
				began, controller := time.Now(), runController(t, config)
				keepsLimit := func() { require.LessOrEqual(t, requests.Load(), int64(time.Since(began)/c.every)+1) }
				var acquiring sync.WaitGroup
				for i := 0; jobs != nil && i < c.machines; i++ {
					acquiring.Go(func() {
						_, err := jobs.Acquire(t.Context(), fmt.Sprint("job-", i))
						assert.NoError(t, err)
					})
				}
				up := within(t, 3*time.Hour, "the start", func() bool { keepsLimit(); return controller.Status().Ready == c.machines })
				acquiring.Wait()

				var down time.Duration
				if jobs == nil { // jobs would hold their machines
					time.Sleep(2 * time.Minute)
					from := time.Now()
					require.NoError(t, controller.Teardown(t.Context()))
					down = time.Since(from)
					keepsLimit()
				}
				t.Logf("%s: up %.0f down %.0f", t.Name(), up.Seconds(), down.Seconds())
				slack := (5*time.Second + 2*c.every).Seconds() // runs differ by a look of within, and by a list or a check
				verify.AtMost(t, "seconds to start", up.Seconds(), c.up+slack)
				verify.AtMost(t, "seconds to tear down", down.Seconds(), c.down+slack)
			})
		})
	}
}
