package fakebackend_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// newStopper returns a machine whose agent has joined. A stop takes 30 s and a start 15 s.
func newStopper(t *testing.T) (jobHost, fakebackend.Stopper, provisioning.FollowRequest) {
	h := newJobHost(t)
	h.wait(time.Minute)
	s := fakebackend.Stopper{Checker: fakebackend.Checker{Drainer: h.Drainer}, StopDelay: 30 * time.Second, StartDelay: 15 * time.Second}
	return h, s, provisioning.FollowRequest{Key: h.key, Lease: h.lease}
}

func TestStopperStopsAndStarts(t *testing.T) {
	h, s, req := newStopper(t)
	ctx, check := t.Context(), provisioning.CheckNodeRequest{Key: h.key}
	requireSilent := func(dead, stopped bool) {
		t.Helper()
		require.ErrorIs(t, s.CheckNode(ctx, check), fakebackend.ErrNoAgent)
		require.Equal(t, fakebackend.ErrNoAgent, h.drain())
		_, err := s.StartJob(h.key, 0)
		require.ErrorIs(t, err, fakebackend.ErrNoAgent)
		var listed []bool
		for m, err := range s.ListMachines(ctx, h.key.Run) {
			require.NoError(t, err)
			listed = append(listed, m.Dead)
		}
		require.Equal(t, []bool{dead}, listed)
		require.Equal(t, stopped, s.Stopped(h.key))
	}
	addresses := []provisioning.SSHEndpoint{s.Machines()[0].Endpoint}
	for range 2 {
		job, err := s.StartJob(h.key, 0)
		require.NoError(t, err)
		require.ErrorIs(t, s.StopMachine(ctx, req), provisioning.ErrStillWorking)
		require.Equal(t, fakebackend.JobKilled, job.State())
		h.wait(29 * time.Second)
		require.ErrorIs(t, s.StopMachine(ctx, req), provisioning.ErrStillWorking)
		require.ErrorIs(t, s.StartMachine(ctx, req), provisioning.ErrStillWorking)
		requireSilent(true, false)
		h.wait(time.Second)
		require.NoError(t, s.StopMachine(ctx, req))
		requireSilent(true, true)

		require.ErrorIs(t, s.StartMachine(ctx, req), provisioning.ErrStillWorking)
		h.wait(14 * time.Second)
		require.ErrorIs(t, s.StartMachine(ctx, req), provisioning.ErrStillWorking)
		requireSilent(false, false)
		h.wait(time.Second)
		require.NoError(t, s.StartMachine(ctx, req))
		require.NoError(t, s.CheckNode(ctx, check))
		found, err := s.LookupEndpoint(ctx, provisioning.LookupEndpointRequest{Key: h.key, Lease: h.lease})
		require.NoError(t, err)
		require.NotContains(t, addresses, *found.Endpoint)
		addresses = append(addresses, *found.Endpoint)
	}
}

func TestStopperFailsOnRequest(t *testing.T) {
	h, s, req := newStopper(t)
	s.StopDelay, s.StartDelay = 0, 0
	refusing, refusal := s, provisioning.Rejected(provisioning.ErrCapacity)
	refusing.OnStop = func(provisioning.ExternalKey) error { return refusal }
	refusing.OnStart = refusing.OnStop

	require.Equal(t, refusal, refusing.StopMachine(t.Context(), req))
	require.False(t, s.Stopped(h.key))
	require.NoError(t, s.StopMachine(t.Context(), req))
	require.Equal(t, refusal, refusing.StartMachine(t.Context(), req))
	require.True(t, s.Stopped(h.key))
	require.NoError(t, s.StartMachine(t.Context(), req))
}

func TestStopperDoesNotReviveALostMachine(t *testing.T) {
	for name, lose := range map[string]func(*fakebackend.Backend, provisioning.LogicalNodeID) int{
		"killed": (*fakebackend.Backend).Kill, "removed": (*fakebackend.Backend).Remove,
	} {
		t.Run(name, func(t *testing.T) {
			h, s, req := newStopper(t)
			s.StopDelay = 0
			require.NoError(t, s.StopMachine(t.Context(), req))
			require.Equal(t, 1, lose(h.Backend, h.key.Node))
			require.ErrorIs(t, s.StartMachine(t.Context(), req), provisioning.ErrLeaseLost)
			require.ErrorIs(t, s.StopMachine(t.Context(), req), provisioning.ErrLeaseLost)
		})
	}
}
