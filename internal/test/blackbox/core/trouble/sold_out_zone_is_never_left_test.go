package trouble

// kind: backoff. source: https://github.com/dstackai/dstack/issues/2442 (also https://github.com/runs-on/runs-on/issues/73)
// One zone is sold out for a day, and the two others have machines. The zone is
// an input of the create, so the attempt fixes it (B2). If the backend returns
// a plain Rejected, the attempt continues and never leaves the zone. If it ends
// the attempt with LeaseLost, the next attempt uses another zone and gets a
// machine within seconds.

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

type troubleZones struct {
	*fakebackend.Backend
	soldOut func(error) error
}

func (b *troubleZones) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	if req.Key.Attempt%3 == 1 && !req.AdoptOnly { // zone a
		return provisioning.CreateLeaseResult{}, b.soldOut(errors.New("zone a is sold out, b and c are not"))
	}
	return b.Backend.CreateLease(ctx, req)
}

func TestTroubleSoldOutZoneIsLeftWithTheNextAttempt(t *testing.T) {
	backend := &troubleZones{fakebackend.New(fakebackend.Config{Inline: true, Start: troubleNoon}), provisioning.LeaseLost}
	c := newTrouble(t, backend, troubleShape("run", 1, "v1", map[provisioning.NodeGroupID]int{"w": 1}), provisioning.Config{})
	c.Advance(10 * time.Second)
	require.True(t, c.Driver.Converged(1))
	require.Equal(t, 1, backend.LiveTotal())
}

// The same with Rejected and ErrCapacity, which also ends the attempt.
func TestTroubleSoldOutZoneIsNeverLeft(t *testing.T) {
	soldOut := func(err error) error { return provisioning.Rejected(errors.Join(provisioning.ErrCapacity, err)) }
	backend := &troubleZones{fakebackend.New(fakebackend.Config{Inline: true, Start: troubleNoon}), soldOut}
	c := newTrouble(t, backend, troubleShape("run", 1, "v1", map[provisioning.NodeGroupID]int{"w": 1}), provisioning.Config{})
	c.Advance(24 * time.Hour)
	node, _ := c.Driver.Node("w-0")
	explanation, _ := c.Driver.Explain("w-0", c.Now)
	t.Log(explanation, "/", explanation.WaitingFor())
	require.True(t, c.Driver.Converged(1), "a day later the slot still asks for the zone of attempt %d", node.Attempt)
}
