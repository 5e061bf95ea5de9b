package libvirtprovisioning

import (
	"crypto/rand"
	"flag"
	"net/url"
	"testing"

	"github.com/digitalocean/go-libvirt"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

var (
	rent      = flag.Bool("rent", false, "TestAccount starts machines on your host")
	rentURI   = flag.String("uri", "qemu:///system", "the host for -rent")
	rentImage = flag.String("image", "", "the path of the image for -rent")
	rentPool  = flag.String("pool", "", "the storage pool for -rent, if the image has cloud-init")
)

// TestAccount checks your host with -rent, and libvirt's test driver without it.
func TestAccount(t *testing.T) {
	if !*rent {
		p, _ := open(t)
		providertest.CheckAccount(t, providertest.Account{Provider: p, Group: group, Settle: p.config.Settle})
		return
	}
	host, err := url.Parse(*rentURI)
	require.NoError(t, err)
	secret := sshboot.Secret(rand.Text() + rand.Text())
	p, err := New(Config{Secret: secret, Pool: *rentPool, Connect: func() (*libvirt.Libvirt, error) { return libvirt.ConnectToURI(host) }})
	require.NoError(t, err)
	providertest.CheckAccount(t, providertest.Account{Provider: p, Secret: secret, Settle: DefaultSettle,
		Group: provisioning.NodeGroupSpec{GroupID: "check", Shape: provisioning.NodeShape{Image: *rentImage, InstanceType: "1x512"}}})
	require.NoError(t, p.Close())
}
