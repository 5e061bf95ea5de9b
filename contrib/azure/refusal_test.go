package azureprovisioning

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

// The SDK repeats no create, so each error reaches the driver.
func TestErrors(t *testing.T) {
	for _, c := range []struct {
		answer *apiError
		class  provisioning.FailureClass
		cause  error
	}{
		{&apiError{409, "SkuNotAvailable", "Not available in this zone.", ""}, provisioning.ClassRejected, provisioning.ErrCapacity},
		{&apiError{400, "SpotPriceGreaterThanProvidedMaxPrice", "", ""}, provisioning.ClassRejected, provisioning.ErrCapacity},
		{overQuota, provisioning.ClassRejected, provisioning.ErrQuota},
		{&apiError{409, "OperationNotAllowed", "The subscription is read-only.", ""}, provisioning.ClassRejected, nil},
		{&apiError{409, "MissingSubscriptionRegistration", "", ""}, provisioning.ClassRejected, nil},
		{&apiError{403, "RequestDisallowedByPolicy", "", ""}, provisioning.ClassRejected, nil},
		{throttled, provisioning.ClassNotStarted, provisioning.ErrThrottled},
		{&apiError{412, "PreconditionFailed", "", ""}, provisioning.ClassAmbiguous, nil},
		{&apiError{408, "RequestTimeout", "", ""}, provisioning.ClassAmbiguous, nil},
		{&apiError{500, "InternalServerError", "", ""}, provisioning.ClassAmbiguous, nil},
		{&apiError{504, "GatewayTimeout", "", ""}, provisioning.ClassAmbiguous, nil},
	} {
		simulate(t, Config{}, func(t *testing.T, s *subscription, p *Provider) {
			s.fail("BeginCreateOrUpdate", c.answer)
			_, err := p.CreateLease(t.Context(), providertest.Request(group.Shape))
			providertest.Failed(t, err, c.class, c.cause)
			require.ErrorContains(t, err, c.answer.Code+": "+c.answer.Message+" (request correlation)")
			require.NotContains(t, err.Error(), token)
			require.Zero(t, s.made)
			if c.answer == throttled {
				require.Equal(t, 7*time.Second, provisioning.Effect{Kind: provisioning.CreateLease}.Failed(err).RetryAfter)
			}
		})
	}
}

func TestMistakes(t *testing.T) {
	for _, c := range []struct {
		config      Config
		image, size string
		full        bool
		message     string
		cause       provisioning.FailureCause
	}{
		{config: Config{Credential: fixedToken("")}, message: "invalid client secret"},
		{config: Config{Credential: fixedToken("wrong")}, message: "The access token is invalid."},
		{config: Config{Subscription: "wrong"}, message: "The subscription could not be found."},
		{config: Config{ResourceGroup: "wrong"}, message: "Resource group 'wrong' could not be found."},
		{config: Config{SSHKey: "ssh-rsa wrong"}, message: "publicKeys.keyData is invalid."},
		{image: "no:such:image:latest", message: "The platform image is not available.", cause: provisioning.InvalidSpec},
		{size: "huge", message: "vmSize is invalid.", cause: provisioning.InvalidSpec},
		{full: true, message: overQuota.Message, cause: provisioning.QuotaReached},
	} {
		t.Run(c.message, func(t *testing.T) {
			simulate(t, c.config, func(t *testing.T, s *subscription, p *Provider) {
				group := group
				if s.full = c.full; c.image != "" {
					group.Shape.Image = c.image
				}
				if c.size != "" {
					group.Shape.InstanceType = c.size
				}
				providertest.Mistake(t, p, group, c.message, c.cause)
			})
		})
	}
}
