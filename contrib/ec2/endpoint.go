// This file finds the address of the API in a region.

package ec2provisioning

import (
	"os"
	"slices"
	"strings"
)

// partition is a set of regions with domains of their own.
type partition struct{ regionPrefix, domain, dualStackDomain string }

// partitions follows partitions.json of the SDK, which does not export it.
var partitions = []partition{
	{"cn-", "amazonaws.com.cn", "api.amazonwebservices.com.cn"},
	{"eusc-", "amazonaws.eu", "api.amazonwebservices.eu"},
	{"us-iso-", "c2s.ic.gov", "api.aws.ic.gov"},
	{"us-isob-", "sc2s.sgov.gov", "api.aws.scloud"},
	{"eu-isoe-", "cloud.adc-e.uk", "api.cloud-aws.adc-e.uk"},
	{"us-isof-", "csp.hci.ic.gov", "api.aws.hci.ic.gov"},
	{"", "amazonaws.com", "api.aws"},
}

func regionURL(region string) string {
	in := partitions[slices.IndexFunc(partitions, func(p partition) bool { return strings.HasPrefix(region, p.regionPrefix) })]
	dualStack := strings.EqualFold(os.Getenv("AWS_USE_DUALSTACK_ENDPOINT"), "true")
	fips := strings.EqualFold(os.Getenv("AWS_USE_FIPS_ENDPOINT"), "true")
	service, domain := "ec2", in.domain
	if dualStack {
		domain = in.dualStackDomain
	}
	if fips && (dualStack || !strings.HasPrefix(region, "us-gov-")) { // the usual hosts of GovCloud comply
		service = "ec2-fips"
	}
	return "https://" + service + "." + region + "." + domain + "/"
}
