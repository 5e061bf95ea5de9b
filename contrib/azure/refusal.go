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

var (
	aboutQuota = regexp.MustCompile(`(?i)\bquota\b`)
	aboutShape = regexp.MustCompile(`(?i)^(imageReference|vmSize|osDisk\.diskSizeGB)\b`)
)

// Unwrap returns ErrCapacity, ErrQuota, ErrInvalidSpec or nil. The codes for a failed allocation,
// and the text of a quota, are those that Karpenter for Azure looks for.
func (r *refusal) Unwrap() error {
	switch r.Code {
	case "AllocationFailed", "ZonalAllocationFailed", "OverconstrainedAllocationRequest", "OverconstrainedZonalAllocationRequest",
		"SkuNotAvailable", "SpotPriceGreaterThanProvidedMaxPrice":
		return provisioning.ErrCapacity
	case "QuotaExceeded", "PublicIPCountLimitReached":
		return provisioning.ErrQuota
	case "OperationNotAllowed":
		if aboutQuota.MatchString(r.Message) && r.status != http.StatusTooManyRequests { // throttling has this code too
			return provisioning.ErrQuota
		}
	case "PlatformImageNotFound", "GalleryImageNotFound", "ImageNotFound":
		return provisioning.ErrInvalidSpec
	case "InvalidParameter", "NotFound": // a wrong key or subnet has the same codes
		if aboutShape.MatchString(r.Target) {
			return provisioning.ErrInvalidSpec
		}
	}
	return nil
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
