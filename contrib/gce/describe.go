// This file merges the shape and the configuration into the instance of a create.

package gceprovisioning

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/api/compute/v1"

	"github.com/swactor/provisioning"
)

// keepHostKeys is user data for Google's guest agent. By default the agent replaces the host
// keys at the first boot, and the controller would then refuse to log in.
const keepHostKeys = `#cloud-config
write_files:
  - path: /etc/default/instance_configs.cfg
    append: true
    content: "\n[InstanceSetup]\nset_host_keys = false\n"
`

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
	if p.config.Instance != nil {
		p.config.Instance(req, wanted)
	}
	if wanted.DeletionProtection {
		return nil, fmt.Errorf("%w: Instance sets DeletionProtection, so the machine could not be given back", ErrConfig)
	}
	userData, err := p.userData(req, (*instance)(wanted).entry(entryUserData))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	ours := req.Key.Labels(labelPrefix)
	wanted.Name = nameOf(req.Key)
	wanted.Labels = mergeLabels(wanted.Labels, shape.ProviderLabels, ours)
	wanted.Disks = ownDisks(wanted.Disks, mergeLabels(shape.ProviderLabels, ours))
	wanted.Metadata = withEntry(withEntry(wanted.Metadata, entryKey, req.Key.Label()), entryUserData, userData)
	wanted.Scheduling = schedule(wanted.Scheduling, shape.Interruptible, p.config.Lifetime)
	return wanted, nil
}

// userData merges the user data from Config.Instance with the rest.
func (p *Provider) userData(req provisioning.CreateLeaseRequest, own string) (string, error) {
	var guestAgent, script string
	if p.config.Secret != nil {
		guestAgent = keepHostKeys
	}
	if p.config.Script != nil {
		script = p.config.Script(req)
	}
	return p.config.Secret.UserData(req.Key, guestAgent, own, p.config.UserData, script)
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
