package azureprovisioning

import (
	"testing"

	compute "github.com/Azure/azure-sdk-for-go/sdk/resourcemanager/compute/armcompute/v9"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

// An answer without a status ends the operation, and leaves a VM.
func TestAnswers(t *testing.T) {
	for means, answers := range map[providertest.Meaning][]*apiError{
		providertest.SoldOut: {
			{409, "SkuNotAvailable", "The requested VM size is currently not available in this location.", "vmSize"},
			{Code: "OverConstrainedAllocationRequest"},
			{Code: "OperationPreempted"},
		},
		providertest.OverQuota: {overQuota, {Code: "InsufficientSubnetSize"}},
		providertest.InvalidSpec: {
			{409, "OperationNotAllowed", "Disk with size 30GB, which is smaller than the size 64GB of corresponding disk in Image, is not allowed.", ""},
			{400, "MarketplacePurchaseEligibilityFailed", "", ""},
			{Code: "VMMarketplaceInvalidInput"},
		},
		providertest.Throttled: {throttled},
		providertest.Refused:   {{403, "RequestDisallowedByPolicy", "The policy allows only TrustedLaunch.", ""}, {409, "MissingSubscriptionRegistration", "", ""}},
		providertest.Unknown:   {{500, "InternalServerError", "", ""}},
	} {
		for _, answer := range answers {
			t.Run(string(means)+"/"+answer.Code, func(t *testing.T) {
				withJudge(t, func(*subscription, *compute.VirtualMachine) *apiError { return answer }, func(t *testing.T, s *subscription, p *Provider) {
					group := group
					group.Shape.Interruptible, s.unlimited = true, true // the controller's time does not refill the limits
					providertest.CheckAnswer(t, means, p, group)
					require.Empty(t, s.billed())
				})
			})
		}
	}
}

func TestCauseInTheDetails(t *testing.T) {
	require.ErrorIs(t, &refusal{Code: "ResourceDeploymentFailure", Details: []refusal{{Code: "Other"}, {Code: "SubnetIsFull"}}}, provisioning.ErrQuota)
}
