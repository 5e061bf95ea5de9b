package pool_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/jobworld"
	"github.com/swactor/provisioning/internal/test/verify"
	. "github.com/swactor/provisioning/pool"
)

// P2, P3, P4 and P8 hold through kills at any point. RunClaim has most of the checks.
// A seed fixes the configuration, but not the order of the goroutines.
func TestKills(t *testing.T) {
	verify.Slow(t)
	var jobs, kills, cut, lost, machines, fallbacks int
	runs := 12
	if verify.Full() {
		runs = 300
	}
	for seed := range runs {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, Config{Max: 4 + seed%7, Warm: seed % 4, JobsPerMachine: 1 + seed/4%2*2, MaxUses: []int{0, 1, 4}[seed%3],
					IdleTime: 2 * time.Minute, ZeroAfter: 20 * time.Minute, MaxJobTime: 2 * time.Hour, RenewWithin: time.Duration(seed%5) * 2 * time.Minute}, uint64(seed))
				if seed%5 == 4 {
					w.Pool.IdleTime, w.Pool.BilledPer = 0, time.Hour
				}
				w.LosesCommits, w.CommitTime = true, 200*time.Millisecond
				if variant := seed / 3 % 4; variant > 0 {
					w.Group.Capacity = p.Capacity{ReturnAfterSeconds: 300 * (variant - 1), KeepStandIns: variant == 3, Alternatives: []p.Alternative{
						{Name: "spot", Shape: p.NodeShape{Interruptible: true}}, {Name: "on-demand", Rank: 1, Shape: p.NodeShape{InstanceType: "fallback"}}}}
				}
				w.start()
				ctx, calm := context.WithCancel(t.Context())
				var trouble, work sync.WaitGroup
				trouble.Go(func() { w.Crash(ctx, 150, 20*time.Minute, 30*time.Second) })
				trouble.Go(func() {
					for jobworld.Sleep(ctx, w.UpTo(10*time.Minute)) {
						w.disturb()
					}
				})
				for i := range 100 {
					if w.IntN(4) == 0 {
						time.Sleep(w.UpTo(20 * time.Minute))
					}
					work.Go(func() { w.job(fmt.Sprint(i), w.UpTo(15*time.Minute), jobworld.Habit(w.IntN(20))) })
				}
				work.Wait()
				calm()
				trouble.Wait()
				time.Sleep(3 * time.Hour)
				synctest.Wait()
				s := w.Process()
				require.LessOrEqual(t, w.most, w.Pool.Max+1, "too many machines")
				require.Zero(t, w.Cloud.LiveTotal(), "machines are left: %v", s.Controller.ExplainCluster())
				stats := s.Pool.Stats()
				require.Equal(t, Stats{Group: "w", Serving: true, Max: stats.Max, Warm: stats.Warm, Waits: stats.Waits}, stats)
				require.Len(t, s.Controller.Memos(""), 1)
				require.Empty(t, s.Pool.Machines())
				require.Empty(t, s.Pool.Slots())
				for _, h := range w.Hosts {
					if h.Spec.Shape.InstanceType == "fallback" {
						fallbacks += h.Uses
					}
				}
				jobs, kills, cut, lost, machines = jobs+len(w.Waits), kills+w.Crashes, cut+w.TornCommits, lost+w.Lost, machines+len(w.Hosts)
			})
		})
	}
	verify.Exactly(t, "jobs", jobs, 100*runs)
	verify.Note(t, "machines", machines)
	verify.AtLeast(t, "jobs on the second alternative", fallbacks, runs)
	verify.Note(t, "kills", kills)
	verify.AtLeast(t, "kills inside a commit", cut, runs)
	verify.AtLeast(t, "jobs that heard of a real loss", lost, runs)
}

// disturb does what operators and providers do. Its calls fail if the process is down.
func (w *world) disturb() {
	s, all := w.Process(), w.Cloud.Machines()
	if len(all) == 0 {
		return
	}
	key := all[w.IntN(len(all))].Key
	switch w.IntN(10) {
	case 0:
		w.image(fmt.Sprint("v", w.IntN(4)))
	case 1:
		s.Controller.Replace(key.Node, "test")
	case 2:
		s.Controller.Retire(s.Context, key, "test")
	case 3:
		w.Take(key)
		s.Controller.Lost(key.Token(), "test")
	case 4:
		w.Take(key)
	case 5:
		s.Controller.LeaseEnds(key.Token(), 2*time.Minute)
		time.Sleep(119 * time.Second)
		w.Take(key)
	case 6:
		s.Controller.Update(s.Context, func(s *p.ClusterShape) { s.Release(key.Node) })
	case 7:
		s.Controller.Update(s.Context, func(s *p.ClusterShape) { s.Group("w").Count, s.Group("w").Except = 0, nil })
	case 8:
		w.soldOut.Store(!w.soldOut.Load())
	case 9:
		assert.NoError(w.t, s.Pool.Resize(Size{Max: 1 + w.IntN(w.Pool.Max), Warm: w.IntN(2)}))
	}
}
