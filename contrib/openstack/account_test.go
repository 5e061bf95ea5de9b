package openstackprovisioning

import (
	"crypto/rand"
	"flag"
	"os"
	"testing"
	"time"

	"github.com/gophercloud/gophercloud/v2"
	"github.com/gophercloud/gophercloud/v2/openstack"
	"github.com/gophercloud/gophercloud/v2/openstack/compute/v2/servers"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

var (
	rentFlag = flag.Bool("rent", false, "let TestAccount rent servers with the variables of the README, which costs money")
	diskFlag = flag.Int64("disk", 0, "the root volume of TestAccount in GB, for a flavor without a disk")
)

// With -rent it checks your own project, and otherwise the local Nova.
func TestAccount(t *testing.T) {
	if !*rentFlag {
		if nova == "" {
			t.Skip("needs -rent or -tags nova")
		}
		providertest.CheckAccount(t, providertest.Account{Provider: open(t, nova, time.Second), Group: group, Settle: time.Second})
		return
	}
	for _, name := range []string{"IMAGE", "FLAVOR", "NETWORK", "SECURITY_GROUP"} {
		require.NotEmpty(t, os.Getenv(name), "set %s as in the README", name)
	}
	login, err := openstack.AuthOptionsFromEnv()
	require.NoError(t, err)
	login.AllowReauth = true
	cloud, err := openstack.AuthenticatedClient(t.Context(), login)
	require.NoError(t, err)
	compute, err := openstack.NewComputeV2(cloud, gophercloud.EndpointOpts{Region: os.Getenv("OS_REGION_NAME")})
	require.NoError(t, err)
	secret := sshboot.Secret(rand.Text() + rand.Text())
	p, err := New(Config{Compute: compute, Secret: secret, Server: servers.CreateOpts{
		Networks: []servers.Network{{UUID: os.Getenv("NETWORK")}}, SecurityGroups: []string{os.Getenv("SECURITY_GROUP")}}})
	require.NoError(t, err)
	providertest.CheckAccount(t, providertest.Account{Provider: p, Secret: secret, Settle: DefaultSettle, Group: provisioning.NodeGroupSpec{
		GroupID: "check", Shape: provisioning.NodeShape{Image: os.Getenv("IMAGE"), InstanceType: os.Getenv("FLAVOR"), DiskGB: *diskFlag}}})
}
