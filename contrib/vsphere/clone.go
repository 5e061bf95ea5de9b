// This file clones a template and gives the clone its seed.

package vsphereprovisioning

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/vmware/govmomi/fault"
	"github.com/vmware/govmomi/object"
	"github.com/vmware/govmomi/property"
	"github.com/vmware/govmomi/vim25/mo"
	"github.com/vmware/govmomi/vim25/types"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
)

// The options that cloud-init reads:
// https://docs.cloud-init.io/en/latest/reference/datasources/vmware.html
const (
	userDataOption = "guestinfo.userdata"
	metadataOption = "guestinfo.metadata"
)

// clone makes the machine of an attempt. It is powered off.
func (p *Provider) clone(ctx context.Context, s *session, req provisioning.CreateLeaseRequest) (*mo.VirtualMachine, error) {
	template, err := s.template(ctx, req.Spec.Shape.Image)
	switch {
	case errors.Is(err, provisioning.ErrInvalidSpec):
		return nil, provisioning.Rejected(err)
	case err != nil:
		return nil, provisioning.NotStarted(err)
	}
	spec, err := p.cloneSpec(req, s.pool, cmp.Or(template.Config, new(types.VirtualMachineConfigInfo)))
	if err != nil {
		return nil, provisioning.Rejected(err)
	}
	start := func(ctx context.Context) (*object.Task, error) {
		return object.NewVirtualMachine(s.client, template.Self).Clone(ctx, object.NewFolder(s.client, s.folder), req.Key.Name(63), spec)
	}
	vm := new(mo.VirtualMachine)
	vm.Self, err = s.run(ctx, start)
	// Many templates read the seed despite their vApp settings, so the privilege is optional.
	if spec.Config.VAppConfigRemoved != nil && errors.Is(err, provisioning.ErrRejected) && fault.Is(err, &types.NoPermission{}) {
		spec.Config.VAppConfigRemoved = nil
		if vm.Self, err = s.run(ctx, start); err == nil {
			p.warnings.Log(req.Spec.GroupID, sshboot.Faults{{Field: "shape.image",
				Problem: "keeps its vApp settings, so cloud-init may ignore the seed: grant VApp.ApplicationConfig"}})
		}
	}
	return vm, err
}

// template returns the template at an inventory path, or ErrInvalidSpec if there is none.
func (s *session) template(ctx context.Context, path string) (*mo.VirtualMachine, error) {
	found, err := object.NewSearchIndex(s.client).FindByInventoryPath(ctx, path)
	if err != nil {
		return nil, err
	}
	if _, ok := found.(*object.VirtualMachine); !ok {
		return nil, fmt.Errorf("vsphereprovisioning: %w: vCenter shows no template at %s", provisioning.ErrInvalidSpec, path)
	}
	vm := new(mo.VirtualMachine)
	return vm, property.DefaultCollector(s.client).RetrieveOne(ctx, found.Reference(), []string{"config.extraConfig", "config.vAppConfig"}, vm)
}

// cloneSpec merges what Config.Clone sets with what the provider needs. The error is ErrConfig.
func (p *Provider) cloneSpec(req provisioning.CreateLeaseRequest, pool types.ManagedObjectReference, template *types.VirtualMachineConfigInfo) (types.VirtualMachineCloneSpec, error) {
	spec := types.VirtualMachineCloneSpec{
		Location: types.VirtualMachineRelocateSpec{Pool: &pool},
		Config:   &types.VirtualMachineConfigSpec{Annotation: req.Key.Label()},
	}
	seed := ""
	if p.config.Secret != nil {
		seed = p.config.Secret.CloudConfig(req.Key)
		setOption(spec.Config, userDataOption, seed)
	}
	if p.config.Clone != nil {
		p.config.Clone(req, &spec)
	}
	config := *cmp.Or(spec.Config, new(types.VirtualMachineConfigSpec)) // Clone may have set one that other creates share
	spec.Config = &config
	if !strings.Contains(config.Annotation, req.Key.Label()) {
		config.Annotation = strings.TrimSpace(req.Key.Label() + "\n" + config.Annotation)
	}
	// cloud-init prefers vApp settings, which a template from an OVA has, to the seed.
	if template.VAppConfig != nil && config.VAppConfig == nil && config.VAppConfigRemoved == nil {
		config.VAppConfigRemoved = new(true)
	}
	if option(config.ExtraConfig, metadataOption) == "" && option(template.ExtraConfig, metadataOption) == "" && spec.Customization == nil {
		setOption(&config, metadataOption, fmt.Sprintf(`{"instance-id": %[1]q, "local-hostname": %[1]q, "redact": ["userdata"]}`, req.Key.Name(63)))
	}

	own, script := option(config.ExtraConfig, userDataOption), ""
	if own == seed {
		own = ""
	}
	if p.config.Script != nil {
		script = p.config.Script(req)
	}
	data, err := p.config.Secret.UserDataOver(req.Key, []string{own}, p.config.UserData, script)
	switch {
	case err == nil:
		setOption(&config, userDataOption, data)
	case p.config.UserData != "" || script != "":
		return spec, fmt.Errorf("%w: %w", ErrConfig, err)
	} // otherwise Clone has set user data that is not for cloud-init, and that is sent alone
	return spec, nil
}

// option returns the last value of an option, decoded if it is in base64.
func option(options []types.BaseOptionValue, key string) string {
	text, _ := object.OptionValueList(options).Map()[key].(string)
	if decoded, err := base64.StdEncoding.DecodeString(text); err == nil {
		return string(decoded)
	}
	return text
}

func setOption(config *types.VirtualMachineConfigSpec, key, text string) {
	others := slices.DeleteFunc(slices.Clone(config.ExtraConfig), func(o types.BaseOptionValue) bool {
		return strings.TrimSuffix(o.GetOptionValue().Key, ".encoding") == key
	})
	config.ExtraConfig = append(others,
		&types.OptionValue{Key: key, Value: base64.StdEncoding.EncodeToString([]byte(text))},
		&types.OptionValue{Key: key + ".encoding", Value: "base64"})
}
