package vsphereprovisioning

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/vmware/govmomi/object"
	"github.com/vmware/govmomi/vim25/mo"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

// holder is a tenant that lets no machine go. It has a value for each time that it was asked, until it is full.
type holder chan struct{}

func (holder) Serve(context.Context, *provisioning.Controller) {}

func (h holder) DrainNode(context.Context, provisioning.DrainNodeRequest) error {
	select {
	case h <- struct{}{}:
	default:
	}
	return provisioning.ErrDrainHeld
}

// Only Watch can tell the controller, because it lists no machines.
func TestPowerCutReplacesOnlyMachinesWithoutData(t *testing.T) {
	v := newVCenter(t)
	p, worker, db, asked := v.open(t, v.url, time.Minute), group, group, make(holder, 3)
	worker.Count, db.Count, db.GroupID = 1, 1, "db"
	controller, err := provisioning.NewController(provisioning.ControllerConfig{
		Backend: providertest.Booted{Provider: p}, Store: provisioning.NoStore, InventoryInterval: -1,
		Retry:    provisioning.RetryPolicy{InitialDelay: 10 * time.Millisecond},
		Shape:    provisioning.ClusterShape{RunID: "watch", Groups: []provisioning.NodeGroupSpec{worker, db}},
		Stateful: []provisioning.NodeGroupID{"db"}, Tenants: map[provisioning.NodeGroupID]provisioning.Tenant{"db": asked},
	})
	require.NoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() { assert.NoError(t, controller.Run(ctx)) })
	require.NoError(t, controller.WaitConverged(ctx, 0))
	before := v.callsOf("WaitForUpdatesEx")
	running.Go(func() { assert.ErrorIs(t, p.Watch(ctx, controller), context.Canceled) })
	for v.callsOf("WaitForUpdatesEx") < before+2 { // the first call returns the present state
		time.Sleep(10 * time.Millisecond)
	}

	first := v.machines(t)
	exists := func(vm mo.VirtualMachine) bool {
		return slices.ContainsFunc(v.machines(t), func(other mo.VirtualMachine) bool { return other.Self == vm.Self })
	}
	slices.SortFunc(first, func(a, b mo.VirtualMachine) int { return strings.Compare(a.Name, b.Name) })
	member, other := first[0], first[1]
	require.Contains(t, member.Name, "db-0")
	for _, vm := range first {
		finish(t, object.NewVirtualMachine(v.client, vm.Self).PowerOff)
	}
	for exists(other) || len(asked) < cap(asked) {
		require.True(t, exists(member))
		time.Sleep(10 * time.Millisecond)
	}
	require.NoError(t, controller.WaitReady(ctx, "vm-0"))
	require.True(t, exists(member))
}
