package promprovisioning_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"golang.org/x/time/rate"

	"github.com/swactor/provisioning"
	promprovisioning "github.com/swactor/provisioning/contrib/prometheus"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/metrics"
)

// A service with two providers, one of them with a rate limit. It logs warnings and
// serves its metrics over HTTP.
func Example() {
	onDemand := fakebackend.New(fakebackend.Config{}) // use your backends here
	spot := fakebackend.New(fakebackend.Config{})
	logger := slog.New(slog.NewTextHandler(os.Stdout, &slog.HandlerOptions{Level: slog.LevelWarn, ReplaceAttr: withoutTime}))
	counts, logEvent := new(metrics.Collector), provisioning.LogEvents(logger)
	controller, err := provisioning.NewController(provisioning.ControllerConfig{
		Backend: provisioning.ByProvider{
			"on-demand": provisioning.RateLimited(onDemand, rate.NewLimiter(50, 5)), // calls a second, and at once
			"spot":      spot,
		},
		MaxInFlight: 100,
		OnEvent: func(e provisioning.Event) {
			counts.OnEvent(e)
			logEvent(e)
		},
		Shape: provisioning.ClusterShape{RunID: "demo", Generation: 1, Groups: []provisioning.NodeGroupSpec{
			{GroupID: "control", Provider: "on-demand", Count: 1, Rollout: provisioning.Rollout{Surge: 1}},
			{GroupID: "worker", Provider: "spot", Count: 3, Rollout: provisioning.Rollout{Surge: 1}},
		}},
	})
	check(err)
	registry := prometheus.NewRegistry()
	check(registry.Register(promprovisioning.NewCollector(counts, controller.Status)))
	server := httptest.NewServer(promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	defer server.Close()

	ctx, stop := context.WithCancel(context.Background())
	stopped := make(chan error)
	go func() { stopped <- controller.Run(ctx) }()
	check(controller.WaitConverged(ctx, 1))

	response, err := http.Get(server.URL)
	check(err)
	defer response.Body.Close()
	lines := bufio.NewScanner(response.Body)
	for lines.Scan() {
		if line := lines.Text(); strings.HasPrefix(line, "provisioning_slots") || strings.HasPrefix(line, "provisioning_attempts") {
			fmt.Println(line)
		}
	}
	check(lines.Err())

	refused := controller.UpdateDesired(context.Background(), provisioning.ClusterShape{RunID: "demo", Generation: 2, Groups: []provisioning.NodeGroupSpec{
		{GroupID: "worker", Provider: "sopt", Count: 3},
	}})

	check(controller.Teardown(context.Background()))
	stop()
	check(<-stopped)
	fmt.Println("refused:", errors.Is(refused, provisioning.ErrInvalidShape))

	// Output:
	// provisioning_attempts_destroyed_total 0
	// provisioning_attempts_failed_total 0
	// provisioning_attempts_out_of_capacity_total 0
	// provisioning_attempts_ready_total 4
	// provisioning_attempts_started_total 4
	// provisioning_slots_billed 4
	// provisioning_slots_desired 4
	// provisioning_slots_not_ready_seconds{group="control"} 0
	// provisioning_slots_not_ready_seconds{group="worker"} 0
	// provisioning_slots_ready 4
	// provisioning_slots_seem_lost 0
	// provisioning_slots_surplus{group="control"} 0
	// provisioning_slots_surplus{group="worker"} 0
	// level=WARN msg=UpdateRefused generation=2 error="provisioning: invalid shape: group \"worker\" (groups[0]) provider: is \"sopt\", for which there is no backend; there are \"on-demand\", \"spot\"" run=demo
	// refused: true
}

// withoutTime makes a log the same in every run.
func withoutTime(_ []string, a slog.Attr) slog.Attr {
	if a.Key == slog.TimeKey {
		return slog.Attr{}
	}
	return a
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
