package azureprovisioning

import (
	"slices"
	"testing"
	"time"

	compute "github.com/Azure/azure-sdk-for-go/sdk/resourcemanager/compute/armcompute/v9"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/internal/test/answers"
)

const (
	deploymentErrors = "https://learn.microsoft.com/azure/azure-resource-manager/templates/common-deployment-errors"
	sdkErrors        = "pkg/errors/consts.go of https://github.com/Azure/azure-sdk-for-go-extensions"
)

// An answer to a create that has no status ends the operation, and leaves a VM.
var azureAnswers = answers.Table[apiError]{
	Answers: map[answers.Entry][]answers.Answer[apiError]{
		answers.MissingImage: slices.Concat(
			answers.From("https://github.com/Orange-Cyberdefense/GOAD/issues/248",
				apiError{404, "ImageVersionDeprecated", "The platform image 'a:b:c:1.0.0' is deprecated.", "imageReference"}),
			answers.From(answers.Assumed, apiError{404, "PlatformImageNotFound", "The platform image is not available.", "imageReference"})),
		answers.ForbiddenImage: slices.Concat(
			answers.From("https://github.com/PaloAltoNetworks/terraform-templates/issues/14",
				apiError{400, "ResourcePurchaseValidationFailed", "Legal terms have not been accepted for this item on this subscription.", ""}),
			answers.From("https://github.com/nforgeio/neonKUBE/issues/1673",
				apiError{400, "ResourcePurchaseValidationFailed", "You have not accepted the legal terms on this subscription.", ""}),
			answers.From("https://github.com/MicrosoftDocs/azure-docs/pull/25359", apiError{400, "MarketplacePurchaseEligibilityFailed", "", ""}),
			answers.From(answers.Assumed, apiError{Code: "VMMarketplaceInvalidInput"})),
		answers.WrongArchitecture: answers.From("the notes of several users at GitHub, which a search for this text finds",
			apiError{400, "BadRequest", "this VM size only supports a CPU Architecture of 'Arm64', but an image or disk with CPU Architecture 'x64' was given.", ""}),
		answers.ImageTooLarge: slices.Concat(
			answers.From("https://github.com/skypilot-org/skypilot/issues/2219", apiError{409, "OperationNotAllowed",
				"The specified disk size 50 GB is smaller than the size of the corresponding disk in the VM image: 150 GB.", "osDisk.diskSizeGB"}),
			answers.From(answers.Assumed,
				apiError{409, "OperationNotAllowed", "Disk with size 30GB, which is smaller than the size 64GB of corresponding disk in Image, is not allowed.", ""})),
		answers.MissingType: answers.From("https://github.com/ContainerSolutions/terraform-examples/pull/62",
			apiError{400, "InvalidParameter", "The value B1ls provided for the VM size is not valid.", ""}),
		answers.UnfitType:      answers.From("https://github.com/kubermatic/machine-controller/issues/2013", *needsTrustedLaunch),
		answers.BadCredentials: answers.From(answers.Assumed, apiError{401, "InvalidAuthenticationToken", "The access token is invalid.", ""}),
		answers.NotPermitted: slices.Concat(
			answers.From(deploymentErrors, apiError{403, "AuthorizationFailed", "", ""}),
			answers.From("https://docs.azure.cn/zh-cn/azure-resource-manager/resource-manager-policy-requestdisallowedbypolicy-error",
				apiError{403, "RequestDisallowedByPolicy", "The policy allows only TrustedLaunch.", ""})),
		answers.WrongSetting: answers.From("https://docs.azure.cn/en-us/azure-resource-manager/troubleshooting/error-register-resource-provider",
			apiError{409, "MissingSubscriptionRegistration", "", ""}),
		answers.Shortage: slices.Concat(
			answers.From("https://github.com/Azure-Samples/azuresandbox/issues/468",
				apiError{409, "SkuNotAvailable", "The requested VM size is currently not available in this location.", "vmSize"}),
			answers.From(deploymentErrors, apiError{Code: "AllocationFailed"}),
			answers.From(sdkErrors, apiError{Code: "ZonalAllocationFailed"}),
			answers.From(answers.Assumed, apiError{Code: "OverConstrainedAllocationRequest"})),
		answers.Eviction: answers.From("https://github.com/osbuild/osbuild-composer/issues/1447", apiError{Code: "OperationPreempted"}),
		answers.Quota:    answers.From(sdkErrors, *overQuota),
		answers.FullNetwork: slices.Concat(
			answers.From("https://github.com/nanovms/ops/issues/750", apiError{Code: "PublicIPCountLimitReached"}),
			answers.From(answers.Assumed, apiError{Code: "InsufficientSubnetSize"})),
		answers.RateLimit: answers.From("the status codes that the retry policy of Azure's SDK repeats", *throttled),
		answers.InternalError: {
			{Form: apiError{500, "InternalServerError", "", ""}, Source: "the status codes that the retry policy of Azure's SDK repeats"},
			// The marketplace has failed for a moment. The status proves that no VM exists, and the image is not to blame.
			{Form: apiError{400, "ResourcePurchaseValidationFailed", "The HTTP resource does not support the API version '2014-09-01'.", ""},
				Source: "https://github.com/oracle/weblogic-azure/issues/181", Means: answers.Refused},
		},
		answers.AlreadyGone: slices.Concat(
			answers.From("the status codes that VirtualMachinesClient.BeginDelete of Azure's SDK accepts", apiError{status: 204}),
			answers.From(sdkErrors, *notFound)),
	},
	NoneKnown: map[answers.Entry]string{
		answers.BadCredentials: "they usually fail the sign-in, so that no request is sent; TestMistakes covers that",
		answers.BrokenHost:     "no report was found",
	},
}

func TestAnswers(t *testing.T) {
	answers.Check(t, azureAnswers, func(t *testing.T, means providertest.Meaning, answer apiError) {
		withJudge(t, func(*subscription, *compute.VirtualMachine) *apiError { return &answer }, func(t *testing.T, s *subscription, p *Provider) {
			group := group
			group.Shape.Interruptible, s.unlimited = true, true // the controller's time does not refill the limits
			providertest.CheckAnswer(t, means, p, group)
			require.Empty(t, s.billed())
		})
	}, func(t *testing.T, answer apiError) {
		simulate(t, Config{}, func(t *testing.T, s *subscription, p *Provider) {
			answers.RequireGone(t, p, group.Shape, func(lease provisioning.ProviderLeaseID) {
				s.edit(string(lease), func(m *machine) { s.delete(m) })
				time.Sleep(time.Hour)
				require.Empty(t, s.billed())
				if answer.Code != "" { // the server answers 204 by itself
					s.fail("BeginDelete", &answer)
				}
			})
		})
	})
}

func TestCauseInTheDetails(t *testing.T) {
	require.ErrorIs(t, &refusal{Code: "ResourceDeploymentFailure", Details: []refusal{{Code: "Other"}, {Code: "SubnetIsFull"}}}, provisioning.ErrQuota)
}
