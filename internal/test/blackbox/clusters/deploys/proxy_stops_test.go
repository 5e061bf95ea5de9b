// This file tests that a planned stop waits for the proxies, and that it makes nobody wait who gains nothing by that.

package deploys

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/members"
)

// traffic knows which servers each proxy uses. It defines the commands "server", "proxy" and "reload".
type traffic struct {
	mu    sync.Mutex
	lists map[provisioning.ExternalKey][]string
	stops []stop
}

// stop is the SIGTERM of a server.
type stop struct {
	at        time.Time
	wasListed bool
}

// watchTraffic gives the proxies a change command that takes eight seconds.
func (w *world) watchTraffic() *traffic {
	f := &traffic{lists: make(map[provisioning.ExternalKey][]string)}
	use := func(p *process, servers []string) bool {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.lists[p.Key] = servers
		return true
	}
	w.define("reload", func(ctx context.Context, p *process) bool {
		return takes(8*time.Second)(ctx, p) && use(p, addressesOf(p))
	})
	w.define("proxy", func(ctx context.Context, p *process) bool {
		defer use(p, nil)
		return use(p, addressesOf(p)) && hangs(ctx, p)
	})
	w.define("server", func(ctx context.Context, p *process) bool {
		w.warmsUp(0)(ctx, p)
		f.mu.Lock()
		defer f.mu.Unlock()
		s := stop{at: time.Now()}
		for _, servers := range f.lists {
			s.wasListed = s.wasListed || slices.Contains(servers, p.Env["SWACTOR_HOST"])
		}
		f.stops = append(f.stops, s)
		return false
	})
	return f
}

func (f *traffic) stopped() []stop {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.stops)
}

// timeToStop returns how long it takes from an action to the next SIGTERM of a server.
func (f *traffic) timeToStop(t *testing.T, act func()) time.Duration {
	t.Helper()
	before, began := len(f.stopped()), time.Now()
	for act(); len(f.stopped()) == before; time.Sleep(time.Second) {
		require.Less(t, time.Since(began), time.Hour, "no server is stopped")
	}
	return f.stopped()[before].at.Sub(began)
}

func (w *world) drain(slot provisioning.LogicalNodeID) {
	_, err := w.controller().Replace(slot, "a person has asked for it")
	require.NoError(w.T, err)
}

func TestAProxyNeverHasAServerThatIsStoppedAsPlanned(t *testing.T) {
	for name, c := range map[string]struct {
		count  int
		quorum bool
		change func(*world, *clusters.Group)
		stops  int // at least
	}{
		"a new image": {3, false, func(_ *world, g *clusters.Group) {
			g.Machines.Shape.Image, g.Machines.Rollout.MaxUnavailable = "new", 1
		}, 3},
		"the end of a surge": {1, false, func(_ *world, g *clusters.Group) {
			g.Machines.Shape.Image, g.Machines.Rollout.Surge = "new", 1
		}, 1},
		"overlapping stops": {12, false, func(_ *world, g *clusters.Group) {
			g.Machines.Shape.Image, g.Machines.Rollout.MaxUnavailable = "new", 5
		}, 12},
		"a drain":                  {2, false, func(w *world, _ *clusters.Group) { w.drain("db-1") }, 1},
		"a lower count":            {3, false, func(_ *world, g *clusters.Group) { g.Machines.Count = 1 }, 2},
		"a maximum age":            {3, false, func(_ *world, g *clusters.Group) { g.Machines.Health.MaxAgeSeconds = 600 }, 3},
		"a new image for a quorum": {3, true, func(_ *world, g *clusters.Group) { g.Machines.Shape.Image = "new" }, 3},
		"a restart of the service": {2, false, func(w *world, _ *clusters.Group) {
			w.drain("db-1")
			time.Sleep(2 * time.Second)
			w.Start()
		}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				f, db, proxy := w.watchTraffic(), servers(c.count, "server"), users(2, "proxy", "reload")
				if c.quorum {
					db = group(c.count, "server", clusterworld.Quorum)
				}
				w.settle(groups{"db": db, "proxy": proxy})
				c.change(w, &db)
				w.apply(groups{"db": db, "proxy": proxy})
				time.Sleep(20 * time.Minute)
				require.GreaterOrEqual(t, len(f.stopped()), c.stops)
				for i, s := range f.stopped() {
					require.False(t, s.wasListed, "stop %d", i)
				}
			})
		})
	}
}

// Without a wait, a server gets its SIGTERM with the next answer of phonehome.
const promptStop = 10 * time.Second

func TestAStopThatSavesNoRequestDoesNotWait(t *testing.T) {
	drain := func(w *world) { w.drain("db-1") }
	withProxy := func() groups { return groups{"db": servers(2, "server"), "proxy": users(1, "proxy", "reload")} }
	needsItself := servers(2, "server")
	needsItself.Members.Needs, needsItself.Members.Program.Change = []provisioning.NodeGroupID{"db"}, []string{"reload"}
	for name, c := range map[string]struct {
		groups       groups
		prepare, act func(*world)
	}{
		"no users":                       {groups: groups{"db": servers(2, "server")}, act: drain},
		"users without a change command": {groups: groups{"db": servers(2, "server"), "app": users(1, "client")}, act: drain},
		"a group that is its own proxy":  {groups: groups{"db": needsItself}, act: drain},
		"the last server": {groups: groups{"db": servers(1, "server"), "proxy": users(1, "proxy", "reload")},
			act: func(w *world) { w.drain("db-0") }},
		"a proxy that is down": {groups: withProxy(), act: drain, prepare: func(w *world) {
			require.True(w.T, w.Machines.PowerOff(w.started("proxy")[0].Key))
		}},
		"a proxy that leaves too": {groups: withProxy(), act: func(w *world) {
			key := w.started("proxy")[0].Key // without a notice, the only proxy would work until it has a stand-in
			w.controller().Deliver(provisioning.Observation{Kind: provisioning.LeaseEnds, Node: key.Node, Attempt: key.Attempt, In: 30 * time.Second})
			w.drain(key.Node)
			time.Sleep(time.Second)
			drain(w)
		}},
		"a server that fails its check": {groups: withProxy(), act: drain, prepare: func(w *world) {
			w.serving.Range(func(key, _ any) bool {
				if key.(provisioning.ExternalKey).Node == "db-1" {
					w.serving.Delete(key)
				}
				return true
			})
		}},
		"a notice of the provider": {groups: withProxy(), act: func(w *world) {
			key := w.started("server")[0].Key
			w.controller().Deliver(provisioning.Observation{Kind: provisioning.LeaseEnds, Node: key.Node, Attempt: key.Attempt, In: 30 * time.Second})
			w.drain(key.Node)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				f := w.watchTraffic()
				w.settle(c.groups)
				w.define("reload", hangs) // so that any wait would take its whole time
				if c.prepare != nil {
					c.prepare(w)
					time.Sleep(15 * time.Second)
				}
				require.LessOrEqual(t, f.timeToStop(t, func() { c.act(w) }), promptStop)
			})
		})
	}
}

// The servers go after their users in any case. That takes 13 to 19 seconds, depending on when the held drains are
// asked again, and a wait for the proxy would add 20.
func TestProxiesDoNotSlowATeardown(t *testing.T) {
	timeWith := func(change ...string) (took time.Duration) {
		play(t, func(t *testing.T, w *world) {
			f := w.watchTraffic()
			w.settle(groups{"db": servers(2, "server"), "proxy": users(1, "proxy", change...)})
			w.define("reload", hangs)
			took = f.timeToStop(t, func() { require.NoError(t, w.Delete(w.Process, "c")) })
		})
		return took
	}
	require.LessOrEqual(t, timeWith("reload"), timeWith()+promptStop)
}

func TestABrokenProxyDelaysOnlyTheFirstStop(t *testing.T) {
	for name, reload := range map[string]command{"its change command fails": fails, "its change command hangs": hangs} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				f := w.watchTraffic()
				w.settle(groups{"db": servers(3, "server"), "proxy": users(1, "proxy", "reload")})
				w.define("reload", reload)
				first := f.timeToStop(t, func() { w.drain("db-0") })
				require.GreaterOrEqual(t, first, 20*time.Second)
				require.LessOrEqual(t, first, 20*time.Second+promptStop)
				w.wait()
				require.LessOrEqual(t, f.timeToStop(t, func() { w.drain("db-1") }), promptStop)
			})
		})
	}
}

func TestATierBetweenTwoOthersIsBothProxyAndServer(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		f := w.watchTraffic()
		w.define("follow", succeeds)
		on := func(image string) groups {
			back, middle := servers(2, "v1"), servers(2, "server")
			middle.Members.Needs, middle.Members.Program.Change = []provisioning.NodeGroupID{"back"}, []string{"follow"}
			back.Machines.Shape.Image, middle.Machines.Shape.Image = image, image
			return groups{"back": back, "db": middle, "proxy": users(1, "proxy", "reload")}
		}
		w.settle(on("old"))
		w.settle(on("new"))
		require.GreaterOrEqual(t, len(w.started("v1")), 4)
		require.GreaterOrEqual(t, len(f.stopped()), 2)
		require.False(t, slices.ContainsFunc(f.stopped(), func(s stop) bool { return s.wasListed }))
	})
}

func TestAServerThatWaitsForItsProxiesFollowsTheNextChange(t *testing.T) {
	proxy := users(1, "proxy", "reload")
	for name, c := range map[string]struct {
		next            groups
		stops, machines int
	}{
		"the change is undone": {groups{"db": servers(2, "server"), "proxy": proxy}, 0, 3},
		"the proxy is removed": {groups{"db": servers(1, "server")}, 1, 1},
		"its group is removed": {groups{"other": servers(1, "v1")}, 2, 1},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				f := w.watchTraffic()
				w.settle(groups{"db": servers(2, "server"), "proxy": proxy})
				w.apply(groups{"db": servers(1, "server"), "proxy": proxy})
				time.Sleep(6 * time.Second)
				require.Empty(t, f.stopped())
				w.settle(c.next)
				require.Len(t, f.stopped(), c.stops)
				require.Equal(t, c.machines, w.Cloud.LiveTotal())
				if reloads := w.started("reload"); c.stops == 0 {
					require.Len(t, addressesOf(reloads[len(reloads)-1]), 2)
				}
			})
		})
	}
}

// A drain that takes a while gets a stand-in. The wait for the proxies is too short for one to boot, so it would only be billed.
func TestTheWaitForProxiesRentsNoStandIn(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		f := w.watchTraffic()
		w.settle(groups{"db": servers(2, "server"), "proxy": users(1, "proxy", "reload")})
		require.Greater(t, f.timeToStop(t, func() { w.drain("db-1") }), promptStop)
		w.wait()
		require.Equal(t, 2, w.Cloud.Created("db-1"))
		require.Zero(t, w.Cloud.Created("db-2"))
	})
}

// A retry cancels a drain that waits for its turn. One that waits for the proxies has had its turn.
func TestARetryDoesNotCancelADrainThatWaitsForProxies(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		f := w.watchTraffic()
		w.settle(groups{"db": servers(2, "server"), "proxy": users(1, "proxy", "reload")})
		w.drain("db-1")
		time.Sleep(2 * time.Second)
		require.Empty(t, f.stopped())
		require.NoError(t, members.Retry(w.Process, w.controller(), "db"))
		time.Sleep(time.Minute)
		require.Len(t, f.stopped(), 1)
	})
}

// The controller cancels the boot of a server that is no longer wanted, and that stops it without a wait for the proxies.
// Its first check may pass just before the order arrives.
func TestAServerWhoseBootIsCanceledIsNeverOffered(t *testing.T) {
	crossings := 0
	for wantedFor := 38 * time.Second; wantedFor <= 48*time.Second; wantedFor += 250 * time.Millisecond {
		play(t, func(t *testing.T, w *world) {
			w.watchTraffic()
			proxy := users(1, "proxy", "reload")
			w.settle(groups{"db": servers(2, "server"), "proxy": proxy})
			w.apply(groups{"db": servers(3, "server"), "proxy": proxy})
			time.Sleep(wantedFor)
			w.apply(groups{"db": servers(2, "server"), "proxy": proxy})

			hasJoinedLate := false
			for range 400 {
				time.Sleep(25 * time.Millisecond)
				n, exists := w.controller().Driver().Node("db-2")
				if !exists || n.Intent != provisioning.Deleting || !n.Record.ReadyAt.IsZero() {
					continue
				}
				hasJoinedLate = hasJoinedLate || !n.Retry.DrainBy.IsZero()
				for _, m := range members.List(w.controller(), "db") {
					require.False(t, m.Key.Node == "db-2" && m.State == members.Up, "it was wanted for %v", wantedFor)
				}
			}
			if hasJoinedLate {
				crossings++
			}
		})
	}
	require.Positive(t, crossings, "no check has passed between the cancel and its arrival")
}
