package basics_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// unroutedBackend has machines whose probes take ten seconds and fail.
type unroutedBackend struct{ provisioning.EffectBackend }

func (b unroutedBackend) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	result, err := b.EffectBackend.CreateLease(ctx, req)
	return provisioning.CreateLeaseResult{Lease: result.Lease}, err
}

func (unroutedBackend) LookupEndpoint(ctx context.Context, _ provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	select {
	case <-time.After(10 * time.Second):
	case <-ctx.Done():
	}
	return provisioning.LookupEndpointResult{Reason: "no route"}, nil
}

func TestReasonForNoEndpointIsShown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		failed := make(chan string, 1)
		c, err := provisioning.NewController(provisioning.ControllerConfig{
			Backend: unroutedBackend{fakebackend.New(fakebackend.Config{})}, Store: provisioning.NoStore, Context: t.Context(),
			Shape: provisioning.ClusterShape{RunID: "r", Groups: []provisioning.NodeGroupSpec{{GroupID: "w", Count: 1}}},
			OnEvent: func(e provisioning.Event) {
				if e.Kind == provisioning.EventAttemptFailed {
					failed <- e.Reason
				}
			},
		})
		require.NoError(t, err)
		go c.Run(t.Context())
		defer c.Close(context.Background())
		time.Sleep(time.Minute)
		for range 15 { // during probes and between them
			why, _ := c.Explain("w-0")
			require.Contains(t, why.String(), "no endpoint yet: no route")
			require.Zero(t, why.Failures)
			time.Sleep(time.Second)
		}
		require.Equal(t, "the machine had no endpoint in time: no route", <-failed)
	})
}
