package promprovisioning_test

import (
	"context"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	promprovisioning "github.com/swactor/provisioning/contrib/prometheus"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/metrics"
)

var update = flag.Bool("update", false, "write testdata/metrics.txt")

var noon = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

func workers(generation uint64, count int) provisioning.ClusterShape {
	return provisioning.ClusterShape{RunID: "demo", Generation: generation,
		Groups: []provisioning.NodeGroupSpec{{GroupID: "worker", Count: count, Rollout: provisioning.Rollout{Surge: 1, HaltAfter: 3}}}}
}

// rollOut offers another image. The machine above the count is the first to get it.
func (c *cluster) rollOut(generation uint64, count int, image string) {
	shape := workers(generation, count)
	shape.Groups[0].Shape.Image = image
	require.NoError(c.t, c.controller.UpdateDesired(c.t.Context(), shape))
}

// cluster is a controller in virtual time with a registry over a real HTTP server.
type cluster struct {
	t          *testing.T
	fake       *fakebackend.Backend
	controller *provisioning.Controller
	registry   *prometheus.Registry
	server     *httptest.Server
}

func newCluster(t *testing.T, count int) *cluster {
	fake := fakebackend.New(fakebackend.Config{Start: noon, JoinAfter: 90 * time.Second})
	work, counts := fake.NewWork(), new(metrics.Collector)
	controller, err := provisioning.NewController(provisioning.ControllerConfig{
		Shape: workers(1, count), Backend: fake, Clock: work.Clock(nil), Go: work.Go, OnEvent: counts.OnEvent,
		Retry: provisioning.RetryPolicy{Jitter: -1},
	})
	require.NoError(t, err)
	registry := prometheus.NewPedanticRegistry()
	status := func() provisioning.Status {
		s := controller.Status()
		s.Paces = []provisioning.Pace{{Provider: "p", Operation: provisioning.CreateLease, PerSecond: 10, Waiting: 7, Refused: 12}} // the fake refuses no calls
		return s
	}
	require.NoError(t, registry.Register(promprovisioning.NewCollector(counts, status)))
	server := httptest.NewServer(promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	t.Cleanup(server.Close)
	return &cluster{t, fake, controller, registry, server}
}

// until runs the controller until at, counted from noon.
func (c *cluster) until(at time.Duration) {
	ctx, stop := context.WithCancel(c.t.Context())
	c.fake.At(noon.Add(at), stop)
	require.NoError(c.t, c.controller.Run(ctx))
	require.True(c.t, c.fake.Now().Equal(noon.Add(at)))
}

// scrape returns the metrics in the text format.
func (c *cluster) scrape() string {
	response, err := http.Get(c.server.URL)
	require.NoError(c.t, err)
	defer response.Body.Close()
	require.Equal(c.t, http.StatusOK, response.StatusCode)
	body, err := io.ReadAll(response.Body)
	require.NoError(c.t, err)
	return string(body)
}

func (c *cluster) requireLines(lines ...string) {
	c.t.Helper()
	body := c.scrape()
	for _, line := range lines {
		require.Contains(c.t, body, "\n"+line+"\n")
	}
}

// TestScrape scrapes a cluster for an hour. A create fails for lack of capacity,
// another one hangs, and a machine is lost.
func TestScrape(t *testing.T) {
	c := newCluster(t, 3)
	c.requireLines("provisioning_slots_desired 0", "provisioning_generation_desired 1", "provisioning_generation_observed 0",
		`provisioning_operations_dispatched_total{operation="CreateLease"} 0`,
		`provisioning_operations_ended_total{class="Ambiguous",operation="DestroyLease"} 0`,
		"provisioning_time_to_ready_seconds_count 0")
	c.fake.Script("worker-0", provisioning.CreateLease, fakebackend.Hang())
	c.fake.Script("worker-1", provisioning.CreateLease, fakebackend.OutOfCapacity())
	c.fake.Script("worker-2", provisioning.CreateLease, fakebackend.SpotLoss(30*time.Minute))

	// After 1 minute one create hangs, one has failed and was repeated, and two
	// bootstraps run.
	c.until(time.Minute)
	c.requireLines("provisioning_slots_desired 3", "provisioning_slots_ready 0", "provisioning_slots_billed 3", "provisioning_converged 0",
		"provisioning_generation_observed 1",
		`provisioning_operations_dispatched_total{operation="CreateLease"} 4`,
		`provisioning_operations_in_flight{operation="CreateLease"} 1`,
		`provisioning_operations_ended_total{class="none",operation="CreateLease"} 2`,
		`provisioning_operations_ended_total{class="Rejected",operation="CreateLease"} 1`,
		`provisioning_operations_out_of_capacity_total{operation="CreateLease"} 1`,
		`provisioning_operations_quota_reached_total{operation="CreateLease"} 0`,
		"provisioning_attempts_out_of_capacity_total 1", "provisioning_attempts_failed_total 0",
		`provisioning_calls_allowed_per_second{operation="CreateLease",provider="p"} 10`,
		`provisioning_nodes_awaiting_turn{operation="CreateLease",provider="p"} 7`,
		`provisioning_calls_throttled_total{operation="CreateLease",provider="p"} 12`,
		"provisioning_calls_running 1", "provisioning_calls_overrunning 0", "provisioning_calls_queued 0")

	// After 4 minutes the deadline of the hanging create has passed. The call still
	// runs, and the next create waits for it.
	c.until(4 * time.Minute)
	c.requireLines("provisioning_slots_ready 2", `provisioning_slots_not_ready_seconds{group="worker"} 240`, `provisioning_slots_surplus{group="worker"} 0`,
		`provisioning_operations_expired_total{operation="CreateLease"} 1`,
		`provisioning_operations_ended_total{class="Ambiguous",operation="CreateLease"} 1`,
		`provisioning_operations_in_flight{operation="CreateLease"} 1`,
		`provisioning_operation_duration_seconds_bucket{class="Ambiguous",operation="CreateLease",le="60"} 0`,
		`provisioning_operation_duration_seconds_bucket{class="Ambiguous",operation="CreateLease",le="120"} 1`,
		`provisioning_operation_duration_seconds_bucket{class="Ambiguous",operation="CreateLease",le="+Inf"} 1`,
		`provisioning_operation_duration_seconds_sum{class="Ambiguous",operation="CreateLease"} 120`,
		"provisioning_calls_running 1", "provisioning_calls_overrunning 1", "provisioning_calls_queued 1",
		`provisioning_time_to_ready_seconds_bucket{le="60"} 0`,
		`provisioning_time_to_ready_seconds_bucket{le="120"} 2`,
		"provisioning_time_to_ready_seconds_sum 180", "provisioning_time_to_ready_seconds_count 2")

	// The call returns, a machine is lost and replaced, and the shape is updated.
	require.NoError(t, c.fake.Release("worker-0", provisioning.CreateLease, fakebackend.OK()))
	require.ErrorIs(t, c.controller.UpdateDesired(t.Context(), workers(1, 9)), provisioning.ErrGenerationReused)
	require.NoError(t, c.controller.UpdateDesired(t.Context(), workers(2, 3)))
	c.until(time.Hour)
	c.requireLines("provisioning_slots_ready 3", "provisioning_slots_billed 3", "provisioning_converged 1", "provisioning_generation_observed 2",
		`provisioning_operations_in_flight{operation="CreateLease"} 0`,
		"provisioning_calls_running 0", "provisioning_calls_overrunning 0", "provisioning_calls_queued 0",
		"provisioning_late_results_discarded_total 1",
		"provisioning_attempts_started_total 5", "provisioning_attempts_failed_total 1", "provisioning_attempts_destroyed_total 2",
		"provisioning_attempts_ready_total 4", "provisioning_time_to_ready_seconds_count 4",
		`provisioning_updates_total{result="accepted"} 1`, `provisioning_updates_total{result="refused"} 1`,
		"provisioning_faults_total 0", "provisioning_hook_panics_total 0", "provisioning_call_panics_total 0",
		"provisioning_slots_seem_lost 0", "provisioning_machines_unknown 0", "provisioning_orphans_total 0", "provisioning_lists_failed_total 0", "provisioning_store_failing 0")
}

// TestRollout: a rollout is halted, and the next one succeeds. Then its series are gone.
func TestRollout(t *testing.T) {
	c := newCluster(t, 2)
	c.until(time.Hour)
	require.NotContains(t, c.scrape(), "provisioning_rollout_")
	c.fake.Script("worker-2", provisioning.StartBootstrap, fakebackend.Repeat(3, fakebackend.Rejected())...)
	c.rollOut(2, 2, "broken")
	c.until(2 * time.Hour)
	c.requireLines(`provisioning_rollout_slots_desired{group="worker"} 2`, `provisioning_rollout_slots_done{group="worker"} 0`,
		`provisioning_rollout_nodes_up{group="worker"} 2`, `provisioning_rollout_halted{group="worker"} 1`,
		`provisioning_rollout_age_seconds{group="worker"} 3597`, // three attempts took three seconds
		`provisioning_rollouts_total{result="done"} 0`, `provisioning_rollouts_total{result="halted"} 1`)

	c.rollOut(3, 2, "good")
	c.until(2*time.Hour + 2*time.Minute) // the machine above the count is up, and worker-0 boots
	c.requireLines(`provisioning_rollout_nodes_up{group="worker"} 2`, `provisioning_rollout_halted{group="worker"} 0`,
		`provisioning_rollout_age_seconds{group="worker"} 120`)
	c.until(3 * time.Hour)
	require.NotContains(t, c.scrape(), "provisioning_rollout_")
	c.requireLines("provisioning_converged 1", `provisioning_rollouts_total{result="done"} 1`, `provisioning_rollouts_total{result="halted"} 1`)
}

// TestMetricsAreWellNamed applies the naming rules of Prometheus.
func TestMetricsAreWellNamed(t *testing.T) {
	c := newCluster(t, 2)
	c.until(time.Hour)
	c.rollOut(2, 2, "v2")
	c.until(time.Hour + time.Minute)
	problems, err := testutil.GatherAndLint(c.registry)
	require.NoError(t, err)
	require.Empty(t, problems)
}

// TestCardinality: 200 nodes have the same series as 2, and no label names a node.
func TestCardinality(t *testing.T) {
	series := func(nodes int) (names []string) {
		c := newCluster(t, nodes)
		c.fake.Script("worker-0", provisioning.CreateLease, fakebackend.SpotLoss(time.Minute))
		c.until(time.Hour)
		for line := range strings.Lines(c.scrape()) {
			if !strings.HasPrefix(line, "#") {
				names = append(names, line[:strings.LastIndex(line, " ")])
			}
		}
		return names
	}
	few := series(2)
	require.Equal(t, few, series(200))
	require.NotContains(t, strings.Join(few, "\n"), "worker-")
}

// TestMetrics compares the metrics with testdata/metrics.txt, which -update
// writes, and with the table in README.md.
func TestMetrics(t *testing.T) {
	c := newCluster(t, 2)
	c.controller.Deliver(provisioning.Observation{Kind: provisioning.NodeLost, Node: "gone"})
	c.until(time.Hour)
	c.rollOut(2, 2, "v2")
	c.until(time.Hour + time.Minute)
	require.NoError(t, c.controller.Pause(t.Context())) // one gauge exists only during a pause
	families, err := c.registry.Gather()
	require.NoError(t, err)
	readme, err := os.ReadFile("README.md")
	require.NoError(t, err)
	var list string
	for _, family := range families {
		var labels []string
		for _, label := range family.Metric[0].Label {
			labels = append(labels, label.GetName())
		}
		kind := strings.ToLower(family.GetType().String())
		list += strings.TrimSpace(fmt.Sprintln(family.GetName(), kind, strings.Join(labels, " "))) + "\n"
		row := fmt.Sprintf("\n| `%s` | %s | %s | ", family.GetName(), kind, strings.Join(labels, ", "))
		require.Contains(t, string(readme), strings.ReplaceAll(row, "|  |", "| |"))
	}
	require.Equal(t, len(families), strings.Count(string(readme), "\n| `provisioning_"), "README.md lists a metric that does not exist")
	if *update {
		require.NoError(t, os.WriteFile("testdata/metrics.txt", []byte(list), 0o666))
	}
	golden, err := os.ReadFile("testdata/metrics.txt")
	require.NoError(t, err)
	require.Equal(t, string(golden), list)
}

// TestScrapeWhileHookBlocks: a scrape succeeds while OnEvent blocks, and shows for
// how long.
func TestScrapeWhileHookBlocks(t *testing.T) {
	fake, release, blocked := fakebackend.New(fakebackend.Config{Start: noon}), make(chan struct{}), make(chan struct{})
	counts := new(metrics.Collector)
	driver, err := provisioning.NewClusterDriver(workers(1, 1), provisioning.Config{
		OnEvent: func(e provisioning.Event) {
			counts.OnEvent(e)
			if e.Kind == provisioning.EventReady {
				close(blocked)
				<-release
			}
		}})
	require.NoError(t, err)
	executor, err := provisioning.NewExecutor(fake, provisioning.ExecutorConfig{Deliver: driver.Deliver, Go: func(f func()) { f() }})
	require.NoError(t, err)
	done := make(chan error)
	go func() {
		_, err := driver.DriveUntilBlocked(noon, executor)
		done <- err
	}()
	<-blocked
	driver.TriggerIfDue(noon.Add(5 * time.Minute)) // advances the driver's clock
	c := &cluster{t: t}
	registry := prometheus.NewPedanticRegistry()
	require.NoError(t, registry.Register(promprovisioning.NewCollector(counts, func() provisioning.Status {
		return provisioning.Status{Driver: driver.Stats()}
	})))
	c.server = httptest.NewServer(promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	defer c.server.Close()
	c.requireLines("provisioning_hook_blocks_seconds 300", "provisioning_attempts_ready_total 1")
	close(release)
	require.NoError(t, <-done)
	c.requireLines("provisioning_hook_blocks_seconds 0")
}

func TestSpend(t *testing.T) {
	c := newCluster(t, 2)
	c.until(time.Hour)
	shape := workers(2, 3)
	shape.MaxSpendPerHour, shape.Groups[0].Capacity.Alternatives = 0.6, []provisioning.Alternative{{Name: "a", PricePerHour: 0.25}}
	require.NoError(t, c.controller.UpdateDesired(t.Context(), shape))
	c.until(2 * time.Hour)
	c.requireLines(`provisioning_spend_per_hour{group="worker"} 0.5`, "provisioning_spend_max_per_hour 0.6", `provisioning_spend_capped{group="worker"} 1`,
		"provisioning_machines_unpriced 0", `provisioning_alternative_machines{alternative="a",group="worker"} 2`,
		`provisioning_alternative_closed{alternative="a",group="worker"} 0`)
}

func TestStandbyExportsOnlyWhatItKnows(t *testing.T) {
	registry, monitor := prometheus.NewPedanticRegistry(), new(metrics.Monitor)
	require.NoError(t, registry.Register(promprovisioning.NewCollector(new(metrics.Collector), monitor.Status)))
	monitor.StandBy(os.ErrDeadlineExceeded)
	families, err := registry.Gather()
	require.NoError(t, err)
	gauges := make(map[string]float64)
	for _, family := range families {
		if gauge := family.Metric[0].Gauge; gauge != nil {
			gauges[family.GetName()] = gauge.GetValue()
		}
	}
	require.Equal(t, map[string]float64{"provisioning_running": 0, "provisioning_torn_down": 0, "provisioning_store_failing": 1}, gauges)
}
