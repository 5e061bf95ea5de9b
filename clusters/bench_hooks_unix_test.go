//go:build unix

package clusters_test

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/bench/measure"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/phonehome"
)

type idleCost struct {
	cpu, memory float64
	commits     int
}

// idleCostOf measures ten minutes of idle clusters of five. The figures include the machines and the store.
func idleCostOf(t *testing.T, count int, hasPrograms, hasHooks bool) (cost idleCost) {
	empty := memoryInUse()
	play(t, func(w *world) {
		w.Provider = &indexed{Provider: w.Machines, cloud: w.Cloud, byRun: make(map[provisioning.RunID][]provisioning.Machine)}
		w.Config.Logger = slog.New(slog.DiscardHandler)
		if hasHooks {
			w.Config.Ensure = func(context.Context, string, clusters.Cluster) ([]byte, error) { return nil, nil }
			w.Config.Finalize = func(context.Context, string, clusters.Cluster) error { return nil }
			w.Config.Drain = func(context.Context, string, clusters.Cluster, members.Member) error { return nil }
			w.Config.Check = func(context.Context, string, clusters.Cluster) (map[provisioning.ExternalKey]string, error) {
				return nil, nil
			}
		}
		spec := clusters.Spec{Groups: groups{"db": group(3, "db", quorum), "app": group(2, "app", client)}, Data: make([]byte, 2000)}
		if !hasPrograms { // Such machines cost nothing, so the hooks weigh most here.
			spec.Groups = groups{"db": {Machines: provisioning.NodeGroupSpec{Count: 3}}, "app": {Machines: provisioning.NodeGroupSpec{Count: 2}}}
			w.Wrap = func(*phonehome.Backend) provisioning.EffectBackend { return fakebackend.Drainer{Backend: w.Cloud} }
			go w.Cloud.Run(w.T.Context())
		}
		w.Start()
		for i := range count {
			require.NoError(w.T, w.Apply(w.Process, fmt.Sprint(i), spec))
		}
		time.Sleep(20*time.Minute + 30*time.Second) // The groups rest once their programs have proved themselves.
		synctest.Wait()
		require.Equal(w.T, 5*count, w.Cloud.LiveTotal())
		require.Equal(w.T, condition.Ready, w.Conditions()["0"].State)

		store := w.Disk.Store.(*fakebackend.Store)
		cpu, commits := measure.CPUTime(), store.Commits()
		time.Sleep(10 * time.Minute)
		synctest.Wait()
		cost = idleCost{cpu: (measure.CPUTime() - cpu).Seconds(), memory: memoryInUse() - empty, commits: store.Commits() - commits}
	})
	t.Logf("%d clusters, hooks %v: %.1f CPU-seconds, %.0f MB, %d commits", count, hasHooks, cost.cpu, cost.memory/1e6, cost.commits)
	return cost
}

func TestMeasureIdleHooks(t *testing.T) {
	count := 1
	if *measures {
		count = 1000
	}
	for name, hasPrograms := range map[string]bool{"programs": true, "agents": false} {
		t.Run(name, func(t *testing.T) {
			without, with := idleCostOf(t, count, hasPrograms, false), idleCostOf(t, count, hasPrograms, true)
			require.LessOrEqual(t, with.commits, without.commits)
			if *measures {
				verify.AtMost(t, "CPU time of idle clusters with hooks", with.cpu/without.cpu, 1.2)
				verify.AtMost(t, "memory of idle clusters with hooks", with.memory/without.memory, 1.2)
			}
		})
	}
}
