// This file interprets the errors of the API.

package hetznerprovisioning

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"

	"github.com/hetznercloud/hcloud-go/v2/hcloud"

	"github.com/swactor/provisioning"
)

// refusal is an error of the API, or of an action.
type refusal struct {
	status  int // of the HTTP answer, 0 for an action
	code    hcloud.ErrorCode
	message string
	// outOfStock is set if the catalog has shown that an ambiguous answer is a shortage; see checkStock.
	outOfStock bool
	// stockIsUnknown is set if there was no catalog to tell.
	stockIsUnknown bool
}

// refusalOf returns the refusal in an answer whose status is an error.
func refusalOf(answer *hcloud.Response, err error) *refusal {
	api, fromHetzner := errors.AsType[hcloud.Error](err)
	if !fromHetzner { // a proxy may have answered
		text, _ := io.ReadAll(io.LimitReader(answer.Body, 300)) // the status is enough if this fails
		return &refusal{status: answer.StatusCode, code: hcloud.ErrorCode(answer.Status), message: string(text)}
	}
	r := &refusal{status: answer.StatusCode, code: api.Code, message: api.Message}
	if details, ok := api.Details.(hcloud.ErrorDetailsInvalidInput); ok {
		for _, field := range details.Fields {
			r.message += "; " + field.Name + ": " + strings.Join(field.Messages, ", ")
		}
	}
	if id := answer.Header.Get("X-Correlation-Id"); id != "" { // Hetzner's support asks for it
		r.message += " (request " + id + ")"
	}
	return r
}

func (r *refusal) Error() string { return fmt.Sprintf("hetzner: %s: %s", r.code, r.message) }

// aboutShape matches a message about a field of the shape. An unknown SSH key or network
// has the same codes.
var aboutShape = regexp.MustCompile(`(?i)\b(image|server[ _]type|(datacenter|location) not found)\b|field 'location'`)

// Unwrap returns ErrCapacity, ErrQuota, ErrInvalidSpec or nil. The codes and their meanings are
// from hcloud/error.go of Hetzner's SDK.
func (r *refusal) Unwrap() error {
	switch r.code {
	case hcloud.ErrorCodeResourceUnavailable, hcloud.ErrorCodePlacementError,
		hcloud.ErrorCodeNoSpaceLeftInLocation, hcloud.ErrorCodeMaintenance: // in one location
		return provisioning.ErrCapacity
	case hcloud.ErrorCodeResourceLimitExceeded, hcloud.ErrorCodeNoSubnetAvailable: // a full network has room again when a server goes
		return provisioning.ErrQuota
	case hcloud.ErrorCodeInvalidServerType:
		return provisioning.ErrInvalidSpec
	case hcloud.ErrorCodeNotFound, hcloud.ErrorCodeInvalidInput:
		if r.outOfStock {
			return provisioning.ErrCapacity
		}
		if aboutShape.MatchString(r.message) && !r.stockIsUnknown {
			return provisioning.ErrInvalidSpec
		}
	}
	return nil
}

// refused reports whether err proves that a create had no effect.
func refused(err error) bool {
	r, answered := errors.AsType[*refusal](err)
	switch {
	case !answered:
		return false
	case r.Unwrap() != nil, r.code == hcloud.ErrorCodeResourceLocked: // by Hetzner's support, and not by a running action
		return true
	case r.status == http.StatusConflict, r.status == http.StatusLocked, r.status == http.StatusTooManyRequests:
		return false
	}
	return r.status/100 == 4
}

func isCode(err error, code hcloud.ErrorCode) bool {
	r, answered := errors.AsType[*refusal](err)
	return answered && r.code == code
}
