package hetznerprovisioning

import (
	"cmp"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/fakebackend/faulty"
)

func TestMistakes(t *testing.T) {
	for message, c := range map[string]struct {
		config             Config
		image, typ, region string
		cause              provisioning.FailureCause
	}{
		"the token you have provided is invalid": {config: Config{Token: "mistyped"}},
		"SSH key not found":                      {config: Config{SSHKey: "mistyped"}},
		"between 0 and 32768":                    {config: Config{UserData: "#!" + strings.Repeat("x", 40_000)}},
		"image not found":                        {image: "debain-13", cause: provisioning.InvalidSpec},
		"server type not found":                  {typ: "cx32", cause: provisioning.InvalidSpec},
		"datacenter not found":                   {region: "fns1", cause: provisioning.InvalidSpec},
		"unsupported location":                   {region: "ash", cause: provisioning.InvalidSpec},
		"server limit exceeded":                  {cause: provisioning.QuotaReached},
	} {
		t.Run(message, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server, group := newServer(), group
				provider, _ := wired(t, server, c.config)
				if c.cause == provisioning.QuotaReached {
					server.Quota = 1
					_, err := provider.CreateLease(t.Context(), providertest.Request(group.Shape))
					require.NoError(t, err)
				}
				group.Shape = provisioning.NodeShape{Image: cmp.Or(c.image, "debian-13"), InstanceType: cmp.Or(c.typ, "cx23"), Region: c.region}
				providertest.Mistake(t, provider, group, message, c.cause)
			})
		})
	}
}

func TestRefusalAfterACreateInDoubtKeepsItsReason(t *testing.T) {
	p := newProject(t)
	p.proxy.Each(calls(http.MethodPost), faulty.Answer(http.StatusForbidden, `{"error": {"code": "resource_limit_exceeded", "message": "too many"}}`))
	_, err := p.open(t, Config{}).CreateLease(t.Context(), providertest.Again(providertest.Request(group.Shape), time.Second))
	providertest.Failed(t, err, provisioning.ClassAmbiguous, nil)
	require.ErrorContains(t, err, "resource_limit_exceeded")
}
