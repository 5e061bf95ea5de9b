package vsphereprovisioning

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/vmware/govmomi/fault"
	"github.com/vmware/govmomi/find"
	"github.com/vmware/govmomi/object"
	"github.com/vmware/govmomi/vim25/types"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

// volume is a disk that its user has made, and that belongs to no machine.
const volume = "[LocalDS_0] lab-db-0.vmdk"

func (v *vcenter) datacenter(t *testing.T) *object.Datacenter {
	datacenter, err := find.NewFinder(v.client).Datacenter(t.Context(), "/DC0")
	require.NoError(t, err)
	return datacenter
}

// newDisk makes a disk, and returns the change that attaches it to a machine like vm.
func (v *vcenter) newDisk(t *testing.T, vm *object.VirtualMachine, file string) []types.BaseVirtualDeviceConfigSpec {
	finish(t, func(ctx context.Context) (*object.Task, error) {
		return object.NewVirtualDiskManager(v.client).CreateVirtualDisk(ctx, file, v.datacenter(t),
			&types.FileBackedVirtualDiskSpec{VirtualDiskSpec: types.VirtualDiskSpec{DiskType: "thin", AdapterType: "lsiLogic"}, CapacityKb: 1024})
	})
	devices, err := vm.Device(t.Context())
	require.NoError(t, err)
	controller, err := devices.FindDiskController("scsi")
	require.NoError(t, err)
	disk := devices.CreateDisk(controller, types.ManagedObjectReference{}, file)
	disk.Backing.(*types.VirtualDiskFlatVer2BackingInfo).Datastore = nil
	return []types.BaseVirtualDeviceConfigSpec{&types.VirtualDeviceConfigSpec{Operation: types.VirtualDeviceConfigSpecOperationAdd, Device: disk}}
}

func (v *vcenter) hasFile(t *testing.T, file string) bool {
	var parsed object.DatastorePath
	require.True(t, parsed.FromString(file))
	datastore, err := find.NewFinder(v.client).SetDatacenter(v.datacenter(t)).Datastore(t.Context(), parsed.Datastore)
	require.NoError(t, err)
	_, err = datastore.Stat(t.Context(), parsed.Path)
	switch err.(type) {
	case object.DatastoreNoSuchFileError, object.DatastoreNoSuchDirectoryError:
		return false
	}
	require.NoError(t, err)
	return true
}

// rented is a machine of the simulator.
type rented struct {
	*object.VirtualMachine
	provider *Provider
	req      provisioning.CreateLeaseRequest
}

func (v *vcenter) rent(t *testing.T, p *Provider) rented {
	req := providertest.Request(group.Shape)
	_, err := p.CreateLease(t.Context(), req)
	require.NoError(t, err)
	return rented{object.NewVirtualMachine(v.client, v.machines(t)[0].Self), p, req}
}

func (r rented) change(t *testing.T, spec types.VirtualMachineConfigSpec) {
	finish(t, func(ctx context.Context) (*object.Task, error) { return r.Reconfigure(ctx, spec) })
}

func (r rented) giveBack(t *testing.T) error {
	return r.provider.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Key: r.req.Key})
}

func (r rented) diskFiles(t *testing.T) (files []string) {
	devices, err := r.Device(t.Context())
	require.NoError(t, err)
	for _, disk := range devices.SelectByType((*types.VirtualDisk)(nil)) {
		files = append(files, disk.GetVirtualDevice().Backing.(*types.VirtualDiskFlatVer2BackingInfo).FileName)
	}
	return files
}

func TestAttachedDiskOutlivesItsMachine(t *testing.T) {
	for _, when := range []string{"later", "by the clone", "to a machine without a record"} {
		t.Run(when, func(t *testing.T) {
			v := newVCenter(t)
			p := v.open(t, v.url, time.Minute)
			original, err := find.NewFinder(v.client).VirtualMachine(t.Context(), template)
			require.NoError(t, err)
			if when == "by the clone" {
				attach := v.newDisk(t, original, volume)
				p.config.Clone = func(_ provisioning.CreateLeaseRequest, spec *types.VirtualMachineCloneSpec) {
					spec.Config.DeviceChange = attach
				}
			}
			vm := v.rent(t, p)
			if when != "by the clone" {
				vm.change(t, types.VirtualMachineConfigSpec{DeviceChange: v.newDisk(t, vm.VirtualMachine, volume)})
			}
			if when == "to a machine without a record" {
				vm.change(t, types.VirtualMachineConfigSpec{ExtraConfig: []types.BaseOptionValue{&types.OptionValue{Key: ownDisksOption, Value: ""}}})
			}
			files := vm.diskFiles(t)
			require.Len(t, files, 2)
			require.Equal(t, volume, files[1])
			require.True(t, v.hasFile(t, files[0]))

			require.NoError(t, vm.giveBack(t))
			require.Empty(t, v.machines(t))
			require.False(t, v.hasFile(t, files[0]), "the machine's own disk")
			require.True(t, v.hasFile(t, volume))
		})
	}
}

// The simulator deletes the whole directory of a machine, so this test stops before the destroy.
func TestDiskThatWasAddedBesideTheMachineIsDetached(t *testing.T) {
	v := newVCenter(t)
	vm := v.rent(t, v.open(t, v.url, time.Minute))
	own, name := vm.diskFiles(t), vm.req.Key.Name(63)
	added := "[LocalDS_0] " + name + "/" + name + "_1.vmdk"
	vm.change(t, types.VirtualMachineConfigSpec{DeviceChange: v.newDisk(t, vm.VirtualMachine, added)})
	finish(t, vm.PowerOff)
	v.rent(t, vm.provider) // a repeated create must not record it

	v.fail("Destroy_Task", &types.SystemError{})
	require.Error(t, vm.giveBack(t))
	require.Equal(t, own, vm.diskFiles(t))
	require.True(t, v.hasFile(t, added))
}

func TestMachineStaysUntilItsAttachedDiskIsSafe(t *testing.T) {
	v := newVCenter(t)
	vm := v.rent(t, v.open(t, v.url, time.Minute))
	vm.change(t, types.VirtualMachineConfigSpec{DeviceChange: v.newDisk(t, vm.VirtualMachine, volume)})
	finish(t, func(ctx context.Context) (*object.Task, error) {
		return vm.CreateSnapshot(ctx, "backup", "", false, false)
	})
	for _, method := range []string{"RemoveAllSnapshots_Task", "ReconfigVM_Task"} {
		v.fail(method, &types.NoPermission{})
		require.True(t, fault.Is(vm.giveBack(t), &types.NoPermission{}), method)
		require.Len(t, vm.diskFiles(t), 2)
	}
	require.NoError(t, vm.giveBack(t))
	require.Empty(t, v.machines(t))
	require.True(t, v.hasFile(t, volume))
}
