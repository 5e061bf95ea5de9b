package metrics_test

import (
	"errors"
	"fmt"
	"log"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/metrics"
)

// A process waits for its turn, loses its database, and then leads.
func ExampleMonitor() {
	var monitor metrics.Monitor
	scrape := func() { s := monitor.Status(); fmt.Println(s.Standby, s.StoreErr()) }
	scrape()

	monitor.StandBy(errors.New("connection refused"))
	scrape()

	controller, err := provisioning.NewController(provisioning.ControllerConfig{Backend: fakebackend.New(fakebackend.Config{}), Shape: workers(1, 3)})
	if err != nil {
		log.Fatal(err)
	}
	monitor.Lead(controller)
	scrape()

	// Output:
	// true <nil>
	// true this process stands by and cannot use the store: connection refused
	// false <nil>
}

// A process that leads again has a new controller, which never ends the operations of the last.
func TestNewControllerHasNothingInFlight(t *testing.T) {
	var c metrics.Collector
	c.OnEvent(provisioning.Event{Kind: provisioning.EventDispatch, Operation: provisioning.CreateLease})
	c.OnEvent(provisioning.Event{Kind: provisioning.EventStarted})
	require.Equal(t, metrics.Operation{Dispatched: 1}, c.Snapshot().Operations[provisioning.CreateLease])
}
