// This file merges the shape and the configuration into the body of a create.

package hetznerprovisioning

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/swactor/provisioning"
)

// merged has the fields of Config.Server that are merged with ours.
type merged struct {
	Labels   map[string]string `json:"labels"`
	UserData string            `json:"user_data"`
	SSHKeys  []json.RawMessage `json:"ssh_keys"`
}

// Hetzner gives a server without SSH keys a root password that has expired. Then sudo fails even
// for root, and so do packages that add a user. These two parts of user data end the expiry.
const (
	// noExpiry takes effect before packages are installed.
	noExpiry = "#cloud-config\nchpasswd: {expire: false}\n"
	// endExpiry runs before all other scripts, however the password was made to expire.
	endExpiry = "#!/bin/sh\nchage -d \"$(date -u +%F)\" root\n"
)

// describe returns the server of an attempt. The error is ErrConfig.
func (p *Provider) describe(req provisioning.CreateLeaseRequest) (map[string]any, error) {
	shape, fields := &req.Spec.Shape, make(map[string]any)
	if p.config.SSHKey != "" {
		fields["ssh_keys"] = []string{p.config.SSHKey}
	}
	if p.config.Server != nil {
		maps.Copy(fields, p.config.Server(req))
	}
	var own merged
	text, err := json.Marshal(fields) // their Go types are the user's choice
	if err == nil {
		err = json.Unmarshal(text, &own)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: Server: %w", ErrConfig, err)
	}
	if fields["user_data"], err = p.userData(req, own); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	fallback := fields["location"] != nil && req.LastFailure == provisioning.OutOfCapacity
	if shape.Region != "" && !fallback {
		fields["location"] = shape.Region
	}
	labels := make(map[string]string)
	maps.Copy(labels, own.Labels)
	maps.Copy(labels, shape.ProviderLabels)
	maps.Copy(labels, labelsOf(req.Key))
	fields["name"], fields["labels"] = req.Key.Name(63), labels
	fields["image"], fields["server_type"] = shape.Image, shape.InstanceType
	return fields, nil
}

// userData merges the user data from Config.Server with the rest.
func (p *Provider) userData(req provisioning.CreateLeaseRequest, own merged) (string, error) {
	var script string
	if p.config.Script != nil {
		script = p.config.Script(req)
	}
	first, last := []string{own.UserData}, []string{script}
	if len(own.SSHKeys) == 0 {
		first, last = slices.Insert(first, 0, endExpiry), append(last, noExpiry)
	}
	data, err := p.config.Secret.UserDataOver(req.Key, first, p.config.UserData, last...)
	if err != nil && p.config.UserData == "" && script == "" {
		return own.UserData, nil // it is not for cloud-init, but for Ignition or the like, and brings its own keys
	}
	return data, err
}
