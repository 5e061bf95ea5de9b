package clusters_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/members"
)

// docs/hooks.md shows withBalancers and drainShards.

func withBalancers(config clusters.Config, cloud *balancers) clusters.Config {
	config.Ensure = func(ctx context.Context, name string, c clusters.Cluster) ([]byte, error) {
		address, err := cloud.FindOrCreate(ctx, string(c.RunID))
		if err != nil {
			return nil, err
		}
		var hosts []string
		for _, m := range members.List(c.Controller, "db") {
			if m.State == members.Up {
				hosts = append(hosts, m.Host)
			}
		}
		return []byte(address), cloud.SetTargets(ctx, string(c.RunID), hosts)
	}
	config.Finalize = func(ctx context.Context, name string, c clusters.Cluster) error {
		return cloud.DeleteIfPresent(ctx, string(c.RunID))
	}
	return config
}

func drainShards(config clusters.Config, db *shards) clusters.Config {
	config.Drain = func(ctx context.Context, name string, c clusters.Cluster, m members.Member) error {
		if c.Deleting {
			return nil // The data goes with the cluster.
		}
		left, err := db.MoveAwayFrom(ctx, m.Host)
		if err != nil {
			return fmt.Errorf("%w: its shards cannot be moved: %w", provisioning.ErrDrainHeld, err)
		}
		if left > 0 {
			return fmt.Errorf("%w: %d shards have yet to move", provisioning.ErrStillWorking, left)
		}
		return nil
	}
	return config
}

// balancers has the targets of each balancer by its name.
type balancers struct{ sync.Map }

func (b *balancers) FindOrCreate(_ context.Context, name string) (string, error) {
	b.LoadOrStore(name, []string(nil))
	return name + ".lb.test", nil
}

func (b *balancers) SetTargets(_ context.Context, name string, hosts []string) error {
	b.Store(name, hosts)
	return nil
}

func (b *balancers) DeleteIfPresent(_ context.Context, name string) error {
	b.Delete(name)
	return nil
}

// shards moves one shard of a host each minute, and each host has 20.
type shards struct{ began sync.Map }

func (s *shards) MoveAwayFrom(_ context.Context, host string) (left int, _ error) {
	began, _ := s.began.LoadOrStore(host, time.Now())
	return max(0, 20-int(time.Since(began.(time.Time)).Minutes())), nil
}

func TestTheHooksOfTheManual(t *testing.T) {
	play(t, func(w *world) {
		cloud := new(balancers)
		w.Config = drainShards(withBalancers(clusters.Config{Logger: slog.New(slog.DiscardHandler)}, cloud), new(shards))
		w.Start()
		w.Reach("acme", groups{"db": group(4, "db", quorum)}, 4)
		began := time.Now()
		c := w.Reach("acme", groups{"db": group(3, "db", quorum)}, 3)
		require.GreaterOrEqual(w.T, time.Since(began), 20*time.Minute)
		require.EqualValues(w.T, c.RunID+".lb.test", c.Spec.Data)
		targets, _ := cloud.Load(string(c.RunID))
		require.Len(w.T, targets, 3)
		for _, m := range members.List(c.Controller, "db") {
			require.True(w.T, slices.Contains(targets.([]string), m.Host))
		}
		w.DeleteAll()
		_, isLeft := cloud.Load(string(c.RunID))
		require.False(w.T, isLeft)
	})
}
