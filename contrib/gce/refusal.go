// This file interprets the errors of the API.

package gceprovisioning

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"cloud.google.com/go/auth"
	"golang.org/x/oauth2"
	"google.golang.org/api/compute/v1"
	"google.golang.org/api/googleapi"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
)

// apiError is the error in an answer of Google, or in an operation that is done.
type apiError struct {
	status  int    // of HTTP; an operation has one too
	code    string // such as "notFound" in an answer, or "QUOTA_EXCEEDED" in an operation
	message string
}

func (e *apiError) Error() string { return fmt.Sprintf("gce: %s: %s", e.code, e.message) }

// aboutShape matches a message about the zone, the machine type, the image or the boot disk, or
// about two of them that do not go together. An unknown network or service account has the
// same codes, so only the text tells them apart.
var aboutShape = regexp.MustCompile(strings.Join([]string{
	`field '(zone|resource\.machineType|resource\.disks\[0\]\.initializeParams\.(sourceImage|diskSizeGb|diskType))'`,
	`/global/images/[^']*' was not found`,
	`^Permission denied on 'locations/`,
	`is not found or access is unauthorized`,      // a zone that the project may not use; from SkyPilot
	`'compute\.images\.useReadOnly' permission`,   // github.com/skypilot-org/skypilot/issues/4329
	`boot disk architecture .* is not compatible`, // github.com/related-sciences/gce-github-runner/issues/46
	`features are not compatible|disk type cannot be used`,
	noMigration.String(),
}, "|"))

// noMigration matches the three texts with which Google demands that an instance stops for a maintenance.
var noMigration = regexp.MustCompile(`not support live migration|valid types:\s*\[TERMINATE\]|only supports on_host_maintenance = \S*TERMINATE`)

// refusesMigration reports whether Google has turned an insert down because it cannot move such an instance.
func refusesMigration(err error) bool {
	e, ok := errors.AsType[*apiError](err)
	return ok && e.status == http.StatusBadRequest && noMigration.MatchString(e.message)
}

// has reports whether the code contains a word in upper case. An answer spells a code as
// "quotaExceeded" and an operation as "QUOTA_EXCEEDED". An operation may have several codes.
func (e *apiError) has(word string) bool {
	return strings.Contains(strings.ToUpper(strings.ReplaceAll(e.code, "_", "")), strings.ReplaceAll(word, "_", ""))
}

// throttles reports whether a rate quota is used up. Google says so with the status 403. The
// codes are rateLimitExceeded and userRateLimitExceeded in an answer. An operation has
// RESOURCE_OPERATION_RATE_EXCEEDED if, for example, too many disks are made from one image.
func (e *apiError) throttles() bool { return e.has("RATE_LIMIT_EXCEEDED") || e.has("RATE_EXCEEDED") }

// Unwrap returns ErrCapacity, ErrQuota, ErrInvalidSpec or nil. The discovery document lists no
// codes. These are the ones that two clients of Google handle: the cluster autoscaler of
// Kubernetes in cloudprovider/gce/autoscaling_gce_client.go, and SkyPilot in its _gcp_handler.
func (e *apiError) Unwrap() error {
	switch {
	case e.has("RESOURCE_POOL_EXHAUSTED"), e.has("INSUFFICIENT_CAPACITY"): // the first also with ZONE_ and _WITH_DETAILS
		return provisioning.ErrCapacity
	case strings.Contains(e.message, "due to preemption"): // its code, UNSUPPORTED_OPERATION, says too little
		return provisioning.ErrCapacity
	case e.has("QUOTA"), e.has("IP_SPACE_EXHAUSTED"): // a full subnetwork has room again when an instance goes
		return provisioning.ErrQuota
	case e.status/100 == 4 && aboutShape.MatchString(e.message):
		return provisioning.ErrInvalidSpec
	}
	return nil
}

// callError converts the error of a call of the SDK, which may be nil. The result is Throttled if
// the API gets too many calls, and NotStarted if there was no connection.
func callError(err error) error {
	answer, answered := errors.AsType[*googleapi.Error](err)
	if !answered {
		return sshboot.CreateError(false, nil, err)
	}
	if answer.Message == "" { // a proxy may have answered
		err = fmt.Errorf("gceprovisioning: HTTP status %d: %.300s", answer.Code, answer.Body)
	} else {
		e := &apiError{status: answer.Code, code: http.StatusText(answer.Code), message: answer.Message}
		if len(answer.Errors) > 0 {
			e.code = cmp.Or(answer.Errors[0].Reason, e.code)
		}
		if err = e; e.throttles() {
			return provisioning.Throttled(err)
		}
	}
	return sshboot.CreateError(false, &http.Response{StatusCode: answer.Code, Header: answer.Header}, err)
}

// failureOf returns the error of an operation that has failed. Google's support asks for
// the name of the operation.
func failureOf(operation *compute.Operation) *apiError {
	var codes, messages []string
	for _, item := range copyOf(operation.Error).Errors {
		codes, messages = append(codes, item.Code), append(messages, item.Message)
	}
	return &apiError{
		status:  int(operation.HttpErrorStatusCode),
		code:    cmp.Or(strings.Join(codes, ", "), operation.HttpErrorMessage),
		message: fmt.Sprintf("%s (%s)", strings.Join(messages, "; "), operation.Name),
	}
}

// refusals are the statuses with which Google turns a request down. A conflict is none,
// because it means that an instance exists.
var refusals = []int{
	http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound,
	http.StatusPreconditionFailed, http.StatusRequestEntityTooLarge,
}

// isRefusal reports whether the answer to an insert proves that it has started no operation.
func isRefusal(err error) bool {
	if e, ok := errors.AsType[*apiError](err); ok {
		return !errors.Is(err, provisioning.ErrThrottled) && (e.Unwrap() != nil || slices.Contains(refusals, e.status))
	}
	// A wrong key fails when the SDK asks for a token, before it sends the request. Each of the
	// SDK's two libraries for credentials has its own error.
	_, noToken := errors.AsType[*auth.Error](err)
	_, noOAuth2Token := errors.AsType[*oauth2.RetrieveError](err)
	return noToken || noOAuth2Token
}

// isConflict reports whether err says that the name of an instance is taken.
func isConflict(err error) bool {
	e, ok := errors.AsType[*apiError](err)
	return ok && e.status == http.StatusConflict
}

// isAbsent reports whether err says that no instance has a name. A 404 alone does not: it
// may be about the project or an operation, or come from a proxy.
func isAbsent(err error, name string) bool {
	e, ok := errors.AsType[*apiError](err)
	return ok && (e.status == http.StatusNotFound && strings.Contains(e.message, name) ||
		e.status == http.StatusBadRequest && strings.Contains(e.message, "Unknown zone"))
}
