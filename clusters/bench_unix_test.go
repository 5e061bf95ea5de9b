//go:build unix

package clusters_test

import (
	"context"
	"flag"
	"fmt"
	"iter"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/bench/measure"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/phonehome"
)

var measures = flag.Bool("measure", false, "run the benchmark with many clusters, which takes minutes")

// indexed lists a run in time that does not depend on the others, as a provider does. The fake one reads all machines.
type indexed struct {
	phonehome.Provider
	cloud *fakebackend.Backend
	mu    sync.Mutex
	byRun map[provisioning.RunID][]provisioning.Machine
}

func (p *indexed) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	result, err := p.Provider.CreateLease(ctx, req)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.byRun[req.Key.Run] = append(p.byRun[req.Key.Run], provisioning.Machine{Key: req.Key, Lease: result.Lease})
	return result, err
}

func (p *indexed) ListMachines(_ context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := p.byRun[run]
	return func(yield func(provisioning.Machine, error) bool) {
		for _, m := range all {
			if p.cloud.LiveKey(m.Key) > 0 && !yield(m, nil) {
				return
			}
		}
	}
}

func memoryInUse() float64 {
	heap := measure.Heap()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return float64(heap) + float64(stats.StackInuse)
}

// costOf creates clusters of five, restarts the service, lets them run for two minutes, reconfigures 50, and deletes all. The
// figures include the machines and the store.
func costOf(t *testing.T, count int) (cpu, memory, apply float64) {
	began, empty := measure.CPUTime(), memoryInUse()
	play(t, func(w *world) {
		w.Provider = &indexed{Provider: w.Machines, cloud: w.Cloud, byRun: make(map[provisioning.RunID][]provisioning.Machine)}
		w.Start()
		all := groups{"db": group(3, "db", quorum), "app": group(2, "app", client)}
		for i := range count {
			require.NoError(w.T, w.Put(fmt.Sprint(i), all))
		}
		for _, name := range w.Names() {
			_, err := w.Await(name)
			require.NoError(w.T, err)
		}
		w.Start()
		time.Sleep(2 * time.Minute)
		synctest.Wait()
		require.Equal(w.T, []int{5 * count, 3 * count}, []int{w.Cloud.LiveTotal(), len(w.Started("db"))})
		memory = memoryInUse() - empty

		all["db"].Members.Program.Env = map[string]string{"FLAG": "new"}
		var took []time.Duration
		for i := range min(count, 50) {
			before := measure.CPUTime()
			require.NoError(w.T, w.Put(fmt.Sprint(i), all))
			synctest.Wait()
			took = append(took, measure.CPUTime()-before)
		}
		slices.Sort(took)
		apply = took[len(took)/2].Seconds()
		w.DeleteAll()
	})
	cpu = (measure.CPUTime() - began).Seconds()
	t.Logf("%d clusters: %.1f CPU-seconds, %.0f MB, %.1f ms for the median Apply", count, cpu, memory/1e6, apply*1e3)
	return cpu, memory, apply
}

func TestMeasureManyClusters(t *testing.T) {
	if !*measures {
		costOf(t, 2) // only check that the benchmark runs
		return
	}
	cpu, memory, apply := costOf(t, 100)
	moreCPU, moreMemory, laterApply := costOf(t, 1000)
	verify.AtMost(t, "CPU time for ten times the clusters", moreCPU/cpu, 15)
	verify.AtMost(t, "memory for ten times the clusters", moreMemory/memory, 15)
	verify.AtMost(t, "CPU time of an Apply among ten times the clusters", laterApply/apply, 1.5) // this allows for noise
}

func TestClustersShareTheMemoryOfAnArchive(t *testing.T) {
	verify.Slow(t)
	data := make([]byte, 4<<20)
	rand.NewChaCha8([32]byte{}).Read(data)
	app := edit(group(1, "app", plain), func(g *clusters.Group) { g.Members.Program.Files.(fstest.MapFS)["data"] = &fstest.MapFile{Data: data} })
	play(t, func(w *world) {
		w.Start()
		w.Reach("first", groups{"app": app}, 1)
		before := measure.Heap()
		for i := range 5 {
			w.Reach(fmt.Sprint(i), groups{"app": app}, i+2)
		}
		require.Less(w.T, measure.Heap()-before, int64(len(data)))
	})
}
