// This file interprets the errors of the API.

package azureprovisioning

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/runtime"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
)

// refusal is an error of the API, or of an operation. The SDK's own error takes a dozen
// lines, and has no field for the message.
type refusal struct {
	Code, Message string
	Target        string // the field of the request that is wrong
	Details       []refusal

	status  int    // of the HTTP answer
	request string // its ID, which Azure's support asks for
	// sizeIsClosed is set if the list of sizes has shown that an answer is no shortage; see checkSize.
	sizeIsClosed bool
}

// interpret gives an error of the SDK its class. The result is Throttled if the API gets too
// many calls, and NotStarted if the request was not sent. It is nil if err is nil.
func interpret(err error) error {
	answered, ok := errors.AsType[*azcore.ResponseError](err)
	if !ok || answered.RawResponse == nil {
		return sshboot.CreateError(false, nil, err)
	}
	answer := answered.RawResponse
	var body struct{ Error refusal }
	text, err := runtime.Payload(answer)
	if err != nil || json.Unmarshal(text, &body) != nil || body.Error.Code == "" { // a proxy may have answered
		body.Error = refusal{Code: cmp.Or(answered.ErrorCode, answer.Status), Message: string(text)}
	}
	body.Error.status, body.Error.request = answer.StatusCode, answer.Header.Get("X-Ms-Correlation-Request-Id")
	return sshboot.CreateError(false, answer, &body.Error)
}

// refusalIn returns the refusal in an interpreted error, or nil.
func refusalIn(err error) *refusal {
	r, _ := errors.AsType[*refusal](err)
	return r
}

func (r *refusal) Error() string {
	text := fmt.Sprintf("azure: %s: %.600s", r.Code, r.Message) // that for a wrong size lists all the others
	for _, detail := range r.Details {
		text += fmt.Sprintf("; %s: %.600s", detail.Code, detail.Message)
	}
	if r.request != "" {
		text += " (request " + r.request + ")"
	}
	return text
}

// causes has the codes that tell the cause by themselves, in lower case, because Azure's
// documents and its answers differ in case. The SDK lists no codes. These are from Microsoft's
// article on common error messages of VMs, and from pkg/errors/consts.go of
// Azure/azure-sdk-for-go-extensions, which Karpenter uses.
var causes = map[string]error{
	"allocationfailed":                      provisioning.ErrCapacity,
	"zonalallocationfailed":                 provisioning.ErrCapacity,
	"overconstrainedallocationrequest":      provisioning.ErrCapacity,
	"overconstrainedzonalallocationrequest": provisioning.ErrCapacity,
	"skunotavailable":                       provisioning.ErrCapacity,
	"spotpricegreaterthanprovidedmaxprice":  provisioning.ErrCapacity,

	"quotaexceeded":          provisioning.ErrQuota,
	"subnetisfull":           provisioning.ErrQuota, // it has room again when a VM goes
	"insufficientsubnetsize": provisioning.ErrQuota,

	"platformimagenotfound":                provisioning.ErrInvalidSpec,
	"galleryimagenotfound":                 provisioning.ErrInvalidSpec,
	"imagenotfound":                        provisioning.ErrInvalidSpec,
	"imageversiondeprecated":               provisioning.ErrInvalidSpec,
	"subscriptionnotauthorizedforimage":    provisioning.ErrInvalidSpec,
	"vmmarketplaceinvalidinput":            provisioning.ErrInvalidSpec, // the plan is missing or wrong
	"marketplacepurchaseeligibilityfailed": provisioning.ErrInvalidSpec, // the terms of the image are not accepted
}

// vagueCodes have many causes. A wrong key or subnet has them too, so the target or the text has to tell.
// The last one is the answer if the terms of an image are not accepted, but also if the marketplace fails for a moment.
var vagueCodes = []string{"operationnotallowed", "invalidparameter", "badrequest", "notfound", "resourcepurchasevalidationfailed"}

var (
	aboutQuota = regexp.MustCompile(`(?i)\bquota\b`)
	shapeField = regexp.MustCompile(`(?i)^(imageReference|vmSize|osDisk\.diskSizeGB)\b`)
	aboutShape = regexp.MustCompile(`(?i)smaller than the size .* image|the image .* cannot be found|requested VM size .* is not available in the current region|` +
		`for the VM size is not valid|legal terms|` +
		`CPU Architecture|cannot boot|TrustedLaunch`) // the image has another architecture, generation, disk controller or security type than the size
)

// Unwrap returns ErrCapacity, ErrQuota, ErrInvalidSpec or nil.
func (r *refusal) Unwrap() error {
	switch code := strings.ToLower(r.Code); {
	case r.status == http.StatusTooManyRequests: // its text speaks of a quota too
		return nil
	case r.sizeIsClosed:
		return provisioning.ErrInvalidSpec
	case causes[code] != nil:
		return causes[code]
	case strings.HasSuffix(code, "publicipcountlimitreached"), // also for static addresses alone
		code == "operationnotallowed" && aboutQuota.MatchString(r.Message):
		return provisioning.ErrQuota
	case slices.Contains(vagueCodes, code) && (shapeField.MatchString(r.Target) || aboutShape.MatchString(r.Message)):
		return provisioning.ErrInvalidSpec
	}
	for i := range r.Details { // the failure of a part, such as the network interface
		if cause := r.Details[i].Unwrap(); cause != nil {
			return cause
		}
	}
	return nil
}

// evicted reports whether the error of a create says that Azure has taken its VM away, if that
// is a Spot VM. The eviction is a delete, which preempts the operation of the create. A later call
// sees only that the VM ends or is gone.
func evicted(err error) bool {
	r := refusalIn(err)
	return errors.Is(err, errEnded) || errors.Is(err, errVanished) || r != nil && strings.EqualFold(r.Code, "OperationPreempted")
}

// final reports whether Azure has looked at the request and turned it down.
func (r *refusal) final() bool {
	return r.status/100 == 4 && r.status != http.StatusRequestTimeout && r.status != http.StatusTooManyRequests
}

// isAbsent reports whether err says that a VM does not exist. The status alone is not
// enough: a proxy or an unknown subscription has the same.
func isAbsent(err error) bool {
	r := refusalIn(err)
	return r != nil && r.status == http.StatusNotFound && slices.Contains([]string{"ResourceNotFound", "NotFound", "ResourceGroupNotFound"}, r.Code)
}

// credential marks a failed sign-in as NotStarted, because no request follows it. Otherwise a
// wrong password would look like a create that may have made a VM, and hold up a teardown.
type credential struct{ azcore.TokenCredential }

func (c credential) GetToken(ctx context.Context, options policy.TokenRequestOptions) (azcore.AccessToken, error) {
	token, err := c.TokenCredential.GetToken(ctx, options)
	if err != nil {
		return token, provisioning.NotStarted(err)
	}
	return token, nil
}
