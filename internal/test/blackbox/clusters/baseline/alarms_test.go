// This file tests that a healthy fleet raises no alarm, that real trouble raises one as soon as before, and that an outage of
// the service's network neither costs machines nor delays repairs.

package baseline

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/clusterworld"
)

// Lists that have failed for ten minutes may raise an alarm, but the cluster still works.
func TestWaitIgnoresListsThatFail(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.Start()
		w.reach("a", servers(2, "v1"))
		w.Cloud.FailLists(errors.New("the API is down"))
		w.requireQuietFor(9 * time.Minute)
		time.Sleep(time.Hour)
		w.requireWaitReturnsAtOnce("a")
		w.Cloud.FailLists(nil)
		time.Sleep(6 * time.Minute)
		w.requireQuietFor(10 * time.Minute)
	})
}

// Thirty clusters want a list every five minutes, and the limiter allows no more, or far fewer.
func TestListsThatWaitInTheLimiterRaiseNoAlarm(t *testing.T) {
	for _, every := range []time.Duration{10 * time.Second, 40 * time.Second} {
		t.Run(every.String(), func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				backend := fakebackend.Lister{Backend: w.Cloud}
				w.useBackend(backend)
				w.Start()
				w.reachMany(30, ownAgents(1))
				w.useBackend(provisioning.RateLimited(backend, &clusterworld.Limiter{Every: every}))
				w.Start()
				for range 60 {
					time.Sleep(time.Minute)
					w.requireNoAlarm()
				}
			})
		})
	}
}

func TestAPauseThatHoldsBackASmallRepairAndAChangeRaisesNoAlarm(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.Start()
		require.NoError(t, w.reach("a", servers(3, "v1")).Controller.Pause(w.Process))
		w.switchOff(w.machines()[0])
		w.requireQuietFor(20 * time.Minute)
		larger := servers(10, "v2")
		larger["new"] = servers(2, "v1")["g"]
		w.apply("a", larger)
		w.requireQuietFor(20 * time.Minute)
		c, err := w.Await("a")
		require.ErrorIs(t, err, clusters.ErrNeedsPerson)
		require.Equal(t, condition.Reason("Paused"), c.Condition.Reason)
	})
}

func TestAPausedGroupThatIsToGrowFromZeroRaisesNoAlarm(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.Start()
		w.reach("a", servers(2, "v1"))
		time.Sleep(5 * time.Minute)
		require.NoError(t, w.reach("a", servers(0, "v1")).Controller.Pause(w.Process))
		w.apply("a", servers(2, "v1"))
		w.requireQuietFor(30 * time.Minute)
		require.Empty(t, w.machines())
	})
}

// endAsAnnounced lets a machine end a minute after its agent has said that it will.
func (w *world) endAsAnnounced(key provisioning.ExternalKey) {
	w.get("a").Controller.Deliver(provisioning.Observation{Kind: provisioning.EndExpected, Node: key.Node, Attempt: key.Attempt})
	time.Sleep(time.Minute)
	w.Cloud.Kill(key.Node)
}

func TestAPausedGroupWhoseRunnersFinishRaisesNoAlarm(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.useOwnAgents()
		w.Start()
		c := w.reach("a", ownAgents(2))
		time.Sleep(5 * time.Minute)
		require.NoError(t, c.Controller.Pause(w.Process))
		for _, key := range w.machines() {
			w.endAsAnnounced(key)
		}
		w.requireQuietFor(30 * time.Minute)
	})
}

func TestEverydayLossesNeverRaiseAnAlarm(t *testing.T) {
	for name, c := range map[string]struct {
		all    groups
		losses []provisioning.LogicalNodeID
	}{
		"one slot after the other":      {servers(8, "v1"), []provisioning.LogicalNodeID{"g-0", "g-1", "g-2", "g-3", "g-4"}},
		"one spot slot again and again": {edited(servers(8, "v1"), onSpot), []provisioning.LogicalNodeID{"g-0", "g-0", "g-0", "g-0", "g-0"}},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				w.Start()
				w.reach("a", c.all)
				for _, slot := range c.losses {
					require.Equal(t, 1, w.Cloud.Kill(slot))
					w.requireQuietFor(20 * time.Minute)
				}
				w.requireWaitReturnsAtOnce("a")
			})
		})
	}
}

func TestRetiringASingleServerNeverRaisesAnAlarm(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.Start()
		c := w.reach("a", servers(1, "v1"))
		for range 4 {
			require.NoError(t, c.Controller.Retire(w.Process, w.machines()[0], "routine"))
			w.requireQuietFor(8 * time.Minute)
		}
	})
}

// The machine of g-0 ends five times, in a way that is normal for its group, and is replaced within 20 minutes. Only a silent
// one keeps its slot for longer: after its tolerance, it has another hour to answer its drain, while a stand-in does its work.
func TestAGroupThatKeepsReplacingMachinesIsNoCauseForAlarm(t *testing.T) {
	type key = provisioning.ExternalKey
	const silent = "a spot machine falls silent"
	spot := edited(servers(2, "v1"), onSpot)
	aging := edited(servers(1, "v1"), func(g *clusters.Group) { g.Machines.Health.MaxAgeSeconds = 1200 })
	for name, c := range map[string]struct {
		all groups
		end func(*world, key)
	}{
		"a runner ends after its job":    {ownAgents(2), func(w *world, k key) { w.Cloud.Kill(k.Node) }},
		"an agent exits after its job":   {ownAgents(2), func(w *world, k key) { w.Cloud.KillAgent(k.Node) }},
		"an agent announces its end":     {ownAgents(2), (*world).endAsAnnounced},
		"a spot machine is switched off": {spot, func(w *world, k key) { w.switchOff(k) }},
		"a spot machine is removed":      {spot, func(w *world, k key) { w.Cloud.Remove(k.Node) }},
		silent:                           {spot, func(w *world, k key) { w.silence(k) }},
		"it reaches its maximum age":     {aging, func(*world, key) {}},
		"its successor fails to boot once": {aging, func(w *world, k key) {
			w.Cloud.Script(k.Node, provisioning.LookupEndpoint, fakebackend.Lost())
		}},
		"the program replaces it": {servers(2, "v1"), func(w *world, k key) {
			_, err := w.get("a").Controller.Replace(k.Node, "routine")
			require.NoError(w.t, err)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				if c.all["g"].Members.Program == nil {
					w.useOwnAgents()
				}
				w.Start()
				w.reach("a", c.all)
				for range 5 {
					time.Sleep(10 * time.Minute)
					ending := w.machinesIn("g-0")
					require.Len(t, ending, 1)
					c.end(w, ending[0])
					time.Sleep(20 * time.Minute)
					w.requireNoAlarm()
					if name == silent {
						w.requireQuietFor(time.Hour)
					}
					require.NotContains(t, w.machines(), ending[0])
				}
				require.GreaterOrEqual(t, w.Cloud.Created("g-0"), 6)
			})
		})
	}
}

func TestASingleServerThatIsDownRaisesAnAlarmWithinItsTolerance(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.Start()
		w.reach("a", edited(servers(1, "v1"), func(g *clusters.Group) { g.Machines.Health.ToleranceSeconds = 3600 }))
		w.silence(w.machines()...)
		within(t, 12*time.Minute, "the alarm", func() bool { return alarms(w.get("a").Condition) })
	})
}

func TestOneDatabaseThatIsOffCallsAPersonWithinTwoMinutes(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.Start()
		c := w.reachMany(4, database(3, "v1"))
		w.switchOff(w.machinesOf(c)...)
		within(t, 2*time.Minute, "the call", func() bool { return w.get(customer(0)).Condition.Reason == "MembersOff" })
	})
}

// All machines of the fleet are in the dead zone, so it looks like an outage of the service's own network.
func TestADeadZoneCallsAPersonWithinFiveMinutes(t *testing.T) {
	for name, fail := range map[string]func(*world, ...provisioning.ExternalKey){"off": (*world).switchOff, "silent": (*world).silence} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				w.Start()
				w.reachMany(3, database(3, "v1"))
				fail(w, w.machines()...)
				within(t, 5*time.Minute, "the call", func() bool { return w.get(customer(0)).Condition.State == condition.Blocked })
			})
		})
	}
}

func TestADeadMachineIsReplacedSoonAfterAnOutage(t *testing.T) {
	for _, interval := range []time.Duration{0, 30 * time.Second} {
		for name, endOutage := range map[string]func(w *world, dead keys){
			"the others report again": func(w *world, dead keys) { w.silence(dead...) },
			"a new machine reports":   func(w *world, _ keys) { w.apply("probe", servers(1, "v1")) },
		} {
			t.Run(fmt.Sprintf("%s, with an Interval of %v", name, interval), func(t *testing.T) {
				defer func(was time.Duration) { clusterworld.Home.Interval = was }(clusterworld.Home.Interval)
				clusterworld.Home.Interval = interval
				play(t, func(t *testing.T, w *world) {
					w.Start()
					c := w.reachMany(5, servers(1, "v1"))
					dead := w.machinesOf(c)
					w.silence(w.machines()...)
					time.Sleep(20 * time.Minute)
					w.requireNoneDestroyed(dead)
					endOutage(w, dead)
					isNew := func(k provisioning.ExternalKey) bool { return k != dead[0] }
					within(t, 8*time.Minute, "the successor", func() bool { return slices.ContainsFunc(w.machinesOf(c), isNew) })
				})
			})
		}
	}
}

// The network comes and goes for a quarter of an hour, and is then down for longer than the tolerance.
func TestAFlappingNetworkCostsNoMachine(t *testing.T) {
	everybody := func(provisioning.ExternalKey) bool { return true }
	for _, c := range []struct{ down, up time.Duration }{{50, 20}, {70, 70}, {100, 130}, {200, 125}, {200, 150}, {400, 100}, {700, 140}} {
		for _, jobs := range []int{0, 2} {
			down, up := c.down*time.Second, c.up*time.Second
			t.Run(fmt.Sprintf("down for %v and up for %v, with %d jobs", down, up, jobs), func(t *testing.T) {
				play(t, func(t *testing.T, w *world) {
					w.Start()
					for i := range 3 {
						w.apply(customer(i), servers(1, "v1"))
						time.Sleep(7 * time.Second) // so that their reports are out of step
					}
					time.Sleep(3 * time.Minute)
					working := w.machines()
					for i, began := 0, time.Now(); time.Since(began) < 15*time.Minute; i++ {
						w.Cut(everybody)
						time.Sleep(down)
						if i < jobs {
							w.apply(fmt.Sprint("job-", i), task("job"))
						}
						w.Cut(nil)
						time.Sleep(up)
					}
					w.Cut(everybody)
					time.Sleep(14 * time.Minute)
					w.Cut(nil)
					time.Sleep(4 * time.Minute)
					w.requireNoneDestroyed(working)
				})
			})
		}
	}
}

// Only the old machines are cut off, as when they have cached an old address of the service.
func TestOneShortJobDoesNotEndAnOutage(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.Start()
		w.reachMany(4, servers(1, "v1"))
		working := w.machines()
		w.silence(working...)
		time.Sleep(4 * time.Minute)
		w.reach("job", task("job"))
		time.Sleep(20 * time.Minute)
		w.Cut(nil)
		time.Sleep(5 * time.Minute)
		w.requireNoneDestroyed(working)
	})
}
