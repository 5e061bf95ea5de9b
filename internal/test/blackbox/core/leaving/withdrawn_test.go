// This file tests a provider that lists a machine for a moment before it refuses the create.

package leaving_test

import (
	"context"
	"errors"
	"iter"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// overQuota lists each machine while it tries to start it, and then withdraws it for lack of quota.
// Like the providers under contrib, it gives no final answer while an earlier create may take effect.
type overQuota struct {
	*fakebackend.Backend
	starting           atomic.Pointer[provisioning.ExternalKey]
	staleLists, doubts atomic.Int32
}

func (p *overQuota) CreateLease(_ context.Context, req provisioning.CreateLeaseRequest) (none provisioning.CreateLeaseResult, _ error) {
	if req.CreatesSent > 0 && req.Now.Sub(req.LastCreateAt) < 5*time.Minute {
		p.doubts.Add(1)
		return none, provisioning.RetryAfter(provisioning.Ambiguous(errors.New("an earlier create may still take effect")), 5*time.Minute)
	}
	p.starting.Store(&req.Key)
	time.Sleep(20 * time.Second)
	p.starting.Store(nil)
	return none, provisioning.Rejected(provisioning.ErrQuota)
}

func (p *overQuota) ListMachines(context.Context, provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(yield func(provisioning.Machine, error) bool) {
		key := p.starting.Load()
		time.Sleep(20 * time.Second)
		if key != nil {
			p.staleLists.Add(1)
			yield(provisioning.Machine{Lease: "withdrawn", Key: *key}, nil)
		}
	}
}

// Each doubt would keep the slot from being filled, or the run from ending, for five minutes.
func TestAListThatLagsBehindARefusalCastsNoDoubtOnIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		provider := &overQuota{Backend: fakebackend.New(fakebackend.Config{})}
		c, err := provisioning.NewController(provisioning.ControllerConfig{
			Backend: provider, Store: new(fakebackend.Store), Logger: slog.New(slog.DiscardHandler),
			Shape: provisioning.ClusterShape{RunID: "lab", Groups: []provisioning.NodeGroupSpec{{GroupID: "w", Count: 1}}},
		})
		require.NoError(t, err)
		defer c.Close(context.Background())
		go c.Run(t.Context())
		time.Sleep(3 * time.Hour)
		require.Positive(t, provider.staleLists.Load())
		require.Zero(t, provider.doubts.Load())
		require.NoError(t, c.Teardown(t.Context()))
	})
}
