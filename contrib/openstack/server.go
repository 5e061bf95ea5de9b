// This file describes the server of an attempt.

package openstackprovisioning

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"maps"
	"slices"

	"github.com/gophercloud/gophercloud/v2/openstack/compute/v2/servers"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
)

// maxUserData is the limit of Nova in bytes, after base64.
const maxUserData = 65535

// describe returns the server of an attempt. The error is ErrConfig.
func (p *Provider) describe(req provisioning.CreateLeaseRequest) (server servers.CreateOpts, hints servers.SchedulerHintOpts, err error) {
	server = clone(p.config.Server)
	if p.config.Create != nil {
		p.config.Create(req, &server, &hints)
		server = clone(server) // it may have set what other creates share
	}
	shape := req.Spec.Shape
	server.Name, server.ImageRef, server.FlavorRef = req.Key.Name(63), shape.Image, shape.InstanceType
	server.AvailabilityZone = cmp.Or(shape.Zone, server.AvailabilityZone)
	server.Metadata[labelKey] = req.Key.Label()
	if p.config.Tag != "" {
		server.Tags = append(server.Tags, p.config.Tag)
	}
	warnings := setDisks(&server, shape)

	own, script := string(server.UserData), ""
	if decoded, err := base64.StdEncoding.DecodeString(own); err == nil { // gophercloud takes both forms
		own = string(decoded)
	}
	if _, err := p.config.Secret.UserData(req.Key, own); err != nil {
		warnings.Check(true, "Server.UserData", "is ignored, because it is not for cloud-init")
		own = ""
	}
	if p.config.Script != nil {
		script = p.config.Script(req)
	}
	p.warnings.Log(req.Spec.GroupID, warnings)
	server.UserData, err = p.userData(req.Key, own, script)
	return server, hints, cmp.Or(err, checkServer(server, hints))
}

// clone returns a server whose metadata and lists may be changed.
func clone(server servers.CreateOpts) servers.CreateOpts {
	server.Metadata = maps.Collect(maps.All(server.Metadata)) // never nil
	server.BlockDevice, server.Personality = slices.Clone(server.BlockDevice), slices.Clone(server.Personality)
	server.SecurityGroups, server.Tags, server.UserData = slices.Clone(server.SecurityGroups), slices.Clone(server.Tags), slices.Clone(server.UserData)
	if networks, ok := server.Networks.([]servers.Network); ok {
		server.Networks = slices.Clone(networks)
	}
	return server
}

// setDisks gives the root disk the image and the size of a shape. Nova makes a root volume
// from its own source, whatever ImageRef says.
func setDisks(server *servers.CreateOpts, shape provisioning.NodeShape) (warnings sshboot.Faults) {
	at := slices.IndexFunc(server.BlockDevice, func(d servers.BlockDevice) bool { return d.BootIndex == 0 && d.SourceType != servers.SourceBlank })
	if at < 0 && shape.DiskGB != 0 {
		at, server.BlockDevice = 0, slices.Insert(server.BlockDevice, 0, servers.BlockDevice{SourceType: servers.SourceImage})
	}
	if at >= 0 {
		root := &server.BlockDevice[at]
		if shape.DiskGB != 0 {
			root.VolumeSize = int(shape.DiskGB)
			if root.DestinationType != servers.DestinationVolume && root.SourceType == servers.SourceImage { // a local disk has the size of the flavor
				root.DestinationType, root.DeleteOnTermination = servers.DestinationVolume, true
			}
		}
		if root.SourceType == servers.SourceImage {
			root.UUID = shape.Image
		}
		if root.DestinationType == servers.DestinationVolume {
			server.ImageRef = ""
		}
		warnings.Check(root.UUID != shape.Image, "shape.image", "is ignored, because the server boots from a "+string(root.SourceType))
	}
	warnings.Check(slices.ContainsFunc(server.BlockDevice, func(d servers.BlockDevice) bool {
		return d.DestinationType == servers.DestinationVolume && d.SourceType != servers.SourceVolume && !d.DeleteOnTermination
	}), "Server.BlockDevice", "leaves a billed volume behind each server: set DeleteOnTermination")
	return warnings
}

// userData merges all user data with the seed. The error is ErrConfig.
func (p *Provider) userData(key provisioning.ExternalKey, own, script string) ([]byte, error) {
	text, err := p.config.Secret.UserDataOver(key, []string{own}, p.config.UserData, script)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	if size := base64.StdEncoding.EncodedLen(len(text)); size > maxUserData {
		return nil, fmt.Errorf("%w: the user data has %d bytes in base64, and Nova takes %d", ErrConfig, size, maxUserData)
	}
	return []byte(text), nil
}

// checkServer returns ErrConfig if a create cannot be sent, or would make several servers.
func checkServer(server servers.CreateOpts, hints servers.SchedulerHintOpts) error {
	if server.Min != 0 || server.Max != 0 {
		return fmt.Errorf("%w: each create must make one server", ErrConfig)
	}
	server.Name = "any"
	_, err := server.ToServerCreateMap()
	if err == nil {
		_, err = hints.ToSchedulerHintsMap()
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrConfig, err)
	}
	return nil
}
