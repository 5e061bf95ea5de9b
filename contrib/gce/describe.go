// This file merges the shape and the configuration into the instance of a create.

package gceprovisioning

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"time"

	"google.golang.org/api/compute/v1"

	"github.com/swactor/provisioning"
)

// describe returns the instance of an attempt. The error is ErrConfig.
//
// Config.Instance may put values into it that other creates share. So each part is copied
// before it is changed.
func (p *Provider) describe(req provisioning.CreateLeaseRequest) (*compute.Instance, error) {
	shape := req.Spec.Shape
	wanted := &compute.Instance{
		Name:        nameOf(req.Key),
		MachineType: "zones/" + shape.Zone + "/machineTypes/" + shape.InstanceType,
		Disks: []*compute.AttachedDisk{{
			Boot: true, InitializeParams: &compute.AttachedDiskInitializeParams{SourceImage: shape.Image, DiskSizeGb: shape.DiskGB},
		}},
		NetworkInterfaces: []*compute.NetworkInterface{{AccessConfigs: []*compute.AccessConfig{{Type: "ONE_TO_ONE_NAT"}}}},
		Labels:            make(map[string]string),
		Metadata:          new(compute.Metadata),
		Scheduling:        new(compute.Scheduling),
	}
	p.config.apply(wanted, shape.Zone)
	if p.config.Instance != nil {
		p.config.Instance(req, wanted)
	}
	if wanted.DeletionProtection {
		return nil, fmt.Errorf("%w: Instance sets DeletionProtection, so the machine could not be given back", ErrConfig)
	}
	entry, text, err := p.bootEntry(req, (*instance)(wanted))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	ours := req.Key.Labels(labelPrefix)
	wanted.Name = nameOf(req.Key)
	wanted.Labels = mergeLabels(wanted.Labels, shape.ProviderLabels, ours)
	wanted.Disks = ownDisks(wanted.Disks, mergeLabels(shape.ProviderLabels, ours))
	wanted.Metadata = withEntry(withEntry(wanted.Metadata, entryKey, req.Key.Label()), entry, text)
	wanted.Scheduling = schedule(wanted.Scheduling, shape.Interruptible, p.config.Lifetime)
	if req.Stateful && p.config.Lifetime > 0 && !shape.Interruptible {
		stopAtEnd(wanted)
	}
	if wanted.Scheduling.OnHostMaintenance == "" && cannotMigrate(wanted) {
		stopForMaintenance(wanted.Scheduling, req.Stateful)
	}
	return wanted, nil
}

// stopAtEnd has Google keep the disks of an instance with data when its lifetime ends. Its group may not have let it go by then.
func stopAtEnd(in *compute.Instance) {
	in.Scheduling.InstanceTerminationAction = "STOP"
	if slices.ContainsFunc(in.Disks, func(disk *compute.AttachedDisk) bool { return disk != nil && disk.Type == "SCRATCH" }) {
		in.Scheduling.OnInstanceStopAction = &compute.SchedulingOnInstanceStopAction{DiscardLocalSsd: true} // Google offers no other choice
	}
}

// stopForMaintenance has Google stop an instance before a maintenance of its host, instead of moving it.
func stopForMaintenance(scheduling *compute.Scheduling, stateful bool) {
	// A restarted instance would run without its agent. An instance that stays off is replaced.
	// But one with data starts its command at each boot, and its group waits for it.
	scheduling.OnHostMaintenance = "TERMINATE"
	scheduling.AutomaticRestart = cmp.Or(scheduling.AutomaticRestart, new(stateful))
}

// apply adds the optional fields to a new instance. One that is not set leaves the request as it is.
func (c *Config) apply(in *compute.Instance, zone string) {
	nic := in.NetworkInterfaces[0]
	if nic.Subnetwork = c.Subnetwork; resourceName.MatchString(c.Subnetwork) { // Google finds its network
		nic.Subnetwork = "regions/" + regionOf(zone) + "/subnetworks/" + c.Subnetwork
	}
	if c.NoPublicAddress {
		nic.AccessConfigs = nil
	}
	if len(c.Tags) > 0 {
		in.Tags = &compute.Tags{Items: slices.Clone(c.Tags)}
	}
	if c.ServiceAccount != "" {
		in.ServiceAccounts = []*compute.ServiceAccount{{Email: c.ServiceAccount, Scopes: []string{compute.CloudPlatformScope}}}
	}
	if c.DiskType != "" {
		in.Disks[0].InitializeParams.DiskType = "zones/" + zone + "/diskTypes/" + c.DiskType
	}
}

// gpuType matches the machine types that come with GPUs, such as a2-highgpu-1g, a4x-highgpu-4g
// and g2-standard-4. g1-small has none.
var gpuType = regexp.MustCompile(`^[ag][2-9]x?-`)

// cannotMigrate reports whether an instance has a GPU. Google moves other instances to another
// host before a maintenance, and refuses one with a GPU unless the request says to stop it
// instead. That cannot be the default for all, because E2 refuses it. See
// https://cloud.google.com/compute/docs/gpus/gpu-host-maintenance.
//
// This only saves a request in the common case. Other instances cannot migrate either, and
// sendInsert learns that from Google's refusal.
func cannotMigrate(in *compute.Instance) bool {
	return len(in.GuestAccelerators) > 0 || gpuType.MatchString(lastSegment(in.MachineType))
}

// mergeLabels returns a new map. Of two values for a key, the later one holds.
func mergeLabels(all ...map[string]string) map[string]string {
	merged := make(map[string]string)
	for _, labels := range all {
		maps.Copy(merged, labels)
	}
	return merged
}

// copyOf returns a shallow copy of a value, or a zero value for nil.
func copyOf[T any](value *T) *T {
	if value == nil {
		return new(T)
	}
	return new(*value)
}

// ownDisks labels the disks that are made for the instance, and has them deleted with it.
func ownDisks(disks []*compute.AttachedDisk, labels map[string]string) []*compute.AttachedDisk {
	disks = slices.Clone(disks)
	for i := range disks {
		disk := copyOf(disks[i])
		params := copyOf(disk.InitializeParams)
		if disk.Source != "" || params.DiskName != "" { // it may have existed before
			continue
		}
		disk.AutoDelete = true
		if disk.Type != "SCRATCH" { // a local SSD takes no labels
			params.Labels = mergeLabels(params.Labels, labels)
			disk.InitializeParams = params
		}
		disks[i] = disk
	}
	return disks
}

// withEntry returns metadata in which an entry has a value.
func withEntry(metadata *compute.Metadata, key, value string) *compute.Metadata {
	metadata = copyOf(metadata)
	others := slices.DeleteFunc(slices.Clone(metadata.Items), func(item *compute.MetadataItems) bool { return item == nil || item.Key == key })
	metadata.Items = append(others, &compute.MetadataItems{Key: key, Value: &value})
	return metadata
}

// schedule has Google delete the instance when it takes it back or its lifetime ends. By
// default Google would only stop it, and go on billing its disks.
func schedule(scheduling *compute.Scheduling, spot bool, lifetime time.Duration) *compute.Scheduling {
	scheduling = copyOf(scheduling)
	if spot {
		scheduling.ProvisioningModel, scheduling.OnHostMaintenance, scheduling.AutomaticRestart = "SPOT", "TERMINATE", new(false)
	}
	if lifetime > 0 {
		scheduling.MaxRunDuration = &compute.Duration{Seconds: int64(lifetime / time.Second)}
	}
	if spot || lifetime > 0 {
		scheduling.InstanceTerminationAction = "DELETE"
	}
	return scheduling
}
