package alerttest

import (
	"context"
	"errors"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	promprovisioning "github.com/swactor/provisioning/contrib/prometheus"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/metrics"
)

var noon = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

// world is a cluster of three nodes in virtual time. Prometheus scrapes it every minute.
type world struct {
	t          *testing.T
	fake       *fakebackend.Backend
	store      fakebackend.Store
	controller *provisioning.Controller
	onCall     func(fakebackend.Call) fakebackend.Outcome
	onEvent    func(provisioning.Event)
	prometheus *Prometheus
}

// stories has the trouble that each rule detects, an hour after the start of the
// cluster, and every alert that it leads to within six hours.
var stories = map[string]struct {
	trouble func(w *world)
	alerts  []string
}{
	"all is well": {trouble: func(w *world) {}},
	"a destroy never succeeds": {func(w *world) {
		w.fails(provisioning.DestroyLease, fakebackend.Ambiguous())
		w.update(func(g *provisioning.NodeGroupSpec) { g.Count = 1 })
	}, []string{"ProvisioningSurplus"}},
	"somebody else rents a machine": {func(w *world) { w.fake.Add(provisioning.ExternalKey{}) }, []string{"ProvisioningUnknownMachines"}},
	"the store was restored from a backup": {func(w *world) {
		w.fake.Add(provisioning.ExternalKey{Run: "demo", Node: "worker-3", Attempt: 99})
	}, []string{"ProvisioningPaused", "ProvisioningSurplus"}},
	"one node does not come up": {func(w *world) {
		w.fake.Script("worker-3", provisioning.CreateLease, fakebackend.Repeat(1000, fakebackend.Rejected())...)
		w.update(func(g *provisioning.NodeGroupSpec) { g.Count = 4 })
	}, []string{"ProvisioningNotReady"}},
	"an image does not boot": {func(w *world) {
		w.fails(provisioning.StartBootstrap, fakebackend.NoJoin())
		w.update(func(g *provisioning.NodeGroupSpec) { g.Shape.Image = "broken" })
	}, []string{"ProvisioningNotReady", "ProvisioningRolloutSlow", "ProvisioningRolloutHalted"}},
	"an image that all nodes get at once does not boot": {func(w *world) {
		w.fails(provisioning.StartBootstrap, fakebackend.NoJoin())
		w.update(func(g *provisioning.NodeGroupSpec) {
			g.Shape.Image, g.Rollout = "broken", provisioning.Rollout{MaxUnavailable: provisioning.Percent(100), HaltAfter: -1}
		})
	}, []string{"ProvisioningNotReady", "ProvisioningAttemptsFail", "ProvisioningRolloutSlow"}},
	"the provider is sold out": {func(w *world) {
		w.fails(provisioning.CreateLease, fakebackend.OutOfCapacity())
		w.update(func(g *provisioning.NodeGroupSpec) { g.Count = 4 })
	}, []string{"ProvisioningNotReady", "ProvisioningOutOfCapacity"}},
	"the quota is reached": {func(w *world) {
		w.fails(provisioning.CreateLease, fakebackend.Quota())
		w.update(func(g *provisioning.NodeGroupSpec) { g.Count = 4 })
	}, []string{"ProvisioningNotReady", "ProvisioningQuotaReached"}},
	"the cap is reached": {func(w *world) {
		require.NoError(w.t, w.controller.Update(context.Background(), func(s *provisioning.ClusterShape) {
			s.MaxSpendPerHour, s.Groups[0].Count, s.Groups[0].Capacity.Alternatives = 3, 4, []provisioning.Alternative{{Name: "a", PricePerHour: 1}}
		}))
	}, []string{"ProvisioningNotReady", "ProvisioningSpendCapped"}},
	"a canary fails": {func(w *world) {
		w.fails(provisioning.StartBootstrap, fakebackend.Rejected())
		w.update(func(g *provisioning.NodeGroupSpec) {
			g.Shape.Image, g.Rollout = "broken", provisioning.Rollout{Surge: 1, HaltAfter: 1}
		})
	}, []string{"ProvisioningRolloutHalted"}},
	"a rollout does not get on": {func(w *world) {
		w.fails(provisioning.CreateLease, fakebackend.OutOfCapacity())
		w.update(func(g *provisioning.NodeGroupSpec) { g.Shape.Image, g.Rollout = "v2", provisioning.Rollout{Surge: 1} })
	}, []string{"ProvisioningRolloutSlow", "ProvisioningOutOfCapacity"}},
	"the disk is full": {func(w *world) {
		full := errors.New("no space left on device")
		w.store.Fail(full)
		require.ErrorIs(w.t, w.controller.Update(context.Background(), func(s *provisioning.ClusterShape) { s.Groups[0].Count = 2 }), full)
	}, []string{"ProvisioningStoreFailing"}},
	"one agent falls silent and is replaced": {trouble: func(w *world) { w.suspect("worker-0") }},
	"the network is cut for half an hour": {func(w *world) {
		for minute := range 30 {
			w.fake.At(w.fake.Now().Add(time.Duration(minute+1)*time.Minute), func() { w.suspect("worker-0", "worker-1", "worker-2") })
		}
	}, []string{"ProvisioningNodesSuspected"}},
	"a job outlasts its drain": {func(w *world) {
		w.fails(provisioning.DrainNode, fakebackend.Busy())
		w.update(func(g *provisioning.NodeGroupSpec) { g.Count = 2 })
	}, []string{"ProvisioningDrainExpired"}},
	"lists fail": {func(w *world) { w.fake.FailLists(errors.New("status 503")) }, []string{"ProvisioningListsFail"}},
	"a log blocks": {func(w *world) {
		w.onEvent = func(provisioning.Event) {
			w.onEvent = nil
			w.fake.AdvanceTo(w.fake.Now().Add(5 * time.Minute))
		}
		w.update(func(g *provisioning.NodeGroupSpec) { g.Count = 2 })
	}, []string{"ProvisioningOnEventBlocks"}},
	"a call hangs": {func(w *world) {
		w.fake.Script("worker-2", provisioning.DestroyLease, fakebackend.DoneHang())
		w.update(func(g *provisioning.NodeGroupSpec) { g.Count = 2 })
	}, []string{"ProvisioningCallsOverrun", "ProvisioningSurplus"}},
	"the backend has a bug": {func(w *world) {
		w.fake.Script("worker-2", provisioning.DestroyLease, fakebackend.Panic())
		w.update(func(g *provisioning.NodeGroupSpec) { g.Count = 2 })
	}, []string{"ProvisioningPanics"}},
}

func TestAlerts(t *testing.T) {
	tested := []string{"ProvisioningJobWaits", "ProvisioningPoolFails"}   // see TestJobThatWaits and TestJobSystemThatIsDown
	tested = append(tested, "ProvisioningBlocked", "ProvisioningStalled") // see TestAlertsOfAManager
	tested = append(tested, "ProvisioningLosesMachines")                  // see TestGroupThatKeepsLosingMachines
	tested = append(tested, outageAlert)                                  // see TestAnOutageWithBlipsPagesOnce
	for _, story := range serviceStories {
		tested = append(tested, story.alerts...)
	}
	for name, story := range stories {
		tested = append(tested, story.alerts...)
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, slices.Contains(story.alerts, "ProvisioningDrainExpired"))
			w.fake.At(noon.Add(time.Hour), func() {
				require.Equal(t, 3, w.controller.Status().Ready)
				require.Empty(t, w.prometheus.Fired())
				story.trouble(w)
			})
			ctx, stop := context.WithCancel(t.Context())
			w.fake.At(noon.Add(7*time.Hour), func() {
				stop()
				w.fake.Close() // Run waits for calls that hang
			})
			_ = w.controller.Run(ctx) // it fails if the store does
			require.ElementsMatch(t, story.alerts, w.prometheus.Fired())
		})
	}
	require.Subset(t, tested, newWorld(t, false).prometheus.Rules(), "each rule has a story")
}

func newWorld(t *testing.T, drains bool) *world {
	w := &world{t: t}
	w.fake = fakebackend.New(fakebackend.Config{Start: noon, JoinAfter: 90 * time.Second, OnCall: func(c fakebackend.Call) fakebackend.Outcome {
		if w.onCall != nil {
			return w.onCall(c)
		}
		return c.Outcome
	}})
	work, counts := w.fake.NewWork(), new(metrics.Collector)
	var backend provisioning.EffectBackend = fakebackend.Lister{Backend: w.fake}
	var retry provisioning.RetryPolicy
	if drains {
		backend = fakebackend.Drainer{Backend: w.fake}
		retry.DrainTimeout = time.Hour // by default, a known job gets a day
	}
	var err error
	w.controller, err = provisioning.NewController(provisioning.ControllerConfig{
		Shape:   provisioning.ClusterShape{RunID: "demo", Generation: 1, Groups: []provisioning.NodeGroupSpec{{GroupID: "worker", Count: 3}}},
		Backend: backend, Clock: work.Clock(nil), Go: work.Go, Store: &w.store, Retry: retry,
		OnEvent: func(e provisioning.Event) {
			counts.OnEvent(e)
			if w.onEvent != nil {
				w.onEvent(e)
			}
		},
	})
	require.NoError(t, err)
	registry := prometheus.NewPedanticRegistry()
	require.NoError(t, registry.Register(promprovisioning.NewCollector(counts, w.controller.Status)))
	w.prometheus, err = New(promprovisioning.Alerts, registry)
	require.NoError(t, err)
	for minute := range 7 * 60 {
		w.fake.At(noon.Add(time.Duration(minute)*time.Minute), func() { require.NoError(t, w.prometheus.Scrape(w.fake.Now())) })
	}
	return w
}

// fails lets every later call of an operation end with an outcome.
func (w *world) fails(kind provisioning.OperationKind, o fakebackend.Outcome) {
	w.onCall = func(c fakebackend.Call) fakebackend.Outcome {
		if c.Kind == kind {
			return o
		}
		return c.Outcome
	}
}

func (w *world) update(change func(*provisioning.NodeGroupSpec)) {
	require.NoError(w.t, w.controller.Update(context.Background(), func(s *provisioning.ClusterShape) { change(&s.Groups[0]) }))
}

func (w *world) suspect(ids ...provisioning.LogicalNodeID) {
	for _, id := range ids {
		n, ok := w.controller.Driver().Node(id)
		require.True(w.t, ok)
		w.controller.Deliver(provisioning.Observation{Kind: provisioning.NodeSuspected, Node: id, Attempt: n.Attempt, Reason: "no heartbeat"})
	}
}

func TestEachAlertHasARunbook(t *testing.T) {
	for _, rule := range strings.Split(string(promprovisioning.Alerts), "- alert: ")[1:] {
		link := regexp.MustCompile(`runbook: (\S+)#(\S+)`).FindStringSubmatch(rule)
		require.NotNil(t, link, rule)
		page, err := os.ReadFile("../../" + link[1])
		require.NoError(t, err)
		require.Regexp(t, `(?im)^#+ `+strings.ReplaceAll(link[2], "-", ",?[ -]")+`\??$`, string(page))
	}
}
