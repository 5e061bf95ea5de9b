// This file has the settings of the providers with large SDKs. large_open.go opens them.

package providers

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/swactor/provisioning/contrib/sshboot"
)

// Azure rents from Microsoft Azure. The credentials are those that the SDK finds by default.
type Azure struct {
	Subscription    string   `json:"subscription" required:"true" doc:"The ID of the subscription that is billed."`
	ResourceGroup   string   `json:"resourceGroup" required:"true" doc:"The name of an existing resource group."`
	Location        string   `json:"location" required:"true" doc:"The region of the subnet, such as swedencentral."`
	Subnet          string   `json:"subnet" required:"true" doc:"The resource ID of a subnet."`
	SecurityGroup   string   `json:"securityGroup" doc:"The resource ID of a network security group."`
	NoPublicAddress bool     `json:"noPublicAddress" doc:"Rents machines without a public address."`
	TrustedLaunch   bool     `json:"trustedLaunch" doc:"Turns on secure boot and a virtual TPM."`
	DiskType        string   `json:"diskType" doc:"The type of the OS disk, such as Premium_LRS."`
	Identities      []string `json:"identities" doc:"The resource IDs of user-assigned managed identities."`
	SSHKey          string   `json:"sshKey" required:"true" doc:"A public key, as a line of authorized_keys."`

	Address sshboot.AddressKind `json:"address" enum:"private,public" doc:"Which address of a machine the other machines get. Default: the private one, if there is one."`
}

func (s *Azure) Check(c Checker) {
	c.Require("subscription", s.Subscription, "the ID of the subscription that is billed")
	c.Require("resourceGroup", s.ResourceGroup, "the name of an existing resource group")
	c.Require("location", s.Location, "the region of the subnet, such as swedencentral")
	c.Require("subnet", s.Subnet, "the resource ID of a subnet")
	c.Require("sshKey", s.SSHKey, "a public key as in authorized_keys, because Azure makes no VM without one")
	if s.Address == sshboot.IPv6Address {
		c.Fault("address", "cannot be ipv6 on Azure; write private or public")
	}
	checkAddress(c, s.Address, s.NoPublicAddress)
}

// Place is in lower case, because Azure ignores the case of these names.
func (s *Azure) Place() string {
	return strings.ToLower(fmt.Sprintf("subscription %s, resource group %s, location %s", s.Subscription, s.ResourceGroup, s.Location))
}

// GCE rents from Google Compute Engine, with the application default credentials.
type GCE struct {
	Project         string   `json:"project" required:"true" doc:"The ID of the project."`
	Subnet          string   `json:"subnet" doc:"The name of a subnetwork, or its path in a shared VPC."`
	NoPublicAddress bool     `json:"noPublicAddress" doc:"Rents machines without an external address."`
	Tags            []string `json:"tags" doc:"The network tags by which firewall rules select the machines."`
	ServiceAccount  string   `json:"serviceAccount" doc:"The e-mail address of the service account of the machines."`
	DiskType        string   `json:"diskType" doc:"The type of the boot disk, such as pd-balanced."`
	NoCloudInit     bool     `json:"noCloudInit" doc:"Runs the user data as a startup script, for images of your own that lack cloud-init."`

	Address sshboot.AddressKind `json:"address" enum:"private,public,ipv6" doc:"Which address of a machine the other machines get. Default: the private one, if there is one."`
}

func (s *GCE) Check(c Checker) {
	c.Require("project", s.Project, "the ID of the project")
	checkAddress(c, s.Address, s.NoPublicAddress)
}

func (s *GCE) Place() string { return "project " + s.Project }

// Libvirt makes virtual machines on one host.
type Libvirt struct {
	URL  string `json:"url" doc:"The connection URI. Default: qemu:///system."`
	Pool string `json:"pool" required:"true" doc:"The name of a storage pool of the type dir, such as default."`

	Address sshboot.AddressKind `json:"address" enum:"private,public,ipv6" doc:"Which address of a machine the other machines get. Default: the private one, if there is one."`
}

func (s *Libvirt) Check(c Checker) {
	c.Require("pool", s.Pool, "the name of a storage pool of the type dir, such as default")
	c.URL("url", s.URL)
	checkAddress(c, s.Address, false)
}

func (s *Libvirt) Place() string { return cmp.Or(s.URL, "qemu:///system") }

// OpenStack rents from Nova, with an application credential. Such a credential belongs to one
// project. The variables OS_* are not read, because they could change the place unnoticed.
type OpenStack struct {
	URL            string   `json:"url" required:"true" doc:"The address of Keystone, such as https://cloud.example.com:5000/v3."`
	Region         string   `json:"region" doc:"The name of the region."`
	CredentialID   string   `json:"credentialId" required:"true" doc:"The ID of an application credential."`
	SecretFile     string   `json:"secretFile" required:"true" doc:"A file with the secret of the application credential."`
	Networks       []string `json:"networks" doc:"The IDs of networks."`
	SecurityGroups []string `json:"securityGroups" doc:"The security groups of the machines."`

	Address sshboot.AddressKind `json:"address" enum:"private,public,ipv6" doc:"Which address of a machine the other machines get. Default: the private one, if there is one."`
}

func (s *OpenStack) Check(c Checker) {
	c.Require("url", s.URL, "the address of Keystone, such as https://cloud.example.com:5000/v3")
	c.URL("url", s.URL, "https", "http")
	c.Require("credentialId", s.CredentialID, "the ID of an application credential")
	c.Require("secretFile", s.SecretFile, "the name of a file with the secret of the application credential")
	c.Secret("secretFile", s.SecretFile)
	checkAddress(c, s.Address, false)
}

func (s *OpenStack) Place() string { return fmt.Sprintf("%s, region %q", s.URL, s.Region) }

// VSphere clones templates in vCenter.
type VSphere struct {
	URL          string `json:"url" required:"true" doc:"The address of vCenter, whose certificate this host must trust."`
	User         string `json:"user" required:"true" doc:"The name of a user of vCenter."`
	PasswordFile string `json:"passwordFile" required:"true" doc:"A file with the password of that user."`
	Folder       string `json:"folder" required:"true" doc:"The path of an existing folder, such as /Datacenter/vm/fleet."`
	Pool         string `json:"pool" required:"true" doc:"The path of a resource pool, such as /Datacenter/host/Cluster/Resources."`

	Address sshboot.AddressKind `json:"address" enum:"private,public,ipv6" doc:"Which address of a machine the other machines get. Default: the private one, if there is one."`
}

func (s *VSphere) Check(c Checker) {
	c.Require("url", s.URL, "the address of vCenter, such as https://vcenter.example.com")
	c.URL("url", s.URL, "https", "http")
	c.Require("user", s.User, "the name of a user of vCenter")
	c.Require("passwordFile", s.PasswordFile, "the name of a file with that user's password")
	c.Secret("passwordFile", s.PasswordFile)
	c.Require("folder", s.Folder, "the path of an existing folder, such as /Datacenter/vm/fleet")
	c.Require("pool", s.Pool, "the path of a resource pool, such as /Datacenter/host/Cluster/Resources")
	checkAddress(c, s.Address, false)
}

func (s *VSphere) Place() string { return fmt.Sprintf("%s, folder %s", s.URL, s.Folder) }
