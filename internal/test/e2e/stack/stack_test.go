//go:build unix

// This file has the cases.

package stack

import (
	"flag"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
)

var nodes = flag.Int("nodes", 100, "the size of the cluster, a multiple of 100")

func TestStack(t *testing.T) {
	require.True(t, *nodes > 0 && *nodes%100 == 0, "-nodes must be a positive multiple of 100")
	for _, c := range []struct {
		name string
		run  func(s *service, n int)
	}{
		{"bring-up", bringUp}, {"rollout", rollout}, {"keep-stand-ins", keepStandIns}, {"idle-hour", idleHour}, {"restart", restart},
		{"tenth-lost", tenthLost}, {"most-vanish", mostVanish}, {"updates", updates}, {"releases", releases},
		{"scaler", scaler},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newService(t)
				c.run(s, *nodes)
				fmt.Printf("BenchmarkStack/%s/N=%d 1%s\n", c.name, *nodes, s.figures)
			})
		})
	}
}

func bringUp(s *service, n int) {
	s.measure(n, func() { s.start(1, n) })
}

// rollout replaces every machine, a tenth at a time.
func rollout(s *service, n int) {
	s.start(1, n)
	s.measure(n, func() {
		require.NoError(s.t, s.Update(s.t.Context(), func(shape *p.ClusterShape) { shape.Groups[0].Shape.Image = "new" }))
		s.await(&s.cloud.creates, 2*n)
	})
}

// keepStandIns is a rollout in which each stand-in stays.
func keepStandIns(s *service, n int) {
	s.capacity.KeepStandIns = true
	rollout(s, n)
	require.EqualValues(s.t, 2*n, s.cloud.creates.Load(), "no stand-in is rented in vain")
}

// idleHour begins after the first list that has the machines.
func idleHour(s *service, n int) {
	s.start(1, n)
	s.await(&s.cloud.lists, 2)
	time.Sleep(time.Second)
	written, checks := s.journal.Load(), s.cloud.checks.Load()
	s.measure(n, func() { time.Sleep(time.Hour) })
	s.report(24*float64(s.journal.Load()-written)/1e6, "journal-MB/day")
	require.InEpsilon(s.t, 60*n, s.cloud.checks.Load()-checks, 0.02)
}

// restart opens the store again, and follows and checks every node. It takes a minute at
// either size. If it ended with the last Follow, the larger cluster would run ten times as
// long, and pay for a hundred times the checks.
func restart(s *service, n int) {
	s.start(1, n)
	s.stop()
	s.measure(n, func() {
		s.start(1, n)
		s.await(&s.cloud.follows, n)
		s.await(&s.cloud.checks, n)
	})
	require.EqualValues(s.t, n, s.cloud.creates.Load())
}

// tenthLost replaces a tenth of the machines, which the provider reports one by one.
func tenthLost(s *service, n int) {
	s.start(1, n)
	s.measure(n, func() {
		for key := range s.cloud.all() {
			if key.Attempt%10 == 0 {
				s.cloud.remove(key)
				require.True(s.t, s.Lost(key.Token(), "taken back"))
				time.Sleep(time.Millisecond)
			}
		}
		s.await(&s.cloud.creates, n+n/10)
	})
}

// mostVanish replaces 60% of the machines, which only checks and lists show to be gone.
func mostVanish(s *service, n int) {
	s.start(1, n)
	s.await(&s.cloud.lists, 2)
	s.measure(n, func() {
		for key := range s.cloud.all() {
			if key.Attempt%10 < 6 {
				s.cloud.remove(key)
			}
		}
		s.await(&s.cloud.creates, n+n/10*6)
	})
}

// updates releases every twentieth node of one group.
func updates(s *service, n int) {
	s.start(1, n)
	releaseAtOnce(s, n, n/20, func(i int) p.LogicalNodeID { return p.NewLogicalNodeID("g0", 20*i) })
}

// releases releases 50 nodes of a cluster whose groups have ten each.
func releases(s *service, n int) {
	s.start(n/10, 10)
	releaseAtOnce(s, n, 50, func(i int) p.LogicalNodeID { return p.LogicalNodeID(fmt.Sprintf("g%d-%d", i/5, i%5)) })
}

// releaseAtOnce releases count of the n nodes, each with a concurrent Update.
func releaseAtOnce(s *service, n, count int, node func(i int) p.LogicalNodeID) {
	var calls atomic.Int64
	s.measure(n-count, func() {
		var jobs sync.WaitGroup
		for i := range count {
			jobs.Go(func() {
				assert.NoError(s.t, s.Update(s.t.Context(), func(shape *p.ClusterShape) {
					calls.Add(1)
					shape.Release(node(i))
				}))
			})
		}
		jobs.Wait()
		require.NoError(s.t, s.WaitConverged(s.t.Context(), 0))
	})
	s.report(float64(calls.Load()), "changes")
}
