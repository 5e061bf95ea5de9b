// This file tests what a manager says and does after its store has been restored.

package fleet

import (
	"context"
	"errors"
	"iter"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/members/memberstest"
	"github.com/swactor/provisioning/phonehome"
)

func withImage(groups clusters.Groups, image string) clusters.Groups {
	for id, g := range groups {
		g.Machines.Shape.Image = image
		groups[id] = g
	}
	return groups
}

// takeOver waits for the first list of a cluster, and resumes the cluster if its store has turned out to be outdated.
func (w world) takeOver(name string) {
	w.T.Helper()
	c, err := w.WaitListed(w.Process, name)
	require.NoError(w.T, err)
	if c.Controller.Status().PauseReason != "" {
		require.NoError(w.T, c.Controller.Resume(w.Process))
	}
}

// strangeLists is a provider whose lists fail or are empty on request.
type strangeLists struct {
	*memberstest.Provider
	fails, isEmpty atomic.Bool
	calls          atomic.Int32
}

func (p *strangeLists) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	p.calls.Add(1)
	return func(yield func(provisioning.Machine, error) bool) {
		if p.fails.Load() {
			yield(provisioning.Machine{}, errors.New("the token is revoked"))
		} else if !p.isEmpty.Load() {
			p.Provider.ListMachines(ctx, run)(yield)
		}
	}
}

func (w world) useStrangeLists() *strangeLists {
	lists := &strangeLists{Provider: w.Machines}
	w.Provider = lists
	return lists
}

func TestSpecsThatAreAppliedBeforeRunKeepPatchedMembers(t *testing.T) {
	for name, size := range map[string]int{"a patch": 3, "a patch and growth": 5} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w world) {
				lists := w.useStrangeLists()
				w.Start()
				w.reach(withImage(database(3), "v1"), "acme")
				backup := w.Disk.Store.(*fakebackend.Store).Snapshot()
				latest := withImage(database(size), "v2")
				w.reach(latest, "acme")
				patched, created := w.billed("acme"), len(w.Started("db"))
				require.NoError(t, w.Stop())
				time.Sleep(10 * time.Minute)

				backend, err := phonehome.New(lists, clusterworld.Home)
				require.NoError(t, err)
				lists.calls.Store(0)
				w.Process = t.Context()
				w.Manager, err = clusters.Open(w.Process, clusters.Config{Backend: backend, Store: backup})
				require.NoError(t, err)
				w.Machines.Connect(w.Handler(backend))
				time.Sleep(time.Minute)
				require.NoError(t, w.Put("acme", latest))
				require.Zero(t, lists.calls.Load(), "the provider is not asked before Run")

				ctx, stop := context.WithCancel(w.Process)
				ended := make(chan error)
				go func() { ended <- w.Run(ctx) }()
				w.Stop = sync.OnceValue(func() error { stop(); return <-ended })
				w.takeOver("acme")
				time.Sleep(20 * time.Minute)
				require.Equal(t, condition.Ready, w.get("acme").Condition.State)
				require.Equal(t, patched, w.billed("acme"))
				w.requireIntact("acme", patched)
				require.Len(t, w.Started("db"), created)
			})
		})
	}
}

// Each cluster has had a machine replaced since the backup, and the limiter needs ten seconds for their first lists.
func TestWaitListedFindsEachClusterThatPauses(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		backend := provisioning.RateLimited(fakebackend.Checker{Drainer: fakebackend.Drainer{Backend: w.Cloud}}, &clusterworld.Limiter{Every: time.Second})
		w.Wrap = func(*phonehome.Backend) provisioning.EffectBackend { return backend }
		names := numbered(10)
		w.Start()
		w.reach(clusters.Groups{"g": {Machines: provisioning.NodeGroupSpec{Count: 1, Boot: provisioning.BootSpec{StartSwactorCommand: "my-agent"}}}}, names...)
		synctest.Wait() // a cluster is ready a moment before that is stored
		backup := w.Backup()
		for _, name := range names {
			c := w.get(name).Controller
			require.NoError(t, c.Retire(w.Process, c.Billed()[0].Key, "routine"))
		}
		time.Sleep(10 * time.Minute)

		w.Restore(backup)
		synctest.Wait()
		presumed := 0
		for _, name := range names {
			c, _ := w.Wait(withoutWait(), name) // the first cluster has had its list, and is paused
			require.NotEqual(t, condition.Available, c.Condition.Reason, name)
			if c.Condition.Reason == condition.Presumed {
				require.Equal(t, condition.Ready, c.Conditions["g"].State)
				require.Equal(t, condition.Presumed, c.Conditions["g"].Reason)
				presumed++
			}
		}
		require.GreaterOrEqual(t, presumed, len(names)-1)
		for _, name := range names {
			w.takeOver(name)
		}
		time.Sleep(30 * time.Minute)
		for name, c := range w.Conditions() {
			require.Equal(t, condition.Available, c.Reason, name)
		}
		require.Equal(t, len(names), w.Cloud.LiveTotal())
	})
}

func withoutWait() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}

func TestAClusterIsPresumedReadyWhileItsFirstListFails(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		lists := w.useStrangeLists()
		w.Start()
		w.reach(web(1), "site")
		lists.fails.Store(true)
		w.Start()
		c, err := w.Await("site")
		require.NoError(t, err)
		require.Equal(t, condition.Presumed, c.Condition.Reason)
		require.Empty(t, c.Condition.Remedies)

		ctx, cancel := context.WithTimeout(w.Process, 2*time.Minute)
		defer cancel()
		_, err = w.WaitListed(ctx, "site")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, "yet to be listed")
		_, err = w.WaitListed(w.Process, "nobody")
		require.ErrorIs(t, err, clusters.ErrNotFound)

		lists.fails.Store(false)
		within(t, 6*time.Minute, "the reason changes unasked", func() bool { return w.get("site").Condition.Reason == condition.Available })
	})
}

// The store is lost while the quorum gets a new image, so some members still have the old one.
func TestAdoptedMembersArePresumedUntilTheyAreDrained(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.Start()
		w.reach(withImage(database(3), "unpatched"), "acme")
		run, latest := w.get("acme").RunID, withImage(database(3), "patched")
		require.NoError(t, w.Put("acme", latest))
		time.Sleep(2 * time.Minute)
		adopted := w.billed("acme")
		require.Len(t, adopted, 3)
		w.Restore(nil)
		require.NoError(t, w.adopt("acme", run, latest))
		require.NoError(t, w.resume("acme"))
		w.Start()
		time.Sleep(15 * time.Minute)

		for left := 3; left > 0; left-- {
			require.Equal(t, left, w.survivors(adopted), "nothing is replaced unasked")
			c, err := w.Await("acme")
			require.NoError(t, err)
			require.Equal(t, condition.Presumed, c.Condition.Reason)
			require.Equal(t, condition.Presumed, c.Conditions["db"].Reason)
			require.Contains(t, c.Condition.Message, string(c.Condition.Node))
			require.Equal(t, "Controller.Retire", c.Condition.Remedies[0].Func)
			for _, m := range members.List(c.Controller, c.Condition.Group) {
				if m.Key.Node == c.Condition.Node {
					require.NoError(t, c.Controller.Retire(w.Process, m.Key, "its image is unknown"))
				}
			}
			time.Sleep(5 * time.Minute)
		}
		require.Zero(t, w.survivors(adopted))
		require.Equal(t, condition.Available, w.get("acme").Condition.Reason)
	})
}

// A customer has created a database ten seconds before the store was lost.
func TestFoundersThatNeverStartedWaitForAPersonWhoStartsAfresh(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		var isFounded atomic.Bool
		w.Exec = func(ctx context.Context, p *memberstest.Process) int {
			switch {
			case p.Args[0] == "db":
				if p.Env["SWACTOR_FOUNDING"] == "1" {
					isFounded.Store(true)
				}
				<-ctx.Done()
			case !isFounded.Load():
				return 1
			}
			return 0
		}
		w.Start()
		require.NoError(t, w.Put("acme", database(3)))
		run := w.get("acme").RunID
		time.Sleep(10 * time.Second)
		w.Restore(nil)
		require.NoError(t, w.adopt("acme", run, database(3)))
		w.takeOver("acme")
		time.Sleep(5 * time.Minute)
		require.Contains(t, members.Concerns(w.get("acme").Controller, "db")[0].Text, "none may found a database")

		c, err := w.Await("acme")
		require.ErrorIs(t, err, clusters.ErrNeedsPerson)
		require.Equal(t, condition.NotFounded, c.Condition.Reason)
		require.Contains(t, c.Condition.Message, "set the count to 0, erase the group, and raise the count")
		require.Equal(t, "members.Erase", c.Condition.Remedies[len(c.Condition.Remedies)-1].Func)
		require.False(t, isFounded.Load())

		require.NoError(t, w.Put("acme", database(0)))
		require.NoError(t, members.Erase(w.Process, c.Controller, "db"))
		_, err = w.Await("acme")
		require.NoError(t, err)
		w.reach(database(3), "acme")
		require.Equal(t, condition.Available, w.get("acme").Condition.Reason)
	})
}

func TestANameIsFreeOnceItsRunIsGone(t *testing.T) {
	reclaim := func(t *testing.T, w world, run provisioning.RunID) {
		require.NoError(t, provisioning.Reclaim(t.Context(), w.Config.Backend, run))
	}
	for name, story := range map[string]struct {
		happen func(*testing.T, world, *strangeLists, provisioning.RunID)
		isFree bool
	}{
		"it is reclaimed": {func(t *testing.T, w world, _ *strangeLists, run provisioning.RunID) { reclaim(t, w, run) }, true},
		"it is reclaimed, but the list fails": {func(t *testing.T, w world, lists *strangeLists, run provisioning.RunID) {
			reclaim(t, w, run)
			lists.fails.Store(true)
		}, false},
		"the list is empty, but the members report": {func(_ *testing.T, _ world, lists *strangeLists, _ provisioning.RunID) { lists.isEmpty.Store(true) }, false},
		"the members are off": {func(_ *testing.T, w world, _ *strangeLists, _ provisioning.RunID) {
			for _, m := range w.Cloud.Machines() {
				w.Machines.PowerOff(m.Key)
			}
			time.Sleep(time.Minute)
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w world) {
				lists := w.useStrangeLists()
				w.Start()
				run, _ := w.found("acme")
				w.Restore(nil)
				time.Sleep(time.Minute)
				story.happen(t, w, lists, run)
				began := time.Now()
				err := w.Put("acme", database(3))
				require.LessOrEqual(t, time.Since(began), 41*time.Second)
				if story.isFree {
					require.NoError(t, err)
					require.Empty(t, w.Forgotten())
				} else {
					require.Equal(t, &clusters.ForgottenError{Cluster: "acme", RunID: run}, err)
				}
			})
		})
	}
}
