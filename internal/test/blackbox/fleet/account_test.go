// This file tests a manager whose clusters share one RateLimited backend.

package fleet

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/phonehome"
)

// asking embeds phonehome, and also makes a request in each check.
type asking struct {
	*phonehome.Backend
	requests *atomic.Int64
}

func (a asking) CheckNode(ctx context.Context, req provisioning.CheckNodeRequest) error {
	a.requests.Add(1)
	return a.Backend.CheckNode(ctx, req)
}

func TestTheChecksOfAWrapperStayWithinTheLimit(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.Start()
		w.reach(web(20), "acme")
		var requests atomic.Int64
		w.Wrap = func(b *phonehome.Backend) provisioning.EffectBackend {
			return provisioning.RateLimited(asking{b, &requests}, &clusterworld.Limiter{Every: 6 * time.Second})
		}
		w.Start()
		time.Sleep(10 * time.Minute)
		requests.Store(0)
		time.Sleep(10 * time.Minute)
		require.Positive(t, requests.Load())
		require.LessOrEqual(t, requests.Load(), int64(101))
	})
}
