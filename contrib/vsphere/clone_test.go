package vsphereprovisioning

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/vmware/govmomi/object"
	"github.com/vmware/govmomi/simulator"
	"github.com/vmware/govmomi/vim25/mo"
	"github.com/vmware/govmomi/vim25/types"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

// cloned returns the configuration of a clone for which Config.Clone sets own.
func cloned(t *testing.T, config Config, own types.VirtualMachineConfigSpec, template types.VirtualMachineConfigInfo) *types.VirtualMachineConfigSpec {
	config.Secret = make(sshboot.Secret, 32)
	config.Clone = func(_ provisioning.CreateLeaseRequest, spec *types.VirtualMachineCloneSpec) { spec.Config = &own }
	spec, err := (&Provider{config: config}).cloneSpec(providertest.Request(group.Shape), types.ManagedObjectReference{}, &template)
	require.NoError(t, err)
	return spec.Config
}

func TestCloneIsMerged(t *testing.T) {
	config := Config{UserData: "#!/bin/sh\necho all", Script: func(req provisioning.CreateLeaseRequest) string { return "#!/bin/sh\necho " + string(req.Key.Node) }}
	own := types.VirtualMachineConfigSpec{Annotation: "mine", NumCPUs: 8,
		ExtraConfig: object.OptionValueListFromMap(map[string]string{userDataOption: "#cloud-config\npackages: [git]", metadataOption: "network: {}"})}
	got := cloned(t, config, own, types.VirtualMachineConfigInfo{})
	require.Equal(t, providertest.Request(group.Shape).Key.Label()+"\nmine", got.Annotation)
	require.EqualValues(t, 8, got.NumCPUs)
	require.Equal(t, "network: {}", option(got.ExtraConfig, metadataOption))
	for _, part := range []string{"packages: [git]", "echo all", "echo vm-0", "ed25519_private"} {
		require.Contains(t, option(got.ExtraConfig, userDataOption), part)
	}
	setOption(&own, userDataOption, `{"ignition": {}}`)
	require.Equal(t, own.ExtraConfig, cloned(t, Config{}, own, types.VirtualMachineConfigInfo{}).ExtraConfig)
}

func TestCloneFollowsTemplate(t *testing.T) {
	name := providertest.Request(group.Shape).Key.Name(63)
	got := cloned(t, Config{}, types.VirtualMachineConfigSpec{}, types.VirtualMachineConfigInfo{})
	require.Nil(t, got.VAppConfigRemoved)
	require.JSONEq(t, `{"instance-id": "`+name+`", "local-hostname": "`+name+`", "redact": ["userdata"]}`, option(got.ExtraConfig, metadataOption))

	ova := types.VirtualMachineConfigInfo{VAppConfig: new(types.VmConfigInfo), ExtraConfig: object.OptionValueListFromMap(map[string]string{metadataOption: "network: {}"})}
	got = cloned(t, Config{}, types.VirtualMachineConfigSpec{}, ova)
	require.Equal(t, new(true), got.VAppConfigRemoved)
	require.Empty(t, option(got.ExtraConfig, metadataOption), "the clone inherits it")
	require.Nil(t, cloned(t, Config{}, types.VirtualMachineConfigSpec{VAppConfig: new(types.VmConfigSpec)}, ova).VAppConfigRemoved)
}

func TestCloneWithoutVAppPrivilege(t *testing.T) {
	v := newVCenter(t)
	for _, vm := range v.objects.All("VirtualMachine") {
		vm.(*simulator.VirtualMachine).Config.VAppConfig = new(types.VmConfigInfo)
	}
	var denied atomic.Bool
	v.objects.Handler = func(ctx *simulator.Context, method *simulator.Method) (mo.Reference, types.BaseMethodFault) {
		if clone, ok := method.Body.(*types.CloneVM_Task); ok && clone.Spec.Config.VAppConfigRemoved != nil {
			denied.Store(true)
			return nil, &types.NoPermission{PrivilegeId: "VApp.ApplicationConfig"}
		}
		return v.handle(ctx, method)
	}
	_, err := v.open(t, v.url, time.Minute).CreateLease(t.Context(), providertest.Request(group.Shape))
	require.NoError(t, err)
	require.True(t, denied.Load())
	require.Len(t, v.machines(t), 1)
}
