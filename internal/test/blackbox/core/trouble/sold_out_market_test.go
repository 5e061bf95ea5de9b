package trouble

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/metrics"
)

// A provider is sold out for an hour, and 1,000 slots want a machine. Each
// refusal ends an attempt. This must not cost more calls than a plain refusal,
// and memory must depend on the number of slots, not of attempts.
func TestSoldOutMarket(t *testing.T) {
	verify.Slow(t)
	const slots = 1000
	var collector metrics.Collector
	fake := fakebackend.New(fakebackend.Config{Inline: true, Start: troubleNoon})
	market := &soldOut{Backend: fake, until: troubleNoon.Add(time.Hour)}
	c := newTrouble(t, market, troubleShape("run", 1, "v1", map[provisioning.NodeGroupID]int{"w": slots}),
		provisioning.Config{MaxInFlight: 50, OnEvent: collector.OnEvent})
	c.Tick = fake.AdvanceTo
	c.Advance(time.Hour - time.Second)

	// After waits of 1, 2, 4 … 32 s, a slot retries every 30 to 60 s.
	require.Greater(t, market.asked, slots*3600/60)
	require.Less(t, market.asked, slots*(3600/30+6))
	require.Equal(t, slots, c.Driver.Snapshot().Len())
	require.LessOrEqual(t, c.Executor.Stats().Attempts, slots)
	counted := collector.Snapshot()
	require.EqualValues(t, market.asked, counted.AttemptsOutOfCapacity)
	require.EqualValues(t, market.asked, counted.Operations[provisioning.CreateLease].OutOfCapacity)
	require.Zero(t, counted.AttemptsFailed)

	c.Advance(time.Minute + time.Second)
	require.True(t, c.Driver.Converged(1), "within MaxDelay after the market has machines again")
	require.Equal(t, slots, fake.LiveTotal())
}

// soldOut is a provider without machines until a given time.
type soldOut struct {
	*fakebackend.Backend
	until time.Time
	asked int
}

func (b *soldOut) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	if req.Now.Before(b.until) {
		b.asked++
		return provisioning.CreateLeaseResult{}, provisioning.Rejected(provisioning.ErrCapacity)
	}
	return b.Backend.CreateLease(ctx, req)
}
