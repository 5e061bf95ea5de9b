package vsphereprovisioning

import (
	"context"
	"crypto/rand"
	"flag"
	"net/url"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/vmware/govmomi"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

var (
	rentFlag   = flag.Bool("rent", false, "let TestAccount clone machines with VCENTER_USER and VCENTER_PASSWORD")
	hostFlag   = flag.String("host", "", "the vCenter of TestAccount")
	folderFlag = flag.String("folder", "", "the folder of TestAccount")
	poolFlag   = flag.String("pool", "", "the resource pool of TestAccount")
	imageFlag  = flag.String("image", "", "the template of TestAccount")
)

// With -rent it checks your own vCenter, and otherwise the simulator.
func TestAccount(t *testing.T) {
	if !*rentFlag {
		v := newVCenter(t)
		providertest.CheckAccount(t, providertest.Account{Provider: v.open(t, v.url, time.Millisecond), Group: group, Settle: time.Millisecond})
		require.Empty(t, v.machines(t))
		return
	}
	require.NotContains(t, []string{*hostFlag, *folderFlag, *poolFlag, *imageFlag}, "", "pass -host, -folder, -pool and -image")
	address := &url.URL{Scheme: "https", Host: *hostFlag, Path: "/sdk", User: url.UserPassword(os.Getenv("VCENTER_USER"), os.Getenv("VCENTER_PASSWORD"))}
	secret := sshboot.Secret(rand.Text() + rand.Text())
	p, err := New(Config{Secret: secret, Folder: *folderFlag, Pool: *poolFlag,
		Connect: func(ctx context.Context) (*govmomi.Client, error) { return govmomi.NewClient(ctx, address, false) }})
	require.NoError(t, err)
	providertest.CheckAccount(t, providertest.Account{Provider: p, Secret: secret, Settle: DefaultSettle,
		Group: provisioning.NodeGroupSpec{GroupID: "check", Shape: provisioning.NodeShape{Image: *imageFlag}}})
}
