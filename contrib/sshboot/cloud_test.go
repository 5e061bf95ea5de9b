package sshboot

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

// memory is a cloud with the machines of one attempt. Its list may lag.
type memory struct {
	machines []Found
	hidden   bool
	err      error
}

func (m *memory) cloud() *Cloud {
	return &Cloud{
		Settle: time.Minute,
		Find: func(context.Context, provisioning.ExternalKey) ([]Found, error) {
			if m.hidden {
				return nil, m.err
			}
			return slices.Clone(m.machines), m.err
		},
		Create: func(context.Context, provisioning.CreateLeaseRequest) (provisioning.ProviderLeaseID, error) {
			m.machines = append(m.machines, Found{Lease: "new"})
			return "new", nil
		},
		Destroy: func(_ context.Context, lease provisioning.ProviderLeaseID) (bool, error) {
			before := len(m.machines)
			m.machines = slices.DeleteFunc(m.machines, func(f Found) bool { return f.Lease == lease })
			return len(m.machines) < before, nil
		},
	}
}

func TestCloudCreates(t *testing.T) {
	dead := errors.New("it has stopped")
	last := time.Unix(0, 0)
	for _, c := range []struct {
		name     string
		machines []Found
		err      error
		sent     uint32
		after    time.Duration // since the last create
		adopt    bool
		class    provisioning.FailureClass
		lease    provisioning.ProviderLeaseID
		left     int
	}{
		{name: "first", lease: "new", left: 1},
		{name: "in doubt", sent: 1, after: time.Minute - 1, class: provisioning.ClassAmbiguous},
		{name: "in doubt, adopt", sent: 1, after: time.Minute - 1, adopt: true, class: provisioning.ClassAmbiguous},
		{name: "settled", sent: 1, after: time.Minute, lease: "new", left: 1},
		{name: "settled, adopt", sent: 1, after: time.Minute, adopt: true, class: provisioning.ClassRejected},
		{name: "no list", err: dead, class: provisioning.ClassNotStarted},
		{name: "found", machines: []Found{{Lease: "7"}}, sent: 1, lease: "7", left: 1},
		{name: "found by another process", machines: []Found{{Lease: "7"}}, lease: "7", left: 1},
		{name: "surplus", machines: []Found{{Lease: "10"}, {Lease: "9"}, {Lease: "11"}}, sent: 2, adopt: true, lease: "9", left: 1},
		{name: "dead", machines: []Found{{Lease: "7", Lost: dead}}, sent: 1, class: provisioning.ClassLeaseLost, lease: "7", left: 1},
	} {
		m := &memory{machines: c.machines, err: c.err}
		made, err := m.cloud().CreateLease(t.Context(),
			provisioning.CreateLeaseRequest{AdoptOnly: c.adopt, CreatesSent: c.sent, LastCreateAt: last, Now: last.Add(c.after)})
		require.Equal(t, c.class, provisioning.CreateLease.Classify(err), c.name)
		if err != nil {
			made.Lease = provisioning.Effect{Kind: provisioning.CreateLease}.Failed(err).Lease
		}
		require.Equal(t, c.lease, made.Lease, c.name)
		require.Len(t, m.machines, c.left, c.name)
	}
}

func TestCloudDestroys(t *testing.T) {
	m := new(memory)
	cloud, last := m.cloud(), time.Unix(0, 0)
	for _, m.hidden = range []bool{false, true} {
		m.machines = []Found{{Lease: "7"}}
		req := provisioning.DestroyLeaseRequest{Lease: "7", CreatesSent: 1, LastCreateAt: last, Now: last}
		require.NoError(t, cloud.DestroyLease(t.Context(), req))
		require.Empty(t, m.machines)
		require.ErrorIs(t, cloud.DestroyLease(t.Context(), req), provisioning.ErrAmbiguous, "the list may lag")
	}
	m.hidden, m.machines = false, []Found{{Lease: "7"}, {Lease: "8"}}
	req := provisioning.DestroyLeaseRequest{Lease: "7", CreatesSent: 2, LastCreateAt: last, Now: last}
	require.ErrorIs(t, cloud.DestroyLease(t.Context(), req), provisioning.ErrAmbiguous, "one of the creates may be late")
	require.Empty(t, m.machines)
	req.Now = last.Add(time.Minute)
	require.NoError(t, cloud.DestroyLease(t.Context(), req))
	m.err = errors.New("no list")
	require.ErrorIs(t, cloud.DestroyLease(t.Context(), req), m.err)

	m.machines = []Found{{Lease: "7"}}
	require.ErrorIs(t, cloud.DestroyLease(t.Context(), req), m.err, "the other create may have made a machine")
	require.Empty(t, m.machines, "the lease is on record")
	m.machines, req.CreatesSent = []Found{{Lease: "7"}}, 1
	require.NoError(t, cloud.DestroyLease(t.Context(), req))
	require.Empty(t, m.machines)
	require.ErrorIs(t, cloud.DestroyLease(t.Context(), req), m.err, "with a wrong key, all machines may look gone")
}

func TestNotFound(t *testing.T) {
	req := provisioning.LookupEndpointRequest{CreatesSent: 1, Now: time.Unix(60, 0), LastCreateAt: time.Unix(1, 0)}
	found, err := NotFound(time.Minute, req)
	require.NoError(t, err)
	require.Nil(t, found.Endpoint)
	_, err = NotFound(time.Minute-time.Second, req)
	require.ErrorIs(t, err, provisioning.ErrLeaseLost)
}

func TestCloudPassesTheAttempt(t *testing.T) {
	key := provisioning.ExternalKey{Run: "r", Node: "vm-0", Attempt: 1}
	spec := provisioning.LogicalNodeSpec{Shape: provisioning.NodeShape{Zone: "eu-a"}}
	var destroyed []provisioning.ProviderLeaseID
	cloud := Cloud{
		FindAttempt: func(_ context.Context, a Attempt) ([]Found, error) {
			require.Equal(t, Attempt{Key: key, Spec: spec}, a)
			return []Found{{Lease: "1"}, {Lease: "2"}}, nil
		},
		DestroyAttempt: func(_ context.Context, a Attempt) (bool, error) {
			require.Equal(t, Attempt{Key: key, Spec: spec, Lease: a.Lease}, a)
			destroyed = append(destroyed, a.Lease)
			return true, nil
		},
	}
	_, err := cloud.CreateLease(t.Context(), provisioning.CreateLeaseRequest{Key: key, Spec: spec})
	require.NoError(t, err)
	require.NoError(t, cloud.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Key: key, Spec: spec, Lease: "3"}))
	require.Equal(t, []provisioning.ProviderLeaseID{"2", "3", "1", "2"}, destroyed)
}
