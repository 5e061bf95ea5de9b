package deploys

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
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

func TestANewShapeErasesNoDatabaseWhoseCheckIsWrong(t *testing.T) {
	for name, mend := range map[string]func(*world, clusters.Group){
		"the check is corrected": func(w *world, _ clusters.Group) {
			w.checksFail.Store(false)
			w.wait()
		},
		"the group is erased": func(w *world, db clusters.Group) {
			db.Machines.Count = 0
			w.apply(groups{"db": db})
			require.NoError(w.T, members.Erase(w.Process, w.controller(), "db"))
			w.wait()
			w.checksFail.Store(false)
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				db := w.foundWithWrongCheck(3)
				db.Machines.Shape.InstanceType = "larger"
				_, err := w.Plan(t.Context(), "c", clusters.Spec{Groups: groups{"db": db}})
				require.ErrorIs(t, err, provisioning.ErrInvalidConfig)
				err = w.Put("c", groups{"db": db})
				require.ErrorIs(t, err, provisioning.ErrInvalidConfig)
				require.ErrorContains(t, err, "erase the group")
				time.Sleep(time.Hour)
				w.requireNoneDestroyed()
				mend(w, db)
				w.settle(groups{"db": db})
			})
		})
	}
}

func TestAPlainDrainErasesNoDatabaseWhoseCheckIsWrong(t *testing.T) {
	for name, end := range map[string]func(*world, provisioning.ExternalKey){
		"the check is corrected": func(w *world, _ provisioning.ExternalKey) { w.checksFail.Store(false) },
		"the member is given up": func(w *world, key provisioning.ExternalKey) {
			require.True(w.T, w.controller().Lost(key.Token(), "it is empty"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				w.foundWithWrongCheck(3)
				drained := w.started("v1")[0].Key
				require.NoError(t, w.controller().Retire(w.Process, drained, "maintenance"))
				time.Sleep(2 * time.Hour)
				w.requireNoneDestroyed()
				c := w.Conditions()["c"]
				require.Equal(t, condition.DataRetained, c.Reason, c.Message)
				require.Contains(t, c.Message, "If only the check is wrong")
				end(w, drained)
				time.Sleep(10 * time.Minute)
				require.NotZero(t, w.Cloud.DestroyedKey(drained))
			})
		})
	}
}

func (w *world) requireNoneDestroyed() {
	w.T.Helper()
	for _, p := range w.started("v1") {
		require.Zero(w.T, w.Cloud.DestroyedKey(p.Key))
	}
}

// A new process has heard no founder yet, so it accepts the Spec.
func TestFoundersThatRunOutlastAShapeThatWasAccepted(t *testing.T) {
	for name, change := range map[string]func(*provisioning.NodeGroupSpec){
		"a larger machine": func(s *provisioning.NodeGroupSpec) { s.Shape.InstanceType = "larger" },
		"a lower count":    func(s *provisioning.NodeGroupSpec) { s.Count = 3 },
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				db := w.foundWithWrongCheck(5)
				change(&db.Machines)
				w.Start()
				w.apply(groups{"db": db})
				time.Sleep(10 * time.Minute)
				for _, p := range w.started("v1") {
					w.Machines.PowerOff(p.Key)
					w.Machines.PowerOn(p.Key)
				}
				time.Sleep(time.Hour)
				w.requireNoneDestroyed()
				c := w.Conditions()["c"]
				require.Equal(t, condition.DataRetained, c.Reason, c.Message)
				require.Contains(t, c.Message, "erase the group")
				w.checksFail.Store(false)
				time.Sleep(time.Minute)
				w.wait()
			})
		})
	}
}

func TestANewShapeReplacesFoundersThatKeepExiting(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("v1", func(ctx context.Context, p *process) bool {
			if p.Spec.Shape.InstanceType == "" {
				takes(7*time.Second)(ctx, p)
				return false
			}
			return w.warmsUp(0)(ctx, p)
		})
		db := w.database(3, "v1")
		w.apply(groups{"db": db})
		time.Sleep(35 * time.Minute)
		erases := func(instanceType string) []provisioning.NodeGroupID {
			db.Machines.Shape.InstanceType = instanceType
			plan, err := w.Plan(t.Context(), "c", clusters.Spec{Groups: groups{"db": db}})
			require.NoError(t, err)
			return plan.Erases
		}
		require.Empty(t, erases(""))
		require.Equal(t, []provisioning.NodeGroupID{"db"}, erases("larger"))
		w.apply(groups{"db": db})
		time.Sleep(10 * time.Minute)
		require.Equal(t, 3, w.up())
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
