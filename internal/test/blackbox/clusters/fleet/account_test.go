// This file tests a manager whose clusters share one account, with RateLimited or without it.

package fleet

import (
	"context"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/pool"
)

// asking embeds phonehome, and also makes a request in each check.
type asking struct {
	*phonehome.Backend
	requests *atomic.Int64
}

func (a asking) CheckNode(ctx context.Context, req provisioning.CheckNodeRequest) error {
	a.requests.Add(1)
	return a.Backend.CheckNode(ctx, req)
}

func TestTheChecksOfAWrapperStayWithinTheLimit(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.Start()
		w.reach(web(20), "acme")
		var requests atomic.Int64
		w.Wrap = func(b *phonehome.Backend) provisioning.EffectBackend {
			return provisioning.RateLimited(asking{b, &requests}, &clusterworld.Limiter{Every: 6 * time.Second})
		}
		w.Start()
		time.Sleep(10 * time.Minute)
		requests.Store(0)
		time.Sleep(10 * time.Minute)
		require.Positive(t, requests.Load())
		require.LessOrEqual(t, requests.Load(), int64(101))
	})
}

// account counts the calls that reach a provider. If it has a limit, it refuses those beyond.
type account struct {
	phonehome.Provider
	every time.Duration // between two calls in the long run; 0 means no limit

	mu                sync.Mutex
	paidUntil         time.Time
	requests, refused int
}

// accountBurst is how many calls an account takes at once.
const accountBurst = 5

// openAccount puts an account in front of the machines of each new process.
func (w world) openAccount(every time.Duration) *account {
	a := &account{Provider: w.Provider, every: every}
	w.Provider = a
	return a
}

func (a *account) request() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.requests++
	debt := max(time.Until(a.paidUntil), 0) + a.every
	if debt > accountBurst*a.every {
		a.refused++
		return provisioning.ErrThrottled
	}
	a.paidUntil = time.Now().Add(debt)
	return nil
}

func (a *account) count() (requests, refused int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.requests, a.refused
}

func (a *account) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	if err := a.request(); err != nil {
		return provisioning.CreateLeaseResult{}, err
	}
	return a.Provider.CreateLease(ctx, req)
}

func (a *account) LookupEndpoint(ctx context.Context, req provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	if err := a.request(); err != nil {
		return provisioning.LookupEndpointResult{}, err
	}
	return a.Provider.LookupEndpoint(ctx, req)
}

func (a *account) DestroyLease(ctx context.Context, req provisioning.DestroyLeaseRequest) error {
	if err := a.request(); err != nil {
		return err
	}
	return a.Provider.DestroyLease(ctx, req)
}

func (a *account) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	if err := a.request(); err != nil {
		return func(yield func(provisioning.Machine, error) bool) { yield(provisioning.Machine{}, err) }
	}
	return a.Provider.ListMachines(ctx, run)
}

// 50 machines at one call in 5 seconds stand for 1,000 at 4 calls a second.
func TestEachRequestTakesATurnAndNothingElseDoes(t *testing.T) {
	verify.Slow(t)
	play(t, func(t *testing.T, w world) {
		w.Start()
		w.reach(web(5), numbered(10)...)
		account, limiter := w.openAccount(0), w.Limit(5*time.Second)
		w.Start()
		time.Sleep(6 * time.Minute)
		require.Equal(t, 20, limiter.Turns(), "two lists of each cluster")
		require.Less(t, w.reach(web(5), "new"), 3*time.Minute)
		synctest.Wait()
		requests, _ := account.count()
		require.Equal(t, requests, limiter.Turns())

		// The drain of a silent machine looks it up, as its bootstrap has done.
		silent := w.billed("new")
		w.Cut(func(key provisioning.ExternalKey) bool { return silent[key] })
		w.DeleteAll()
		requests, _ = account.count()
		require.LessOrEqual(t, requests, limiter.Turns())
		require.LessOrEqual(t, limiter.Turns(), requests+11, "each cluster may end just as its list gets a turn")
	})
}

// 30 machines at one call in 6 seconds stand for 720 at 4 calls a second.
func TestHealthyMembersStayUpAfterARestartBehindALimiter(t *testing.T) {
	verify.Slow(t)
	play(t, func(t *testing.T, w world) {
		w.Start()
		w.reach(database(3), numbered(10)...)
		w.Limit(6 * time.Second)
		w.Start()
		for minute := 1; minute <= 20; minute++ {
			time.Sleep(time.Minute)
			require.Equal(t, 30, w.countUp(nil, w.Names()...), "minute %d", minute)
		}
	})
}

// Behind a wrapper, each Follow takes a turn, and until then the service refuses the reports of that machine.
func TestAMachineIsNotSilentBeforeTheServiceListens(t *testing.T) {
	verify.Slow(t)
	play(t, func(t *testing.T, w world) {
		w.Start()
		w.reach(database(5), numbered(4)...)
		machines := w.billed(w.Names()...)
		w.Wrap = func(b *phonehome.Backend) provisioning.EffectBackend {
			return provisioning.RateLimited(struct{ *phonehome.Backend }{b}, &clusterworld.Limiter{Every: 30 * time.Second})
		}
		w.Config.Configure = func(_ string, c *provisioning.ControllerConfig) {
			c.OnEvent = func(e provisioning.Event) { assert.NotEqual(t, provisioning.EventSuspected, e.Kind, e.String()) }
		}
		w.Start()
		time.Sleep(25 * time.Minute)
		require.Equal(t, 20, w.countUp(nil, w.Names()...))
		require.Equal(t, 20, w.survivors(machines))
		require.Equal(t, 20, len(w.Started("db")))
	})
}

func TestAClusterBeyondItsQuotaStarvesNoOther(t *testing.T) {
	var refused atomic.Int64
	quota := func(c fakebackend.Call) fakebackend.Outcome {
		if c.Kind == provisioning.CreateLease && c.Spec.GroupID == "web" {
			refused.Add(1)
			return fakebackend.Quota()
		}
		return c.Outcome
	}
	beside := func(greedy int) (took time.Duration) {
		playAt(t, quota, func(t *testing.T, w world) {
			w.Limit(time.Second)
			w.Start()
			require.NoError(t, w.Put("greedy", web(greedy)))
			time.Sleep(30 * time.Second)
			took = w.reach(database(3), "small")
		})
		return took
	}
	compare(t, "a new cluster, alone and beside one beyond its quota", beside(0), beside(150), 2)
	require.Greater(t, refused.Load(), int64(30))
}

func TestClustersWithoutALimiterLearnTheLimitTogether(t *testing.T) {
	verify.Slow(t)
	for name, wrap := range map[string]func(*phonehome.Backend) provisioning.EffectBackend{
		"one backend": nil,
		"ByProvider":  func(b *phonehome.Backend) provisioning.EffectBackend { return provisioning.ByProvider{"": b} },
		"a wrapper that is not comparable": func(b *phonehome.Backend) provisioning.EffectBackend {
			return struct{ provisioning.ByProvider }{provisioning.ByProvider{"": b}}
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w world) {
				account := w.openAccount(time.Second)
				w.Wrap = wrap
				w.Start()
				took := w.reach(web(2), numbered(50)...)
				requests, refused := account.count()
				t.Logf("%d of %d requests refused, up after %v", refused, requests, took)
				assert.Less(t, refused, requests-refused, "alone, each cluster would have eight refused for each good one")
				assert.Less(t, took, 7*time.Minute)
			})
		})
	}
}

// throttledClusters is a provider that refuses each create for some clusters, as if they had an account of their own.
type throttledClusters struct {
	phonehome.Provider
	names []string
}

func (p throttledClusters) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	if slices.Contains(p.names, clusters.NameFromContext(ctx)) {
		return provisioning.CreateLeaseResult{}, provisioning.ErrThrottled
	}
	return p.Provider.CreateLease(ctx, req)
}

func TestClustersThatAreAlwaysThrottledDoNotStopTheOthers(t *testing.T) {
	verify.Slow(t)
	beside := func(throttled ...string) (took time.Duration) {
		play(t, func(t *testing.T, w world) {
			w.Provider = throttledClusters{w.Provider, throttled}
			w.Start()
			for _, name := range throttled {
				require.NoError(t, w.Put(name, web(3)))
			}
			time.Sleep(20 * time.Minute)
			took = w.reach(web(10), "other")
		})
		return took
	}
	alone := beside()
	compare(t, "a new cluster, alone and beside one that is throttled", alone, beside("a"), 1.2)
	compare(t, "a new cluster, alone and beside two", alone, beside("a", "b"), 10)
}

// The library's own wrappers make no request, so they keep the exemption of phonehome.
func TestOnlyAWrapperOfTheUserMakesChecksTakeATurn(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		home, err := phonehome.New(w.Provider, clusterworld.Home)
		require.NoError(t, err)
		jobs, err := pool.New(pool.Config{Group: "jobs", Max: 2, Reserve: 1, MaxJobTime: time.Hour})
		require.NoError(t, err)
		for name, c := range map[string]struct {
			backend provisioning.EffectBackend
			turns   int
		}{
			"ByProvider":  {provisioning.ByProvider{"": home}, 0},
			"RateLimited": {provisioning.RateLimited(home, new(clusterworld.Limiter)), 0},
			"a reserve":   {jobs.Configure(provisioning.ControllerConfig{Backend: home}).Backend, 0},
			"the user's":  {struct{ *phonehome.Backend }{home}, 1},
		} {
			limiter := new(clusterworld.Limiter)
			err := provisioning.RateLimited(c.backend, limiter).(provisioning.Checker).CheckNode(t.Context(), provisioning.CheckNodeRequest{})
			require.ErrorIs(t, err, provisioning.ErrNotStarted, "the machine is unknown")
			require.Equal(t, c.turns, limiter.Turns(), name)
		}
	})
}
