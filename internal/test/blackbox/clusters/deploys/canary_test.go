package deploys

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/members"
)

func (w *world) crashesMachine(ctx context.Context, p *process) bool {
	if takes(8*time.Second)(ctx, p) {
		w.Machines.PowerOff(p.Key)
	}
	return false
}

func TestAProgramThatCrashesItsMachineStopsAtTheFirstSlot(t *testing.T) {
	for name, kind := range map[string]members.Group{"servers": clusterworld.Plain, "a quorum": clusterworld.Quorum} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				w.define("v2", w.crashesMachine)
				w.settle(groups{"db": group(4, "v1", kind)})
				w.apply(groups{"db": group(4, "v2", kind)})
				for range 4 {
					require.GreaterOrEqual(t, w.fewestUp(15*time.Minute), 3)
					w.Start()
				}
				w.requireCall("may bring its machines down")
				require.Len(t, w.started("v2"), 2)
				require.Equal(t, 4, w.up(), "the next machine has got the last good program")

				w.define("v2", w.warmsUp(0))
				require.NoError(t, members.Retry(t.Context(), w.controller(), "db"))
				w.wait()
				require.Len(t, w.started("v2"), 6)
			})
		})
	}
}

func TestOneFailedCreateDoesNotMoveTheCanary(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("v2", w.crashesMachine)
		w.settle(groups{"db": servers(2, "v1")})
		w.fault.Store(new(func(c fakebackend.Call) bool { return c.Kind == provisioning.CreateLease && w.refusals.Load() == 0 }))
		w.apply(groups{"db": servers(2, "v2")})
		w.requireCall("may bring its machines down")
		require.NotZero(t, w.refusals.Load())
		require.Zero(t, w.Cloud.Destroyed("db-1"))
	})
}

func TestLostCanariesCountAcrossAShortageThatEmptiesTheGroup(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("v2", w.crashesMachine)
		w.settle(groups{"db": servers(1, "v1")})
		w.isSoldOut.Store(true)
		w.apply(groups{"db": servers(1, "v2")})
		time.Sleep(20 * time.Minute)
		require.NotZero(t, w.refusals.Load())
		w.isSoldOut.Store(false)
		w.requireCall("may bring its machines down")
		require.Len(t, w.started("v2"), 2)
	})
}

func TestACanaryThatCannotBeDestroyedDoesNotHoldADeploy(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.settle(groups{"db": servers(3, "v1")})
		w.fault.Store(new(func(c fakebackend.Call) bool { return c.Kind == provisioning.DestroyLease }))
		w.apply(groups{"db": servers(3, "v2")})
		w.Machines.PowerOff(w.awaitStart("v2", 1, time.Hour).Key)
		w.awaitStart("v2", 3, 30*time.Minute)
		require.NotZero(t, w.refusals.Load())
	})
}

func TestLostMachinesDoNotFailADeployWhoseCanaryLives(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("v2", w.warmsUp(9*time.Minute))
		w.settle(groups{"db": servers(1, "v1")})
		w.apply(groups{"db": servers(1, "v2")})
		time.Sleep(2 * time.Minute)
		w.apply(groups{"db": servers(3, "v2")})
		w.awaitStart("v2", 3, time.Hour)
		time.Sleep(10 * time.Second)
		for _, p := range w.started("v2")[1:] {
			require.True(t, w.controller().Lost(p.Key.Token(), "an accident"))
		}
		w.wait()
		require.Len(t, w.started("v1"), 1)
	})
}

func TestAProgramThatKeepsRebootingItsMachineFails(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("install", func(ctx context.Context, p *process) bool {
			w.crashesMachine(ctx, p)
			w.Machines.PowerOn(p.Key)
			return false
		})
		w.settle(groups{"db": w.database(3, "v1")})
		db := w.database(3, "v2")
		db.Members.Program.Setup = []string{"install"}
		w.apply(groups{"db": db})
		w.requireCall("db-0 keeps rebooting")
		require.Equal(t, 2, w.up())
		w.define("install", hangs)
		time.Sleep(time.Minute)
	})
}

func TestTwoExitsDoNotSpreadAProgramThatWorksNowhere(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		crashed, crash := context.WithCancel(t.Context())
		w.define("v1", func(ctx context.Context, p *process) bool {
			if p.Spec.Index == 1 {
				return until(crashed, w.warmsUp(0))(ctx, p)
			}
			return w.warmsUp(0)(ctx, p)
		})
		w.define("v2", hangs)
		w.settle(groups{"db": w.database(3, "v1")})
		w.apply(groups{"db": w.database(3, "v2")})
		time.Sleep(2 * time.Minute)
		crash()
		time.Sleep(20 * time.Second)
		w.define("v1", w.warmsUp(0))
		time.Sleep(12 * time.Minute)
		require.Greater(t, len(w.started("v1")), 4, "it has exited twice")
		require.Len(t, w.started("v2"), 1)
		require.Equal(t, 2, w.up())
	})
}

func TestAProgramWhoseCheckFlapsFailsDespiteRestartsOfTheService(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("v2", func(ctx context.Context, p *process) bool {
			for takes(40*time.Second)(ctx, p) {
				w.serving.Store(p.Key, true)
				takes(20*time.Second)(ctx, p)
				w.serving.Delete(p.Key)
			}
			return false
		})
		w.settle(groups{"db": servers(2, "v1")})
		w.apply(groups{"db": servers(2, "v2")})
		for range 4 {
			w.Start()
			time.Sleep(5 * time.Minute)
		}
		require.Contains(t, w.concerns(), "for 10m0s in all")
		w.requireCall("does not work")
		require.Len(t, w.started("v2"), 1)
	})
}

func TestTheDeadlineIsShownAndCountsOnlyFailingTime(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("install", takes(15*time.Minute))
		w.define("v2", hangs)
		w.settle(groups{"db": servers(2, "v1")})
		bad := servers(2, "v2")
		bad.Members.Program.Setup = []string{"install"}
		w.apply(groups{"db": bad})
		w.awaitStart("v2", 1, time.Hour)
		time.Sleep(3*time.Minute + 15*time.Second)
		const countdown = "The deploy fails if db-0 goes on failing its health check for 7 min"
		require.Contains(t, w.concerns(), countdown)

		require.NoError(t, w.controller().Pause(t.Context()))
		time.Sleep(20 * time.Minute)
		require.NoError(t, w.controller().Resume(t.Context()))
		time.Sleep(time.Second)
		require.NoError(t, w.Stop())
		time.Sleep(20 * time.Minute)
		w.Start()
		time.Sleep(20 * time.Second)
		require.Contains(t, w.concerns(), countdown)
		time.Sleep(7 * time.Minute)
		require.Contains(t, w.concerns(), "does not work")
	})
}

func TestACommandKeepsItsTimeToStop(t *testing.T) {
	for name, interrupt := range map[string]func(*world){
		"in a restart of the service": func(w *world) { w.Start() },
		"in an undo":                  func(w *world) { w.apply(groups{"db": w.database(1, "v1")}) },
		"in a further deploy":         func(w *world) { w.apply(groups{"db": w.database(1, "v3")}) },
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				var hasFlushed atomic.Bool
				w.define("v1", func(ctx context.Context, p *process) bool {
					w.warmsUp(0)(ctx, p)
					time.Sleep(5 * time.Minute)
					hasFlushed.Store(p.WriteFile("flushed", nil) == nil) // which fails after SIGKILL
					return true
				})
				w.settle(groups{"db": w.database(1, "v1")})
				w.define("v1", w.warmsUp(0))
				w.apply(groups{"db": w.database(1, "v2")})
				time.Sleep(3 * time.Minute)
				interrupt(w)
				time.Sleep(8 * time.Minute)
				require.True(t, hasFlushed.Load())
				require.Len(t, slices.Concat(w.started("v1"), w.started("v2"), w.started("v3")), 2)
			})
		})
	}
}

func TestAFixRollsOutInWholeBatchesWhileAllAreDown(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		hung, hang := context.WithCancel(t.Context())
		w.define("v1", w.hangsAt(hung))
		on := func(command string) groups {
			g := servers(12, command)
			g.Machines.Rollout.MaxUnavailable = 6
			return groups{"db": g}
		}
		w.settle(on("v1"))
		hang()
		time.Sleep(30 * time.Second)
		require.Zero(t, w.up())
		w.apply(on("v2"))
		w.awaitStart("v2", 1, 30*time.Second)
		time.Sleep(30 * time.Second)
		require.Len(t, w.started("v2"), 1, "the canary goes alone")
		w.awaitStart("v2", 12, 2*time.Minute)
	})
}

func TestACorrectedProgramEndsTheHaltThatItHasCaused(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("typo", fails)
		on := func(image, command string) groups {
			g := servers(1, command)
			g.Machines.Shape.Image, g.Machines.Rollout = image, provisioning.Rollout{MaxUnavailable: 1, HaltAfter: 1}
			return groups{"db": g}
		}
		w.settle(on("january", "v1"))
		w.apply(on("february", "typo"))
		w.requireCall("halt")
		w.apply(on("february", "v2"))
		w.wait()
		require.Equal(t, "february", w.started("v2")[0].Spec.Shape.Image)
	})
}
