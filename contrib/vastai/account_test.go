package vastprovisioning

import (
	"crypto/rand"
	"flag"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

var (
	rentFlag  = flag.Bool("rent", false, "let TestAccount rent machines with VAST_API_KEY, which costs money")
	priceFlag = flag.Float64("price", 0.15, "the most dollars an hour for each machine of TestAccount")
	imageFlag = flag.String("image", "vastai/base-image:@vastai-automatic-tag", "the image of TestAccount")
)

// With -rent it checks your own account, and otherwise the test server.
func TestAccount(t *testing.T) {
	account := providertest.Account{Settle: DefaultSettle, Boot: time.Hour, Group: provisioning.NodeGroupSpec{
		GroupID: "check", Shape: provisioning.NodeShape{Image: *imageFlag, MaxPricePerHour: priceFlag, RequireVerified: true}}}
	if !*rentFlag {
		synctest.Test(t, func(t *testing.T) {
			server := newServer(10)
			account.Provider, account.Group.Shape.MaxPricePerHour = wired(t, server, Config{}), &limit
			providertest.CheckAccount(t, account)
			require.Empty(t, server.Instances())
		})
		return
	}
	var err error
	account.Secret = sshboot.Secret(rand.Text() + rand.Text())
	account.Provider, err = New(Config{APIKey: os.Getenv("VAST_API_KEY"), Secret: account.Secret})
	require.NoError(t, err)
	providertest.CheckAccount(t, account)
}
