package hooks

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/core/wait"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
)

const moving = "its shards are still moving"

var (
	errMoving  = errors.New(moving)
	errWorking = fmt.Errorf("%w: %s", provisioning.ErrStillWorking, moving)
	errHeld    = fmt.Errorf("%w: %s", provisioning.ErrDrainHeld, moving)
)

const never = 1000 * time.Hour

// A mover is a Drain that needs some time for the data of each machine.
type mover struct {
	mu     sync.Mutex
	began  map[key]time.Time
	moved  map[key]bool
	takes  time.Duration
	answer error
}

// move gives the service a mover, and starts it.
func (w *world) move(takes time.Duration, answer error) *mover {
	m := &mover{began: make(map[key]time.Time), moved: make(map[key]bool), takes: takes, answer: answer}
	w.Config.Drain = func(_ context.Context, _ string, _ clusters.Cluster, member members.Member) error {
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.began[member.Key].IsZero() {
			m.began[member.Key] = time.Now()
		}
		if time.Since(m.began[member.Key]) < m.takes {
			return m.answer
		}
		m.moved[member.Key] = true
		return nil
	}
	w.Start()
	return m
}

func (m *mover) set(takes time.Duration, answer error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.takes, m.answer = takes, answer
}

// asked returns those of some machines for which Drain has been called.
func (m *mover) asked(keys ...key) []key {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(keys), func(k key) bool { return m.began[k].IsZero() })
}

// requireNoLoss requires that no machine was stopped or destroyed before its data had moved.
func (m *mover) requireNoLoss(w *world, keys []key) {
	w.t.Helper()
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, k := range keys {
		require.True(w.t, m.moved[k] || w.live(k) == 1 && !w.gotSignal(k), k.Node)
	}
}

func TestAQuorumKeepsADiskThatDrainHolds(t *testing.T) {
	verify.Slow(t)
	each(t, []string{"quorum", "switchover"}, func(w *world, kind string) {
		m := w.move(90*time.Minute, errMoving)
		g := ofKind(kind, 3)
		g.RetryPolicy.DrainTimeout = 10 * time.Minute
		old := w.reach(g)
		g.Machines.Shape.Image = "v2"
		w.apply(g)
		time.Sleep(80 * time.Minute)
		require.Len(w.t, m.asked(old...), 1)
		w.requireWait(condition.Stalled, wait.DrainHook, moving)
		w.until(30*time.Minute, func() bool { return len(m.asked(old...)) == 2 })
		require.Equal(w.t, 2, w.live(old...))
		m.requireNoLoss(w, old)
	})
}

// Each row says how long a hook that never agrees keeps a machine of a plain group.
func TestTheLimitOfADrain(t *testing.T) {
	verify.Slow(t)
	for _, c := range []struct {
		story  string
		answer error
		policy provisioning.RetryPolicy
		limit  time.Duration
		reason *wait.Reason
	}{
		{"an error has the DrainTimeout", errMoving, provisioning.RetryPolicy{}, time.Hour, wait.DrainHook},
		{"a job has the MaxDrainTimeout", errWorking, provisioning.RetryPolicy{MaxDrainTimeout: 2 * time.Hour}, 2 * time.Hour, wait.DrainJob},
		{"a DrainTimeout that is set also limits a job", errWorking, provisioning.RetryPolicy{DrainTimeout: 30 * time.Minute}, 30 * time.Minute, wait.DrainJob},
	} {
		t.Run(c.story, func(t *testing.T) {
			play(t, func(w *world) {
				w.move(never, c.answer)
				g := group(2)
				g.RetryPolicy = c.policy
				old := w.reach(g)
				w.retire(old[1])
				time.Sleep(c.limit - time.Minute)
				require.False(w.t, w.gotSignal(old[1]))
				require.Equal(w.t, condition.Draining, w.requireWait(condition.Progressing, c.reason, moving).Reason)
				w.until(2*time.Minute, func() bool { return w.gotSignal(old[1]) })
			})
		})
	}
}

func TestAJobGetsADayAndStallsNothing(t *testing.T) {
	verify.Slow(t)
	each(t, []string{"plain", "quorum"}, func(w *world, kind string) {
		m := w.move(never, errWorking)
		old := w.reach(ofKind(kind, 3))
		w.retire(old[1])
		dayEnds := time.Now().Add(24 * time.Hour).Format("2006-01-02")
		time.Sleep(70 * time.Minute)
		if c := w.requireWait(condition.Progressing, wait.DrainJob, moving); kind == "plain" {
			require.Contains(w.t, c.Message, "until "+dayEnds)
		}

		// One timeout must not end what has been going on for longer than the DrainTimeout.
		m.set(never, context.DeadlineExceeded)
		time.Sleep(5 * time.Minute)
		m.requireNoLoss(w, old)
	})
}

func TestAHoldLastsUntilAPersonEndsIt(t *testing.T) {
	verify.Slow(t)
	each(t, []string{"the hook agrees", "the machine is given up", "the cluster is deleted"}, func(w *world, how string) {
		m := w.move(never, errHeld)
		g := group(2)
		g.RetryPolicy.DrainTimeout = 10 * time.Minute
		old := w.reach(g)
		g.Machines.Count = 1
		w.apply(g)
		time.Sleep(15 * time.Minute)
		m.set(never, errMoving)
		w.Start()
		time.Sleep(15 * time.Minute)
		w.requireWait(condition.Stalled, wait.DrainHook, moving)

		withHook := w.Config
		w.dropHooks()
		time.Sleep(15 * time.Minute)
		w.requireWait(condition.Stalled, wait.DrainHook, "no longer has the hook")
		w.Config = withHook
		w.Start()
		m.requireNoLoss(w, old)

		switch how {
		case "the hook agrees":
			m.set(0, nil)
		case "the machine is given up":
			w.now().Controller.Lost(old[1].Token(), "a test")
		default:
			w.delete()
		}
		w.until(3*time.Minute, func() bool { return w.live(old[1]) == 0 })
	})
}

// Without a hook, such a machine gets two minutes to stop.
func TestAnUnhealthyMemberGetsTimeToMoveItsData(t *testing.T) {
	verify.Slow(t)
	for _, trouble := range []string{"accused", "sick before", "sick during"} {
		t.Run(trouble, func(t *testing.T) {
			each(t, []string{"quorum", "needed"}, func(w *world, kind string) {
				s := w.serve()
				m := w.move(20*time.Minute, errMoving)
				w.Reach(name, clusters.Groups{"w": ofKind(kind, 3), "ui": group(1, "w")}, 4)
				old := w.keys()
				switch trouble {
				case "accused":
					s.accuse(old[1])
				case "sick before":
					w.makeSick(old[1])
					time.Sleep(time.Minute)
					w.retire(old[1])
				default:
					w.retire(old[1])
					time.Sleep(5 * time.Minute)
					w.makeSick(old[1])
				}
				w.until(50*time.Minute, func() bool { return w.live(old...) == 2 })
				m.requireNoLoss(w, old)
				require.True(w.t, w.gotSignal(old[1]))
			})
		})
	}
}

func TestAMemberThatIsOffKeepsTheDiskThatDrainHolds(t *testing.T) {
	verify.Slow(t)
	play(t, func(w *world) {
		w.move(never, errMoving)
		old := w.reach(ofKind("quorum", 3))
		w.Machines.PowerOff(old[1])
		time.Sleep(90 * time.Minute)
		require.Equal(w.t, 3, w.live(old...))
		c := w.now().Condition
		require.Contains(w.t, c.Message, moving)
		require.Equal(w.t, "SwitchOn", c.Remedies[0].Action)
		w.now().Controller.Lost(old[1].Token(), "a person gives it up")
		w.ready()
	})
}

// A database may give shards to a member before its check passes.
func TestAMachineThatHasNeverBeenHealthyIsDrained(t *testing.T) {
	verify.Slow(t)
	each(t, []string{"plain", "quorum"}, func(w *world, kind string) {
		m := w.move(20*time.Minute, errWorking)
		old := w.reach(ofKind(kind, 3))
		w.isSick.Store(new(func(k key) bool { return !slices.Contains(old, k) }))
		w.apply(ofKind(kind, 4))
		w.until(time.Minute, func() bool { return len(w.keys()) == 4 })
		newcomer := w.keys()[3]
		w.until(time.Hour, func() bool { return w.live(newcomer) == 0 })
		m.requireNoLoss(w, []key{newcomer})
	})
}

func TestAMachineThatHasNeverReportedIsNotDrained(t *testing.T) {
	verify.Slow(t)
	each(t, []string{"plain", "quorum"}, func(w *world, kind string) {
		m := w.move(never, errHeld)
		old := w.reach(ofKind(kind, 3))
		w.Cut(func(k key) bool { return !slices.Contains(old, k) })
		w.apply(ofKind(kind, 4))
		w.until(time.Minute, func() bool { return len(w.keys()) == 4 })
		newcomer := w.keys()[3]
		w.until(35*time.Minute, func() bool { return w.live(newcomer) == 0 })
		require.Empty(w.t, m.asked(newcomer))
	})
}

// The new program may be what lets the shards move.
func TestAQuorumDeploysWhileDrainHoldsAMember(t *testing.T) {
	verify.Slow(t)
	each(t, []string{"quorum", "switchover"}, func(w *world, kind string) {
		m := w.move(never, errHeld)
		old := w.reach(ofKind(kind, 4))
		g := ofKind(kind, 3)
		w.apply(g)
		w.until(5*time.Minute, func() bool { return len(m.asked(old...)) == 1 })
		g.Members.Program.Env = map[string]string{"WATERMARK": "95"}
		w.apply(g)
		w.until(20*time.Minute, func() bool {
			down := slices.DeleteFunc(members.List(w.now().Controller, "w"), func(m members.Member) bool { return m.State == members.Up })
			require.LessOrEqual(w.t, len(down), 1)
			return w.gotSignal(old[0]) && w.gotSignal(old[1]) && w.gotSignal(old[2])
		})
		require.Equal(w.t, 4, w.live(old...))
		m.set(0, nil)
		w.ready()
	})
}

func TestAnAccusedMachineStaysSuspectedDuringItsDrain(t *testing.T) {
	verify.Slow(t)
	each(t, []string{"plain", "quorum"}, func(w *world, kind string) {
		s := w.serve()
		m := w.move(never, errWorking)
		old := w.reach(ofKind(kind, 3))
		s.accuse(old[1])
		w.until(30*time.Minute, func() bool { return len(m.asked(old...)) == 1 })
		time.Sleep(time.Minute)
		require.Equal(w.t, members.Suspected, members.List(w.now().Controller, "w")[1].State)
	})
}

func TestDrainIsAskedWhileListsFail(t *testing.T) {
	play(t, func(w *world) {
		w.serve()
		m := w.move(0, nil)
		old := w.reach(group(2))
		w.Cloud.FailLists(errors.New("no permission to list"))
		w.Start()
		w.apply(group(1))
		w.until(10*time.Minute, func() bool { return w.live(old...) == 1 })
		m.requireNoLoss(w, old)
	})
}

// Drain has made the node ineligible, and nothing would undo that.
func TestAMachineThatDrainHasTouchedDoesNotReturn(t *testing.T) {
	verify.Slow(t)
	for _, why := range []string{"count", "image", "silence"} {
		t.Run(why, func(t *testing.T) {
			each(t, []string{"plain", "quorum"}, func(w *world, kind string) {
				m := w.move(15*time.Minute, errMoving)
				g := ofKind(kind, 4)
				old, next := w.reach(g), g
				switch why {
				case "count":
					next.Machines.Count = 3
				case "image":
					next.Machines.Shape.Image = "v2"
				default:
					w.Machines.SetSilent(old[1], true)
				}
				w.apply(next)
				w.until(40*time.Minute, func() bool { return len(m.asked(old...)) > 0 })
				touched := m.asked(old...)[0]
				w.Machines.SetSilent(old[1], false)
				w.Start()
				w.apply(g)
				w.until(25*time.Minute, func() bool { return w.live(touched) == 0 })
			})
		})
	}
}

func TestTheTimeOfADrain(t *testing.T) {
	verify.Slow(t)
	each(t, []string{"a higher limit counts", "a downtime does not", "a pause does not", "restarts do not renew it"}, func(w *world, story string) {
		s := w.serve()
		s.drain.answer(errMoving)
		g := group(2)
		g.RetryPolicy.DrainTimeout = 10 * time.Minute
		old := w.reach(g)
		g.Machines.Count = 1
		w.apply(g)
		time.Sleep(3 * time.Minute)
		switch story {
		case "a higher limit counts":
			g.RetryPolicy.DrainTimeout = 30 * time.Minute
			w.apply(g)
			time.Sleep(20 * time.Minute)
		case "a downtime does not":
			require.NoError(w.t, w.Stop())
			time.Sleep(20 * time.Minute)
			w.Start()
		case "a pause does not":
			require.NoError(w.t, w.now().Controller.PauseAll(w.Process))
			time.Sleep(25 * time.Minute)
			require.NoError(w.t, w.now().Controller.Resume(w.Process))
		}
		for range 3 {
			if time.Sleep(2 * time.Minute); story == "restarts do not renew it" {
				w.Start()
			}
		}
		require.False(w.t, w.gotSignal(old[1]))
		w.until(3*time.Minute, func() bool { return w.gotSignal(old[1]) })
	})
}

func TestOnlyDrainIsAskedInAPause(t *testing.T) {
	play(t, func(w *world) {
		s := w.serve()
		g := group(2)
		g.Machines.Rollout.MaxUnavailable = provisioning.Percent(100)
		old := w.reach(g)
		require.NoError(w.t, w.now().Controller.PauseAll(w.Process))
		before := s.calls()
		w.retire(old[1])
		time.Sleep(25 * time.Minute)
		require.Zero(w.t, w.live(old[1]))
		require.Positive(w.t, s.drain.calls.Load())
		require.Equal(w.t, before, s.calls()-s.drain.calls.Load())
	})
}

func TestDrainIsNotAskedAfterSIGTERM(t *testing.T) {
	verify.Slow(t)
	each(t, []string{"plain", "quorum"}, func(w *world, kind string) {
		s := w.serve()
		g := ofKind(kind, 4)
		g.Machines.Shape.Image = "slow"
		old := w.reach(g)
		w.retire(old[3])
		w.until(5*time.Minute, func() bool { return w.gotSignal(old[3]) })
		s.drain.answer(errors.New("the broker does not answer"))
		calls := s.drain.calls.Load()
		w.Start()
		time.Sleep(4 * time.Minute)
		require.Equal(w.t, calls, s.drain.calls.Load())
		w.until(5*time.Minute, func() bool { return w.live(old[3]) == 0 })
		time.Sleep(10 * time.Minute)
		for _, m := range w.Cloud.Machines() { // The commands would outlast the test.
			w.Machines.PowerOff(m.Key)
		}
		time.Sleep(5 * time.Minute)
	})
}

func TestADeletionEndsAlthoughDrainNeverAgrees(t *testing.T) {
	verify.Slow(t)
	play(t, func(w *world) {
		w.move(never, errHeld)
		g := ofKind("quorum", 3)
		g.RetryPolicy.DrainTimeout = 10 * time.Minute
		w.reach(g)
		w.delete()
		time.Sleep(5 * time.Minute)
		w.requireWait(condition.Progressing, wait.DrainHook, moving)
		w.until(7*time.Minute, func() bool { return w.Cloud.LiveTotal() == 0 })
	})
}

func TestDrainsStayWithinTheBudget(t *testing.T) {
	verify.Slow(t)
	play(t, func(w *world) {
		m := w.move(20*time.Minute, errWorking)
		old := w.reach(group(3))
		w.Cloud.SetQuota(3)
		for _, k := range old {
			w.retire(k)
		}
		time.Sleep(15 * time.Minute)
		require.Less(w.t, len(m.asked(old...)), 3)
	})
}

// The first member gives its turn back when another falls sick. It has to get it again before a healthy one does.
func TestAnInterruptedDrainGoesOnFirst(t *testing.T) {
	verify.Slow(t)
	play(t, func(w *world) {
		m := w.move(30*time.Minute, errWorking)
		old := w.reach(ofKind("quorum", 5))
		w.retire(old[4])
		w.until(5*time.Minute, func() bool { return len(m.asked(old...)) == 1 })
		w.retire(old[0])
		w.makeSick(old[2])
		time.Sleep(2 * time.Minute)
		w.isSick.Store(nil)
		w.until(time.Hour, func() bool { return len(m.asked(old...)) > 1 })
		require.Zero(w.t, w.live(old[4]))
	})
}

func TestAMachineWaitsForAnEnsureThatHasSeenItLeave(t *testing.T) {
	verify.Slow(t)
	each(t, []string{"plain", "quorum", "switchover"}, func(w *world, kind string) {
		var fails atomic.Bool
		var floating atomic.Pointer[key]
		w.Config.Ensure = func(_ context.Context, _ string, c clusters.Cluster) ([]byte, error) {
			all := members.List(c.Controller, "w")
			time.Sleep(20 * time.Second)
			if fails.Load() {
				return nil, errNotNow
			}
			if i := slices.IndexFunc(all, func(m members.Member) bool { return m.State == members.Up }); i >= 0 {
				floating.Store(&all[i].Key)
			}
			return nil, nil
		}
		w.Start()
		g := ofKind(kind, 3)
		w.reach(g)
		g.Machines.Shape.Image = "v2"
		w.apply(g)
		w.until(time.Hour, func() bool {
			require.False(w.t, w.gotSignal(*floating.Load()), "the floating address points to a machine that has stopped")
			return w.now().Condition.State == condition.Ready
		})

		fails.Store(true)
		leaver := *floating.Load()
		w.retire(leaver)
		w.until(10*time.Minute, func() bool {
			return slices.ContainsFunc(members.List(w.now().Controller, "w"), func(m members.Member) bool { return m.State == members.Leaving })
		})
		time.Sleep(4 * time.Minute)
		require.False(w.t, w.gotSignal(leaver))
		require.Contains(w.t, w.now().Conditions["w"].Message, wait.Deregistration.For+": "+errNotNow.Error())
		w.until(10*time.Minute, func() bool { return w.gotSignal(leaver) })
		time.Sleep(time.Minute)
		require.NoError(w.t, w.Stop())
		time.Sleep(time.Minute)
	})
}

func TestAHookThatAgreesAtOnceCostsNoMachine(t *testing.T) {
	play(t, func(w *world) {
		w.serve()
		old := w.reach(group(3))
		w.retire(old[1])
		w.until(time.Minute, func() bool { return w.gotSignal(old[1]) })
		w.ready()
		require.Zero(w.t, w.Cloud.Created("w-3"), "a stand-in")
	})
}

func TestHooksCostNoTurnsAtTheLimiter(t *testing.T) {
	verify.Slow(t)
	var turns []int
	each(t, []string{"without", "with"}, func(w *world, variant string) {
		limiter := w.Limit(time.Millisecond)
		if w.Start(); variant == "with" {
			w.serve()
		}
		w.Reach(name, clusters.Groups{"w": ofKind("quorum", 3), "ui": group(7, "w")}, 10)
		time.Sleep(20 * time.Minute)
		before := limiter.Turns()
		time.Sleep(15 * time.Minute)
		turns = append(turns, limiter.Turns()-before)
	})
	require.InDelta(t, turns[0], turns[1], 1)
}
