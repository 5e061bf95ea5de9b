//go:build unix

// This file wires the stack and measures it.

package stack

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/boltstore"
	"github.com/swactor/provisioning/internal/test/bench/measure"
	"github.com/swactor/provisioning/metrics"
	"github.com/swactor/provisioning/status"
)

type service struct {
	*p.Controller
	t        *testing.T
	path     string
	cloud    cloud
	journal  byteCount
	stop     func()
	capacity p.Capacity // of each group

	heapBefore int64
	figures    string // pairs of value and unit
}

type byteCount struct{ atomic.Int64 }

func (c *byteCount) Write(b []byte) (int, error) {
	c.Add(int64(len(b)))
	return len(b), nil
}

// disk makes a commit take virtual time, in which other updates and results arrive.
type disk struct{ p.Store }

func (d disk) Commit(ctx context.Context, changes []p.Record) error {
	time.Sleep(2 * time.Millisecond)
	return d.Store.Commit(ctx, changes)
}

func newService(t *testing.T) *service {
	return &service{t: t, path: filepath.Join(t.TempDir(), "store.db"), heapBefore: measure.Heap(),
		cloud: cloud{machines: map[p.ExternalKey]p.ProviderLeaseID{}}}
}

// start runs a controller for groups of count nodes each, and waits until they are ready.
func (s *service) start(groups, count int) {
	shape := p.ClusterShape{RunID: "run"}
	for g := range groups {
		shape.Groups = append(shape.Groups, p.NodeGroupSpec{GroupID: p.NodeGroupID(fmt.Sprint("g", g)), Count: count,
			Rollout: p.Rollout{Surge: p.Percent(10), HaltAfter: 3}, Health: p.Health{ToleranceSeconds: 600}, Capacity: s.capacity})
	}
	store, err := boltstore.Open(s.path)
	require.NoError(s.t, err)
	collector := new(metrics.Collector)
	s.Controller, err = p.NewController(p.ControllerConfig{Shape: shape, Backend: &s.cloud, Store: disk{store},
		Journal: &s.journal, OnEvent: collector.OnEvent})
	require.NoError(s.t, err)
	page := status.Handler(s.Controller)

	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { assert.NoError(s.t, s.Run(ctx)) })
	running.Go(func() { s.watch(ctx, page, collector) })
	s.stop = sync.OnceFunc(func() {
		_, err := s.Close(ctx)
		assert.NoError(s.t, err)
		cancel()
		running.Wait()
		assert.NoError(s.t, store.Close())
	})
	s.t.Cleanup(s.stop)
	require.NoError(s.t, s.WaitConverged(ctx, 0))
}

// watch reads the page and the metrics once a minute, beginning after a second.
func (s *service) watch(ctx context.Context, page http.Handler, collector *metrics.Collector) {
	for wait := time.Second; ; wait = time.Minute {
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
		}
		response := httptest.NewRecorder()
		page.ServeHTTP(response, httptest.NewRequest(http.MethodGet, "/status.json", nil))
		assert.Equal(s.t, http.StatusOK, response.Code)
		collector.Snapshot()
	}
}

// await waits until a count of the provider is want, and then for convergence.
func (s *service) await(count *atomic.Int64, want int) {
	for began := time.Now(); count.Load() < int64(want); time.Sleep(time.Second) {
		require.Less(s.t, time.Since(began), 5*time.Hour, "the count stays at %d of %d", count.Load(), want)
	}
	require.NoError(s.t, s.WaitConverged(s.t.Context(), 0))
}

// measure reports the cost of f, and checks how many machines the provider has after it.
func (s *service) measure(machines int, f func()) {
	s.cost(f)
	require.Equal(s.t, machines, len(s.cloud.all()))
}

func (s *service) cost(f func()) {
	s.cloud.slow.Store(true)
	runtime.GC()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	began := measure.CPUTime()
	f()
	s.report((measure.CPUTime()-began).Seconds()*1e3, "cpu-ms")
	runtime.ReadMemStats(&after)
	s.report(float64(after.TotalAlloc-before.TotalAlloc)/1e6, "allocated-MB")
	s.report(float64(measure.Heap()-s.heapBefore)/1e6, "live-MB")
}

func (s *service) report(value float64, unit string) {
	s.figures += fmt.Sprintf(" %.3f %s", value, unit)
}
