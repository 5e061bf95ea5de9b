// This file keeps the disks that others have attached to a machine. vCenter deletes each disk that a
// machine has when it is destroyed, and has no option to spare one.

package vsphereprovisioning

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/vmware/govmomi/object"
	"github.com/vmware/govmomi/property"
	"github.com/vmware/govmomi/vim25/mo"
	"github.com/vmware/govmomi/vim25/types"
)

// ownDisksOption is an option of a machine. It has the device keys of the disks that were made with it.
const ownDisksOption = "swactor.disks"

// withDisks reads what tells the disks of a machine apart.
func (s *session) withDisks(ctx context.Context, ref types.ManagedObjectReference) (*mo.VirtualMachine, error) {
	vm := new(mo.VirtualMachine)
	return vm, property.DefaultCollector(s.client).RetrieveOne(ctx, ref,
		[]string{"config.hardware.device", "config.extraConfig", "config.files.vmPathName", "snapshot"}, vm)
}

// recordedDisks returns the value of ownDisksOption, or nothing if the machine lacks it.
func recordedDisks(config *types.VirtualMachineConfigInfo) []string {
	text, _ := object.OptionValueList(config.ExtraConfig).Map()[ownDisksOption].(string)
	return strings.Fields(text)
}

func deviceKey(disk types.BaseVirtualDevice) string {
	return strconv.Itoa(int(disk.GetVirtualDevice().Key))
}

// splitDisks tells the disks that were made with a machine from those that were attached to it.
//
// A clone puts its disks beside its configuration, or into a directory with its name on another datastore.
// But a disk that is added later may be there too, and so is an attached one after a move to another datastore.
// So the record has to agree, if there is one.
func splitDisks(config *types.VirtualMachineConfigInfo, name string) (own, attached []types.BaseVirtualDevice) {
	recorded := recordedDisks(config)
	for _, disk := range object.VirtualDeviceList(config.Hardware.Device).SelectByType((*types.VirtualDisk)(nil)) {
		file := ""
		if backing, hasFile := disk.GetVirtualDevice().Backing.(types.BaseVirtualDeviceFileBackingInfo); hasFile {
			file = backing.GetVirtualDeviceFileBackingInfo().FileName
		}
		isWhereAClonePutsIt := path.Dir(file) == path.Dir(config.Files.VmPathName) || strings.Contains(file, name)
		if isWhereAClonePutsIt && (len(recorded) == 0 || slices.Contains(recorded, deviceKey(disk))) {
			own = append(own, disk)
		} else {
			attached = append(attached, disk)
		}
	}
	return own, attached
}

// recordDisks notes the disks and the origin of a new machine, unless an earlier create has done so.
func (s *session) recordDisks(ctx context.Context, ref types.ManagedObjectReference, name string) error {
	vm, err := s.withDisks(ctx, ref)
	if err != nil || vm.Config == nil || len(recordedDisks(vm.Config)) > 0 {
		return err
	}
	own, _ := splitDisks(vm.Config, name)
	var keys []string
	for _, disk := range own {
		keys = append(keys, deviceKey(disk))
	}
	record := &types.OptionValue{Key: ownDisksOption, Value: cmp.Or(strings.Join(keys, " "), "none")} // vCenter drops an empty option
	origin := &types.OptionValue{Key: originOption, Value: s.originOf(ref)}
	return s.reconfigure(ctx, ref, types.VirtualMachineConfigSpec{ExtraConfig: []types.BaseOptionValue{record, origin}})
}

// detachDisks detaches the disks that were not made with a machine, and leaves their files.
func (s *session) detachDisks(ctx context.Context, ref types.ManagedObjectReference, name string) error {
	vm, err := s.withDisks(ctx, ref)
	if err != nil || vm.Config == nil { // without the configuration, vCenter knows of no disk either
		return err
	}
	_, attached := splitDisks(vm.Config, name)
	if len(attached) == 0 {
		return nil
	}
	if vm.Snapshot != nil {
		// A snapshot would keep the disk among the machine's files, and has its latest writes in a file of its own.
		if _, err := s.run(ctx, func(ctx context.Context) (*object.Task, error) {
			return object.NewVirtualMachine(s.client, ref).RemoveAllSnapshot(ctx, new(true))
		}); err != nil {
			return fmt.Errorf("vsphereprovisioning: the machine stays until its snapshots are merged into its attached disks: %w", err)
		}
	}
	var spec types.VirtualMachineConfigSpec
	for _, disk := range attached {
		spec.DeviceChange = append(spec.DeviceChange, &types.VirtualDeviceConfigSpec{Operation: types.VirtualDeviceConfigSpecOperationRemove, Device: disk})
	}
	if err := s.reconfigure(ctx, ref, spec); err != nil {
		return fmt.Errorf("vsphereprovisioning: the machine stays until its attached disks are detached: %w", err)
	}
	return nil
}

func (s *session) reconfigure(ctx context.Context, ref types.ManagedObjectReference, spec types.VirtualMachineConfigSpec) error {
	_, err := s.run(ctx, func(ctx context.Context) (*object.Task, error) {
		return object.NewVirtualMachine(s.client, ref).Reconfigure(ctx, spec)
	})
	return err
}
