package gceprovisioning

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/api/compute/v1"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/gce/internal/gcetest"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/internal/test/answers"
)

// reply is a failure, and the way in which it arrives.
type reply struct {
	failure     gcetest.Failure
	inOperation bool
	leaves      string // the status in which the operation leaves the instance, or "" if it leaves none
}

func atOnce(f gcetest.Failure) reply      { return reply{failure: f} }
func inOperation(f gcetest.Failure) reply { return reply{failure: f, inOperation: true} }

const (
	errorCatalog = "https://cloud.google.com/compute/docs/reference/rest/v1/errors"
	bulkErrors   = "https://cloud.google.com/compute/docs/troubleshooting/troubleshooting-bulk-vm-creation"
	autoscaler   = "cloudprovider/gce/autoscaling_gce_client.go of the cluster autoscaler of Kubernetes"
)

// These two refuse a machine of the series H4D.
var (
	mustTerminate = failure(400, "invalid", "Invalid value for field 'resource.scheduling.onHostMaintenance': 'TERMINATE'. "+
		"Scheduling must have onHostMaintenance be one of the following valid types: [TERMINATE]. But was MIGRATE")
	onlyTerminates = failure(400, "invalid", "Invalid value for field 'resource.scheduling.onHostMaintenance': 'TERMINATE'. "+
		"This machine type only supports on_host_maintenance = OnHostMaintenance.TERMINATE.")
)

var gceAnswers = answers.Table[reply]{
	Answers: map[answers.Entry][]answers.Answer[reply]{
		answers.MissingImage: slices.Concat(
			answers.From("https://github.com/docker-archive/infrakit.gcp/issues/1", atOnce(failure(400, "invalid",
				"Invalid value for field 'resource.disks[0].initializeParams.sourceImage': 'global/images/a'. The referenced image resource cannot be found."))),
			answers.From("https://github.com/kelseyhightower/kubernetes-the-hard-way/issues/514",
				atOnce(failure(404, "notFound", "The resource 'projects/p/global/images/family/a' was not found")))),
		answers.ForbiddenImage: answers.From("https://github.com/skypilot-org/skypilot/issues/4329",
			atOnce(failure(403, "forbidden", "Required 'compute.images.useReadOnly' permission for 'projects/p/global/images/a'"))),
		answers.WrongArchitecture: answers.From("https://github.com/related-sciences/gce-github-runner/issues/46", atOnce(failure(400, "invalidResourceUsage",
			"Invalid resource usage: 'Requested boot disk architecture (ARM64) is not compatible with machine type architecture (X86_64).'."))),
		answers.ImageTooLarge: answers.From("https://github.com/BasedHardware/omi/pull/7155", atOnce(failure(400, "invalid",
			"Invalid value for field 'resource.disks[0].initializeParams.diskSizeGb': '30'. Requested disk size cannot be smaller than the image size (50 GB)"))),
		answers.MissingType: slices.Concat(
			answers.From("https://github.com/dstackai/dstack/issues/696", atOnce(failure(400, "invalid",
				"Invalid value for field 'resource.machineType': 'e2-small'. Machine type with name 'e2-small' does not exist in zone."))),
			answers.From("_gcp_handler of SkyPilot", atOnce(failure(403, "forbidden", "Location us-east1-d is not found or access is unauthorized.")))),
		answers.UnfitType: slices.Concat(
			// Here Google also refuses the corrected request.
			answers.From("https://github.com/GoogleCloudPlatform/cloud-image-tests/issues/346", atOnce(onlyTerminates)),
			answers.From("a user's notes of August 2026 at GitHub, which a search for this text finds", atOnce(mustTerminate)),
			answers.From(answers.Assumed,
				atOnce(failure(400, "badRequest", "pd-balanced disk type cannot be used by n4-standard-4 machine type.")),
				inOperation(failure(400, "UNSUPPORTED_OPERATION", "[pd-standard] features are not compatible for creating instance.")))),
		answers.BadCredentials: answers.From(answers.Assumed, atOnce(failure(401, "authError", "Invalid Credentials"))),
		answers.NotPermitted: slices.Concat(
			answers.From(errorCatalog, atOnce(failure(403, "forbidden", "Required 'compute.instances.create' permission for 'projects/p'"))),
			answers.From(answers.Assumed, atOnce(failure(412, "conditionNotMet", "Constraint constraints/compute.vmExternalIpAccess violated for project")))),
		answers.WrongSetting: answers.From(errorCatalog, atOnce(failure(404, "notFound", "Network 'fleet' was not found in project 'p'"))),
		answers.Shortage: slices.Concat(
			answers.From("https://cloud.google.com/compute/docs/troubleshooting/troubleshooting-resource-availability", inOperation(soldOut)),
			answers.From(autoscaler, atOnce(failure(503, "insufficientCapacity", "There is not enough capacity.")))),
		answers.Eviction: answers.From("https://github.com/scylladb/scylla-cluster-tests/pull/2945",
			inOperation(preempted), reply{preempted, true, "TERMINATED"}),
		answers.Quota: slices.Concat(
			answers.From(bulkErrors, atOnce(failure(403, "quotaExceeded", "Quota 'CPUS' exceeded."))),
			answers.From(autoscaler, inOperation(noQuota))),
		answers.FullNetwork: answers.From(autoscaler, inOperation(failure(400, "IP_SPACE_EXHAUSTED_WITH_DETAILS", "IP space is exhausted."))),
		answers.RateLimit: slices.Concat(
			answers.From(bulkErrors, atOnce(rateLimit)),
			answers.From(answers.Assumed, inOperation(failure(403, "RESOURCE_OPERATION_RATE_EXCEEDED", "Operation rate exceeded for resource")))),
		answers.InternalError: {
			{Form: atOnce(backendError), Source: answers.Assumed},
			// An operation that is done and has left no instance has a known result, whatever its code is.
			{Form: inOperation(internalError), Source: "https://github.com/ubicloud/ubicloud/pull/5495", Means: answers.Refused},
			{Form: inOperation(failure(500, "A_NEW_CODE", "No table has it.")), Source: answers.Assumed, Means: answers.Refused},
		},
		answers.AlreadyGone: answers.From(errorCatalog, atOnce(failure(404, "notFound", "The resource '%s' was not found"))),
	},
	NoneKnown: map[answers.Entry]string{
		answers.BadCredentials: "they usually fail the SDK's request for a token, so that no insert is sent",
		answers.BrokenHost:     "no report was found",
	},
}

func TestAnswers(t *testing.T) {
	answers.Check(t, gceAnswers, func(t *testing.T, means providertest.Meaning, answer reply) {
		inProject(t, func(t *testing.T, p *project) {
			providertest.CheckAnswer(t, means, p.openWith(func(string, *compute.Instance) {
				if answer.inOperation {
					p.FailOperation(gcetest.Insert, answer.failure, answer.leaves)
				} else {
					p.Fail(gcetest.Insert, answer.failure)
				}
			}), group)
			p.requireEmpty()
		})
	}, func(t *testing.T, answer reply) {
		inProject(t, func(t *testing.T, p *project) {
			spot := group.Shape
			spot.Interruptible = true
			answers.RequireGone(t, p.open(Config{}), spot, func(lease provisioning.ProviderLeaseID) {
				p.Preempt(string(lease))
				require.Empty(t, p.Instances())
				p.Fail(gcetest.Delete, failure(answer.failure.Status, answer.failure.Code, fmt.Sprintf(answer.failure.Message, lease)))
			})
		})
	})
}
