package hetznerprovisioning

import (
	"crypto/rand"
	"flag"
	"os"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

var (
	rentFlag   = flag.Bool("rent", false, "let TestAccount rent servers with HCLOUD_TOKEN and HCLOUD_SSH_KEY, which costs money")
	typeFlag   = flag.String("type", "cpx22", "the server type of TestAccount")
	imageFlag  = flag.String("image", "debian-13", "the image of TestAccount")
	regionFlag = flag.String("region", "nbg1", "the location of TestAccount")
)

// With -rent it checks your own project, and otherwise the test server.
func TestAccount(t *testing.T) {
	account := providertest.Account{Settle: DefaultSettle, Group: provisioning.NodeGroupSpec{
		GroupID: "check", Shape: provisioning.NodeShape{Image: *imageFlag, InstanceType: *typeFlag, Region: *regionFlag}}}
	if !*rentFlag {
		synctest.Test(t, func(t *testing.T) {
			server := newServer()
			account.Provider, _ = wired(t, server, Config{})
			providertest.CheckAccount(t, account)
			require.Empty(t, server.Live(""))
		})
		return
	}
	var err error
	account.Secret = sshboot.Secret(rand.Text() + rand.Text())
	account.Provider, err = New(Config{Token: os.Getenv("HCLOUD_TOKEN"), SSHKey: os.Getenv("HCLOUD_SSH_KEY"), Secret: account.Secret})
	require.NoError(t, err)
	providertest.CheckAccount(t, account)
}
