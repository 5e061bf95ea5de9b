// This file runs a controller in virtual time, with connections that need no SSH. Tests with a real sshd are in
// internal/test/e2e/guest/laptop.

package sshlink

import (
	"context"
	"errors"
	"iter"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/phonehome"
)

var errNoRoute = errors.New("no route")

func newHome(t *testing.T) phonehome.Config {
	home, _, err := phonehome.OpenIdentity(t.TempDir(), "https://127.0.0.1:8481", false)
	require.NoError(t, err)
	return home
}

// world is a provider, its machines and the clock of a laptop.
type world struct {
	*provisioning.Controller
	home    phonehome.Config
	links   *Links
	backend *phonehome.Backend

	isOffline, isBlocked atomic.Bool
	hung                 atomic.Uint64 // an attempt
	port                 atomic.Uint32 // of all machines
	slept                atomic.Int64
	failures, dials      atomic.Int32

	mu       sync.Mutex
	machines map[provisioning.ExternalKey]bool
}

func (w *world) Now() time.Time { return time.Now().Add(time.Duration(w.slept.Load())) }

func (w *world) Sleep(ctx context.Context, until time.Time, wake <-chan struct{}) {
	systemClock{}.Sleep(ctx, until.Add(-time.Duration(w.slept.Load())), wake)
}

func (w *world) keys() []provisioning.ExternalKey {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Collect(maps.Keys(w.machines))
}

func (w *world) CreateLease(_ context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.machines[req.Key] = true
	return provisioning.CreateLeaseResult{Lease: provisioning.ProviderLeaseID(req.Key.Token())}, nil
}

func (w *world) DestroyLease(_ context.Context, req provisioning.DestroyLeaseRequest) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.machines, req.Key)
	return nil
}

func (w *world) LookupEndpoint(_ context.Context, req provisioning.LookupEndpointRequest) (none provisioning.LookupEndpointResult, _ error) {
	switch {
	case w.isOffline.Load():
		return none, errNoRoute
	case !slices.Contains(w.keys(), req.Key):
		return none, provisioning.LeaseLost(errors.New("it is gone"))
	}
	return provisioning.LookupEndpointResult{Endpoint: &provisioning.SSHEndpoint{Host: "machine.invalid", Port: uint16(w.port.Load())}}, nil
}

func (w *world) ListMachines(context.Context, provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(yield func(provisioning.Machine, error) bool) { yield(provisioning.Machine{}, errNoRoute) } // so only the checks judge
}

// connect also plays the machine's script.
func (w *world) connect(ctx context.Context, key provisioning.ExternalKey, at *provisioning.SSHEndpoint, onUp func()) error {
	w.dials.Add(1)
	works := func() bool {
		hasRoute := !w.isOffline.Load() && !w.isBlocked.Load()
		isThere := at != nil && uint32(at.Port) == w.port.Load() && slices.Contains(w.keys(), key)
		return hasRoute && isThere && uint64(key.Attempt) != w.hung.Load()
	}
	for state := "ready"; ctx.Err() == nil && works(); pause(ctx, 5*time.Second) {
		onUp()
		report, answer := httptest.NewRequest(http.MethodPost, "/", strings.NewReader("agent=a&state="+state)), httptest.NewRecorder()
		report.Header.Set("Authorization", "Bearer "+w.home.Credential(key))
		if w.backend.ServeHTTP(answer, report); strings.HasPrefix(answer.Body.String(), "drain") {
			state = "ended"
		}
	}
	return errNoRoute
}

func (w *world) start(t *testing.T, count int, bounded ...provisioning.NodeGroupID) {
	var err error
	w.machines = make(map[provisioning.ExternalKey]bool)
	w.port.Store(22)
	w.backend, err = phonehome.New(w, w.home)
	require.NoError(t, err)
	w.links, err = New(Config{Home: w.home, Providers: map[provisioning.ProviderKind]phonehome.Provider{"cloud": w}, Bounded: bounded})
	require.NoError(t, err)
	w.links.connect = w.connect
	w.Controller, err = provisioning.NewController(w.links.Configure(provisioning.ControllerConfig{
		Backend: provisioning.ByProvider{"cloud": w.backend}, Store: provisioning.NoStore, Clock: w, InventoryInterval: -1,
		Retry: provisioning.RetryPolicy{DrainTimeout: time.Minute},
		OnEvent: func(e provisioning.Event) {
			if e.Kind == provisioning.EventAttemptFailed {
				w.failures.Add(1)
			}
		},
		Shape: provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{GroupID: "job", Provider: "cloud", Count: count,
			Boot: provisioning.BootSpec{StartSwactorCommand: "agent"}, Health: provisioning.Health{ToleranceSeconds: 180}}}},
	}))
	require.NoError(t, err)
	ended := make(chan error)
	go func() { ended <- w.links.Run(t.Context(), w.Controller) }()
	t.Cleanup(func() {
		assert.NoError(t, <-ended)
		_, err := w.Close(context.Background())
		assert.NoError(t, err)
	})
	time.Sleep(time.Minute)
	require.Len(t, w.keys(), count)
}

func (w *world) requireUnharmed(t *testing.T) {
	t.Helper()
	time.Sleep(10 * time.Minute)
	require.Zero(t, w.failures.Load())
	require.NoError(t, w.links.Err(0))
	require.True(t, w.Status().Running)
	require.Equal(t, len(w.keys()), w.Status().Up)
}

func inWorld(t *testing.T, story func(*testing.T, *world)) {
	synctest.Test(t, func(t *testing.T) { story(t, &world{home: newHome(t)}) })
}

func TestAnOfflineServiceJudgesNoMachine(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.start(t, 1)
		w.isOffline.Store(true)
		time.Sleep(3 * time.Hour)
		require.ErrorIs(t, w.links.Err(0), ErrAbsent)
		require.ErrorIs(t, w.links.Err(0), errNoRoute)
		w.isOffline.Store(false)
		time.Sleep(settleTime - 2*tick)
		require.False(t, w.Status().Running, "it listens first")
		w.requireUnharmed(t)
	})
}

func TestASleepDoesNotUseUpTheTimeOfABoot(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.isBlocked.Store(true)
		w.start(t, 1)
		require.NoError(t, w.links.Err(time.Hour), "it still boots")
		require.ErrorIs(t, w.links.Err(0), errNoRoute)
		w.slept.Add(int64(10 * time.Hour))
		require.NoError(t, w.Retry("job")) // wakes the loop before the next tick
		time.Sleep(2 * tick)
		require.ErrorIs(t, w.links.Err(0), ErrAbsent)
		w.isBlocked.Store(false)
		w.requireUnharmed(t)
	})
}

func TestABoundedGroupWaitsForAsLongAsSSHIsBlocked(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.start(t, 2, "job")
		w.isBlocked.Store(true)
		time.Sleep(3 * time.Hour)
		require.EqualError(t, w.links.Err(24*time.Hour), "no SSH link to 2 machines, such as job-0: no route")
		require.True(t, w.Status().Running, "a deadline has to work")
		w.isBlocked.Store(false)
		w.requireUnharmed(t)
	})
}

func TestAnotherGroupWaitsForAnHour(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.start(t, 1)
		w.isBlocked.Store(true)
		time.Sleep(time.Hour)
		require.Zero(t, w.failures.Load())
		time.Sleep(10 * time.Minute)
		require.EqualValues(t, 1, w.failures.Load())
	})
}

func TestAMachineIsReplacedIfTheNetworkCannotExplainItsSilence(t *testing.T) {
	for why, count := range map[string]int{"the provider has taken the only one": 1, "it hangs while other links work": 3} {
		inWorld(t, func(t *testing.T, w *world) {
			w.start(t, count, "job")
			victim := w.Billed()[0].Key
			if w.hung.Store(uint64(victim.Attempt)); count == 1 {
				require.NoError(t, w.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Key: victim}))
			}
			time.Sleep(15 * time.Minute)
			require.EqualValues(t, 1, w.failures.Swap(0), why)
			require.NotContains(t, w.keys(), victim, why)
			w.requireUnharmed(t)
		})
	}
}

func TestALinkFollowsItsMachineToANewAddress(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.start(t, 1)
		w.port.Store(41234)
		w.requireUnharmed(t)
		require.Greater(t, w.dials.Load(), int32(1))
	})
}

func TestATeardownWorksWhileTheServiceIsAbsent(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.start(t, 2)
		w.slept.Add(int64(time.Hour))
		time.Sleep(2 * tick)
		require.ErrorIs(t, w.links.Err(0), ErrAbsent)
		require.NoError(t, w.Teardown(t.Context()))
		require.Empty(t, w.keys())
		time.Sleep(time.Minute)
		w.dials.Store(0)
		time.Sleep(time.Minute)
		require.Zero(t, w.dials.Load(), "a link has outlived its machine")
	})
}

func TestAHomeWithoutTLSOnLoopbackIsRefused(t *testing.T) {
	home := newHome(t)
	bad := []phonehome.Config{{URL: home.URL, Secret: home.Secret}, {URL: home.URL, CA: home.CA}}
	for _, url := range []string{"", "http://127.0.0.1:8481", "https://127.0.0.1", "https://127.0.0.1:443", "https://10.0.0.5:8481", "https://localhost:8481"} {
		bad = append(bad, phonehome.Config{URL: url, Secret: home.Secret, CA: home.CA})
	}
	for _, config := range bad {
		_, err := New(Config{Home: config})
		assert.ErrorIs(t, err, provisioning.ErrInvalidConfig, config.URL)
		_, err = Script(config, config.Script)
		assert.ErrorIs(t, err, provisioning.ErrInvalidConfig, config.URL)
	}
	_, err := New(Config{Home: home, Addr: "8481"})
	assert.ErrorIs(t, err, provisioning.ErrInvalidConfig)
}
