package hooks

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/core/wait"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/phonehome"
)

func TestANewClusterWaitsForEnsure(t *testing.T) {
	verify.Slow(t)
	each(t, []string{"plain", "quorum", "gang"}, func(w *world, kind string) {
		var secrets atomic.Int64
		w.Config.Secrets = func(context.Context, string, provisioning.NodeGroupID) (map[string]string, error) {
			secrets.Add(1)
			return nil, nil
		}
		s := w.serve()
		s.ensure.answer(errNotNow)
		g := ofKind(kind, 3)
		if kind == "gang" {
			g.Members.Membership = members.Gang
		}
		w.apply(g)
		time.Sleep(5 * time.Minute)
		w.requireWait(condition.Progressing, wait.Ensure, errNotNow.Error())
		w.Start()
		time.Sleep(11 * time.Minute)
		w.requireWait(condition.Stalled, wait.Ensure, errNotNow.Error())
		require.Equal(w.t, condition.HookWaits, w.now().Conditions["w"].Reason)
		require.Zero(w.t, int64(w.Cloud.LiveTotal())+secrets.Load()+s.check.calls.Load())
		require.Less(w.t, s.ensure.calls.Load(), int64(40))

		s.ensure.answer(nil)
		require.Equal(w.t, "key 1", string(w.ready().Spec.Data))
		require.Equal(w.t, 3, w.Cloud.LiveTotal())
		w.DeleteAll()
	})
}

// network notes the Data that each create finds in its context.
type network struct {
	phonehome.Provider
	seen sync.Map
}

func (n *network) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	run, data, ok := clusters.FromContext(ctx)
	n.seen.Store(req.Key, fmt.Sprint(run == req.Key.Run, ok, " ", string(data)))
	return n.Provider.CreateLease(ctx, req)
}

func TestTheProviderAndSecretsGetWhatEnsureHasStored(t *testing.T) {
	play(t, func(w *world) {
		provider := &network{Provider: w.Machines}
		w.Provider = provider
		w.Config.Secrets = func(ctx context.Context, _ string, _ provisioning.NodeGroupID) (map[string]string, error) {
			run, data, _ := clusters.FromContext(ctx)
			assert.NotEmpty(w.t, run)
			assert.Equal(w.t, "key 1", string(data))
			return nil, nil
		}
		w.serve()
		w.reach(group(2))
		w.reach(group(2)) // The client repeats its request.
		w.Start()
		for _, k := range w.reach(group(3)) {
			seen, _ := provider.seen.Load(k)
			require.Equal(w.t, "true true key 1", seen)
		}
		require.Equal(w.t, 1, w.Cloud.Created("w-0"))
		_, _, ok := clusters.FromContext(w.Process)
		require.False(w.t, ok)
	})
}

func TestTheAuthorsOfData(t *testing.T) {
	play(t, func(w *world) {
		type result struct {
			data string
			err  error
		}
		var next atomic.Pointer[result]
		next.Store(&result{"half", provisioning.ErrStillWorking})
		w.Config.Ensure = func(context.Context, string, clusters.Cluster) ([]byte, error) {
			r := next.Swap(nil)
			time.Sleep(5 * time.Second)
			if r == nil {
				return nil, provisioning.ErrStillWorking
			}
			return []byte(r.data), r.err
		}
		dataAfter := func(r result) string {
			next.Store(&r)
			time.Sleep(2 * time.Minute)
			return string(w.now().Spec.Data)
		}
		w.Start()
		w.apply(group(1))
		time.Sleep(time.Minute)
		require.Equal(w.t, "half", string(w.now().Spec.Data), "work in progress is stored")
		require.Equal(w.t, "half", dataAfter(result{"", errNotNow}), "a failure stores nothing")
		require.Equal(w.t, "half", dataAfter(result{strings.Repeat("x", 1<<20), nil}), "it is too large")
		require.Zero(w.t, w.Cloud.LiveTotal())

		next.Store(&result{"stale", nil})
		w.until(2*time.Minute, func() bool { return next.Load() == nil })
		require.NoError(w.t, w.Update(w.Process, name, func(s *clusters.Spec) error { s.Data = []byte("rotated"); return nil }))
		time.Sleep(time.Minute)
		require.Equal(w.t, "rotated", string(w.now().Spec.Data), "a request wins over a call that began before it")

		require.Equal(w.t, "whole", dataAfter(result{"whole", nil}))
		require.Equal(w.t, 1, w.Cloud.LiveTotal())
		require.NoError(w.t, w.Update(w.Process, name, func(s *clusters.Spec) error { s.Data = []byte{}; return nil }))
		require.Empty(w.t, w.now().Spec.Data)
	})
}

func TestEnsureComesToRest(t *testing.T) {
	verify.Slow(t)
	each(t, []string{"it always returns its result", "it always calls Update", "a loop repeats its Apply"}, func(w *world, story string) {
		var calls atomic.Int64
		w.Config.Ensure = func(ctx context.Context, name string, _ clusters.Cluster) ([]byte, error) {
			calls.Add(1)
			time.Sleep(20 * time.Second)
			if story == "it always calls Update" {
				return nil, w.Update(ctx, name, func(s *clusters.Spec) error { s.Data = []byte("net-1"); return nil })
			}
			return []byte("net-1"), nil
		}
		w.Start()
		w.apply(group(1))
		for range 100 {
			if time.Sleep(15 * time.Second); story == "a loop repeats its Apply" {
				w.apply(group(1))
			}
		}
		require.Equal(w.t, 1, w.Cloud.LiveTotal())
		require.InDelta(w.t, 6, calls.Load(), 2, "for the Spec, the machine, and every ten minutes")
	})
}

// A release with a broken Ensure is rolled back, and later deployed again.
func TestEnsureIsRemovedAndComesBack(t *testing.T) {
	verify.Slow(t)
	play(t, func(w *world) {
		w.serve().ensure.answer(errNotNow)
		w.apply(group(3))
		time.Sleep(time.Minute)
		w.dropHooks()
		w.ready()
		old := w.keys()
		s := w.serve()
		s.ensure.answer(errNotNow)
		time.Sleep(10 * time.Minute)
		s.ensure.answer(nil)
		require.Equal(w.t, "key 1", string(w.ready().Spec.Data))
		require.Equal(w.t, old, w.keys())
	})
}

func TestARestartLeavesAClusterReady(t *testing.T) {
	play(t, func(w *world) {
		var states sync.Map
		s := w.serve()
		w.reach(ofKind("quorum", 3))
		w.Config.OnChange = func(_ string, c clusters.Cluster) { states.Store(c.Condition.State, c.Condition.Message) }
		before := s.ensure.calls.Load()
		w.Start()
		time.Sleep(2 * time.Minute)
		require.Greater(w.t, s.ensure.calls.Load(), before)
		for state, message := range states.Range {
			require.Equal(w.t, condition.Ready, state, message)
		}
	})
}

func TestMachinesThatNeedTheirDNSName(t *testing.T) {
	verify.Slow(t)
	play(t, func(w *world) {
		var dns sync.Map
		w.isSick.Store(new(func(k key) bool { _, has := dns.Load(k); return !has }))
		w.Config.Ensure = func(_ context.Context, _ string, c clusters.Cluster) ([]byte, error) {
			for _, m := range members.List(c.Controller, "w") {
				dns.Store(m.Key, m.Host)
			}
			return nil, nil
		}
		w.Start()
		g := ofKind("quorum", 3)
		old := w.reach(g)
		g.Machines.Shape.Image = "v2"
		w.reach(g)
		require.Zero(w.t, w.live(old...))
	})
}

func TestFinalizeComesLast(t *testing.T) {
	play(t, func(w *world) {
		s := w.serve()
		w.reach(group(2))
		s.finalize.does.Store(new(func(context.Context) error {
			assert.Zero(w.t, w.Cloud.LiveTotal())
			return errNotNow
		}))
		w.delete()
		time.Sleep(12 * time.Minute)
		w.requireWait(condition.Stalled, wait.Finalize, errNotNow.Error())
		ensures := s.ensure.calls.Load()
		w.Start()
		time.Sleep(time.Minute)
		s.finalize.answer(nil)
		w.until(time.Minute+time.Second, w.isGone)
		require.Equal(w.t, ensures, s.ensure.calls.Load())
	})
}

func TestFinalizeIsRepeatedIfAnEnsureMayHaveBeenCutOff(t *testing.T) {
	verify.Slow(t)
	each(t, []string{"no doubt", "an error", "a restart", "restarts during the deletion", "a call that ignores its context"}, func(w *world, story string) {
		s := w.serve()
		w.reach(group(1))
		var ensures atomic.Bool
		switch story {
		case "an error":
			s.ensure.answer(context.DeadlineExceeded)
		case "a restart", "restarts during the deletion":
			w.Start()
		case "a call that ignores its context":
			s.ensure.does.Store(new(func(context.Context) error {
				ensures.Store(true)
				defer ensures.Store(false)
				time.Sleep(3 * time.Minute)
				return nil
			}))
		}
		s.finalize.does.Store(new(func(context.Context) error {
			assert.False(w.t, ensures.Load(), "the hooks overlap")
			return nil
		}))
		w.apply(group(0))
		time.Sleep(30 * time.Second)
		w.delete()
		if story == "no doubt" {
			w.until(time.Minute, w.isGone)
			require.EqualValues(w.t, 1, s.finalize.calls.Load())
			return
		}
		time.Sleep(5 * time.Minute)
		w.requireWait(condition.Progressing, wait.LateEnsure, "")
		for range 10 {
			if time.Sleep(time.Minute); story == "restarts during the deletion" {
				w.Start()
			}
		}
		require.True(w.t, w.isGone())
		require.Greater(w.t, s.finalize.calls.Load(), int64(1))
	})
}

func TestFinalizeGetsWhatTheLastEnsureHasMade(t *testing.T) {
	each(t, []string{"Delete", "Forget"}, func(w *world, how string) {
		var removed atomic.Pointer[string]
		w.Config.Ensure = func(_ context.Context, _ string, c clusters.Cluster) ([]byte, error) {
			time.Sleep(40 * time.Second)
			return []byte(c.RunID), nil
		}
		w.Config.Finalize = func(_ context.Context, _ string, c clusters.Cluster) error {
			removed.Store(new(string(c.Spec.Data)))
			return nil
		}
		w.Start()
		w.apply(group(1))
		time.Sleep(10 * time.Second)
		run := w.now().RunID
		w.delete()
		if how == "Forget" {
			_, err := w.Forget(w.Process, name)
			require.NoError(w.t, err)
			require.Nil(w.t, removed.Load())
		} else {
			w.until(time.Minute, w.isGone)
			require.EqualValues(w.t, run, *removed.Load())
		}
		w.reach(group(1))
		require.EqualValues(w.t, w.now().RunID, w.now().Spec.Data, "the name has a new run")
	})
}

func TestWaitFinalizesAfterRunHasEnded(t *testing.T) {
	play(t, func(w *world) {
		s := w.serve()
		w.reach(group(1))
		require.NoError(w.t, w.Stop())
		require.NoError(w.t, w.Delete(w.t.Context(), name))
		_, err := w.Wait(w.t.Context(), name)
		require.ErrorIs(w.t, err, clusters.ErrNotFound)
		require.Equal(w.t, []int64{1, 1}, []int64{s.drain.calls.Load(), s.finalize.calls.Load()})
	})
}

func TestHooksMayCallTheManager(t *testing.T) {
	verify.Slow(t)
	play(t, func(w *world) {
		var deletes atomic.Bool
		w.Config.Ensure = func(ctx context.Context, name string, _ clusters.Cluster) ([]byte, error) {
			if deletes.Load() {
				return nil, w.Delete(ctx, name)
			}
			return nil, nil
		}
		w.Config.Drain = func(ctx context.Context, name string, c clusters.Cluster, m members.Member) error {
			if c.Deleting {
				return nil
			}
			return w.Update(ctx, name, func(s *clusters.Spec) error { s.Data = []byte(m.Host); return nil })
		}
		w.Config.Finalize = func(ctx context.Context, name string, _ clusters.Cluster) error { return w.Delete(ctx, name) }
		w.Start()
		g := group(2)
		w.reach(g)
		g.Machines.Shape.Image = "v2"
		w.reach(g)
		require.NotEmpty(w.t, w.now().Spec.Data)
		deletes.Store(true)
		w.until(15*time.Minute, w.isGone)
	})
}

func TestABrokenHookHoldsUpNoRepair(t *testing.T) {
	verify.Slow(t)
	each(t, []string{"fails", "panics", "hangs"}, func(w *world, how string) {
		s := w.serve()
		g := group(2)
		g.RetryPolicy.DrainTimeout = 10 * time.Minute
		old := w.reach(g)
		mended := make(chan struct{})
		broken := func(context.Context) error {
			switch how {
			case "panics":
				panic(errNotNow)
			case "hangs":
				<-mended
			}
			return errNotNow
		}
		all := []*hook{&s.ensure, &s.finalize, &s.drain, &s.check}
		for _, h := range all {
			h.does.Store(&broken)
		}
		ensures := s.ensure.calls.Load()
		w.now().Controller.Lost(old[0].Token(), "a test")
		w.retire(old[1])
		time.Sleep(20 * time.Minute)
		require.Zero(w.t, w.live(old...))
		require.GreaterOrEqual(w.t, len(w.keys()), 2)
		w.requireWait(condition.Stalled, wait.Ensure, "The hook Check fails")
		if how == "hangs" {
			require.Equal(w.t, ensures+1, s.ensure.calls.Load())
		}

		w.delete()
		w.until(15*time.Minute, func() bool { return w.Cloud.LiveTotal() == 0 })
		for _, h := range all {
			h.answer(nil)
		}
		close(mended)
		w.until(13*time.Minute, w.isGone)
	})
}

func TestHooksWithoutPrograms(t *testing.T) {
	verify.Slow(t)
	for _, kind := range []string{"plain", "lister"} {
		t.Run(kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cloud := fakebackend.New(fakebackend.Config{})
				s := new(service)
				config := s.config(clusters.Config{Backend: cloud, Store: new(fakebackend.Store), Logger: slog.New(slog.DiscardHandler)})
				if kind == "lister" {
					config.Backend = fakebackend.Lister{Backend: cloud}
				}
				m, err := clusters.Open(t.Context(), config)
				require.NoError(t, err)
				var running sync.WaitGroup
				t.Cleanup(running.Wait)
				running.Go(func() { cloud.Run(t.Context()) })
				running.Go(func() { assert.NoError(t, m.Run(t.Context())) })
				machinesAfter := func(count int, d time.Duration) int {
					require.NoError(t, m.Apply(t.Context(), name, clusters.Spec{Groups: clusters.Groups{"w": {Machines: provisioning.NodeGroupSpec{Count: count}}}}))
					time.Sleep(d)
					return cloud.LiveTotal()
				}

				require.Equal(t, 2, machinesAfter(2, 3*time.Minute))
				s.drain.answer(errHeld)
				require.Equal(t, 2, machinesAfter(1, 2*time.Hour))
				s.drain.answer(nil)
				require.Equal(t, 1, machinesAfter(1, time.Minute))
				require.NoError(t, m.Delete(t.Context(), name))
				time.Sleep(3 * time.Minute)
				require.Positive(t, s.finalize.calls.Load())
				require.Empty(t, m.Names())
			})
		})
	}
}

func TestEachReasonOfAHookHasAStory(t *testing.T) {
	table, err := os.ReadFile("../../../../core/wait/hooks.go")
	require.NoError(t, err)
	var stories []byte
	for _, file := range []string{"drain_test.go", "ensure_test.go", "stores_test.go"} {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		stories = append(stories, text...)
	}
	rows := regexp.MustCompile(`(\w+) = row\(`).FindAllSubmatch(table, -1)
	require.NotEmpty(t, rows)
	for _, row := range rows {
		assert.True(t, regexp.MustCompile(`wait\.`+string(row[1])+`\b`).Match(stories), "%s", row[1])
	}
}
