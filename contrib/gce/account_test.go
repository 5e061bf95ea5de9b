package gceprovisioning

import (
	"context"
	"crypto/rand"
	"flag"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/api/compute/v1"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/gce/internal/gcetest"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

var (
	rentFlag   = flag.Bool("rent", false, "let TestAccount rent instances in GOOGLE_CLOUD_PROJECT, which costs money")
	typeFlag   = flag.String("type", gcetest.MachineType, "the machine type of TestAccount")
	imageFlag  = flag.String("image", gcetest.Image, "the image of TestAccount")
	zoneFlag   = flag.String("zone", gcetest.Zone, "the zone of TestAccount")
	userFlag   = flag.String("user", "ubuntu", "the login of TestAccount")
	subnetFlag = flag.String("subnet", "", "the subnetwork of TestAccount, as regions/REGION/subnetworks/NAME")
	spotFlag   = flag.Bool("spot", false, "let TestAccount rent spot instances")
)

// With -rent it checks your own project, and otherwise the test server.
func TestAccount(t *testing.T) {
	account := providertest.Account{Settle: DefaultSettle, Group: provisioning.NodeGroupSpec{
		GroupID: "check", Boot: provisioning.BootSpec{SSHUser: *userFlag},
		Shape: provisioning.NodeShape{Image: *imageFlag, InstanceType: *typeFlag, Zone: *zoneFlag, Interruptible: *spotFlag}}}
	var keys sync.Map // of all inserts
	config := Config{
		Lifetime:   6 * time.Hour, // in case the test is killed
		Subnetwork: *subnetFlag,
		Instance:   func(req provisioning.CreateLeaseRequest, _ *compute.Instance) { keys.Store(req.Key, nil) },
	}
	check := func(t *testing.T, provider *Provider) {
		account.Provider = provider
		providertest.CheckAccount(t, account)
		for key := range keys.Range {
			checkRemains(t, provider, key.(provisioning.ExternalKey))
		}
	}
	if !*rentFlag {
		inProject(t, func(t *testing.T, p *project) {
			check(t, p.open(config))
			require.Equal(t, 3, p.Calls(gcetest.ListDisks))
			p.requireEmpty()
		})
		return
	}
	service, err := compute.NewService(context.Background())
	require.NoError(t, err)
	account.Secret = sshboot.Secret(rand.Text() + rand.Text())
	config.Service, config.Project, config.Secret = service, os.Getenv("GOOGLE_CLOUD_PROJECT"), account.Secret
	provider, err := New(config)
	require.NoError(t, err)
	check(t, provider)
}

// checkRemains checks that an attempt has left no disk, and that a retry would find its insert.
func checkRemains(t *testing.T, p *Provider, key provisioning.ExternalKey) {
	assert.NoError(t, p.config.Service.Disks.List(p.config.Project, *zoneFlag).Pages(t.Context(), func(page *compute.DiskList) error {
		for _, disk := range page.Items {
			assert.NotEqual(t, key.Token(), disk.Labels[labelToken], "disk %s is still billed", disk.Name)
		}
		return nil
	}))
	inserts, err := p.listInserts(t.Context(), *zoneFlag, nameOf(key))
	assert.NoError(t, err)
	assert.NotEmpty(t, inserts, "the zone's operations lack the insert of %s", nameOf(key))
}
