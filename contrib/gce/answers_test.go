package gceprovisioning

import (
	"testing"

	"google.golang.org/api/compute/v1"

	"github.com/swactor/provisioning/contrib/gce/internal/gcetest"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

func TestAnswers(t *testing.T) {
	const atOnce, gone = "at once", "" // otherwise the status in which the operation leaves the instance
	for _, c := range []struct {
		means   providertest.Meaning
		failure gcetest.Failure
		leaves  string
	}{
		{providertest.SoldOut, soldOut, gone},
		{providertest.SoldOut, failure(503, "insufficientCapacity", "There is not enough capacity."), atOnce},
		{providertest.SoldOut, preempted, "TERMINATED"},
		{providertest.OverQuota, noQuota, gone},
		{providertest.OverQuota, failure(400, "IP_SPACE_EXHAUSTED_WITH_DETAILS", "IP space is exhausted."), gone},
		{providertest.InvalidSpec, failure(400, "badRequest", "pd-balanced disk type cannot be used by n4-standard-4 machine type."), atOnce},
		{providertest.InvalidSpec, failure(400, "UNSUPPORTED_OPERATION", "[pd-standard] features are not compatible for creating instance."), gone},
		{providertest.InvalidSpec, failure(403, "forbidden", "Location us-east1-d is not found or access is unauthorized."), atOnce},
		{providertest.Throttled, rateLimit, atOnce},
		{providertest.Throttled, failure(403, "RESOURCE_OPERATION_RATE_EXCEEDED", "Operation rate exceeded for resource"), gone},
		{providertest.Refused, failure(412, "conditionNotMet", "Constraint constraints/compute.vmExternalIpAccess violated for project"), atOnce},
		{providertest.Refused, failure(500, "A_NEW_CODE", "No table has it."), gone},
		{providertest.Unknown, backendError, atOnce},
	} {
		t.Run(c.failure.Code, func(t *testing.T) {
			inProject(t, func(t *testing.T, p *project) {
				providertest.CheckAnswer(t, c.means, p.openWith(func(string, *compute.Instance) {
					if c.leaves == atOnce {
						p.Fail(gcetest.Insert, c.failure)
					} else {
						p.FailOperation(gcetest.Insert, c.failure, c.leaves)
					}
				}), group)
				p.requireEmpty()
			})
		})
	}
}
