package members

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
)

// startFounders returns once all founders run, and none has passed a check.
func (w *world) startFounders(catchUp time.Duration) []*program {
	w.catchUp = catchUp
	w.start()
	w.until(5*minute, func() bool { return w.starts() == 3 })
	require.Zero(w.t, w.working())
	return w.live()
}

// countCancels counts the cancels that reach the backend from now on.
func (w *world) countCancels() *int {
	var cancels int
	w.set(func() {
		w.outcome = func(c fakebackend.Call) fakebackend.Outcome {
			if c.Kind == provisioning.CancelBootstrap {
				w.set(func() { cancels++ })
			}
			return c.Outcome
		}
	})
	return &cancels
}

func (w *world) hasNoneOf(old []*program) bool {
	return !slices.ContainsFunc(w.live(), func(p *program) bool { return slices.Contains(old, p) })
}

func TestFoundersThatAreNotReadyYetLeaveInTurn(t *testing.T) {
	for name, change := range map[string]func(*world){
		"a new image": func(w *world) { w.setImage("q", "v2") },
		"a drain":     func(w *world) { w.retireAll("q") },
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(w *world) {
				old, cancels := w.startFounders(minute), w.countCancels()
				change(w)
				w.until(2*minute, func() bool { return w.working() == 3 }, func() {
					assert.NotContains(w.t, w.states("q"), Leaving, "a change command would remove that member")
				})
				assert.Zero(w.t, *cancels)
				least, watch := w.watchLeast()
				w.until(30*minute, func() bool { return w.hasReplaced(6, 3)() && w.hasNoneOf(old) }, watch)
				assert.Equal(w.t, 2, *least)
				assert.Zero(w.t, w.founders())
			}, quorumOf(3))
		})
	}
}

func TestFoundersThatNeverBecomeHealthyOutlastANewImage(t *testing.T) {
	for name, oneIsSilent := range map[string]bool{"all report": false, "one is silent": true} {
		t.Run(name, func(t *testing.T) {
			play(t, func(w *world) {
				old := w.startFounders(24 * hour)
				if oneIsSilent {
					w.cutOff("q-0")
				}
				w.setImage("q", "v2")
				w.pass(hour)
				require.Equal(w.t, old, w.live())
				require.Contains(w.t, Concerns(w.c, "q")[0].Text, "erase the group")

				w.setCount("q", 0)
				require.NoError(w.t, Erase(w.t.Context(), w.c, "q"))
				w.until(15*minute, func() bool { return len(w.c.Billed()) == 0 })
				w.catchUp = 0
				w.setCount("q", 3)
				w.until(10*minute, w.hasReplaced(6, 3))
				assert.Equal(w.t, 3, w.founders())
			}, quorumOf(3))
		})
	}
}

func TestAnUpdateThatWouldEraseRunningFoundersIsRefused(t *testing.T) {
	play(t, func(w *world) {
		old := w.startFounders(24 * hour)
		w.pass(5 * minute)
		err := w.c.Update(w.t.Context(), func(s *provisioning.ClusterShape) { s.Group("q").Shape.Image = "v2" })
		require.ErrorIs(w.t, err, provisioning.ErrGuard)
		require.ErrorContains(w.t, err, "erase the group")
		w.pass(10 * minute)
		require.Equal(w.t, old, w.live())
	}, quorumOf(3))
}

func TestSilentFoundersKeepTheirDisksWhenTheirBootsTimeOut(t *testing.T) {
	verify.Slow(t)
	play(t, func(w *world) {
		old := w.startFounders(minute)
		w.stop()
		for _, p := range old {
			p.unknown, p.bootedAt = true, time.Now().Add(2*hour)
		}
		w.start()
		w.pass(90 * minute)
		n, _ := w.c.Driver().Node("q-0")
		require.EqualValues(w.t, "failed", n.Record.Leaving.Reason)
		require.Equal(w.t, old, w.live())
		assert.NotEmpty(w.t, w.told)

		w.until(2*hour, func() bool { return w.hasReplaced(6, 3)() && w.hasNoneOf(old) })
		assert.Zero(w.t, w.founders())
	}, quorumOf(3))
}

func TestFoundersWaitForTheStore(t *testing.T) {
	play(t, func(w *world) {
		w.start()
		w.until(minute, func() bool { return w.rented == 3 })
		w.pass(30 * second)
		w.store.Fail(assert.AnError)
		w.pass(5 * minute)
		assert.Zero(w.t, w.starts())
		w.store.Fail(nil)
		w.until(5*minute, w.hasReplaced(3, 3))
		assert.Equal(w.t, 3, w.founders())
	}, quorumOf(3))
}

func TestAQuorumThatLosesItsMachinesWhileTheShapeLacksItFoundsNoMore(t *testing.T) {
	play(t, func(w *world) {
		w.settle()
		was := w.shape.Groups
		w.shape.Groups = []provisioning.NodeGroupSpec{}
		w.restart()
		old := w.live()
		w.switchOff(old...)
		for _, p := range old {
			w.Remove(p.key.Node)
		}
		w.until(40*minute, func() bool { return len(w.c.Billed()) == 0 })
		w.pass(minute)

		w.shape.Groups = was
		w.restart()
		w.until(20*minute, w.hasReplaced(6, 3))
		assert.Zero(w.t, w.founders())
	}, quorumOf(3))
}

func TestFoundersThatAreReadyOnlyByWaitingCanBeReplaced(t *testing.T) {
	play(t, func(w *world) {
		w.catchUp = 100 * hour
		w.answerCalls(provisioning.CreateLease, "q-2", fakebackend.OutOfCapacity())
		w.start()
		w.pass(15 * minute)
		w.set(func() { w.outcome = nil })
		w.until(20*minute, func() bool { return w.starts() == 3 })
		old := w.live()
		require.True(w.t, w.in("q-0").Ready)

		w.retireAll("q")
		w.pass(20 * minute)
		require.Equal(w.t, old, w.live(), "their commands run, so they may have data")

		crash := func() {
			w.set(func() {
				for _, p := range old {
					p.crashes = true
				}
			})
		}
		w.pass(10*minute, crash)
		w.until(10*minute, func() bool { return w.hasNoneOf(old) })
	}, quorumOf(3))
}

// startOnlyFounder returns once a single database runs its first start, which takes 100 seconds.
func (w *world) startOnlyFounder() *program {
	w.catchUp = 100 * second
	w.start()
	w.until(5*minute, func() bool { return w.starts() == 1 })
	w.pass(10 * second)
	require.Zero(w.t, w.working())
	return w.in("q-0")
}

func TestASingleDatabaseOutlastsAnAccidentInItsFirstStart(t *testing.T) {
	verify.Slow(t)
	slip := func(apply func(*world)) func(*world, *program) {
		return func(w *world, _ *program) {
			was := w.shape.Groups
			w.shape.Groups = []provisioning.NodeGroupSpec{}
			apply(w)
			w.pass(20 * minute)
			require.Equal(w.t, 1, w.working())
			w.shape.Groups = was
			apply(w)
		}
	}
	for name, accident := range map[string]func(*world, *program){
		"a slip in a reload": slip(func(w *world) {
			require.NoError(w.t, w.c.Update(w.t.Context(), func(s *provisioning.ClusterShape) { s.Groups = w.shape.Groups }))
		}),
		"a slip in a restart": slip((*world).restart),
		"a power cut": func(w *world, p *program) {
			switchOn := w.switchOff(p)
			w.c.Deliver(provisioning.Observation{Kind: provisioning.NodeLost, Node: p.key.Node, Attempt: p.key.Attempt})
			w.pass(10 * minute)
			require.Zero(w.t, w.working())
			switchOn()
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(w *world) {
				accident(w, w.startOnlyFounder())
				w.until(10*minute, w.isAsItWas(1))
				w.pass(hour)
				assert.True(w.t, w.isAsItWas(1)())
				assert.Empty(w.t, Concerns(w.c, "q"))
			}, quorumOf(1))
		})
	}
}
