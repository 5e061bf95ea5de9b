package azureprovisioning

import (
	"encoding/base64"
	"encoding/json"
	"strings"
	"testing"

	compute "github.com/Azure/azure-sdk-for-go/sdk/resourcemanager/compute/armcompute/v9"
	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/ssh"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/phonehome"
)

var publicKey = string(ssh.MarshalAuthorizedKey(sshboot.Secret("another secret").LoginKey().PublicKey()))

// ordered rents a VM, and returns what the server has received and the custom data in it.
func ordered(t *testing.T, s *subscription, p *Provider, shape provisioning.NodeShape) (order compute.VirtualMachine, data string) {
	s.edit(string(rent(t, p, shape)), func(m *machine) { order = m.order })
	decoded, err := base64.StdEncoding.DecodeString(*order.Properties.OSProfile.CustomData)
	require.NoError(t, err)
	require.Nil(t, order.Properties.UserData)
	return order, string(decoded)
}

func TestShape(t *testing.T) {
	const firewall = groupPath + "/providers/Microsoft.Network/networkSecurityGroups/ssh"
	for _, price := range []*float64{nil, new(0.05)} {
		simulate(t, Config{SecurityGroup: firewall}, func(t *testing.T, s *subscription, p *Provider) {
			shape, want := group.Shape, -1.0
			shape.Zone, shape.DiskGB, shape.Interruptible, shape.MaxPricePerHour = "3", 100, true, price
			if price != nil {
				want = *price
			}
			order, _ := ordered(t, s, p, shape)
			vm := order.Properties
			require.Equal(t, []*string{new("3")}, order.Zones)
			require.EqualValues(t, 100, *vm.StorageProfile.OSDisk.DiskSizeGB)
			require.EqualValues(t, "Spot", *vm.Priority)
			require.EqualValues(t, "Delete", *vm.EvictionPolicy)
			require.Equal(t, want, *vm.BillingProfile.MaxPrice)
			require.Equal(t, firewall, *vm.NetworkProfile.NetworkInterfaceConfigurations[0].Properties.NetworkSecurityGroup.ID)
		})
	}
}

func TestImages(t *testing.T) {
	for image, want := range map[string]string{
		ubuntu:                           `{"publisher": "Canonical", "offer": "ubuntu-24_04-lts", "sku": "server", "version": "latest"}`,
		"/subscriptions/s/images/i":      `{"id": "/subscriptions/s/images/i"}`,
		"/SharedGalleries/g/Images/i":    `{"sharedGalleryImageId": "/SharedGalleries/g/Images/i"}`,
		"/CommunityGalleries/g/Images/i": `{"communityGalleryImageId": "/CommunityGalleries/g/Images/i"}`,
	} {
		text, err := json.Marshal(imageOf(image))
		require.NoError(t, err)
		require.JSONEq(t, want, string(text))
	}
}

// Tags and user data from all places are merged, and a disk from Config.VM goes with the VM
// unless it says otherwise.
func TestMerge(t *testing.T) {
	config := Config{UserData: "#cloud-config\npackages: [git]\n", SSHKey: publicKey, VM: func(_ provisioning.CreateLeaseRequest, vm *compute.VirtualMachine) {
		vm.Tags = map[string]*string{"team": new("ci"), "Tier": new("hook"), "Swactor-Run": new("mine")}
		vm.Properties.OSProfile.CustomData = new(base64.StdEncoding.EncodeToString([]byte("#!/bin/sh\necho from the hook\n")))
		empty := new(compute.DiskCreateOptionTypesEmpty)
		vm.Properties.StorageProfile.DataDisks = []*compute.DataDisk{{CreateOption: empty}, {CreateOption: empty, DeleteOption: new(compute.DiskDeleteOptionTypesDetach)}}
	}}
	simulate(t, config, func(t *testing.T, s *subscription, p *Provider) {
		shape := group.Shape
		shape.ProviderLabels = map[string]string{"tier": "shape"}
		order, data := ordered(t, s, p, shape)
		key, tags := providertest.Request(shape).Key, map[string]string{}
		for name, text := range order.Tags {
			tags[name] = *text
		}
		require.Equal(t, map[string]string{
			"team": "ci", "tier": "shape", "swactor-run": provisioning.RunToken(key.Run), "swactor-node": "vm-0", "swactor-attempt": "1",
			"swactor-token": key.Token(), "swactor-name": key.Name(63),
		}, tags)
		for _, part := range []string{"packages: [git]", "echo from the hook", "ed25519_private"} {
			require.Contains(t, data, part)
		}
		require.Len(t, order.Properties.OSProfile.LinuxConfiguration.SSH.PublicKeys, 2)
		require.NoError(t, p.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Key: key, CreatesSent: 1}))
		require.Len(t, s.billed(), 1)
		require.Contains(t, s.billed()[0], "/disks/")
	})
}

func TestAttachedDisksAreNotTiedToTheVM(t *testing.T) {
	attach := new(compute.DiskCreateOptionTypesAttach)
	storage := &compute.StorageProfile{OSDisk: &compute.OSDisk{CreateOption: attach}, DataDisks: []*compute.DataDisk{{CreateOption: attach}}}
	tieParts(&compute.VirtualMachine{Properties: &compute.VirtualMachineProperties{StorageProfile: storage, NetworkProfile: new(compute.NetworkProfile)}})
	require.Nil(t, storage.OSDisk.DeleteOption)
	require.Nil(t, storage.DataDisks[0].DeleteOption)
}

func TestPhonehome(t *testing.T) {
	home := phonehome.Config{URL: "https://127.0.0.1:1/home", Secret: make([]byte, 32)}
	simulate(t, Config{Script: home.Script, SSHKey: publicKey}, func(t *testing.T, s *subscription, p *Provider) {
		backend, err := phonehome.New(p, home)
		require.NoError(t, err)
		group := group
		group.Boot = provisioning.BootSpec{StartSwactorCommand: "agent"}
		require.Empty(t, backend.ValidateGroup(group))
		order, data := ordered(t, s, p, group.Shape)
		require.Contains(t, data, home.URL)
		require.NotContains(t, data, "ed25519_private")
		require.Equal(t, "azureuser", *order.Properties.OSProfile.AdminUsername)
	})
}

func TestBadHookSendsNothing(t *testing.T) {
	for _, spoil := range []func(*compute.VirtualMachine){
		func(vm *compute.VirtualMachine) { vm.Properties = nil },
		func(vm *compute.VirtualMachine) { vm.Properties.OSProfile.CustomData = new("#!/bin/sh") },
		func(vm *compute.VirtualMachine) {
			vm.Properties.OSProfile.CustomData = new(base64.StdEncoding.EncodeToString([]byte("#!/bin/sh\n" + strings.Repeat(":\n", 40000))))
		},
	} {
		p, wire := wired(t, newSubscription(), Config{VM: func(_ provisioning.CreateLeaseRequest, vm *compute.VirtualMachine) { spoil(vm) }})
		_, err := p.CreateLease(t.Context(), providertest.Request(group.Shape))
		providertest.Failed(t, err, provisioning.ClassNotStarted, ErrConfig)
		served, _ := wire.Requests()
		require.Zero(t, served)
	}
}

func TestValidateGroup(t *testing.T) {
	p, _ := wired(t, newSubscription(), Config{})
	providertest.Refuses(t, p, group, map[string]any{
		"shape.image": "ubuntu", "shape.instanceType": "", "shape.region": "eastus", "shape.zone": "westeurope-1", "shape.diskGB": 5000,
		"shape.maxPricePerHour": 1, "groupId": strings.Repeat("g", 256), "boot.sshUser": "root",
	}, "gpuName", "minGPURAMMB", "minDownMbps", "minUpMbps", "minReliability", "requireVerified")
	providertest.Refuses(t, p, group, map[string]any{"boot.sshUser": ""})
	for _, labels := range []map[string]string{{"a/b": ""}, {"": ""}, {"a": "", "A": ""}, {"Swactor-run": ""}, {"a": strings.Repeat("x", 257)}} {
		providertest.Refuses(t, p, group, map[string]any{"shape.providerLabels": labels})
	}
}

func TestConfig(t *testing.T) {
	for text, spoil := range map[string]func(*Config){
		"Credential":     func(c *Config) { c.Credential = nil },
		"Location":       func(c *Config) { c.Location = "" },
		"ResourceGroup":  func(c *Config) { c.ResourceGroup = groupPath },
		"subnet":         func(c *Config) { c.Subnet = "default" },
		"security group": func(c *Config) { c.SecurityGroup = subnet },
		"Secret":         func(c *Config) { c.Secret = nil },
		"and SSHKey":     func(c *Config) { c.Secret, c.Script = nil, phonehome.Config{}.Script },
		"SSHKey must":    func(c *Config) { c.SSHKey = "id_ed25519.pub" },
		"settle":         func(c *Config) { c.Settle = -1 },
		"ipv6":           func(c *Config) { c.Address = sshboot.IPv6Address },
		"public":         func(c *Config) { c.Address, c.NoPublicAddress = sshboot.PublicAddress, true },
		"user data":      func(c *Config) { c.UserData = "packages: [git]" },
	} {
		config := complete(Config{}, newSubscription().url, providertest.Loopback())
		spoil(&config)
		_, err := New(config)
		require.ErrorIs(t, err, ErrConfig)
		require.ErrorContains(t, err, text)
	}
}

// A file can hold the fields of the first day. Without them the request has none of their parts.
func TestPlainFields(t *testing.T) {
	const identity = groupPath + "/providers/Microsoft.ManagedIdentity/userAssignedIdentities/agent"
	var config Config
	require.NoError(t, json.Unmarshal([]byte(`{"trustedLaunch": true, "diskType": "Premium_LRS", "identities": ["`+identity+`"], "bootDiagnostics": true,
		"plans": {"canonical:ubuntu-24_04-lts:server": {"publisher": "canonical", "product": "pro", "name": "server"}}}`), &config))
	parts := func(config Config) (text []byte) {
		simulate(t, config, func(t *testing.T, s *subscription, p *Provider) {
			s.edit(string(rent(t, p, group.Shape)), func(m *machine) {
				var err error
				vm := m.order.Properties
				text, err = json.Marshal([]any{vm.SecurityProfile, vm.StorageProfile.OSDisk.ManagedDisk, m.order.Identity, vm.DiagnosticsProfile, m.order.Plan})
				require.NoError(t, err)
			})
		})
		return text
	}
	require.JSONEq(t, `[null, null, null, null, null]`, string(parts(Config{})))
	require.JSONEq(t, `[
		{"securityType": "TrustedLaunch", "uefiSettings": {"secureBootEnabled": true, "vTpmEnabled": true}},
		{"storageAccountType": "Premium_LRS"},
		{"type": "UserAssigned", "userAssignedIdentities": {"`+identity+`": {}}},
		{"bootDiagnostics": {"enabled": true}},
		{"publisher": "canonical", "product": "pro", "name": "server"}]`, string(parts(config)))
}

func TestPlanOfAnImage(t *testing.T) {
	const gallery = groupPath + "/providers/Microsoft.Compute/galleries/g/images/agent"
	config := Config{Plans: map[string]Plan{"a:b:c": {Name: "any"}, "a:b:c:2": {Name: "second"}, gallery: {Name: "own"}}}
	for image, want := range map[string]string{
		"A:b:c:latest": "any", "a:b:c:2": "second", "a:b:cd:1": "", gallery: "own", gallery + "/versions/1.0.0": "own", gallery + "-2": "",
	} {
		plan, _ := config.planOf(image)
		require.Equal(t, want, plan.Name, image)
	}
}

func TestBadPlainFields(t *testing.T) {
	for want, config := range map[string]Config{
		`not "premium"`:               {DiskType: "premium"},
		`not "UltraSSD_LRS"`:          {DiskType: "UltraSSD_LRS"},
		"of a user-assigned identity": {Identities: []string{"agent"}},
		"needs a Publisher":           {Plans: map[string]Plan{"a:b:c": {Name: "c"}}},
		`"rocky" in Plans`:            {Plans: map[string]Plan{"rocky": {"a", "b", "c"}}},
	} {
		_, err := New(complete(config, newSubscription().url, providertest.Loopback()))
		require.ErrorIs(t, err, ErrConfig)
		require.ErrorContains(t, err, want)
	}
}
