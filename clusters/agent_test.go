package clusters_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/fakebackend"
)

// ownAgents is a cluster whose machines run an agent of your own, so it needs neither a program nor phonehome.
func ownAgents(count int, image string) clusters.Spec {
	return clusters.Spec{Groups: clusters.Groups{"worker": {Machines: provisioning.NodeGroupSpec{
		Count: count, Shape: provisioning.NodeShape{Image: image}, Boot: provisioning.BootSpec{StartSwactorCommand: "my-agent"},
	}}}}
}

// startManager returns a function that ends the process of the service.
func startManager(ctx context.Context, t require.TestingT, config clusters.Config) (*clusters.Manager, func()) {
	manager, err := clusters.Open(ctx, config)
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan error)
	go func() { ended <- manager.Run(ctx) }()
	return manager, func() { cancel(); assert.NoError(t, <-ended) }
}

// Customers create, change and delete clusters, while creates fail and the service restarts. In the end, the provider has
// just the machines that they have asked for.
func TestProp_ManyClustersWithTheirOwnAgent(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		rapid.SyncTest(t, func(t *rapid.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 24*time.Hour)
			defer cancel()
			cloud := fakebackend.New(fakebackend.Config{})
			go cloud.Run(ctx)
			config := clusters.Config{Backend: cloud, Store: new(fakebackend.Store)}
			manager, stop := startManager(ctx, t, config)
			defer func() { stop() }()

			wanted := make(map[string]int)
			customer := rapid.Map(rapid.IntRange(1, 20), func(i int) string { return fmt.Sprint("customer-", i) })
			faults := rapid.SampledFrom([]fakebackend.Outcome{fakebackend.DoneAmbiguous(), fakebackend.OutOfCapacity(), fakebackend.Cancelable(time.Minute)})
			t.Repeat(map[string]func(*rapid.T){
				"apply": func(t *rapid.T) {
					name := customer.Draw(t, "name")
					wanted[name] = rapid.IntRange(0, 4).Draw(t, "count")
					require.NoError(t, manager.Apply(ctx, name, ownAgents(wanted[name], rapid.SampledFrom([]string{"v1", "v2"}).Draw(t, "image"))))
				},
				"delete": func(t *rapid.T) {
					name := customer.Draw(t, "name")
					err := manager.Delete(ctx, name)
					if err == nil {
						_, err = manager.Wait(ctx, name)
					}
					require.ErrorIs(t, err, clusters.ErrNotFound)
					delete(wanted, name)
				},
				"fault":   func(t *rapid.T) { cloud.Script("worker-0", provisioning.CreateLease, faults.Draw(t, "outcome")) },
				"restart": func(t *rapid.T) { stop(); manager, stop = startManager(ctx, t, config) },
				"wait":    func(*rapid.T) { time.Sleep(10 * time.Second) },
			})

			total := 0
			for name, count := range wanted {
				_, err := manager.Wait(ctx, name)
				require.NoError(t, err)
				total += count
			}
			require.Equal(t, total, cloud.LiveTotal())
		})
	})
}
