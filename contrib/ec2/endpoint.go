// This file finds the address of the API, and the certificates to trust there.

package ec2provisioning

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
)

// service is the name of an API in its host name and in signatures.
type service string

const (
	ec2Service service = "ec2"
	ssmService service = "ssm"
)

// configuredURL returns the address that the variables of the SDK name, or "".
// A test against an emulator must not rent real machines.
func configuredURL(of service) string {
	if isSet("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS") {
		return ""
	}
	return cmp.Or(os.Getenv("AWS_ENDPOINT_URL_"+strings.ToUpper(string(of))), os.Getenv("AWS_ENDPOINT_URL"))
}

func isSet(variable string) bool { return strings.EqualFold(os.Getenv(variable), "true") }

// bundleClient returns a copy of [http.DefaultClient] that also trusts the certificates in
// AWS_CA_BUNDLE. It returns nil without that variable, or if the program has replaced the transport
// with one of another type.
func bundleClient() (*http.Client, error) {
	file, client := os.Getenv("AWS_CA_BUNDLE"), *http.DefaultClient
	transport, ok := cmp.Or(client.Transport, http.DefaultTransport).(*http.Transport)
	if file == "" || !ok {
		return nil, nil
	}
	bundle, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	transport = transport.Clone()
	config := cmp.Or(transport.TLSClientConfig, new(tls.Config))
	if config.RootCAs != nil {
		config.RootCAs = config.RootCAs.Clone()
	} else if config.RootCAs, err = x509.SystemCertPool(); err != nil {
		return nil, err
	}
	if !config.RootCAs.AppendCertsFromPEM(bundle) {
		return nil, fmt.Errorf("%s has no certificate in PEM", file)
	}
	transport.TLSClientConfig, client.Transport = config, transport
	return &client, nil
}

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

func regionURL(of service, region string) string {
	in := partitions[slices.IndexFunc(partitions, func(p partition) bool { return strings.HasPrefix(region, p.regionPrefix) })]
	dualStack := isSet("AWS_USE_DUALSTACK_ENDPOINT")
	fips := isSet("AWS_USE_FIPS_ENDPOINT")
	host, domain := string(of), in.domain
	if dualStack {
		domain = in.dualStackDomain
	}
	if fips && (dualStack || !strings.HasPrefix(region, "us-gov-")) { // the usual hosts of GovCloud comply
		host += "-fips"
	}
	return "https://" + host + "." + region + "." + domain + "/"
}
