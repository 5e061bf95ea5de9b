package otelprovisioning_test

import (
	"context"
	"fmt"
	"log"

	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/swactor/provisioning"
	otelprovisioning "github.com/swactor/provisioning/contrib/otel"
	"github.com/swactor/provisioning/fakebackend"
)

// A service that records traces and metrics from start to shutdown.
func Example() {
	exporter := tracetest.NewInMemoryExporter() // use an OTLP exporter here
	traces := sdktrace.NewTracerProvider(sdktrace.WithSyncer(exporter))
	meters := sdkmetric.NewMeterProvider() // add a reader here
	recorder, err := otelprovisioning.NewRecorder(traces, meters)
	check(err)
	controller, err := provisioning.NewController(provisioning.ControllerConfig{
		Backend: fakebackend.New(fakebackend.Config{}), // use your backend here
		OnEvent: recorder.OnEvent,
		Shape: provisioning.ClusterShape{RunID: "demo", Generation: 1, Groups: []provisioning.NodeGroupSpec{
			{GroupID: "worker", Count: 1, Rollout: provisioning.Rollout{Surge: 1}},
		}},
	})
	check(err)
	check(recorder.Observe(controller.Status))

	ctx, stop := context.WithCancel(context.Background())
	stopped := make(chan error)
	go func() { stopped <- controller.Run(ctx) }()
	check(controller.WaitConverged(ctx, 1))
	check(controller.Teardown(ctx))
	stop()
	check(<-stopped)
	check(recorder.Close())

	for _, span := range exporter.GetSpans() {
		fmt.Println(span.Name)
	}
	check(traces.Shutdown(context.Background()))
	check(meters.Shutdown(context.Background()))

	// Output:
	// CreateLease
	// StartBootstrap
	// BootstrapConvergenceObserved
	// attempt
	// DestroyLease
	// cleanup
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
