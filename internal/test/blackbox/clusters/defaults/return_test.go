package defaults_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/members/memberstest"
)

// Each cluster has one machine. No report reaches the service, but the provider answers.
func TestSmallClustersOutlastACut(t *testing.T) {
	verify.Slow(t)
	for _, c := range []struct {
		clusters int
		cut      time.Duration
		lost     int
	}{{2, 20 * time.Minute, 0}, {4, 20 * time.Minute, 0}, {4, time.Hour, 0}, {4, 90 * time.Minute, 1}, {4, 3 * time.Hour, 1}} {
		t.Run(fmt.Sprint(c.clusters, " for ", c.cut), func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				w.begin(oneServer())
				for i := range c.clusters - 1 {
					require.NoError(t, w.Put(fmt.Sprint("c", i), oneServer()))
				}
				time.Sleep(40 * time.Minute)
				before := w.Cloud.Machines()
				w.Cut(everyMachine)
				time.Sleep(c.cut)
				w.Cut(nil)
				time.Sleep(40 * time.Minute)
				assert.LessOrEqual(t, w.gone(before), c.lost)
				assert.Equal(t, c.clusters, w.Cloud.LiveTotal())
				assert.Equal(t, 1, w.count("web", members.Up))
			})
		})
	}
}

func TestRestartsDuringACutCostNoMachine(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.begin(oneServer())
		before := w.Cloud.Machines()
		w.Cut(everyMachine)
		time.Sleep(15 * time.Minute)
		for range 3 {
			w.Start()
			time.Sleep(5 * time.Minute)
		}
		w.Cut(nil)
		time.Sleep(20 * time.Second)
		w.Start()
		time.Sleep(40 * time.Minute)
		assert.Zero(t, w.gone(before))
		assert.Equal(t, 1, w.count("web", members.Up))
	})
}

// Others wait for the slots of a needed group, so a silent machine gets only two minutes to stop.
func TestANeededGroupLosesFewMachinesToAPartitionInAShortage(t *testing.T) {
	verify.Slow(t)
	play(t, func(t *testing.T, w *world) {
		w.begin(clusters.Groups{"web": servers(20, "v1", clusterworld.Plain), "proxy": servers(1, "v1", needs("web"))})
		before := w.Cloud.Machines()
		w.soldOut.Store(everyImage)
		for i := range 9 {
			w.Machines.SetSilent(w.keyOf(provisioning.NewLogicalNodeID("web", i)), true)
		}
		time.Sleep(50 * time.Minute)
		assert.LessOrEqual(t, w.gone(before), 2)
	})
}

// A server fails its check and gets SIGTERM. The network fails before it can confirm that. It takes no new work from then on.
func TestAServerThatHadSIGTERMDoesNotReturn(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		play(t, func(t *testing.T, w *world) {
			var isSick atomic.Bool
			signaled := make(chan struct{})
			w.check = func(p *memberstest.Process) bool { return !isSick.Load() || p.Key.Attempt != 1 }
			w.serve = func(ctx context.Context, p *memberstest.Process) {
				if <-ctx.Done(); p.Key.Attempt == 1 && isSick.Load() && w.count("web", members.Leaving) > 0 {
					w.Machines.SetSilent(p.Key, true)
					isSick.Store(false)
					close(signaled)
					w.linger(p)
				}
			}
			w.begin(oneServer())
			key := w.keyOf("web-0")
			isSick.Store(true)
			select {
			case <-signaled:
			case <-time.After(2 * time.Hour):
				t.Fatal("the server has got no SIGTERM")
			}
			if time.Sleep(5 * time.Minute); restarts {
				w.Start()
			}
			w.Machines.SetSilent(key, false)
			for range 120 {
				time.Sleep(time.Minute)
				require.False(t, w.countsAsReady(key))
			}
		})
	}
}

// The link of a silent machine is back for a moment, at any point of its drain.
func TestAFlappingMachineThatHadSIGTERMDoesNotReturn(t *testing.T) {
	verify.Slow(t)
	for backAfter := time.Duration(0); backAfter < 13*time.Minute; backAfter += 13 * time.Second {
		play(t, func(t *testing.T, w *world) {
			var hadSignal atomic.Bool
			w.serve = func(ctx context.Context, p *memberstest.Process) {
				if <-ctx.Done(); p.Key.Attempt == 1 && !hadSignal.Swap(true) {
					w.Machines.SetSilent(p.Key, true)
					w.linger(p)
				}
			}
			w.begin(oneServer())
			key := w.keyOf("web-0")
			for i, lasts := range []time.Duration{backAfter, 6 * time.Second, 5 * time.Minute} {
				w.Machines.SetSilent(key, i != 1)
				time.Sleep(lasts)
			}
			for range 2 {
				w.Machines.SetSilent(key, false)
				time.Sleep(3 * time.Minute)
			}
			assert.False(t, hadSignal.Load() && w.countsAsReady(key), "back after %v", backAfter)
		})
	}
}

// A server fails its check, and its link fails some seconds before its drain begins. So phonehome keeps an order that it could
// not deliver. The service's own monitor sees the server again just before its next report.
func TestAnUndeliveredOrderDoesNotHitAServerThatHasReturned(t *testing.T) {
	verify.Slow(t)
	var leavesAfter time.Duration
	for ahead := time.Duration(0); ahead <= 30*time.Second; ahead += 3 * time.Second {
		play(t, func(t *testing.T, w *world) {
			var isSick, isBack, hadSignal atomic.Bool
			w.check = func(p *memberstest.Process) bool { return !isSick.Load() || p.Key.Attempt != 1 }
			w.serve = func(ctx context.Context, p *memberstest.Process) {
				if <-ctx.Done(); p.Key.Attempt == 1 && isBack.Load() {
					hadSignal.Store(true)
					w.linger(p)
				}
			}
			w.begin(oneServer())
			key := w.keyOf("web-0")
			isInService := func() bool { return w.exists(key) && w.count("web", members.Leaving) == 0 }
			if isSick.Store(true); ahead == 0 { // This round only measures.
				for ; isInService(); leavesAfter += time.Second {
					time.Sleep(time.Second)
				}
				return
			}
			time.Sleep(leavesAfter - ahead)
			w.Machines.SetSilent(key, true)
			isSick.Store(false)
			time.Sleep(10 * time.Minute)
			w.cluster().Controller.Deliver(provisioning.Observation{Kind: provisioning.NodeAlive, Node: key.Node, Attempt: key.Attempt})
			time.Sleep(3 * time.Second)
			isBack.Store(true)
			w.Machines.SetSilent(key, false)
			time.Sleep(10 * time.Minute)
			assert.False(t, hadSignal.Load() && isInService(), "the link fails %v before the drain", ahead)
		})
	}
}

func headAndWorker(image string) clusters.Groups {
	return clusters.Groups{"head": servers(1, image, clusterworld.Plain), "worker": servers(1, "v1", needs("head"))}
}

func TestAHeadThatReturnsMakesNoSecondOne(t *testing.T) {
	verify.Slow(t)
	for _, image := range []string{"v1", "v2"} {
		for silence := 2 * time.Minute; silence <= 14*time.Minute; silence += time.Duration(verify.Target(20, 60)) * time.Second {
			play(t, func(t *testing.T, w *world) {
				var heads atomic.Int32
				w.serve = func(ctx context.Context, p *memberstest.Process) {
					if strings.HasPrefix(string(p.Key.Node), "head") {
						assert.EqualValues(t, 1, heads.Add(1), "heads after a silence of %v", silence)
						defer heads.Add(-1)
					}
					<-ctx.Done()
				}
				w.begin(headAndWorker("v1"))
				key := w.keyOf("head-0")
				w.Machines.SetSilent(key, true)
				require.NoError(t, w.Put("c", headAndWorker(image)))
				time.AfterFunc(silence, func() { w.Machines.SetSilent(key, false) })
				for range 30 * 12 {
					time.Sleep(5 * time.Second)
					require.LessOrEqual(t, w.count("head", members.Up), 1)
				}
				assert.Equal(t, 1, w.count("head", members.Up))
			})
		}
	}
}
