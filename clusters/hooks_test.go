package clusters_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	_ "github.com/swactor/provisioning/internal/test/seed"
	"github.com/swactor/provisioning/members/memberstest"
	"github.com/swactor/provisioning/phonehome"
)

var errQuota = errors.New("the account is full")

func withinQuota(quota int) func(context.Context, string, clusters.Spec, map[string]clusters.Spec) error {
	return func(_ context.Context, name string, spec clusters.Spec, others map[string]clusters.Spec) error {
		total := spec.Groups["w"].Machines.Count
		for _, other := range others {
			total += other.Groups["w"].Machines.Count
		}
		if total > quota {
			return errQuota
		}
		return nil
	}
}

func TestAdmitSeesSpecsBeforeTheirCommit(t *testing.T) {
	play(t, func(w *world) {
		w.Config.Admit, w.Disk.Latency = withinQuota(6), 5*time.Millisecond
		w.Start()
		two := groups{"w": group(2, "app", plain)}
		var requests sync.WaitGroup
		for i := range 10 {
			requests.Go(func() {
				if err := w.Put(fmt.Sprint("c", i), two); err != nil {
					assert.ErrorIs(w.T, err, errQuota)
					assert.ErrorIs(w.T, err, provisioning.ErrGuard)
				}
			})
		}
		requests.Wait()
		time.Sleep(time.Minute)
		require.Equal(w.T, 6, w.Cloud.LiveTotal())
		names := w.Names()
		require.Len(w.T, names, 3)

		w.Config.Admit = withinQuota(5)
		w.Start()
		require.NoError(w.T, w.Put(names[0], two), "a repeated request is never refused")
		one := groups{"w": group(1, "app", plain)}
		require.NoError(w.T, w.Delete(w.Process, names[0]))
		require.ErrorIs(w.T, w.Put("new", one), errQuota, "the machines of the deleted cluster are still there")
		_, err := w.Await(names[0])
		require.ErrorIs(w.T, err, clusters.ErrNotFound)
		w.Reach("new", one, 5)
	})
}

func TestAdmitRefusesALargeSpecBeforeItIsPlanned(t *testing.T) {
	play(t, func(w *world) {
		w.Config.Admit = withinQuota(20_000)
		w.Start()
		specOf := func(count int) clusters.Spec { return clusters.Spec{Groups: groups{"w": group(count, "app", plain)}} }
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, planErr := w.Plan(w.Process, "c", specOf(1_000_000))
		applyErr := w.Apply(w.Process, "c", specOf(1_000_000))
		runtime.ReadMemStats(&after)
		require.ErrorIs(w.T, planErr, errQuota)
		require.ErrorIs(w.T, applyErr, errQuota)
		require.Less(w.T, after.TotalAlloc-before.TotalAlloc, uint64(20<<20))

		for _, name := range []string{"a", "b"} { // the first plan reserves nothing
			plan, err := w.Plan(w.Process, name, specOf(15_000))
			require.NoError(w.T, err)
			require.Len(w.T, plan.Machines.Inserts, 15_000)
		}
	})
}

func TestAFailingHookStaysInItsCluster(t *testing.T) {
	for _, fault := range []string{"Secrets", "Configure", "backend"} {
		t.Run(fault, func(t *testing.T) {
			play(t, func(w *world) {
				w.Start()
				w.Reach("a", groups{"w": group(1, "app", plain)}, 1)
				w.Reach("b", groups{"w": group(1, "app", plain)}, 2)
				until := time.Now().Add(time.Minute)
				fails := func(name, in string) bool { return name == "a" && in == fault && time.Now().Before(until) }
				w.Config.Secrets = func(_ context.Context, name string, _ provisioning.NodeGroupID) (map[string]string, error) {
					if fails(name, "Secrets") {
						panic("no row for this customer")
					}
					return nil, nil
				}
				w.Config.Configure = func(name string, c *provisioning.ControllerConfig) {
					if fails(name, "Configure") {
						panic("no row for this customer")
					} else if fails(name, "backend") {
						c.Backend = nil
					}
				}
				w.Start()
				_, err := w.Await("b")
				require.NoError(w.T, err)
				_, err = w.Get("a")
				require.ErrorContains(w.T, err, fault)
				time.Sleep(2 * time.Minute)
				_, err = w.Await("a")
				require.NoError(w.T, err)
				require.Len(w.T, w.Started("app"), 2)
			})
		})
	}
}

// accounts notes for which cluster each kind of call was made.
type accounts struct {
	*memberstest.Provider
	calls sync.Map
}

func (a *accounts) note(ctx context.Context, call string) {
	a.calls.Store(call+" "+clusters.NameFromContext(ctx), true)
}

func (a *accounts) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	a.note(ctx, "create")
	return a.Provider.CreateLease(ctx, req)
}

func (a *accounts) DestroyLease(ctx context.Context, req provisioning.DestroyLeaseRequest) error {
	a.note(ctx, "destroy")
	return a.Provider.DestroyLease(ctx, req)
}

func (a *accounts) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	a.note(ctx, "list")
	return a.Provider.ListMachines(ctx, run)
}

func TestAProviderLearnsTheNameOfTheCluster(t *testing.T) {
	play(t, func(w *world) {
		provider := &accounts{Provider: w.Machines}
		w.Provider = provider
		w.Config.Configure = func(_ string, c *provisioning.ControllerConfig) { c.Context = context.Background() }
		w.Start()
		w.Reach("a", groups{"w": group(1, "app", plain)}, 1)
		w.Reach("b", groups{"w": group(1, "app", plain)}, 2)
		w.DeleteAll()
		var calls []any
		for call := range provider.calls.Range {
			calls = append(calls, call)
		}
		require.ElementsMatch(w.T, []any{"create a", "create b", "list a", "list b", "destroy a", "destroy b"}, calls)
	})
}

func TestAProgramWithoutPhonehomeSaysSo(t *testing.T) {
	play(t, func(w *world) {
		var log bytes.Buffer
		w.Config.Logger = slog.New(slog.NewTextHandler(&log, nil))
		cloud := fakebackend.New(fakebackend.Config{})
		go cloud.Run(w.T.Context())
		w.Wrap = func(*phonehome.Backend) provisioning.EffectBackend { return cloud }
		w.Start()
		require.NoError(w.T, w.Put("a", groups{"w": group(3, "app", plain)}))
		requireStuck(w, "a", "phonehome")
		w.Start()
		requireStuck(w, "a", "phonehome")
		require.NoError(w.T, w.Stop())
		require.Equal(w.T, 1, strings.Count(log.String(), "phonehome"))
	})
}

func TestAProgramMayNeedAGroupWithItsOwnAgent(t *testing.T) {
	play(t, func(w *world) {
		cloud := fakebackend.New(fakebackend.Config{DistinctAddresses: true})
		go cloud.Run(w.T.Context())
		w.Wrap = func(home *phonehome.Backend) provisioning.EffectBackend {
			return provisioning.ByProvider{"": home, "own": cloud}
		}
		w.Start()
		db := ownAgents(2, "v1").Groups["worker"]
		db.Machines.Provider = "own"
		w.Reach("a", groups{"db": db}, 0)
		w.Reach("a", groups{"db": db, "app": group(1, "app", client)}, 1)
		require.Len(w.T, strings.Split(w.Started("app")[0].Env["SWACTOR_HOSTS_DB"], ","), 2)
		require.ErrorContains(w.T, w.Put("a", groups{"db": group(2, "db", plain)}), "changes the kind")
		w.Reach("a", groups{"db": db}, 0)
		require.Equal(w.T, 1, cloud.Created("db-0"))
		w.Reach("a", nil, 0)
		require.Zero(w.T, cloud.LiveTotal())
	})
}

func TestEachManagerHasItsOwnLog(t *testing.T) {
	var common bytes.Buffer
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(&common, &slog.HandlerOptions{Level: slog.LevelDebug})))
	logs := map[string]*bytes.Buffer{"acme": {}, "zenith": {}}
	synctest.Test(t, func(t *testing.T) {
		for name, log := range logs {
			w := clusterworld.New(t, nil)
			w.Config.Logger = slog.New(slog.NewTextHandler(log, nil))
			w.Start()
			require.NoError(t, w.Put(name, groups{"db": group(1, "crash", quorum), "job": group(1, "job", task)}))
		}
		time.Sleep(3 * time.Minute)
	})
	require.Empty(t, common.String())
	for name, log := range logs {
		require.Contains(t, log.String(), "the command of a machine has exited")
		require.Contains(t, log.String(), "a task has succeeded")
		for line := range strings.Lines(log.String()) {
			require.Contains(t, line, " cluster="+name+" ")
		}
	}
}
