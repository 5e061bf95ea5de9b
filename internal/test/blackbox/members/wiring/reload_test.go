package wiring

import (
	"bytes"
	"context"
	"iter"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/members/memberstest"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/service"
)

// reloader makes a new backend, keeper and controller at each reload, as provisiond does.
type reloader struct {
	*provisioning.Controller
	t        *testing.T
	cloud    *fakebackend.Backend
	machines *memberstest.Provider
	store    *fakebackend.Store
	journal  bytes.Buffer
	command  string
	silent   atomic.Pointer[string] // the credential of a machine that is cut off
	isDeaf   atomic.Bool            // all machines are
}

// ageless is a provider that lists no times of creation.
type ageless struct{ *memberstest.Provider }

func (p ageless) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(yield func(provisioning.Machine, error) bool) {
		for m, err := range p.Provider.ListMachines(ctx, run) {
			if m.CreatedAt = (time.Time{}); !yield(m, err) {
				return
			}
		}
	}
}

func newReloader(t *testing.T) *reloader {
	r := &reloader{t: t, cloud: fakebackend.New(fakebackend.Config{DistinctAddresses: true}), store: new(fakebackend.Store), command: "good"}
	var running sync.Map
	r.machines = memberstest.New(memberstest.Config{Cloud: r.cloud, Home: clusterworld.Home, Exec: func(ctx context.Context, p *memberstest.Process) int {
		if p.Args[0] != "check" {
			running.Store(p.Key, p.Args[0])
			<-ctx.Done()
		} else if command, _ := running.Load(p.Key); command == "good" {
			return 0
		}
		return 1
	}})
	t.Cleanup(func() { r.stop(); r.machines.Close() })
	r.start()
	time.Sleep(2 * time.Minute)
	return r
}

func (r *reloader) stop() {
	_, err := r.Close(context.Background())
	require.NoError(r.t, err)
	report, err := provisioning.Replay(&r.journal)
	require.NoError(r.t, err)
	require.NoError(r.t, report.Difference)
}

func (r *reloader) start() {
	backend, err := phonehome.New(ageless{r.machines}, clusterworld.Home)
	require.NoError(r.t, err)
	keeper, err := members.New(members.Group{ID: "web",
		Program: &members.Program{Commands: members.Commands{Command: []string{r.command}, Health: []string{"check"}}}})
	require.NoError(r.t, err)
	config := service.Safe(keeper.Configure(provisioning.ControllerConfig{Backend: backend, Store: r.store, Journal: &r.journal,
		Logger: slog.New(slog.DiscardHandler), Shape: provisioning.ClusterShape{RunID: "r", Groups: []provisioning.NodeGroupSpec{{GroupID: "web", Count: 2}}}}))
	core.Root.Succeed(&config, r.Controller)
	c, err := provisioning.NewController(config)
	require.NoError(r.t, err)
	mux := http.NewServeMux()
	mux.Handle("/", backend)
	mux.Handle("/home/members", keeper.Handler(backend.Authenticate))
	r.Controller = c
	r.machines.Connect(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		if cut := r.silent.Load(); r.isDeaf.Load() || cut != nil && *cut == request.Header.Get("Authorization") {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		mux.ServeHTTP(w, request)
	}))
	go func() { assert.NoError(r.t, c.Run(r.t.Context())) }()
	synctest.Wait()
}

// compareWithReloads requires that a wait takes no longer with a reload every minute, be that quick or slow. step is the time
// between the reports or checks that can end the wait.
func compareWithReloads(t *testing.T, step time.Duration, begin func(*reloader), isOver func(*reloader) bool) {
	verify.Slow(t)
	measure := func(gap time.Duration) (took time.Duration) {
		synctest.Test(t, func(t *testing.T) {
			r := newReloader(t)
			begin(r)
			for second, began := 1, time.Now(); !isOver(r); second++ {
				if time.Sleep(time.Second); gap > 0 && second%60 == 0 {
					require.NoError(t, r.SetMemos(t.Context(), provisioning.Record{Key: "file", Value: []byte("text")}))
					r.stop()
					time.Sleep(gap)
					r.start()
				}
				took = time.Since(began)
				if took > 30*time.Minute {
					require.FailNow(t, "the wait does not end", "with reloads of %v: %v", gap, r.Slots())
				}
			}
		})
		return took
	}
	alone := measure(0)
	require.Greater(t, alone, 5*time.Minute)
	for _, gap := range []time.Duration{100 * time.Millisecond, 9 * time.Second} {
		took := measure(gap)
		t.Logf("%v alone, %v with reloads of %v", alone, took, gap)
		// A suspicion does not run out between two controllers.
		assert.LessOrEqual(t, took, alone+took/time.Minute*gap+step, "with reloads of %v", gap)
	}
}

func TestReloadsDoNotPutOffTheFailureOfADeploy(t *testing.T) {
	compareWithReloads(t, 5*time.Second, func(r *reloader) {
		r.stop()
		r.command = "bad"
		r.start()
		time.Sleep(time.Minute)
	}, func(r *reloader) bool {
		require.NotEqual(r.t, members.Up, members.List(r.Controller, "web")[0].State)
		return slices.ContainsFunc(members.Concerns(r.Controller, "web"), func(c members.Concern) bool { return c.NeedsPerson })
	})
}

func TestReloadsDoNotKeepAnOrphan(t *testing.T) {
	compareWithReloads(t, 5*time.Second, func(r *reloader) {
		r.stop()
		r.Controller, r.store = nil, new(fakebackend.Store)
		r.start()
		require.True(r.t, r.Status().Paused)
		require.NoError(r.t, r.Resume(r.t.Context()))
	}, func(r *reloader) bool { return r.cloud.Destroyed("web-0")+r.cloud.Destroyed("web-1") == 2 })
}

func TestReloadsDoNotPutOffARepair(t *testing.T) {
	compareWithReloads(t, 75*time.Second, func(r *reloader) {
		key := members.List(r.Controller, "web")[0].Key
		r.silent.Store(new("Bearer " + clusterworld.Home.Credential(key)))
	}, func(r *reloader) bool { return r.cloud.LiveTotal() == 3 }) // its stand-in is rented
}

func TestAMachineRecoversBetweenReloads(t *testing.T) {
	verify.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		r := newReloader(t)
		r.silent.Store(new("Bearer " + clusterworld.Home.Credential(members.List(r.Controller, "web")[0].Key)))
		for i := range 30 {
			if time.Sleep(30 * time.Second); i == 6 {
				require.Equal(t, 1, r.Status().SeemLost)
				r.silent.Store(nil)
			}
			r.stop()
			r.start()
		}
		require.Zero(t, r.Status().SeemLost)
		require.Zero(t, r.cloud.Destroyed("web-0"))
	})
}

// Somebody who looks for the fault in a certificate reloads often, and the check of a machine may be due just then.
func TestReloadsInAnOutageCostNoMachine(t *testing.T) {
	verify.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		r := newReloader(t)
		machines := r.cloud.Machines()
		r.isDeaf.Store(true)
		time.Sleep(62 * time.Minute)
		for range 30 {
			r.stop()
			r.start()
			time.Sleep(62 * time.Second)
		}
		for _, m := range machines {
			explanation, _ := r.Explain(m.Key.Node)
			require.Contains(t, explanation.String(), "hears no other machine")
			require.Equal(t, 1, r.cloud.LiveKey(m.Key))
		}
	})
}
