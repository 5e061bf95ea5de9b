// The tests of this package run each story of a rollout for each kind of group and for each field of the
// spec. A pool or a scaler that compares specs by itself tends to know only the image, so a story that
// changes nothing else would not show that.
package rollouts_test

import (
	"fmt"
	"io"
	"log"
	"os"
	"reflect"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	_ "github.com/swactor/provisioning/internal/test/seed" // so that the flags of rapid are accepted

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/jobworld"
	"github.com/swactor/provisioning/pool"
)

func TestMain(m *testing.M) {
	log.SetOutput(io.Discard) // a reserve logs each stop and start
	os.Exit(m.Run())
}

// size is the number of machines that each group has while no job runs.
const size = 4

// A kind is a way to keep machines.
type kind struct {
	name    string
	pool    *pool.Config
	scaler  *agents.Config
	stopped int // of the machines
}

var (
	fixedGroup = kind{name: "fixed group"}
	warmPool   = kind{name: "pool", pool: &pool.Config{Max: 2 * size, Warm: size, IdleTime: time.Minute}}
	warmScaler = kind{name: "scaler", scaler: &agents.Config{Max: 2 * size, Warm: size, IdleTime: time.Minute, Interval: 30 * time.Second}}

	poolWithReserve   = kind{name: "pool with a reserve", pool: &pool.Config{Max: 2 * size, Reserve: size, IdleTime: time.Minute}, stopped: size}
	scalerWithReserve = kind{name: "scaler with a reserve", scaler: &agents.Config{Max: 2 * size, Reserve: size, IdleTime: time.Minute, Interval: 30 * time.Second}, stopped: size}

	allKinds = []kind{fixedGroup, warmPool, warmScaler, poolWithReserve, scalerWithReserve}
)

// A change gives one field of a spec a new value.
type change struct {
	name  string
	apply func(*provisioning.NodeShape, *provisioning.BootSpec)
}

var changes = []change{
	{"image", func(s *provisioning.NodeShape, _ *provisioning.BootSpec) { s.Image = "v2" }},
	{"instance type", func(s *provisioning.NodeShape, _ *provisioning.BootSpec) { s.InstanceType = "large" }},
	{"region", func(s *provisioning.NodeShape, _ *provisioning.BootSpec) { s.Region = "west" }},
	{"disk", func(s *provisioning.NodeShape, _ *provisioning.BootSpec) { s.DiskGB = 200 }},
	{"provider label", func(s *provisioning.NodeShape, _ *provisioning.BootSpec) {
		s.ProviderLabels = map[string]string{"subnet": "b"}
	}},
	{"environment", func(_ *provisioning.NodeShape, b *provisioning.BootSpec) { b.Env = map[string]string{"CACHE": "on"} }},
}

// isIn reports whether a spec has the new value.
func (c change) isIn(spec provisioning.LogicalNodeSpec) bool {
	changed := spec
	c.apply(&changed.Shape, &changed.Boot)
	return reflect.DeepEqual(changed, spec)
}

// cell is a world with one kind of group, and the change that its story deploys.
type cell struct {
	*jobworld.World
	kind   kind
	change change
	old    []*jobworld.Host // the machines before the deploy
	before int              // the rentals until then
}

// inEachCell tells a story for each of the kinds and each change. The service has yet to start.
func inEachCell(t *testing.T, kinds []kind, tell func(*testing.T, *cell)) {
	for _, k := range kinds {
		for _, c := range changes {
			t.Run(k.name+"/"+c.name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					w := &cell{World: jobworld.New(t, jobworld.Options{}), kind: k, change: c}
					w.Pool, w.Scaler, w.Group.Health.ToleranceSeconds = k.pool, k.scaler, 600
					if k == fixedGroup {
						w.Group.Count = size
					}
					tell(t, w)
				})
			})
		}
	}
}

// start runs the service until its machines have made their spec the fallback.
func (w *cell) start() {
	w.Start()
	w.Run(40 * time.Minute)
	w.old = w.Live()
	require.Len(w.T, w.old, size)
}

// deploy applies the change. Later processes have it in their config, as after a real deploy.
func (w *cell) deploy() {
	w.before = w.Rented()
	w.change.apply(&w.Group.Shape, &w.Group.Boot)
	w.Deploy(func(g *provisioning.NodeGroupSpec) { w.change.apply(&g.Shape, &g.Boot) })
}

// rentals returns the number of machines that were rented since the deploy.
func (w *cell) rentals() int { return w.Rented() - w.before }

func (w *cell) isNew(h *jobworld.Host) bool { return w.change.isIn(h.Spec) }

// failNew lets one kind of call end with an outcome for each machine with the new spec. It returns a
// function that counts those calls.
func (w *cell) failNew(call provisioning.OperationKind, outcome fakebackend.Outcome) (failed func() int) {
	n := 0
	w.OnCall = func(c fakebackend.Call) fakebackend.Outcome {
		if c.Kind != call || !w.change.isIn(c.Spec) {
			return c.Outcome
		}
		w.Do(func() { n++ })
		return outcome
	}
	return func() int { return jobworld.Read(w.World, func() int { return n }) }
}

// runJobs starts n jobs. The result waits for their end, and demands that each has run to its end.
func (w *cell) runJobs(n int, takes time.Duration) (wait func()) {
	var jobs sync.WaitGroup
	done := w.Done
	for i := range n {
		jobs.Go(func() { w.RunJob(fmt.Sprint(time.Now().Unix(), "-", i), takes) })
	}
	return func() {
		w.Run(takes)
		for end := time.Now().Add(time.Hour); w.Done < done+n && time.Now().Before(end); {
			w.Run(time.Minute)
		}
		require.Equal(w.T, done+n, w.Done, "jobs that have run to their end")
		jobs.Wait()
	}
}

// usable counts the machines that could take a job, at once or after a start.
func (w *cell) usable() int {
	return count(w.Live(), func(h *jobworld.Host) bool { return w.Serves(h) || !h.StoppedAt.IsZero() && h.GoneAt.IsZero() })
}

// requireAtRest demands that the group has its usual machines, and that so many have the new spec.
func (w *cell) requireAtRest(withNewSpec int) {
	w.T.Helper()
	live := w.Live()
	require.Equal(w.T, size, len(live), "machines: %v", w.Controller().ExplainCluster())
	require.Equal(w.T, withNewSpec, count(live, w.isNew), "machines with the new spec")
	require.Equal(w.T, w.kind.stopped, count(live, func(h *jobworld.Host) bool { return !h.StoppedAt.IsZero() }), "stopped machines")
}

func count(hosts []*jobworld.Host, counts func(*jobworld.Host) bool) int {
	return len(hosts) - len(slices.DeleteFunc(slices.Clone(hosts), counts))
}
