package vsphereprovisioning

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/vmware/govmomi/object"
	"github.com/vmware/govmomi/vim25/types"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

func TestRenamed(t *testing.T) {
	v := newVCenter(t)
	p, req := v.open(t, v.url, time.Minute), providertest.Request(group.Shape)
	providertest.DestroysRecorded(t, p, group.Shape, func(lease provisioning.ProviderLeaseID) {
		vm := object.NewVirtualMachine(v.client, v.machines(t)[0].Self)
		finish(t, func(ctx context.Context) (*object.Task, error) { return vm.Rename(ctx, "renamed") })
		require.Equal(t, lease, listed(t, p)[0].Lease)
		_, err := p.LookupEndpoint(t.Context(), provisioning.LookupEndpointRequest{Key: req.Key, Lease: lease})
		require.NoError(t, err)
	}, func() int { return len(v.machines(t)) })
}

func TestMoved(t *testing.T) {
	v := newVCenter(t)
	p, req := v.open(t, v.url, time.Minute), providertest.Request(group.Shape)
	providertest.DestroysRecorded(t, p, group.Shape, func(lease provisioning.ProviderLeaseID) {
		require.Len(t, listed(t, p), 1)
		parent, err := object.NewSearchIndex(v.client).FindByInventoryPath(t.Context(), "/DC0/vm")
		require.NoError(t, err)
		finish(t, func(ctx context.Context) (*object.Task, error) {
			return parent.(*object.Folder).MoveInto(ctx, []types.ManagedObjectReference{v.machines(t)[0].Self})
		})
		restarted := v.open(t, v.url, time.Minute)
		found := listed(t, restarted)
		require.Len(t, found, 1)
		require.Equal(t, lease, found[0].Lease)
		_, err = restarted.LookupEndpoint(t.Context(), provisioning.LookupEndpointRequest{Key: req.Key, Lease: lease})
		require.NoError(t, err)
	}, func() int { return len(v.machines(t)) })
}

// A copy of a machine, such as a restored backup, has all its options.
func TestCopyInAnotherFolderIsNotListed(t *testing.T) {
	v := newVCenter(t)
	p, req := v.open(t, v.url, time.Minute), providertest.Request(group.Shape)
	made, err := p.CreateLease(t.Context(), req)
	require.NoError(t, err)
	s, original, err := p.find(t.Context(), req.Key, made.Lease)
	require.NoError(t, err)
	parent, err := s.at(t.Context(), "/DC0/vm")
	require.NoError(t, err)
	finish(t, func(ctx context.Context) (*object.Task, error) {
		origin := &types.OptionValue{Key: originOption, Value: s.originOf(original.Self)}
		return object.NewVirtualMachine(v.client, original.Self).Clone(ctx, object.NewFolder(v.client, parent), "copy", types.VirtualMachineCloneSpec{
			Config: &types.VirtualMachineConfigSpec{Annotation: req.Key.Label(), ExtraConfig: []types.BaseOptionValue{origin}}})
	})
	require.Len(t, listed(t, p), 1)
}

// A copy has the notes of its original, and a run in another folder may have the same ID.
func TestLookalikesStay(t *testing.T) {
	v := newVCenter(t)
	p, other, req := v.open(t, v.url, time.Minute), v.open(t, v.url, time.Minute), providertest.Request(group.Shape)
	other.config.Folder = "/DC0/vm"
	made, err := other.CreateLease(t.Context(), req)
	require.NoError(t, err)
	s, err := p.login(t.Context())
	require.NoError(t, err)
	finish(t, func(ctx context.Context) (*object.Task, error) {
		return object.NewVirtualMachine(v.client, v.machines(t)[0].Self).Clone(ctx, object.NewFolder(v.client, s.folder), "copy",
			types.VirtualMachineCloneSpec{Config: &types.VirtualMachineConfigSpec{Annotation: req.Key.Label()}})
	})
	require.NoError(t, p.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Key: req.Key, Lease: made.Lease}))
	require.Len(t, v.machines(t), 2)
}
