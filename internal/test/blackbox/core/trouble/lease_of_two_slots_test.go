package trouble

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// slConfused is a provider that answers the creates of w-1 with the machine of
// w-0, as long as that exists. This breaks B8.
type slConfused struct {
	*fakebackend.Backend
	first  provisioning.CreateLeaseResult
	answer func(real, others provisioning.CreateLeaseResult) (provisioning.CreateLeaseResult, error)
	buys   bool // it also makes a machine for w-1
	wrong  int  // number of wrong answers
}

func (b *slConfused) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	if req.Spec.Index == 0 {
		var err error
		b.first, err = b.Backend.CreateLease(ctx, req)
		return b.first, err
	}
	if b.Live("w-0") == 0 {
		return b.Backend.CreateLease(ctx, req)
	}
	b.wrong++
	var result provisioning.CreateLeaseResult
	if b.buys {
		result, _ = b.Backend.CreateLease(ctx, req)
	}
	return b.answer(result, b.first)
}

// A create returns the machine of another slot, either as a success or as a
// dead machine that still exists. The other slot keeps its machine, and at the
// end nothing is left at the provider.
func TestALeaseOfAnotherSlotIsRefused(t *testing.T) {
	answers := map[string]func(_, others provisioning.CreateLeaseResult) (provisioning.CreateLeaseResult, error){
		"a success": func(_, others provisioning.CreateLeaseResult) (provisioning.CreateLeaseResult, error) {
			return others, nil
		},
		"a dead machine": func(_, others provisioning.CreateLeaseResult) (provisioning.CreateLeaseResult, error) {
			return provisioning.CreateLeaseResult{}, provisioning.LeaseLostWith(others.Lease, errors.New("it is dead"))
		},
	}
	for name, answer := range answers {
		for _, buys := range []bool{false, true} {
			start := func(t *testing.T) (*troubleCluster, *slConfused, *[]provisioning.Event) {
				backend := &slConfused{Backend: fakebackend.New(fakebackend.Config{Inline: true, Start: troubleNoon}), answer: answer, buys: buys}
				var refused []provisioning.Event
				c := newTrouble(t, backend, troubleShape("run", 1, "v1", map[provisioning.NodeGroupID]int{"w": 2}), provisioning.Config{OnEvent: func(e provisioning.Event) {
					if e.Kind == provisioning.EventLeaseRefused {
						refused = append(refused, e)
					}
				}})
				c.Tick = backend.AdvanceTo
				c.Advance(time.Minute)
				first, _ := c.Driver.Node("w-0")
				second, _ := c.Driver.Node("w-1")
				require.True(t, first.Record.Ready)
				require.Empty(t, second.Record.Lease)
				require.Equal(t, provisioning.CreateLease, second.Retry.Ambiguous, "it may have rented one")
				require.Contains(t, second.Retry.LastError, "slot w-0 holds the lease")
				require.Greater(t, backend.wrong, 1, "it asks again")
				require.Len(t, refused, backend.wrong)
				require.EqualValues(t, "w-1", refused[0].Node)
				require.Contains(t, refused[0].String(), "slot w-0 holds the lease "+string(first.Record.Lease))
				return c, backend, &refused
			}
			title := name
			if buys {
				title += ", and it has a machine too"
			}
			t.Run(title+"/the slot is given up", func(t *testing.T) {
				c, backend, refused := start(t)
				c.Update(troubleShape("run", 2, "v1", map[provisioning.NodeGroupID]int{"w": 1}))
				c.Advance(time.Minute)
				before := len(*refused)
				c.Advance(10 * time.Minute)
				require.Greater(t, len(*refused), before, "it goes on asking")
				second, there := c.Driver.Node("w-1")
				require.True(t, there, "the slot must wait until its create is resolved")
				require.Equal(t, provisioning.Deleting, second.Intent)
				first, _ := c.Driver.Node("w-0")
				require.True(t, first.Record.Ready)
				require.Equal(t, 1, backend.Live("w-0"))
				require.Zero(t, backend.Destroyed("w-0"), "the machine of w-0 was destroyed for w-1")

				c.Update(troubleShape("run", 3, "v1", nil))
				c.Advance(10 * time.Minute)
				require.True(t, c.Driver.Converged(3))
				require.Zero(t, backend.LiveTotal(), "a machine is leaked")
			})
			t.Run(title+"/the other one goes", func(t *testing.T) {
				c, backend, _ := start(t)
				require.Equal(t, 1, backend.Remove("w-0"))
				_, err := c.Driver.Replace("w-0", "it is gone")
				require.NoError(t, err)
				backend.Script("w-0", provisioning.CreateLease, fakebackend.Repeat(20, fakebackend.Rejected())...) // and comes back late
				c.Advance(30 * time.Minute)
				require.True(t, c.Driver.Converged(1))
				require.Equal(t, 1, backend.Live("w-0"))
				require.Equal(t, 1, backend.Live("w-1"))
				require.Equal(t, 1, backend.Created("w-1"))
			})
		}
	}
}

// slSame answers every create with the same lease.
type slSame struct{ *fakebackend.Backend }

func (b slSame) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	result, err := b.Backend.CreateLease(ctx, req)
	result.Lease = "i-1"
	return result, err
}

func (b slSame) StartBootstrap(ctx context.Context, req provisioning.StartBootstrapRequest) (provisioning.StartBootstrapResult, error) {
	session := provisioning.BootstrapSessionID(req.Key.Token())
	req.Sink.Joined(session, "agent")
	return provisioning.StartBootstrapResult{Session: session}, nil
}

func (b slSame) BootstrapConvergenceObserved(context.Context, provisioning.BootstrapConvergenceObservedRequest) error {
	return nil
}

// Only one slot of a provider gets the machine. A slot of another provider may
// have a machine with the same ID. The journal can be replayed.
func TestTheSameLeaseForEverybody(t *testing.T) {
	var journal bytes.Buffer
	shape := troubleShape("run", 1, "v1", map[provisioning.NodeGroupID]int{"w": 3})
	shape.Groups = append(shape.Groups, provisioning.NodeGroupSpec{GroupID: "x", Count: 2, Provider: "another", Shape: provisioning.NodeShape{Image: "v1"}})
	backend := slSame{fakebackend.New(fakebackend.Config{Inline: true, Start: troubleNoon})}
	c := newTrouble(t, backend, shape, provisioning.Config{Journal: &journal})
	c.Tick = backend.AdvanceTo
	c.Advance(time.Minute)
	var ready []string
	for m := range c.Driver.Snapshot().All() {
		if m.Record.Ready {
			ready = append(ready, string(m.Record.Node))
		}
	}
	require.Equal(t, "w-0 x-0", strings.Join(ready, " "))
	require.Len(t, c.Driver.Billed(), 5, "the others may hold something")

	// Each slot gets the machine after the previous one has returned it.
	require.NoError(t, c.Driver.Teardown(context.Background()))
	c.Advance(time.Hour)
	require.True(t, c.Driver.Converged(c.Driver.Generation()))
	require.Zero(t, backend.LiveTotal())
	report, err := provisioning.Replay(&journal)
	require.NoError(t, err)
	require.NoError(t, report.Difference)
}
