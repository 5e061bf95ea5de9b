package ec2provisioning

import (
	"fmt"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/ec2/internal/ec2test"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/internal/test/answers"
)

// apiError is an answer of EC2.
type apiError struct {
	status        int
	code, message string
}

// asStateReason is the status of an answer that comes after a successful create, as the reason for which EC2 ends the machine.
const asStateReason = 0

func (e apiError) write(w http.ResponseWriter) {
	w.WriteHeader(e.status)
	fmt.Fprintf(w, "<Response><Errors><Error><Code>%s</Code><Message>%s</Message></Error></Errors></Response>", e.code, e.message)
}

const (
	errorCodes   = "https://docs.aws.amazon.com/AWSEC2/latest/APIReference/errors-overview.html"
	stateReasons = "the description of StateReason in EC2's API"
	karpenter    = "pkg/errors/errors.go of https://github.com/aws/karpenter-provider-aws"
)

var unauthorized = apiError{403, "UnauthorizedOperation", "You are not authorized to perform this operation."}

var ec2Answers = answers.Table[apiError]{
	Answers: map[answers.Entry][]answers.Answer[apiError]{
		answers.MissingImage: slices.Concat(
			answers.From(errorCodes, apiError{400, "InvalidAMIID.NotFound", ""}),
			answers.From(stateReasons, apiError{asStateReason, "Client.InvalidSnapshot.NotFound", ""})),
		answers.ForbiddenImage: answers.From(answers.Assumed,
			apiError{400, "AuthFailure", "Not authorized for images: [ami-1]"},
			apiError{401, "OptInRequired", "In order to use this AWS Marketplace product you need to accept terms and subscribe."}),
		answers.WrongArchitecture: slices.Concat(
			answers.From("https://github.com/skypilot-org/skypilot/issues/6315", apiError{400, "InvalidParameterValue",
				"The architecture 'arm64' of the specified instance type does not match the architecture 'x86_64' of the specified AMI."}),
			answers.From("https://github.com/terraform-aws-modules/terraform-aws-ec2-instance/issues/157", apiError{400, "InvalidParameterValue",
				"The requested instance type's architecture (x86_64) does not match the architecture in the manifest for ami-1 (arm64)"})),
		answers.ImageTooLarge: answers.From(errorCodes, apiError{400, "InvalidBlockDeviceMapping", ""}),
		answers.MissingType: {
			{Form: apiError{400, "InvalidParameterCombination", "The specified instance type is not eligible for Free Tier."},
				Source: "https://github.com/LinkedInLearning/learning-terraform-3087701/issues/345"},
			// The zone lacks the type. If the shape names no zone, EC2 may choose another one for the next create.
			{Form: apiError{400, "Unsupported", ""}, Source: karpenter, Means: answers.SoldOut},
		},
		answers.BadCredentials: answers.From(errorCodes, apiError{401, "AuthFailure", "AWS was not able to validate the provided access credentials"}),
		answers.NotPermitted:   answers.From(karpenter, unauthorized, apiError{400, "PendingVerification", ""}),
		answers.WrongSetting:   answers.From(karpenter, apiError{400, "InvalidParameterValue", "Invalid IAM Instance Profile name"}),
		answers.Shortage: slices.Concat(
			answers.From(karpenter, apiError{500, "InsufficientInstanceCapacity", ""}),
			answers.From(stateReasons, apiError{asStateReason, "Server.InsufficientInstanceCapacity", ""})),
		answers.Eviction: answers.From(stateReasons,
			apiError{asStateReason, "Server.SpotInstanceTermination", ""}, apiError{asStateReason, "Server.SpotInstanceShutdown", ""}),
		answers.Quota: slices.Concat(
			answers.From(karpenter, apiError{400, "VcpuLimitExceeded", ""}),
			answers.From(stateReasons, apiError{asStateReason, "Client.VolumeLimitExceeded", ""})),
		// A subnet is in one zone, so it is that zone that has no room.
		answers.FullNetwork:   {{Form: apiError{400, "InsufficientFreeAddressesInSubnet", ""}, Source: karpenter, Means: answers.SoldOut}},
		answers.RateLimit:     answers.From(karpenter, apiError{503, "RequestLimitExceeded", ""}),
		answers.InternalError: answers.From(karpenter, apiError{500, "InternalError", ""}),
		answers.AlreadyGone: slices.Concat(
			answers.From(karpenter, apiError{400, "InvalidInstanceID.NotFound", ""}),
			answers.From("https://github.com/aws/karpenter-provider-aws/issues/2100", unauthorized)),
	},
	NoneKnown: map[answers.Entry]string{
		answers.ForbiddenImage: "the list of error codes has the codes, but not the texts that tell them from bad credentials",
		answers.UnfitType:      "no report was found",
		answers.BrokenHost:     "the reason Server.InternalError does not say whether the host or the image has failed",
	},
}

func TestAnswers(t *testing.T) {
	answers.Check(t, ec2Answers, func(t *testing.T, means providertest.Meaning, answer apiError) {
		synctest.Test(t, func(t *testing.T) {
			server := ec2test.New()
			server.Unlimited = true // the controller's time does not refill the limits
			providertest.CheckAnswer(t, means, wired(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if answer.status != asStateReason && r.PostFormValue("Action") == "RunInstances" {
					answer.write(w)
					return
				}
				server.ServeHTTP(w, r)
				for _, made := range server.Billed() {
					server.SetState(made.ID, "terminated", answer.code)
				}
			}), Config{}), group)
		})
	}, func(t *testing.T, answer apiError) {
		synctest.Test(t, func(t *testing.T) {
			server := ec2test.New()
			provider := wired(t, refusing(server, "Action", "TerminateInstances", answer.code), Config{})
			answers.RequireGone(t, provider, group.Shape, func(lease provisioning.ProviderLeaseID) {
				server.SetState(string(lease), "terminated", "Client.InstanceInitiatedShutdown")
				time.Sleep(2 * time.Hour) // until EC2 has forgotten it
			})
		})
	})
}
