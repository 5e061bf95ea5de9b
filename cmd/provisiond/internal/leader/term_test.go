package leader

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
	"github.com/swactor/provisioning/cmd/provisiond/internal/ledger"
)

// slowCreates is a backend whose creates take a while, and whose machines never get an address.
type slowCreates struct {
	provisioning.EffectBackend
	takes time.Duration
}

func (b slowCreates) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	select {
	case <-time.After(b.takes):
		return provisioning.CreateLeaseResult{Lease: provisioning.ProviderLeaseID(req.Key.Token())}, nil
	case <-ctx.Done():
		return provisioning.CreateLeaseResult{}, ctx.Err()
	}
}

func (slowCreates) LookupEndpoint(context.Context, provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	return provisioning.LookupEndpointResult{}, nil
}

func TestTheEndOfABusyTermCancelsOnlyCreatesThatHang(t *testing.T) {
	for _, takes := range []time.Duration{callGrace - time.Second, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			file := fleettest.Parse(t)
			shape := file.Shape()
			shape.Groups[0].Count = 1
			c, err := provisioning.NewController(provisioning.ControllerConfig{Backend: slowCreates{takes: takes}, Store: provisioning.NoStore, Shape: shape})
			require.NoError(t, err)
			busy := &Term{Controller: c}
			busy.run(t.Context())
			go func() {
				for range 4 { // so a create runs at every moment of callGrace
					time.Sleep(callGrace / 5)
					assert.NoError(t, c.Update(t.Context(), func(s *provisioning.ClusterShape) { s.Groups[0].Count++ }))
				}
			}()
			synctest.Wait()
			require.NoError(t, (&Leader{Ledger: new(ledger.Ledger)}).end(busy))
			require.Len(t, c.Billed(), 5)
			for _, slot := range c.Billed() {
				assert.Equal(t, takes > callGrace, slot.Unresolved, slot)
			}
		})
	}
}
