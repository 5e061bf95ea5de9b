package ec2provisioning

import (
	"crypto/rand"
	"flag"
	"net/http"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/contrib/ec2/internal/ec2test"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

var (
	rentFlag   = flag.Bool("rent", false, "let TestAccount rent machines with AWS_REGION, FLEET_IMAGE and FLEET_GROUP, which costs money")
	typeFlag   = flag.String("type", "t3.micro", "the instance type of TestAccount")
	userFlag   = flag.String("user", "ec2-user", "the login of TestAccount")
	subnetFlag = flag.String("subnet", "", "the subnet of TestAccount, if it is not in the default VPC")
)

// With -rent it checks your own account, and otherwise the test server.
func TestAccount(t *testing.T) {
	config := Config{Lifetime: time.Hour, Subnet: *subnetFlag, SecurityGroups: strings.Fields(os.Getenv("FLEET_GROUP"))}
	account := providertest.Account{Settle: DefaultSettle, Group: group}
	account.Group.Shape.InstanceType, account.Group.Boot.SSHUser = *typeFlag, *userFlag
	if !*rentFlag {
		synctest.Test(t, func(t *testing.T) {
			s := ec2test.New()
			s.Lag = 5 * time.Second
			account.Provider = wired(t, s, config)
			providertest.CheckAccount(t, account)
			require.Empty(t, s.Billed())
		})
		return
	}
	for name, value := range ownVariables {
		t.Setenv(name, value)
	}
	defer func(loopback *http.Client) { http.DefaultClient = loopback }(http.DefaultClient)
	http.DefaultClient = new(http.Client)
	for _, name := range []string{"AWS_REGION", "FLEET_IMAGE", "FLEET_GROUP"} {
		require.NotEmpty(t, os.Getenv(name), "set %s as in the README", name)
	}
	config.Region, config.Secret = os.Getenv("AWS_REGION"), sshboot.Secret(rand.Text()+rand.Text())
	p, err := New(config)
	require.NoError(t, err)
	account.Provider, account.Secret, account.Group.Shape.Image = p, config.Secret, os.Getenv("FLEET_IMAGE")
	providertest.CheckAccount(t, account)
}
