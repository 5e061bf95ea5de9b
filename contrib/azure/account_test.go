package azureprovisioning

import (
	"context"
	"crypto/rand"
	"flag"
	"net/url"
	"os"
	"testing"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azidentity"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

var (
	rentFlag  = flag.Bool("rent", false, "let TestAccount rent VMs with the login of az and the variables in README.md, which costs money")
	typeFlag  = flag.String("type", "Standard_B2s_v2", "the VM size of TestAccount")
	imageFlag = flag.String("image", ubuntu, "the image of TestAccount")
	zoneFlag  = flag.String("zone", "", "the availability zone of TestAccount")
)

// With -rent it checks your own subscription, and otherwise the test server.
func TestAccount(t *testing.T) {
	account := providertest.Account{Settle: DefaultSettle, Group: provisioning.NodeGroupSpec{
		GroupID: "check", Boot: provisioning.BootSpec{SSHUser: defaultAdmin},
		Shape: provisioning.NodeShape{Image: *imageFlag, InstanceType: *typeFlag, Zone: *zoneFlag},
	}}
	if !*rentFlag {
		simulate(t, Config{}, func(t *testing.T, s *subscription, p *Provider) {
			checkAccount(t, p, account)
			require.Equal(t, 4, s.made) // the last one has failed
		})
		return
	}
	credential, err := azidentity.NewAzureCLICredential(nil)
	require.NoError(t, err)
	account.Secret = sshboot.Secret(rand.Text() + rand.Text())
	p, err := New(Config{
		Credential: credential, Subscription: os.Getenv("AZURE_SUBSCRIPTION_ID"), ResourceGroup: os.Getenv("AZURE_RESOURCE_GROUP"),
		Location: os.Getenv("AZURE_LOCATION"), Subnet: os.Getenv("AZURE_SUBNET"), Secret: account.Secret,
	})
	require.NoError(t, err)
	checkAccount(t, p, account)
}

// checkAccount also checks that no disk, interface or address is left, even after a failed create.
func checkAccount(t *testing.T, p *Provider, account providertest.Account) {
	before := resources(t, p)
	defer func() {
		assert.Subset(t, before, resources(t, p), "the resource group has new resources, which may be billed")
	}()
	account.Provider = p
	providertest.CheckAccount(t, account)

	config := p.config
	config.Subnet += "-missing"
	broken, err := New(config)
	require.NoError(t, err)
	req := providertest.Request(account.Group.Shape)
	req.Key.Run = provisioning.NewRunID()
	t.Logf("Creating %s in a subnet that does not exist. That must fail, and leave nothing.", req.Key.Name(63))
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	_, err = broken.CreateLease(ctx, req)
	assert.Error(t, err)
	t.Log(err)
	require.NoError(t, broken.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Key: req.Key, Lease: broken.refOf(req.Key).lease()}))
	time.Sleep(account.Settle) // the list of resources lags
}

// resources returns the IDs of all that is in the resource group.
func resources(t *testing.T, p *Provider) []string {
	var page struct {
		Value    []struct{ ID string }
		NextLink string
	}
	require.NoError(t, p.read(t.Context(), "/subscriptions/"+p.config.Subscription+"/resourceGroups/"+p.config.ResourceGroup+"/resources", url.Values{"api-version": {"2021-04-01"}}, &page))
	require.Empty(t, page.NextLink, "use a resource group with fewer resources")
	ids := []string{}
	for _, resource := range page.Value {
		ids = append(ids, resource.ID)
	}
	return ids
}
