// This file tests that requested drains wait for the disruption budget, and for nothing that cannot come.

package deploys

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members"
)

func (w *world) retire(machines ...members.Member) {
	for _, m := range machines {
		require.NoError(w.T, w.controller().Retire(w.T.Context(), m.Key, "a person has asked for it"))
	}
}

func (w *world) countServing() (count int) {
	for key := range w.serving.Range {
		if key.(provisioning.ExternalKey).Node[:2] == "db" {
			count++
		}
	}
	return count
}

// fewestServing watches the servers for that long. With restarts, the service restarts about once a minute.
func (w *world) fewestServing(length time.Duration, restarts bool) int {
	fewest := w.countServing()
	for step := range int(length / (time.Second / 2)) {
		if time.Sleep(time.Second / 2); restarts && step%106 == 4 {
			w.Start()
		}
		fewest = min(fewest, w.countServing())
	}
	return fewest
}

func (w *world) requireGone(machines ...members.Member) {
	for _, m := range w.Cloud.Machines() {
		for _, old := range machines {
			require.NotEqual(w.T, old.Key, m.Key)
		}
	}
}

func TestDrainsWaitForTheBudget(t *testing.T) {
	for name, c := range map[string]struct {
		count   int
		rollout provisioning.Rollout
		fewest  int
	}{
		"two servers":             {count: 2, fewest: 1},
		"a budget of two":         {5, provisioning.Rollout{MaxUnavailable: 2}, 3},
		"a budget of all":         {2, provisioning.Rollout{MaxUnavailable: provisioning.Percent(100)}, 0},
		"one server with a surge": {1, provisioning.Rollout{Surge: 1}, 1},
	} {
		for _, restarts := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", with restarts ", restarts), func(t *testing.T) {
				play(t, func(t *testing.T, w *world) {
					f, db := w.watchTraffic(), servers(c.count, "server")
					db.Machines.Rollout = c.rollout
					w.settle(groups{"db": db, "proxy": users(1, "proxy", "reload")})
					old := members.List(w.controller(), "db")
					w.retire(old...)
					require.Equal(t, c.fewest, w.fewestServing(12*time.Minute, restarts))
					w.requireGone(old...)
					require.Equal(t, c.count, w.countServing())
					for i, s := range f.stopped() {
						require.False(t, s.wasListed && c.fewest > 0, "stop %d", i)
					}
				})
			})
		}
	}
}

func TestADrainAndADeployLeaveAServer(t *testing.T) {
	for _, after := range []time.Duration{0, time.Second, 4 * time.Second, 10 * time.Second, 25 * time.Second} {
		for slot := range 2 {
			t.Run(fmt.Sprint("db-", slot, " after ", after), func(t *testing.T) {
				play(t, func(t *testing.T, w *world) {
					f := w.watchTraffic()
					w.define("new server", w.commands["server"])
					site := func(db clusters.Group) groups { return groups{"db": db, "proxy": users(1, "proxy", "reload")} }
					w.settle(site(servers(2, "server")))
					drained := members.List(w.controller(), "db")[slot]
					w.apply(site(servers(2, "new server")))
					require.Positive(t, w.fewestServing(after, false))
					w.retire(drained)
					require.Equal(t, 1, w.fewestServing(8*time.Minute, false))
					w.requireGone(drained)
					require.Equal(t, 2, w.countServing())
					require.GreaterOrEqual(t, len(f.stopped()), 2)
					for i, s := range f.stopped() {
						require.False(t, s.wasListed, "stop %d", i)
					}
				})
			})
		}
	}
}

func TestADeploySparesTheLastServerWhileASuccessorCanBeHad(t *testing.T) {
	createFails := func(c fakebackend.Call) bool { return c.Kind == provisioning.CreateLease }
	for name, c := range map[string]struct {
		refuse      func(*world)
		least, most time.Duration // until the restart
	}{
		"it is sold out":   {func(w *world) { w.isSoldOut.Store(true) }, 0, 2 * time.Minute},
		"its creates fail": {func(w *world) { w.fault.Store(&createFails) }, 9 * time.Minute, 12 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				w.settle(groups{"db": servers(2, "v1")})
				c.refuse(w)
				w.retire(members.List(w.controller(), "db")[0])
				w.apply(groups{"db": servers(2, "v2")})
				require.Positive(t, w.fewestServing(c.least, false))
				w.awaitStart("v2", 1, c.most-c.least)
			})
		})
	}
}

func TestADrainWaitsForNoMachineThatIsSoldOut(t *testing.T) {
	for name, c := range map[string]struct {
		count   int
		rollout provisioning.Rollout
		stay    int
	}{
		"the last of several stays": {count: 3, stay: 1},
		"the only one goes":         {1, provisioning.Rollout{Surge: 1}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				db := servers(c.count, "v1")
				db.Machines.Rollout = c.rollout
				w.settle(groups{"db": db})
				old := members.List(w.controller(), "db")
				w.isSoldOut.Store(true)
				w.retire(old...)
				require.Equal(t, c.stay, w.fewestServing(8*time.Minute, false))
				w.isSoldOut.Store(false)
				time.Sleep(15 * time.Minute)
				w.requireGone(old...)
			})
		})
	}
}
