//go:build all

// This file opens the providers with large SDKs.

package providers

import (
	"context"
	"encoding/base64"
	"net/url"
	"strings"

	"github.com/Azure/azure-sdk-for-go/sdk/azidentity"
	"github.com/Azure/azure-sdk-for-go/sdk/resourcemanager/compute/armcompute/v9"
	"github.com/digitalocean/go-libvirt"
	"github.com/gophercloud/gophercloud/v2"
	"github.com/gophercloud/gophercloud/v2/openstack"
	"github.com/gophercloud/gophercloud/v2/openstack/compute/v2/servers"
	"github.com/vmware/govmomi"
	"github.com/vmware/govmomi/vim25/types"
	"google.golang.org/api/compute/v1"

	azureprovisioning "github.com/swactor/provisioning/contrib/azure"
	gceprovisioning "github.com/swactor/provisioning/contrib/gce"
	libvirtprovisioning "github.com/swactor/provisioning/contrib/libvirt"
	openstackprovisioning "github.com/swactor/provisioning/contrib/openstack"
	vsphereprovisioning "github.com/swactor/provisioning/contrib/vsphere"
	"github.com/swactor/provisioning/phonehome"
)

func (s *Azure) open(_ context.Context, in Inputs) (phonehome.Provider, error) {
	credential, err := azidentity.NewDefaultAzureCredential(nil)
	if err != nil {
		return nil, err
	}
	return azureprovisioning.New(azureprovisioning.Config{
		Credential: credential, Subscription: s.Subscription, ResourceGroup: s.ResourceGroup, Location: s.Location,
		Subnet: s.Subnet, SecurityGroup: s.SecurityGroup, NoPublicAddress: s.NoPublicAddress,
		TrustedLaunch: s.TrustedLaunch, DiskType: s.DiskType, Identities: s.Identities, SSHKey: s.SSHKey,
		BootDiagnostics: true, // nothing else shows why a VM does not report
		UserData:        in.UserData, Script: in.Script,
		VM: func(req request, vm *armcompute.VirtualMachine) {
			if text := in.GroupData[req.Spec.GroupID]; text != "" {
				vm.Properties.OSProfile.CustomData = new(base64.StdEncoding.EncodeToString([]byte(text)))
			}
		},
	})
}

func (s *GCE) open(ctx context.Context, in Inputs) (phonehome.Provider, error) {
	service, err := compute.NewService(context.WithoutCancel(ctx)) // it keeps the context, to renew its tokens
	if err != nil {
		return nil, err
	}
	return gceprovisioning.New(gceprovisioning.Config{
		Service: service, Project: s.Project, Subnetwork: s.Subnet, NoPublicAddress: s.NoPublicAddress, Tags: s.Tags,
		ServiceAccount: s.ServiceAccount, DiskType: s.DiskType, NoCloudInit: s.NoCloudInit,
		// A script goes with ours, so that it also runs on Google's images without cloud-init.
		UserData: in.UserData, Script: in.scriptAfter(""),
		Instance: func(req request, instance *compute.Instance) {
			if text := in.GroupData[req.Spec.GroupID]; text != "" && !shebang.MatchString(text) {
				instance.Metadata = &compute.Metadata{Items: []*compute.MetadataItems{{Key: "user-data", Value: &text}}}
			}
		},
	})
}

func (s *Libvirt) open(_ context.Context, in Inputs) (phonehome.Provider, error) {
	host, err := url.Parse(s.Place())
	if err != nil {
		return nil, err
	}
	return libvirtprovisioning.New(libvirtprovisioning.Config{Pool: s.Pool, UserData: in.UserData, Script: in.scriptAfter(""),
		Connect: func() (*libvirt.Libvirt, error) { return libvirt.ConnectToURI(host) }})
}

func (s *OpenStack) open(ctx context.Context, in Inputs) (phonehome.Provider, error) {
	cloud, err := openstack.AuthenticatedClient(ctx, gophercloud.AuthOptions{IdentityEndpoint: s.URL, AllowReauth: true,
		ApplicationCredentialID: s.CredentialID, ApplicationCredentialSecret: in.Secrets["secretFile"]})
	if err != nil {
		return nil, err
	}
	nova, err := openstack.NewComputeV2(cloud, gophercloud.EndpointOpts{Region: s.Region})
	if err != nil {
		return nil, err
	}
	server := servers.CreateOpts{SecurityGroups: s.SecurityGroups}
	var networks []servers.Network
	for _, id := range s.Networks {
		networks = append(networks, servers.Network{UUID: id})
	}
	if networks != nil {
		server.Networks = networks
	}
	return openstackprovisioning.New(openstackprovisioning.Config{Compute: nova, Server: server, UserData: in.UserData, Script: in.Script,
		Create: func(req request, server *servers.CreateOpts, _ *servers.SchedulerHintOpts) {
			server.UserData = []byte(in.GroupData[req.Spec.GroupID])
		}})
}

func (s *VSphere) open(_ context.Context, in Inputs) (phonehome.Provider, error) {
	vcenter, err := url.Parse(strings.TrimSuffix(strings.TrimSuffix(s.URL, "/"), "/sdk") + "/sdk")
	if err != nil {
		return nil, err
	}
	vcenter.User = url.UserPassword(s.User, in.Secrets["passwordFile"])
	return vsphereprovisioning.New(vsphereprovisioning.Config{Folder: s.Folder, Pool: s.Pool, UserData: in.UserData, Script: in.Script,
		Connect: func(ctx context.Context) (*govmomi.Client, error) { return govmomi.NewClient(ctx, vcenter, false) },
		Clone: func(req request, spec *types.VirtualMachineCloneSpec) {
			if text := in.GroupData[req.Spec.GroupID]; text != "" {
				spec.Config.ExtraConfig = append(spec.Config.ExtraConfig, &types.OptionValue{Key: "guestinfo.userdata", Value: text})
			}
		}})
}
