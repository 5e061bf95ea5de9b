package deploys

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/members"
)

func TestAnUndoPassesACanaryThatLacksItsMajority(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		hung, hang := context.WithCancel(t.Context())
		w.define("v2", w.hangsAt(hung))
		w.settle(groups{"db": w.database(3, "v1")})
		w.settle(groups{"db": w.database(3, "v2")})
		hang()
		time.Sleep(3 * time.Minute)
		require.Zero(t, w.up())
		w.apply(groups{"db": w.database(3, "v1")})
		time.Sleep(8 * time.Minute)
		require.Equal(t, 3, w.up())
		require.Empty(t, w.concerns())
	})
}

func TestANewHeadRestartsMembersInTurnDespiteABrokenCheck(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("v1", w.warmsUp(time.Minute))
		db, head := w.database(3, "v1"), servers(1, "head")
		db.Members.Needs, head.Members.Program.Health = []provisioning.NodeGroupID{"head"}, nil
		w.settle(groups{"db": db, "head": head})
		w.checksFail.Store(true)
		time.Sleep(time.Minute)
		head.Machines.Shape.Image = "new"
		w.apply(groups{"db": db, "head": head})
		w.awaitStart("v1", 4, 10*time.Minute)
		w.Start()
		require.Equal(t, 2, w.fewestUp(10*time.Minute))
		require.Len(t, w.started("v1"), 6)
	})
}

func TestADatabaseThatWaitsForAPersonGetsRestartsAndHoldsUpNoClient(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		db := w.database(1, "v1")
		w.settle(groups{"db": db, "web": users(1, "old")})
		db.Machines.Shape.Image = "new"
		w.apply(groups{"db": db, "web": users(1, "old")})
		w.requireCall("spare no member")
		require.NoError(t, members.Restart(t.Context(), w.controller(), "db"))
		w.apply(groups{"db": db, "web": users(1, "new")})
		w.awaitStart("new", 1, 2*time.Minute)
		require.Equal(t, w.started("v1")[0].Key, w.awaitStart("v1", 2, 0).Key)
	})
}

// foundWithWrongCheck returns a database that has worked for a while, and has never passed its check.
func (w *world) foundWithWrongCheck(count int) clusters.Group {
	db := w.database(count, "v1")
	w.checksFail.Store(true)
	w.apply(groups{"db": db})
	time.Sleep(35 * time.Minute)
	require.Equal(w.T, count, w.up())
	return db
}

func TestNoAccidentErasesADatabaseWhoseCheckIsWrong(t *testing.T) {
	cut := func(w *world, some []*process) {
		w.Cut(func(key provisioning.ExternalKey) bool {
			return slices.ContainsFunc(some, func(p *process) bool { return p.Key == key })
		})
		time.Sleep(20 * time.Minute)
		w.Cut(nil)
	}
	switchOff := func(w *world, some []*process) {
		for _, p := range some {
			w.Machines.PowerOff(p.Key)
			defer w.Machines.PowerOn(p.Key)
		}
		time.Sleep(20 * time.Minute)
	}
	for name, c := range map[string]struct {
		size, hit int
		accident  func(*world, []*process)
	}{
		"all are cut off": {3, 3, cut}, "one is cut off": {3, 1, cut}, "all are off": {3, 3, switchOff}, "the only one is off": {1, 1, switchOff},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				w.foundWithWrongCheck(c.size)
				founders := w.started("v1")
				c.accident(w, founders[:c.hit])
				time.Sleep(5 * time.Minute)
				require.Contains(t, w.concerns(), "It cannot leave")
				w.checksFail.Store(false)
				time.Sleep(2 * time.Minute)
				w.wait()
				for _, p := range founders {
					require.Zero(t, w.Cloud.Destroyed(p.Key.Node))
				}
			})
		})
	}
}

func TestThePlanSaysThatANewShapeErasesFoundersWithoutAPassedCheck(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		db := w.foundWithWrongCheck(1)
		erases := func(instanceType string) []provisioning.NodeGroupID {
			db.Machines.Shape.InstanceType = instanceType
			plan, err := w.Plan(t.Context(), "c", clusters.Spec{Groups: groups{"db": db}})
			require.NoError(t, err)
			return plan.Erases
		}
		require.Empty(t, erases(""))
		require.Equal(t, []provisioning.NodeGroupID{"db"}, erases("larger"))
		w.apply(groups{"db": db})
		w.awaitStart("v1", 2, 10*time.Minute)
		require.Equal(t, 1, w.Cloud.Destroyed("db-0"))
		w.checksFail.Store(false)
		time.Sleep(time.Minute)
		require.Empty(t, erases("largest"))
	})
}

func TestAQuorumThatLosesItsLastMachineFoundsOnlyAfterAnErase(t *testing.T) {
	for founding, erases := range map[string]bool{"0": false, "1": true} {
		t.Run("SWACTOR_FOUNDING="+founding, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				w.settle(groups{"db": w.database(1, "v1")})
				w.apply(groups{"db": w.database(0, "v1")})
				time.Sleep(time.Minute)
				w.preempt(w.started("v1")[0])
				time.Sleep(30 * time.Minute)
				require.Empty(t, w.controller().Billed())
				if erases {
					require.NoError(t, members.Erase(t.Context(), w.controller(), "db"))
				}
				time.Sleep(time.Second)
				w.Start()
				w.apply(groups{"db": w.database(1, "v1")})
				require.Equal(t, founding, w.awaitStart("v1", 2, time.Hour).Env["SWACTOR_FOUNDING"])
			})
		})
	}
}
