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
	Subscription    string   `json:"subscription"`
	ResourceGroup   string   `json:"resourceGroup"`
	Location        string   `json:"location"`
	Subnet          string   `json:"subnet"`
	SecurityGroup   string   `json:"securityGroup"`
	NoPublicAddress bool     `json:"noPublicAddress"`
	TrustedLaunch   bool     `json:"trustedLaunch"`
	DiskType        string   `json:"diskType"`
	Identities      []string `json:"identities"`
	SSHKey          string   `json:"sshKey"` // a public key

	Address sshboot.AddressKind `json:"address"`
}

func (s *Azure) Check(c Checker) {
	c.Require("subscription", s.Subscription, "the ID of the subscription that is billed")
	c.Require("resourceGroup", s.ResourceGroup, "the name of an existing resource group")
	c.Require("location", s.Location, "the region of the subnet, such as westeurope")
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
	Project         string   `json:"project"`
	Subnet          string   `json:"subnet"`
	NoPublicAddress bool     `json:"noPublicAddress"`
	Tags            []string `json:"tags"`
	ServiceAccount  string   `json:"serviceAccount"`
	DiskType        string   `json:"diskType"`
	NoCloudInit     bool     `json:"noCloudInit"`

	Address sshboot.AddressKind `json:"address"`
}

func (s *GCE) Check(c Checker) {
	c.Require("project", s.Project, "the ID of the project")
	checkAddress(c, s.Address, s.NoPublicAddress)
}

func (s *GCE) Place() string { return "project " + s.Project }

// Libvirt makes virtual machines on one host.
type Libvirt struct {
	URL  string `json:"url"`
	Pool string `json:"pool"`

	Address sshboot.AddressKind `json:"address"`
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
	URL            string   `json:"url"` // of Keystone
	Region         string   `json:"region"`
	CredentialID   string   `json:"credentialId"`
	SecretFile     string   `json:"secretFile"`
	Networks       []string `json:"networks"`
	SecurityGroups []string `json:"securityGroups"`

	Address sshboot.AddressKind `json:"address"`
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
	URL          string `json:"url"`
	User         string `json:"user"`
	PasswordFile string `json:"passwordFile"`
	Folder       string `json:"folder"`
	Pool         string `json:"pool"`

	Address sshboot.AddressKind `json:"address"`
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
