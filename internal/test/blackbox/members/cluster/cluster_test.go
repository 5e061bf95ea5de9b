// Package cluster tests quorums and gangs through the exported API alone.
package cluster

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/service"
)

// start runs a shape whose groups all have one membership. Its machines do not run the script of package members.
func start(t *testing.T, membership members.Membership, fake *fakebackend.Backend, shape provisioning.ClusterShape) *provisioning.Controller {
	var groups []members.Group
	for _, spec := range shape.Groups {
		g := members.Group{ID: spec.GroupID, Membership: membership}
		if membership == members.Gang {
			g.Count = spec.Count
		}
		groups = append(groups, g)
	}
	keeper, err := members.New(groups...)
	require.NoError(t, err)
	config := provisioning.ControllerConfig{Backend: fakebackend.Drainer{Backend: fake}, Shape: shape, OnEvent: func(provisioning.Event) {}}
	c, err := provisioning.NewController(service.Safe(keeper.Configure(config)))
	require.NoError(t, err)
	go fake.Run(t.Context())
	go c.Run(t.Context())
	return c
}

// An operator replaces all three members of a quorum, as in a loop over "provisiond drain".
func TestRetiredMembersOfAQuorumLeaveInTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fake := fakebackend.New(fakebackend.Config{JoinAfter: time.Minute})
		c := start(t, members.Quorum, fake, provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{GroupID: "db", Count: 3}}})
		time.Sleep(3 * time.Minute)
		old := fake.Machines()
		for _, m := range old {
			require.NoError(t, c.Retire(t.Context(), m.Key, "a new kernel"))
		}
		time.Sleep(50 * time.Second) // no successor has booted yet
		left := 0
		for _, m := range old {
			left += fake.LiveKey(m.Key)
		}
		require.Equal(t, 2, left, "no successor has their data yet")
		time.Sleep(10 * time.Minute)
		for _, m := range old {
			require.Zero(t, fake.LiveKey(m.Key))
		}
		require.Equal(t, 3, c.Status().Up)
	})
}

// Two gangs of four share a quota of six. The provider answers their creates alternately.
func TestTwoGangsDoNotShareAQuotaHalfAndHalf(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var fake atomic.Pointer[fakebackend.Backend]
		fake.Store(fakebackend.New(fakebackend.Config{JoinAfter: time.Minute, OnCall: func(call fakebackend.Call) fakebackend.Outcome {
			if call.Kind != provisioning.CreateLease || call.AdoptOnly {
				return call.Outcome
			}
			time.Sleep(time.Duration(call.Spec.Index)*time.Second + time.Duration(call.Spec.GroupID[0])*time.Millisecond)
			if fake.Load().LiveTotal() >= 6 {
				return fakebackend.Quota()
			}
			return call.Outcome
		}}))
		c := start(t, members.Gang, fake.Load(), provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{GroupID: "a", Count: 4}, {GroupID: "b", Count: 4}}})
		time.Sleep(30 * time.Minute)
		require.Equal(t, 4, max(c.Driver().StatusOf("a").Up, c.Driver().StatusOf("b").Up), "one gang can work")
		_, err := c.Close(t.Context())
		require.NoError(t, err)
		time.Sleep(time.Minute)
	})
}
